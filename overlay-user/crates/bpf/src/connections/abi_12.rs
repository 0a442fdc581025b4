//! Converts the flows of ABI 12, which kept them in the maps `FLOWS`, `RECENT` and `GUESTS`.
//!
//! A key there names the endpoint's *own* end and its *peer*, as the endpoint sees them or as the network does. Its
//! value has the peer and the ports of the other view.

use std::{collections::HashMap, path::Path};

use aya::maps::{Map, MapData};
use bytemuck::Zeroable as _;
use overlay_common::{
    Ip16, MacAddr,
    conntrack::{Progress, Seconds},
    header::protocol,
    map::{Affinity, Backend, Connection, ConnectionKey},
    tcp,
};
use overlay_model::datapath::DatapathError;

use super::{
    super::maps::{entries, open},
    migrate::{Contents, Tracked},
};

type RawKey = [u8; 48];
type RawFlow = [u8; 32];
type Kind = fn(MapData) -> Map;

/// Bits of `FlowKey::view`; without `OUTSIDE` it is the endpoint's view.
const OUTSIDE: u8 = 1;
const FRAGMENT: u8 = 2;
const EXTERNAL: u8 = 4;
const AFFINITY: u8 = 8;
/// Bits of `Flow::state`.
const SENT_FIN: u8 = 1;
const CLOSED: u8 = 2;
const HAIRPIN: u8 = 4;
const ESTABLISHED: u8 = 8;

/// The timeout of an affinity entry is not recorded; this is the longest that Kubernetes allows.
const MAX_AFFINITY: Seconds = Seconds(24 * 60 * 60);

#[repr(C)]
#[derive(Clone, Copy, bytemuck::Pod, bytemuck::Zeroable)]
struct FlowKey {
    own: Ip16,
    peer: Ip16,
    ifindex: u32,
    own_port: [u8; 2],
    peer_port: [u8; 2],
    protocol: u8,
    view: u8,
    pad: [u8; 6],
}

#[repr(C)]
#[derive(Clone, Copy, bytemuck::Pod, bytemuck::Zeroable)]
struct Flow {
    peer: Ip16,
    mac: MacAddr,
    own_port: [u8; 2],
    peer_port: [u8; 2],
    state: u8,
    pad: u8,
    used: Seconds,
}

/// Reads the flows pinned in a directory.
pub(super) fn read(dir: &Path, now: Seconds) -> Result<Contents, DatapathError> {
    let mut flows = HashMap::new();
    let kinds: [(_, Kind); 3] =
        [("RECENT", Map::LruHashMap), ("GUESTS", Map::LruHashMap), ("FLOWS", Map::HashMap)];
    // `FLOWS` comes last, because its entries override those of `RECENT`.
    for (name, kind) in kinds {
        if let Ok(map) = open(dir, name, kind) {
            flows.extend(entries::<RawKey, RawFlow>(&map, name)?);
        }
    }
    Ok(convert(&flows, now))
}

fn convert(flows: &HashMap<RawKey, RawFlow>, now: Seconds) -> Contents {
    let mut contents = Contents::default();
    for (key, flow) in flows {
        let (key, flow): (FlowKey, Flow) =
            (bytemuck::pod_read_unaligned(key), bytemuck::pod_read_unaligned(flow));
        if key.view & (OUTSIDE | FRAGMENT) != 0 || flow.state & CLOSED != 0 {
            continue;
        }
        if key.view & AFFINITY != 0 {
            let backend = Backend { ip: flow.peer, mac: flow.mac, port: flow.peer_port };
            contents
                .affinities
                .push((outbound(&key), Affinity { backend, used: flow.used, timeout: MAX_AFFINITY }));
        } else if flow.peer == key.peer && (flow.own_port, flow.peer_port) == (key.own_port, key.peer_port) {
            contents.connections.extend((key.view & EXTERNAL != 0).then(|| return_path(&key, &flow, now)));
        } else {
            let twin = flows.get(bytemuck::bytes_of(&other_view(&key, &flow)));
            let twin = twin.map(|twin| bytemuck::pod_read_unaligned(twin));
            contents.connections.extend(twin.and_then(|twin| translated(&key, &flow, &twin, now)));
        }
    }
    contents
}

/// The key of the packets that the endpoint sends.
const fn outbound(key: &FlowKey) -> ConnectionKey {
    ConnectionKey {
        src: key.own,
        dst: key.peer,
        src_port: key.own_port,
        dst_port: key.peer_port,
        ifindex: key.ifindex,
        protocol: key.protocol,
        direction: ConnectionKey::OUTBOUND,
        via: MacAddr::ZERO,
    }
}

const fn other_view(key: &FlowKey, flow: &Flow) -> FlowKey {
    if flow.state & HAIRPIN != 0 {
        FlowKey { own: flow.peer, own_port: flow.peer_port, peer_port: flow.own_port, ..*key }
    } else {
        FlowKey {
            peer: flow.peer,
            own_port: flow.own_port,
            peer_port: flow.peer_port,
            view: key.view | OUTSIDE,
            ..*key
        }
    }
}

/// Converts a client's flow; `None` for the reply entry of a hairpin flow.
fn translated(old: &FlowKey, flow: &Flow, twin: &Flow, now: Seconds) -> Option<Tracked> {
    let is_hairpin = flow.state & HAIRPIN != 0;
    // Both entries of a hairpin flow look alike. The original is taken to be the one to the lower port of the VIP; if
    // that is wrong, a TCP connection is still translated the same.
    if is_hairpin && (old.peer_port, old.own.octets()) > (flow.own_port, flow.peer.octets()) {
        return None;
    }
    let flag = |is_set: bool, flag: u16| if is_set { flag } else { 0 };
    let flags = flag(is_hairpin, Connection::HAIRPIN)
        | flag(old.view & EXTERNAL != 0, Connection::EXTERNAL)
        | flag(flow.peer != old.peer, Connection::SERVICE);
    let (key, mut original) = (outbound(old), Connection::zeroed());
    original.set_identity(&key, &flow.mac, flags, now);
    (original.dst, original.src_port, original.dst_port) = (flow.peer, flow.own_port, flow.peer_port);
    if is_hairpin {
        original.src = old.peer;
    }
    let is_established = flow.state & ESTABLISHED != 0;
    if is_established {
        original.progress.state = Progress::ESTABLISHED;
        original.progress.sent =
            [flow, twin].map(|side| if side.state & SENT_FIN != 0 { tcp::FIN } else { 0 });
    } else if key.protocol != protocol::TCP {
        original.progress.state = Progress::REPLIED;
    }
    Some(Tracked::new(key, original, twin.mac, is_established))
}

/// Converts the record of an external client's ingress host. It has no state, and outlived its connection. So it stays in
/// an LRU map, until a packet shows that the connection is open.
fn return_path(old: &FlowKey, flow: &Flow, now: Seconds) -> Tracked {
    let is_echo = matches!(old.protocol, protocol::ICMP | protocol::ICMPV6);
    let (src_port, dst_port) = if is_echo { (old.own_port, [0; 2]) } else { (old.peer_port, old.own_port) };
    let (direction, via) = (ConnectionKey::INBOUND, flow.mac);
    let key =
        ConnectionKey { src: old.peer, dst: old.own, src_port, dst_port, direction, via, ..outbound(old) };
    let mut original = Connection::zeroed();
    original.set_identity(&key, &via, Connection::RETURN_PATH | Connection::EXTERNAL, now);
    original.progress.state =
        if old.protocol == protocol::TCP { Progress::ESTABLISHED } else { Progress::REPLIED };
    Tracked::new(key, original, via, false)
}

#[cfg(test)]
mod tests;

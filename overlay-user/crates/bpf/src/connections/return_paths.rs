//! Gives a connection with `Connection::ROUTED_BACK` a return path once its network has no egress route any more.

use overlay_common::{
    map::{Connection, ConnectionKey, Port},
    sequence::Sequence,
};

use super::migrate::Tracked;

/// The entries that the backend's port needs for an original entry at the `host`'s port, if any.
pub(super) fn missing(key: &ConnectionKey, entry: &Connection, host: &Port) -> Option<Tracked> {
    if !entry.has(Connection::ROUTED_BACK) || host.flags & Port::EGRESS != 0 {
        return None;
    }
    let Connection { src, dst, src_port, dst_port, host_port: ifindex, progress, .. } = *entry;
    let (direction, via) = (ConnectionKey::INBOUND, host.macs[0]);
    let key = ConnectionKey { src, dst, src_port, dst_port, ifindex, direction, via, ..*key };
    let mut original = *entry;
    original.set_identity(&key, &via, Connection::RETURN_PATH | Connection::EXTERNAL, progress.seen);
    (original.progress, original.sequence) = (progress, Sequence::UNKNOWN);
    Some(Tracked::new(key, original, via, true))
}

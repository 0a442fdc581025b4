//! Like `redirect`, but pushes and pops constant outer headers. This is the upper bound for any encapsulating program,
//! so the gap to `overlay` is the cost of its forwarding decisions and source checks.

use anyhow::Result;

use super::{
    pair::{Pair, ReferenceMode},
    programs::prepare,
    redirect::programs,
};

/// On each host `headers_out` at the container's veth and `headers_in` at the underlay device.
pub(super) fn start() -> Result<ReferenceMode> {
    let pair = Pair::new("headers", 16)?;
    prepare(&pair)?;
    give_headroom(&pair)?;
    enable_gro(&pair)?;
    let programs = programs(&pair, ["headers_out", "headers_in"])?;
    let path = "eth0 - v1 - headers_out: one lookup, constant headers, bpf_redirect_neigh - eth0 - eth0 - headers_in: \
         one lookup, bpf_redirect_peer - eth0";
    Ok(ReferenceMode { name: "headers", pair, counted_device: "eth0", path, _programs: programs })
}

/// GRO merges VXLAN packets only if a tunnel socket has their port, as that of the agent's anchor does.
fn enable_gro(pair: &Pair) -> Result<()> {
    pair.hosts.iter().try_for_each(|host| host.ip("link add gro up type vxlan id 2 dstport 4789").map(drop))
}

/// Gives the containers' devices headroom as the agent does, by making them ports of a bridge that is down.
fn give_headroom(pair: &Pair) -> Result<()> {
    for (index, host) in pair.hosts.iter().enumerate() {
        host.ip("link add room type bridge")?;
        host.ip("link add room-vx master room type vxlan id 1 dstport 9")?;
        for own in pair.on(index) {
            host.ip(&format!("link set {} master room", own.ifname))?;
        }
    }
    Ok(())
}

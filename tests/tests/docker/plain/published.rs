//! The networks, servers and clients that the tests of published ports share.

use anyhow::Result;
use overlay_lab::Underlay;

use super::ComposeLab;

pub(super) const CREATE: &str = "docker network create -d overlay-ebpf --ipam-driver overlay-ebpf";
/// `address DEVICE` prints an address of the container `$NAME`. `dns FLAGS` starts dnsmasq in its network namespace.
pub(super) const FUNCTIONS: &str = r#"enter() { nsenter -n -t $(docker inspect -f '{{.State.Pid}}' $NAME) "$@"; }
address() { enter ip -4 -o address show $1 | awk -F '[ /]+' '{ print $4 }'; }
dns() { enter dnsmasq --conf-file=/dev/null --no-resolv --user=root --pid-file=/run/$NAME.dnsmasq --address=/a.test/192.0.2.1 "$@"; }"#;
pub(super) const STOP_DNS: &str = "cat /run/*.dnsmasq | xargs kill; rm -f /run/*.dnsmasq";
pub(super) const ANSWER: &str = "192.0.2.1";
/// An external client, and two addresses of the first host. A UDP reply must come from the address that was asked.
pub(super) const CLIENT: &str = "2001:db8::254";
pub(super) const HOST: [&str; 2] = ["2001:db8::1", "2001:db8::11"];

pub(super) fn start_dns(site: &ComposeLab, name: &str, flags: &str) -> Result<()> {
    site.sh(0, &format!("NAME={name}; {FUNCTIONS}; dns {flags}")).map(drop)
}

pub(super) fn add_ipv6(site: &ComposeLab) -> Result<()> {
    let outside = &site.hosts.lab.underlay.netns;
    outside.sysctl(&format!("net/ipv6/conf/{}/disable_ipv6", Underlay::BRIDGE), "0")?;
    outside.ip(&format!("address replace {CLIENT}/64 dev {} nodad", Underlay::BRIDGE))?;
    site.sh(0, "sysctl net.ipv6.conf.eth0.disable_ipv6=0 net.ipv6.conf.lo.disable_ipv6=0")?;
    HOST.iter().try_for_each(|ip| site.sh(0, &format!("ip address replace {ip}/64 dev eth0 nodad")).map(drop))
}

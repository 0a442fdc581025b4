//! All kernel interfaces: BPF programs and maps (`datapath`), devices, routes and neighbours (`netlink`), nftables
//! (`firewall`), network namespaces (`netns`), host ports (`host_ports`), probes and taps in a container (`traffic`) and
//! the kernel version (`version`).

pub mod datapath;
pub mod firewall;
pub(crate) mod host_ports;
pub mod netlink;
pub mod netns;
pub(crate) mod traffic;
pub(crate) mod version;

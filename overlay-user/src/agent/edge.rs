//! The agent's interfaces to the kernel. Its unit tests replace them with fakes.

mod datapath;
mod netfilter;
mod network;

#[cfg(test)]
pub(super) use self::network::WireguardDevice;
pub(super) use self::{
    datapath::Programs,
    netfilter::{Netfilter, Nftables, Reserve},
    network::HostNetwork,
};

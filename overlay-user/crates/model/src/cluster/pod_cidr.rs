//! A node's pod CIDRs, which other nodes route as a whole.
//!
//! Each endpoint in a pod CIDR has a number. Its IP address of each family and its MAC address all end in that number,
//! so the datapath derives the MAC address from either IP address (`pod_mac`).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::Range,
};

use ipnet::IpNet;
use overlay_common::MacAddr;

/// The numbers of the gateway, of the host, and of the first pod.
const GATEWAY: u16 = 1;
const HOST: u16 = 2;
const FIRST_POD: u16 = 3;
/// A CIDR with fewer host bits has no room for a pod.
const MIN_HOST_BITS: u8 = 3;

/// The pod CIDRs of one node: at most one per family, the preferred one first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodCidr(Vec<IpNet>);

/// Why a node's podCIDRs are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPodCidr {
    /// There are none.
    #[error("has no podCIDR; run kube-controller-manager with --allocate-node-cidrs and --cluster-cidr")]
    Missing,
    /// A pod CIDR is too small.
    #[error("has the podCIDR {0}, which is too small; give it at least 8 addresses")]
    Small(IpNet),
    /// A pod CIDR is not unicast, or is the second of its address family.
    #[error("cannot use the podCIDR {0}; give it one range of unicast addresses per family")]
    Unusable(IpNet),
}

impl PodCidr {
    /// Checks a node's podCIDRs.
    pub fn new(subnets: &[IpNet]) -> Result<Self, InvalidPodCidr> {
        for (index, subnet) in subnets.iter().enumerate() {
            if host_bits(subnet) < MIN_HOST_BITS {
                return Err(InvalidPodCidr::Small(*subnet));
            }
            let is_second =
                subnets[..index].iter().any(|other| other.addr().is_ipv4() == subnet.addr().is_ipv4());
            if is_second || super::not_unicast(subnet.network()).is_some() {
                return Err(InvalidPodCidr::Unusable(*subnet));
            }
        }
        if subnets.is_empty() {
            return Err(InvalidPodCidr::Missing);
        }
        Ok(Self(subnets.iter().map(IpNet::trunc).collect()))
    }

    /// Its subnets.
    pub fn subnets(&self) -> &[IpNet] {
        &self.0
    }

    /// The bit mask of an endpoint's number.
    pub fn mask(&self) -> u16 {
        u16::MAX >> (16 - self.0.iter().map(host_bits).fold(16, u8::min))
    }

    /// The numbers available to pods. The highest number is the IPv4 broadcast address.
    pub fn pods(&self) -> Range<u16> {
        FIRST_POD..self.mask()
    }

    /// The addresses of the gateway.
    pub fn gateways(&self) -> Vec<IpAddr> {
        self.ips(GATEWAY)
    }

    /// The addresses of the host.
    pub fn host_ips(&self) -> Vec<IpAddr> {
        self.ips(HOST)
    }

    /// The MAC address of the host.
    pub fn host_mac(&self) -> MacAddr {
        self.mac(HOST)
    }

    /// The IP addresses of an endpoint.
    pub fn ips(&self, number: u16) -> Vec<IpAddr> {
        let at = |subnet: &IpNet| match subnet.network() {
            IpAddr::V4(first) => Ipv4Addr::from(first.to_bits() | u32::from(number)).into(),
            IpAddr::V6(first) => Ipv6Addr::from(first.to_bits() | u128::from(number)).into(),
        };
        self.0.iter().map(at).collect()
    }

    /// The MAC address of an endpoint. Without IPv4, the last 24 bits of the prefix distinguish the nodes.
    pub fn mac(&self, number: u16) -> MacAddr {
        let mut prefix = 0;
        for subnet in &self.0 {
            match subnet.network() {
                IpAddr::V4(first) => return MacAddr::from_ipv4((first.to_bits() | u32::from(number)).into()),
                IpAddr::V6(first) => prefix = first.to_bits().unbounded_shr(host_bits(subnet).into()),
            }
        }
        let ([.., a, b, c], [d, e]) = (prefix.to_be_bytes(), number.to_be_bytes());
        MacAddr::new([0x0a, a, b, c, d, e])
    }
}

fn host_bits(subnet: &IpNet) -> u8 {
    subnet.max_prefix_len() - subnet.prefix_len()
}

/// The pod CIDRs of all nodes in one network, keyed by subnet. No two overlap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodCidrs {
    own: PodCidr,
    all: BTreeMap<IpNet, (MacAddr, u16)>,
    /// Those of the nodes that have not migrated yet. They are outside the network, and the host routes them.
    pub unmigrated: Vec<IpNet>,
    /// The addresses of those nodes. Without a tunnel, as with flannel's `host-gw`, their hosts send from these.
    pub unmigrated_hosts: BTreeSet<IpAddr>,
    /// Those whose host has had their first address, on flannel's device. Its connections keep that source.
    pub migrated: BTreeSet<IpNet>,
}

impl PodCidrs {
    /// Starts with this node's pod CIDR.
    pub fn new(own: &PodCidr) -> Self {
        let mut cidrs = Self {
            own: own.clone(),
            all: BTreeMap::new(),
            unmigrated: Vec::new(),
            unmigrated_hosts: BTreeSet::new(),
            migrated: BTreeSet::new(),
        };
        cidrs.put(own);
        cidrs
    }

    /// Adds another node's pod CIDR. On overlap, returns the existing subnet as the error.
    pub fn add(&mut self, cidr: &PodCidr) -> Result<(), IpNet> {
        if let Some(taken) = cidr.0.iter().find_map(|subnet| self.overlapping(*subnet)) {
            return Err(taken);
        }
        self.put(cidr);
        Ok(())
    }

    fn put(&mut self, cidr: &PodCidr) {
        self.all.extend(cidr.0.iter().map(|subnet| (*subnet, (cidr.host_mac(), cidr.mask()))));
    }

    fn overlapping(&self, subnet: IpNet) -> Option<IpNet> {
        let (last, _) = self.all.range(..=IpNet::from(subnet.broadcast())).next_back()?;
        super::prefixes_overlap(*last, subnet).then_some(*last)
    }

    /// This node's pod CIDR.
    pub fn own(&self) -> &PodCidr {
        &self.own
    }

    /// Whether any pod CIDR contains the address.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.overlapping(ip.into()).is_some()
    }

    /// The subnets of the other nodes, each with the MAC address of its host and its `PodCidr::mask`.
    pub fn others(&self) -> impl Iterator<Item = (IpNet, MacAddr, u16)> {
        let others = self.all.iter().filter(|(subnet, _)| !self.own.0.contains(subnet));
        others.map(|(subnet, (host, mask))| (*subnet, *host, *mask))
    }
}

#[cfg(test)]
mod tests {
    use overlay_common::map::pod_mac;

    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().expect("a subnet")
    }

    fn cidr(subnets: &str) -> Result<PodCidr, InvalidPodCidr> {
        PodCidr::new(&subnets.split_whitespace().map(net).collect::<Vec<_>>())
    }

    #[test]
    fn datapath_derives_the_mac_of_every_pod() {
        for (subnets, pods) in [
            ("10.244.3.0/24", 252),
            ("10.244.3.72/29", 4),
            ("fd00:0:0:7::/64 10.244.4.0/22", 1020),
            ("10.8.0.0/14 fd00::7:100/120", 252),
            ("fd00:0:0:7::/64", 65_532),
        ] {
            let cidr = cidr(subnets).expect("a block");
            assert_eq!(cidr.pods().len(), pods, "{subnets}");
            for number in cidr.pods() {
                for (ip, subnet) in cidr.ips(number).into_iter().zip(cidr.subnets()) {
                    assert!(subnet.contains(&ip));
                    let found = pod_mac(cidr.host_mac().word(), cidr.mask(), ip.into());
                    assert_eq!(MacAddr::from_word(found), cidr.mac(number), "{ip}");
                }
            }
        }
    }

    #[test]
    fn subnets_without_room_for_pods_are_refused() {
        assert_eq!(cidr(""), Err(InvalidPodCidr::Missing));
        assert_eq!(cidr("10.0.0.0/30"), Err(InvalidPodCidr::Small(net("10.0.0.0/30"))));
        assert_eq!(cidr("10.0.0.0/24 10.0.1.0/24"), Err(InvalidPodCidr::Unusable(net("10.0.1.0/24"))));
        for subnet in ["0.0.0.0/0", "::/0", "224.0.0.0/24"] {
            assert_eq!(cidr(subnet), Err(InvalidPodCidr::Unusable(net(subnet))));
        }
    }

    #[test]
    fn overlapping_pod_cidrs_are_rejected() {
        let mut cidrs = PodCidrs::new(&cidr("10.0.4.0/24").expect("a block"));
        let mut add = |subnets| cidrs.add(&cidr(subnets).expect("a block"));
        for subnets in ["10.0.4.0/24", "10.0.4.128/25", "10.0.0.0/16", "fd00::/64 10.0.4.0/23"] {
            assert_eq!(add(subnets), Err(net("10.0.4.0/24")), "{subnets}");
        }
        assert_eq!((add("10.0.3.0/24"), add("10.0.5.0/24 fd00::/64")), (Ok(()), Ok(())));
        assert_eq!(cidrs.others().count(), 3);
        assert!(cidrs.contains([10, 0, 5, 255].into()) && !cidrs.contains([10, 0, 6, 0].into()));
    }
}

//! Finds the address at which each peer is reachable across NAT, and the address at which peers see this node. No I/O
//! and no clock.
//!
//! chitchat knows only the address that a node listens on, and does not tell who sent a message. So nodes with a NAT
//! between them exchange greetings, which also keep its mappings open. Without NAT, none is sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use overlay_model::nat::Nat;
use serde::{Deserialize, Serialize};

/// Minimum interval between the greetings to a peer.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The interval per peer. At the node limit, that is still below the 30 s after which Linux drops a UDP mapping.
const INTERVAL_PER_PEER: Duration = Duration::from_millis(40);
/// An address is valid for this many intervals after its last greeting.
const LIFETIME: u32 = 3;
/// Maximum number of peers greeted per round. Their greetings must fit the transport's queue.
const MAX_PER_ROUND: usize = 16;
/// How often an unknown address is greeted. An earlier release never replies.
const MAX_ATTEMPTS: u8 = 3;
/// How long a node counts as behind NAT after the last evidence.
const NAT_LIFETIME: Duration = Duration::from_mins(5);

/// Tells a peer who is at an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Greeting {
    /// The sender's name.
    pub(super) node: String,
    /// The address that it has sent this to.
    pub(super) to: IpAddr,
    pub(super) is_reply: bool,
}

/// A node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'n> {
    pub(super) name: &'n str,
    /// The address that it listens on.
    pub(super) listens: SocketAddr,
    pub(super) nat: Nat,
}

impl Target<'_> {
    pub(super) fn public(&self) -> Option<SocketAddr> {
        self.nat.public_address.map(|ip| SocketAddr::new(ip, self.listens.port()))
    }
}

/// The address of each peer across NAT; `None` if it is unreachable.
pub(super) type Routes = BTreeMap<String, Option<SocketAddr>>;

#[derive(Debug, Default)]
struct Peer {
    /// When it last greeted from its own address.
    direct: Option<Duration>,
    /// The other address that it last greeted from, and when.
    translated: Option<(SocketAddr, Duration)>,
    due: Duration,
}

/// What this node has learned from greetings.
#[derive(Debug, Default)]
pub(super) struct Locator {
    peers: BTreeMap<String, Peer>,
    /// The number of greetings to each source of gossip that belongs to no node.
    strangers: BTreeMap<SocketAddr, u8>,
    /// The address at which peers see this node, if not its own, and when one last did.
    observed: Option<(IpAddr, Duration)>,
}

impl Locator {
    /// Starts with the observed address of the previous run.
    pub(super) fn new(observed: Option<IpAddr>) -> Self {
        Self { observed: observed.map(|ip| (ip, Duration::ZERO)), ..Self::default() }
    }

    /// The address at which peers see this node, if it is not its own.
    pub(super) fn observed(&self) -> Option<IpAddr> {
        self.observed.map(|(ip, _)| ip)
    }

    fn interval(&self) -> Duration {
        INTERVAL_PER_PEER.saturating_mul(self.peers.len() as u32).max(MIN_INTERVAL)
    }

    /// Records that a peer has sent a greeting from one address to another.
    pub(super) fn receive(
        &mut self,
        now: Duration,
        own: IpAddr,
        sender: Target<'_>,
        from: SocketAddr,
        to: IpAddr,
    ) {
        let lifetime = self.interval() * LIFETIME;
        let peer = self.peers.entry(sender.name.to_owned()).or_default();
        if from == sender.listens {
            peer.direct = Some(now);
        } else {
            peer.translated = Some((from, now));
        }
        // Peers may see different addresses, and every change is announced to all.
        if to != own && self.observed.is_none_or(|(ip, at)| ip == to || now > at + lifetime) {
            self.observed = Some((to, now));
        }
    }

    /// Returns the routes, and the addresses to greet now. `unknown` has the sources of gossip that no node listens on.
    pub(super) fn round(
        &mut self,
        now: Duration,
        own: Target<'_>,
        targets: &[Target<'_>],
        mut unknown: BTreeSet<SocketAddr>,
    ) -> (Routes, Vec<SocketAddr>) {
        self.observed.take_if(|(_, at)| now > *at + NAT_LIFETIME);
        let (interval, mut routes, mut greeted) = (self.interval(), Routes::new(), Vec::new());
        let is_fresh = |at: &Duration| now <= *at + interval * LIFETIME;
        let (mut before, mut budget) = (std::mem::take(&mut self.peers), MAX_PER_ROUND);
        for target in targets.iter().filter(|target| target.nat.supported) {
            let mut peer = before.remove(target.name).unwrap_or_default();
            if let Some((address, _)) = peer.translated {
                unknown.remove(&address);
            }
            let translated = peer.translated.filter(|(_, at)| is_fresh(at)).map(|(address, _)| address);
            if !own.nat.is_behind() && !target.nat.is_behind() && translated.is_none() {
                continue;
            }
            let direct = peer.direct.filter(is_fresh).map(|_| target.listens);
            if now >= peer.due && budget > 0 {
                (peer.due, budget) = (now + interval, budget - 1);
                let others = [translated, target.public()].into_iter().flatten().filter(|_| direct.is_none());
                let all: BTreeSet<_> = others.chain([target.listens]).collect();
                greeted.extend(all.into_iter().filter(|address| *address != own.listens));
            }
            routes.insert(target.name.to_owned(), direct.or(translated));
            self.peers.insert(target.name.to_owned(), peer);
        }
        self.strangers.retain(|address, _| unknown.contains(address));
        for address in unknown {
            let attempts = self.strangers.entry(address).or_default();
            if *attempts < MAX_ATTEMPTS && budget > 0 {
                (*attempts, budget) = (*attempts + 1, budget - 1);
                greeted.push(address);
            }
        }
        (routes, greeted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        SocketAddr::new(text.parse().expect("an address"), 7950)
    }

    fn node(name: &'static str, listens: &str, public: Option<&str>) -> Target<'static> {
        let listens = address(listens);
        Target { name, listens, nat: Nat::new(listens.ip().into(), public.map(|ip| address(ip).ip())) }
    }

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn without_nat_only_an_unknown_source_is_greeted() {
        let (own, peers) = (node("h1", "10.0.0.1", None), [node("h2", "10.0.0.2", None)]);
        let mut locator = Locator::default();
        assert_eq!(locator.round(at(0), own, &peers, BTreeSet::new()), (Routes::new(), Vec::new()));
        let greeted = |now| locator.round(at(now), own, &peers, [address("203.0.113.9")].into()).1;
        assert_eq!((1..10).flat_map(greeted).count(), usize::from(MAX_ATTEMPTS));
    }

    #[test]
    fn the_private_address_is_preferred_while_it_works() {
        let (own, peer) = (node("h1", "10.0.0.1", None), node("h2", "10.0.0.2", Some("203.0.113.2")));
        let (mut locator, public) = (Locator::default(), address("203.0.113.2"));
        let round = |locator: &mut Locator, now| {
            let (routes, greeted) = locator.round(at(now), own, &[peer], BTreeSet::new());
            (routes["h2"], greeted)
        };
        assert_eq!(round(&mut locator, 0), (None, vec![peer.listens, public]));
        for from in [peer.listens, public] {
            locator.receive(at(0), own.listens.ip(), peer, from, own.listens.ip());
        }
        assert_eq!(round(&mut locator, 1), (Some(peer.listens), vec![peer.listens]));
        locator.receive(at(4), own.listens.ip(), peer, public, own.listens.ip());
        assert_eq!(round(&mut locator, 5), (Some(public), vec![peer.listens, public]));
        assert_eq!(locator.observed(), None);
    }

    #[test]
    fn the_observed_address_changes_only_after_the_last_one_has_expired() {
        let (own, peer) = (node("h1", "192.168.1.2", None), node("h2", "203.0.113.2", None));
        let (mut locator, [one, other]) = (Locator::default(), ["198.51.100.1", "198.51.100.2"].map(address));
        for (now, to, observed) in [(0, one, one), (1, other, one), (4, other, other)] {
            locator.receive(at(now), own.listens.ip(), peer, peer.listens, to.ip());
            assert_eq!(locator.observed(), Some(observed.ip()));
        }
        locator.round(at(5) + NAT_LIFETIME, own, &[peer], BTreeSet::new());
        assert_eq!(locator.observed(), None);
    }

    #[test]
    fn many_peers_are_greeted_in_turn_and_less_often() {
        let names: Vec<String> = (0..3 * MAX_PER_ROUND + 2).map(|number| format!("n{number}")).collect();
        let peer = node("", "203.0.113.2", None);
        let peers: Vec<_> = names.iter().map(|name| Target { name, ..peer }).collect();
        let (own, mut locator) = (node("h1", "10.0.0.1", Some("203.0.113.1")), Locator::default());
        let mut greeted = |now| [(); 5].map(|()| locator.round(now, own, &peers, BTreeSet::new()).1.len());
        let (all, interval) = ([16, 16, 16, 2, 0], INTERVAL_PER_PEER * names.len() as u32);
        assert_eq!([at(0), interval].map(&mut greeted), [all; 2]);
        assert_eq!([interval + MIN_INTERVAL, 2 * interval].map(greeted), [[0; 5], all]);
    }
}

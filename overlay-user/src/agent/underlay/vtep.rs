//! Chooses the VTEP among the addresses of the underlay device, where the configuration names none.
//!
//! The VTEP follows a renumbering at once. It moves to an address that the device already had, such as a floating one,
//! or to the other family only after a delay. It returns to an address that comes back.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use overlay_host::netlink::{UnderlayError, UnderlaySelect, device_name, links::DeviceAddress};
use overlay_model::config::{Config, Engine};
use overlay_util::words::list;

use super::saved::Saved;
use crate::agent::edge::HostNetwork;

/// How long a missing VTEP address is waited for while the device has another.
const FALLBACK_DELAY: Duration = Duration::from_secs(10);
/// The number of former addresses that are kept.
const MAX_FORMER: usize = 8;

/// Tracks the VTEP address through changes of the device's addresses.
pub(super) struct VtepTracker {
    pub(super) saved: Saved,
    /// Whether the address may move to another device, such as a new bond.
    follows_device: bool,
    /// Whether an IPv4 address replaces an IPv6 VTEP. Only at startup, where the configuration selects IPv4.
    prefers_ipv4: bool,
    delay: Duration,
    /// Since when the address is missing while the device has another.
    missing_since: Option<Instant>,
}

impl VtepTracker {
    /// Continues with the saved choice. `None` if the configuration or the cluster file names the address, or if the
    /// choice is of another device.
    pub(super) fn resume(saved: Saved, config: &Config) -> Option<Self> {
        let node = &config.node;
        let is_named = node.underlay.as_ref() == Some(&saved.device) && config.cluster.engine != Engine::File;
        // Under Kubernetes, a detected address is that of the Node.
        let is_detected = node.vtep_is_detected && config.cluster.engine != Engine::Kubernetes;
        (is_detected || is_named).then(|| Self {
            saved,
            follows_device: node.vtep_is_detected,
            prefers_ipv4: node.vteps.is_none_or(|vteps| vteps.first().is_ipv4()),
            delay: FALLBACK_DELAY,
            missing_since: None,
        })
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.missing_since.is_some()
    }

    pub(super) fn select(&self) -> UnderlaySelect {
        UnderlaySelect::Device(self.saved.device.clone())
    }

    /// Like `update`, but does not wait for a missing address.
    pub(super) async fn update_now(&mut self, host: &dyn HostNetwork) -> Result<IpAddr, UnderlayError> {
        self.delay = Duration::ZERO;
        let result = self.update(host).await;
        self.delay = FALLBACK_DELAY;
        result
    }

    /// Reads the device's addresses and returns the VTEP. Fails while there is none.
    pub(super) async fn update(&mut self, host: &dyn HostNetwork) -> Result<IpAddr, UnderlayError> {
        let mut addresses = host.device_addresses().await?;
        let mut ifindex = host.device_index(&self.saved.device);
        let holders = addresses.iter().filter(|address| address.ip == self.saved.vtep);
        if self.follows_device
            && let Some(holder) = holders.min_by_key(|address| Some(address.ifindex) != ifindex)
            && let Some(name) = device_name(holder.ifindex)
        {
            (self.saved.device, ifindex) = (name, Some(holder.ifindex));
        }
        addresses.retain(|address| Some(address.ifindex) == ifindex);
        let before = self.saved.vtep;
        if let Some(vtep) = self.choose(&addresses, Instant::now()) {
            if vtep != before {
                tracing::info!(from = %before, to = %vtep, "the VTEP address changes");
            }
            return Ok(vtep);
        }
        // A missing device, or one that is down or has no address, has a more specific error.
        let name = host.underlay_link(&self.select(), None).await?.name;
        let found = list(addresses.iter().map(|address| address.ip));
        Err(UnderlayError::OtherAddress { name, vtep: before, found })
    }

    /// Returns the VTEP, given the device's addresses; `None` while it waits.
    fn choose(&mut self, addresses: &[DeviceAddress], now: Instant) -> Option<IpAddr> {
        let saved = &mut self.saved;
        let find = |ip: IpAddr| addresses.iter().find(|address| address.ip == ip);
        let usable = || addresses.iter().filter(|address| address.is_usable);
        if let Some(index) = saved.former.iter().position(|ip| find(*ip).is_some()) {
            saved.vtep = saved.former[index];
            saved.former.truncate(index);
        }
        if self.prefers_ipv4
            && saved.vtep.is_ipv6()
            && saved.former.is_empty()
            && let Some(v4) = usable().find(|address| address.ip.is_ipv4())
        {
            saved.vtep = v4.ip;
        }
        let is_ipv4 = saved.former.first().unwrap_or(&saved.vtep).is_ipv4();
        let in_family = |address: &DeviceAddress| address.ip.is_ipv4() == is_ipv4;
        let is_new = |address: &DeviceAddress| !saved.addresses.contains(&address.ip);
        let is_new_lease =
            |address: &DeviceAddress| in_family(address) && address.is_leased && is_new(address);
        let best = usable().filter(|address| address.ip != saved.vtep).min_by_key(|address| {
            (!in_family(address), !address.is_leased, !is_new(address), !address.is_primary)
        });
        let next = match (find(saved.vtep), best) {
            (None, None) => {
                self.missing_since = None;
                return None;
            }
            (None, Some(best)) => {
                let is_renumbering = in_family(best) && (best.is_leased || is_new(best));
                if !is_renumbering && now < *self.missing_since.get_or_insert(now) + self.delay {
                    return None;
                }
                if saved.former.len() == MAX_FORMER {
                    saved.former.remove(0);
                }
                saved.former.push(saved.vtep);
                Some(best)
            }
            // A late lease replaces a fallback, and so does any address of the original family.
            (Some(current), best) => best.filter(|best| {
                !saved.former.is_empty()
                    && (is_new_lease(best) && !current.is_leased || in_family(best) && !in_family(current))
            }),
        };
        if let Some(next) = next {
            if is_new_lease(next) {
                saved.former.clear();
            }
            saved.vtep = next.ip;
        }
        saved.addresses = usable().map(|address| address.ip).collect();
        (self.missing_since, self.prefers_ipv4) = (None, false);
        Some(saved.vtep)
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::tables::Ifindex;

    use super::*;

    /// The VTEP after each step. A step is a time in seconds and the device's addresses; `*` marks a lease.
    fn vteps(first: &str, steps: &[(u64, &str)]) -> Vec<String> {
        let mut tracker = VtepTracker {
            saved: Saved::new("eth0".to_owned(), first.parse().expect("an address")),
            follows_device: false,
            prefers_ipv4: true,
            delay: FALLBACK_DELAY,
            missing_since: None,
        };
        let address = |word: &str| DeviceAddress {
            ifindex: Ifindex(2),
            ip: word.trim_end_matches('*').parse().expect("an address"),
            is_usable: !word.starts_with("169.254."),
            is_primary: true,
            is_leased: word.ends_with('*'),
        };
        let start = Instant::now();
        let step = |(seconds, words): &(u64, &str)| {
            let addresses: Vec<_> = words.split_whitespace().map(address).collect();
            let vtep = tracker.choose(&addresses, start + Duration::from_secs(*seconds));
            vtep.map_or_else(|| "-".to_owned(), |vtep| vtep.to_string())
        };
        steps.iter().map(step).collect()
    }

    const A: &str = "10.0.0.1";
    const B: &str = "10.0.0.2";
    const FLOATING: &str = "10.0.0.99";

    #[test]
    fn a_short_gap_is_waited_for() {
        for other in [FLOATING, "fd00::1*", "169.254.3.4"] {
            let both = format!("{other} {A}");
            assert_eq!(vteps(A, &[(0, &both), (1, other), (3, other), (4, &both)]), [A, "-", "-", A]);
        }
    }

    #[test]
    fn a_fallback_ends_when_the_address_returns() {
        for other in [FLOATING, "fd00::1"] {
            let both = format!("{other} {A}");
            assert_eq!(vteps(A, &[(0, &both), (1, other), (11, other), (99, &both)]), [A, "-", other, A]);
        }
        let arrives_in_the_gap = [(0, A), (1, FLOATING), (2, "10.0.0.99 10.0.0.1")];
        assert_eq!(vteps(A, &arrives_in_the_gap), [A, FLOATING, A]);
    }

    #[test]
    fn a_renumbering_is_followed_at_once() {
        assert_eq!(vteps(A, &[(0, "10.0.0.1 10.0.0.99"), (1, "10.0.0.99 10.0.0.2")]), [A, B]);
        let overlapping = [(0, "10.0.0.1*"), (1, "10.0.0.1* 10.0.0.2*"), (2, "10.0.0.2*")];
        assert_eq!(vteps(A, &overlapping), [A, A, B]);
        let old_one_floats = [(0, "10.0.0.1*"), (1, "10.0.0.2*"), (2, "10.0.0.2* 10.0.0.1")];
        assert_eq!(vteps(A, &old_one_floats), [A, B, B]);
    }

    #[test]
    fn a_late_lease_replaces_a_fallback() {
        for other in [FLOATING, "fd00::1"] {
            let (before, after) = (format!("{other} {A}*"), format!("{other} {B}*"));
            let steps = [(0, &*before), (1, other), (11, other), (60, &after), (61, &after)];
            assert_eq!(vteps(A, &steps), [A, "-", other, B, B]);
        }
    }

    #[test]
    fn the_delay_starts_with_the_first_other_address() {
        assert_eq!(vteps(A, &[(0, ""), (60, "fd00::1*"), (62, "fd00::1* 10.0.0.1*")]), ["-", "-", A]);
    }

    #[test]
    fn ipv4_replaces_an_ipv6_vtep_only_at_startup() {
        let (v6, both) = ("fd00::1", "fd00::1 10.0.0.1");
        assert_eq!(vteps(v6, &[(0, both)]), [A]);
        assert_eq!(vteps(v6, &[(0, v6), (1, both)]), [v6, v6]);
    }
}

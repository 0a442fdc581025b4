//! Repeats the route lookup of a packet, and names the route, rule or sysctl that has stopped it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use overlay_api::types::{Problem, TracedRoute};
use overlay_host::{
    firewall::trace::{Checkpoint, Headers},
    ipv6,
    netlink::{
        device_name,
        lookup::{Lookup, Selected, is_unicast, lacks_main_rule, routing_rules},
        sysctl,
    },
};
use overlay_model::problem::{Cause, ProblemCode};
use overlay_util::words::{is_shell_word, list};
use rustix::io::Errno;

use super::Seen;

/// The values of `rp_filter` that check sources.
const STRICT: u64 = 1;
const LOOSE: u64 = 2;

impl Seen<'_> {
    pub(super) fn lookup(&self) -> Lookup {
        let Headers { protocol, source, destination, mark, .. } = self.journey.routed;
        Lookup { protocol, source, destination, input: self.journey.first.input, mark }
    }

    /// The lookup for a packet in the other direction, from this namespace.
    fn reverse_lookup(&self, is_local: bool) -> Lookup {
        let lookup = self.lookup();
        let is_source = is_local && is_unicast(lookup.destination.ip());
        let source = if is_source { lookup.destination } else { unspecified(lookup.destination) };
        Lookup { source, destination: lookup.source, input: None, mark: 0, ..lookup }
    }

    pub(super) fn routed_by(&self) -> Option<TracedRoute> {
        (self.journey.reached == Checkpoint::Sent).then(|| self.rule_of(self.lookup().run().ok()?))?
    }

    /// The suspect, if the packet would take another route without its mark.
    pub(super) fn marked_route(&self) -> Option<String> {
        let lookup = Some(self.lookup())
            .filter(|lookup| lookup.mark != 0 && self.journey.reached == Checkpoint::Sent)?;
        let describe = |lookup: Lookup| {
            let route = lookup.run().ok()?;
            let via = route.gateway.map_or_default(|gateway| format!(" via {gateway}"));
            Some(device_name(route.device?)? + &via)
        };
        let (marked, plain) = (describe(lookup)?, describe(Lookup { mark: 0, ..lookup })?);
        let (mark, at, what) = (lookup.mark, self.place.at(), self.what);
        (marked != plain).then(|| format!("the routing rule for the mark {mark:#x} {at}, which sends {what} through {marked} instead of {plain}"))
    }

    fn rule_of(&self, selected: Selected) -> Option<TracedRoute> {
        let (table, rules) = (selected.table?, routing_rules(self.journey.first.source.ip()).ok()?);
        rules
            .iter()
            .find(|rule| rule.table == table)
            .map(|rule| TracedRoute { table, priority: rule.priority })
    }

    /// The fault, if the packet's destination is a local address that cannot be used yet.
    pub(super) fn tentative_address(&self) -> Option<Problem> {
        let IpAddr::V6(ip) = self.journey.routed.destination.ip() else { return None };
        ipv6::is_tentative(ip).then(|| {
            let message = format!(
                "{}, {ip} is tentative: its duplicate address detection has failed or not ended",
                self.place.at()
            );
            Problem::of(
                Cause::AddressTentative,
                message,
                "remove the address wherever else it is, and add it again there, or restart the container",
            )
        })
    }

    /// The fault, if a host has received a broadcast or a multicast packet.
    pub(super) fn not_unicast(&self) -> Option<Problem> {
        let to = self.journey.routed.destination.ip();
        (self.place.is_host && !is_unicast(to)).then(|| {
            let kind = if to.is_multicast() { "multicast" } else { "broadcast" };
            let message = format!(
                "{}, {} is for the {kind} address {to}; only the host's own sockets can get it, because the host forwards no {kind}",
                self.place.at(),
                self.what
            );
            let remedy = "send to a unicast address; `overlay status` has a remedy if a container needs such packets";
            Problem::of(Cause::NotUnicast, message, remedy)
        })
    }

    /// Why the lookup for a received packet fails. The kernel's error does not tell the causes apart.
    pub(super) fn routing_fault(&self) -> Option<Problem> {
        let lookup = self.lookup();
        let error = lookup.run().err()?;
        let device = lookup.input.and_then(device_name).filter(|name| is_shell_word(name))?;
        let outgoing = Lookup { source: unspecified(lookup.source), input: None, ..lookup }.run();
        let is_local = outgoing.as_ref().is_ok_and(|route| route.device.is_none());
        let setting =
            if lookup.source.is_ipv4() { format!("ipv4/conf/{device}") } else { "ipv6/conf/all".into() };
        if !is_local && sysctl::get(&format!("{setting}/forwarding")) == Some(0) {
            let message =
                format!("{}, forwarding is off for {device}, where {} arrives", self.place.at(), self.what);
            let kept = if lookup.source.is_ipv4() { String::new() } else { ipv6::keep_advertised_routes() };
            let remedy = self.run_there(&format!("sysctl {kept}net/{setting}/forwarding=1"));
            return Some(Problem::of(ProblemCode::NotForwarding, message, remedy));
        }
        let filtered = outgoing.is_ok().then(|| self.reverse_path_fault(&device, is_local)).flatten();
        filtered.or_else(|| Some(self.no_route(self.what, lookup, &error)))
    }

    fn reverse_path_fault(&self, device: &str, is_local: bool) -> Option<Problem> {
        let (at, what, source) = (self.place.at(), self.what, self.journey.first.source.ip());
        let modes = ["all", device].map(|name| sysctl::get(&format!("ipv4/conf/{name}/rp_filter")));
        let mode = modes.into_iter().max()?.filter(|mode| source.is_ipv4() && *mode >= STRICT)?;
        let Ok(back) = self.reverse_lookup(is_local).run() else {
            let message = format!("{at}, rp_filter drops {what}, because there is no route back to {source}");
            return Some(Problem::of(
                Cause::RpFilter,
                message,
                format!("add a route to {source} through {device} there"),
            ));
        };
        let other = back.device.and_then(device_name).filter(|other| mode == STRICT && other != device)?;
        let rule = self
            .rule_of(back)
            .map(|rule| format!(" (table {}, by routing rule {})", rule.table, rule.priority));
        let message = format!(
            "{at}, strict rp_filter drops {what}: it arrives on {device}, and the route back to {source} uses {other}{}",
            rule.unwrap_or_default()
        );
        Some(Problem::of(
            Cause::RpFilter,
            message,
            self.run_there(&format!("sysctl net/ipv4/conf/{device}/rp_filter={LOOSE}")),
        ))
    }

    /// The fault, if a delivered request can get no reply.
    pub(super) fn no_route_back(&self) -> Option<Problem> {
        let lookup = self.reverse_lookup(true);
        Some(self.no_route("the reply", lookup, &lookup.run().err()?))
    }

    fn no_route(&self, what: &str, lookup: Lookup, error: &io::Error) -> Problem {
        let to = lookup.destination.ip();
        if lacks_main_rule(to) {
            let message = format!(
                "{}, no routing rule selects the table main, so there is no route for {what} to {to}",
                self.place.at()
            );
            let ip = if to.is_ipv4() { "ip" } else { "ip -6" };
            return Problem::of(
                Cause::NoKernelRoute,
                message,
                self.run_there(&format!("{ip} rule add priority 32766 lookup main")),
            );
        }
        let is_missing = to.is_ipv6() && Errno::from_io_error(error) == Some(Errno::NETUNREACH);
        if let Some(device) = is_missing.then(ipv6::ignores_advertisements).flatten() {
            let message = format!(
                "{}, there is no route for {what} to {to}: {device} forwards and has accept_ra=1, so it ignores router advertisements",
                self.place.at()
            );
            return Problem::of(
                Cause::NoKernelRoute,
                message,
                self.run_there(&format!("sysctl net/ipv6/conf/{device}/accept_ra=2")),
            );
        }
        let (obstacle, remedy) = match Errno::from_io_error(error) {
            Some(Errno::INVAL) => ("a blackhole route or rule", "delete it"),
            Some(Errno::ACCESS) => ("a prohibit route or rule", "delete it"),
            _ => ("a missing or unreachable route", "add a route"),
        };
        let rules = routing_rules(to).unwrap_or_default();
        let priorities = list(rules.iter().map(|rule| rule.priority));
        let also = if rules.is_empty() {
            String::new()
        } else {
            format!("; the routing rules {priorities} may apply")
        };
        let message = format!("{}, {obstacle} stops {what} to {to}{also}", self.place.at());
        Problem::of(
            Cause::NoKernelRoute,
            message,
            format!("{remedy} there; see `ip rule` and `ip route show table all match {to}`"),
        )
    }
}

/// The unspecified address of the same family, with the same port.
pub(in crate::cli) fn unspecified(like: SocketAddr) -> SocketAddr {
    let ip = if like.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    SocketAddr::new(ip, like.port())
}

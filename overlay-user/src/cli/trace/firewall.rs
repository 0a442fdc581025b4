//! Names the firewall rule that has dropped or translated a packet.

use std::net::IpAddr;

use anyhow::Result;
use ipnet::IpNet;
use overlay_api::{
    client::Client,
    types::{NetworkInfo, Problem, TracedDnat},
};
use overlay_common::{DropReason, header::protocol};
use overlay_host::{
    firewall::{
        Legacy, OWN_DEVICES,
        trace::{Checkpoint, Effect, Headers, RuleId, RuleInfo},
    },
    netlink::{device_name, sysctl},
    traffic::is_assigned,
};
use overlay_model::problem::Cause;
use overlay_util::words::{is_shell_word, list, quoted};

use super::{Place, Seen};

/// The most rules that are listed as possible causes for one packet.
const MAX_NAMED_RULES: usize = 3;

impl Seen<'_> {
    pub(super) fn dropped_by(&self, rule: &RuleId) -> Problem {
        let info = rule.read().unwrap_or_default();
        let (at, what, name) = (self.place.at(), self.what, describe(rule, &info));
        if let Some(reason) = info.reason {
            if let Some(fault) =
                if reason == DropReason::HostPort { self.diverted() } else { self.untracked() }
            {
                return fault;
            }
            let message = format!("{at}, {name} drops {}", reason.describe());
            return Problem::new(reason.name(), message, "see `overlay flows --denied` there");
        }
        // REDIRECT drops a packet whose input device has no address. Ours gets one only when the agent has seen the rule.
        if info.effect == Some(Effect::Dnat) {
            let message = format!("{at}, {name} redirects {what} to the host itself, where it is dropped");
            return Problem::of(
                Cause::Diverted,
                message,
                format!("exempt the containers from that rule, or {}", self.removal(rule, &info)),
            );
        }
        let (code, verb) = if info.effect == Some(Effect::Rejects) {
            (Cause::Rejected, "rejects")
        } else {
            (Cause::FirewallRule, "drops")
        };
        let remedy = match self.accept_command(rule) {
            Some(command) => format!("unless that is intended: {}", self.run_there(&command)),
            None => self.accept_advice(),
        };
        Problem::of(code, format!("{at}, {name} {verb} {what}"), remedy)
    }

    pub(super) fn drops_discovery(&self, rule: &RuleId, next_hop: IpAddr) -> Problem {
        let (at, name) = (self.place.at(), describe(rule, &rule.read().unwrap_or_default()));
        let message =
            format!("{at}, {name} drops neighbour discovery, so {} cannot be sent to {next_hop}", self.what);
        Problem::of(
            Cause::FirewallRule,
            message,
            format!("accept the ICMPv6 types 135 and 136 in that firewall {at}"),
        )
    }

    /// The host's interface in the client's network and the client's subnet, if a container connects to the host itself. A
    /// rule for the container's address would miss its replicas and its successor.
    fn client_network(&self) -> Option<(String, IpNet)> {
        let (first, last) = (self.journey.first, self.journey.last);
        let (device, other_side, client) = if self.is_reply {
            (last.output, first.input, last.destination)
        } else {
            (first.input, last.output, last.source)
        };
        let device = device_name(device?)?;
        let subnet = self.subnets.iter().find(|subnet| subnet.contains(&client.ip()))?;
        (other_side.is_none() && device.starts_with(OWN_DEVICES) && is_shell_word(&device))
            .then_some((device, *subnet))
    }

    /// Names the traffic to accept, for a firewall whose command is not known.
    fn accept_advice(&self) -> String {
        let Headers { protocol: number, source, destination, .. } = self.journey.last;
        let (client, server) = if self.is_reply { (destination, source) } else { (source, destination) };
        let port = match number {
            protocol::TCP => format!("{}/tcp", server.port()),
            protocol::UDP => format!("{}/udp", server.port()),
            _ => "ICMP".to_owned(),
        };
        let from = match self.client_network() {
            Some((device, subnet)) => format!("{subnet} on {device}"),
            None => client.ip().to_string(),
        };
        let (to, at) = (server.ip(), self.place.at());
        format!(
            "unless that is intended, allow {port} from {from} to {to} and its replies in that firewall {at}"
        )
    }

    /// The command that accepts this traffic, and no other, in the chain of a rule.
    fn accept_command(&self, rule: &RuleId) -> Option<String> {
        let Headers { protocol: number, source, destination, .. } = self.journey.last;
        let (table, chain) = (&rule.table, &rule.chain);
        // A firewall manager would undo the command, or refuse it.
        if !(is_shell_word(table) && is_shell_word(chain)) || table == "firewalld" || chain.starts_with("ufw")
        {
            return None;
        }
        let [mut from, mut to] = [source, destination].map(|end| end.ip().to_string());
        let (end, port, side, client) = if self.is_reply {
            ("sport", source.port(), 'o', &mut to)
        } else {
            ("dport", destination.port(), 'i', &mut from)
        };
        let mut device = None;
        if let Some((name, subnet)) = self.client_network() {
            *client = subnet.to_string();
            device = Some(name);
        }
        let name = [(protocol::TCP, "tcp"), (protocol::UDP, "udp")].into_iter().find(|(of, _)| *of == number);
        Some(if let Some(iptables) = rule.iptables() {
            let device = device.map_or_default(|name| format!("-{side} {name} "));
            let ports = name.map_or_else(|| number.to_string(), |(_, name)| format!("{name} --{end} {port}"));
            format!("{iptables} -t {table} -I {chain} {device}-s {from} -d {to} -p {ports} -j ACCEPT")
        } else {
            let device = device.map_or_default(|name| format!("{side}ifname {name} "));
            let ports = name
                .map_or_else(|| format!("meta l4proto {number}"), |(_, name)| format!("{name} {end} {port}"));
            let (family, ip) = (rule.family(), if source.is_ipv4() { "ip" } else { "ip6" });
            format!(
                "nft insert rule {family} {table} {chain} {device}{ip} saddr {from} {ip} daddr {to} {ports} accept"
            )
        })
    }

    pub(super) fn translated_by(&self) -> Option<TracedDnat> {
        let to = Some(self.journey.routed.destination).filter(|to| *to != self.journey.first.destination)?;
        let (rule, info) = self.foreign_nat(Effect::Dnat, to.ip())?;
        Some(TracedDnat { rule: describe(&rule, &info), to, removal: self.removal(&rule, &info) })
    }

    /// The fault, if another program's SNAT rule gives the packet a source at which no reply can arrive.
    pub(super) fn foreign_source(&self) -> Option<Problem> {
        let source =
            Some(self.journey.last.source.ip()).filter(|ip| *ip != self.journey.first.source.ip())?;
        let (rule, info) = self.foreign_nat(Effect::Snat, source)?;
        (!is_assigned(source).ok()?).then(|| {
            let (at, name) = (self.place.at(), describe(&rule, &info));
            let message =
                format!("{at}, {name} translates the source to {source}, which no device there has");
            Problem::of(
                Cause::ForeignSnat,
                message,
                format!("if that rule is stale: {}", self.removal(&rule, &info)),
            )
        })
    }

    /// The rule that has translated an address of the packet to `ip`, unless it is ours.
    fn foreign_nat(&self, effect: Effect, ip: IpAddr) -> Option<(RuleId, RuleInfo)> {
        let hook = if effect == Effect::Snat { Checkpoint::Postrouting } else { self.start() };
        // Other connections match the rules of iptables-legacy too.
        let is_for_packet = |(_, info): &(RuleId, RuleInfo)| {
            info.text.contains(&ip.to_string()) || info.text.contains("-j REDIRECT")
        };
        let has_effect = |(_, info): &(RuleId, RuleInfo)| info.effect == Some(effect);
        let found = self.passed_rules().find(has_effect);
        let found = found.or_else(|| self.legacy_rules(hook).filter(has_effect).find(is_for_packet));
        found.filter(|(rule, _)| !rule.is_ours())
    }

    /// The fault, if a rule has exempted the packet from connection tracking, which our own rules need.
    fn untracked(&self) -> Option<Problem> {
        let mut rules = self.passed_rules().chain(self.legacy_rules(self.start()));
        let (rule, info) = rules.find(|(_, info)| info.effect == Some(Effect::Untracks))?;
        let (at, name, what) = (self.place.at(), describe(&rule, &info), self.what);
        let message = format!("{at}, {name} exempts {what} from connection tracking, which NAT needs");
        Some(Problem::of(
            Cause::Untracked,
            message,
            format!("narrow that rule, or {}", self.removal(&rule, &info)),
        ))
    }

    /// The fault, if another program's rule has handed a container's packet to this host.
    fn diverted(&self) -> Option<Problem> {
        let mut rules = self.passed_rules().chain(self.legacy_rules(self.start()));
        let (rule, info) = rules.find(|(rule, info)| {
            !rule.is_ours() && matches!(info.effect, Some(Effect::Proxies | Effect::Dnat))
        })?;
        let (at, name, what) = (self.place.at(), describe(&rule, &info), self.what);
        let message =
            format!("{at}, {name} diverts {what} to the host itself, whose ports are closed to containers");
        let port = self.journey.last.destination.port();
        let remedy = format!(
            "exempt the containers' subnet from that rule; or list port {port} in egress.allow, which also opens that port of the host"
        );
        Some(Problem::of(Cause::Diverted, message, remedy))
    }

    /// The rules of other programs that have changed the packet, or what becomes of it.
    pub(super) fn altering_rules(&self) -> Vec<String> {
        let name = |(rule, info): (RuleId, RuleInfo)| {
            let does = match info.effect.filter(|_| !rule.is_ours())? {
                Effect::Untracks => "turns off connection tracking for",
                Effect::Marks => "marks",
                Effect::Rewrites => "rewrites",
                Effect::Proxies => "proxies",
                Effect::Snat => "translates the source of",
                Effect::Drops | Effect::Rejects | Effect::Dnat => return None,
            };
            Some(format!("{} {}, which {does} {}", describe(&rule, &info), self.place.at(), self.what))
        };
        self.passed_rules().filter_map(name).take(MAX_NAMED_RULES).collect()
    }

    /// The packet's first hook.
    fn start(&self) -> Checkpoint {
        if self.journey.first.input.is_some() { Checkpoint::Received } else { Checkpoint::Created }
    }

    fn passed_rules(&self) -> impl Iterator<Item = (RuleId, RuleInfo)> {
        self.journey.passed_by.iter().filter_map(|rule| Some((rule.clone(), rule.read()?)))
    }

    /// The rules of iptables-legacy at a hook that this packet, or another one, has matched.
    fn legacy_rules(&self, at: Checkpoint) -> impl Iterator<Item = (RuleId, RuleInfo)> {
        let rules = self.legacy[0].matched(self.legacy[1], self.journey.first.source.is_ipv4(), at.hook());
        rules.into_iter().filter_map(|rule| rule.read().map(|info| (rule, info)))
    }

    /// How to delete a rule.
    fn removal(&self, rule: &RuleId, info: &RuleInfo) -> String {
        let (table, chain) = (&rule.table, &rule.chain);
        let command = match (rule.iptables(), rule.handle) {
            _ if !(is_shell_word(table) && is_shell_word(chain)) => None,
            (Some(iptables), _) => Some(format!("{iptables} -t {table} -D {chain} {}", info.number)),
            (None, handle) => handle
                .map(|handle| format!("nft delete rule {} {table} {chain} handle {handle}", rule.family())),
        };
        command.map_or_else(|| "delete it".to_owned(), |command| self.run_there(&command))
    }

    /// The causes of a drop inside a netfilter hook that nftables does not report.
    pub(super) fn untraced_drop(&self) -> Option<Problem> {
        let (at, what, hook) = (self.place.at(), self.what, self.journey.reached.hook());
        let [count, max] =
            ["count", "max"].map(|name| sysctl::get(&format!("netfilter/nf_conntrack_{name}")));
        let is_tracking = matches!(self.journey.reached, Checkpoint::Received | Checkpoint::Created);
        if let Some(max) = max.filter(|max| is_tracking && *max > 0 && count >= Some(*max)) {
            let message =
                format!("{at}, the conntrack table is full with {max} entries, so {what} was dropped");
            let remedy =
                format!("on the host, run: sysctl net.netfilter.nf_conntrack_max={}", max.saturating_mul(2));
            return Some(Problem::of(Cause::ConntrackFull, message, remedy));
        }
        let stops =
            |(_, info): &(RuleId, RuleInfo)| matches!(info.effect, Some(Effect::Drops | Effect::Rejects));
        let stopping: Vec<_> = self.legacy_rules(self.journey.reached).filter(stops).collect();
        match &stopping[..] {
            [] => {}
            [(rule, _)] => return Some(self.dropped_by(rule)),
            several => {
                let names =
                    list(several.iter().take(MAX_NAMED_RULES).map(|(rule, info)| describe(rule, info)));
                let message = format!(
                    "{at}, {what} was dropped in the {hook} hook, where these rules have dropped packets: {names}"
                );
                return Some(Problem::of(Cause::FirewallRule, message, self.accept_advice()));
            }
        }
        let legacy = Legacy::of(self.journey.first.source.is_ipv4());
        if !legacy.is_used() {
            return None;
        }
        let name = legacy.name();
        let message =
            format!("{at}, {what} was dropped in the {hook} hook by no nftables rule, so probably by {name}");
        let command = format!("{}-save -c", legacy.program().unwrap_or(name));
        Some(Problem::of(
            Cause::FirewallRule,
            message,
            format!("find the rule whose counter grows: {}", self.run_there(&command)),
        ))
    }
}

/// The subnets of the networks whose containers may reach this host.
pub(super) async fn client_subnets(client: &Client) -> Result<Vec<IpNet>> {
    let networks: Vec<NetworkInfo> = client.get("/v1/networks").await?;
    let attached = networks.iter().filter(|network| network.egress || network.host);
    Ok(attached.flat_map(|network| &network.subnets).filter_map(|subnet| subnet.parse().ok()).collect())
}

/// Names a rule that drops the ICMP errors of path MTU discovery.
pub(super) fn drops_errors(rule: &RuleId, place: &Place) -> String {
    let name = describe(rule, &rule.read().unwrap_or_default());
    format!("{name} {}, which drops the ICMP errors of path MTU discovery", place.at())
}

fn describe(rule: &RuleId, info: &RuleInfo) -> String {
    if let Some(iptables) = rule.legacy.as_ref().and(rule.iptables()) {
        let place = format!("chain {} in table {} of {iptables}", rule.chain, rule.table);
        return match info.number {
            0 => format!("the policy of {place}"),
            number => format!("rule {number} of {place} ({})", quoted(&info.text)),
        };
    }
    let place = format!("chain {} in table {} {}", rule.chain, rule.family(), rule.table);
    let Some(handle) = rule.handle else { return format!("the policy of {place}") };
    let comment = info.comment.as_ref().map(|comment| format!(", comment {}", quoted(comment)));
    format!("rule {} of {place} (handle {handle}{})", info.number, comment.unwrap_or_default())
}

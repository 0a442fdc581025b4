//! Sets and checks the host's IP forwarding sysctls, which egress and published ports depend on.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    net::IpAddr,
};

use overlay_api::server::{ApiError, ApiResult};
use overlay_host::{
    firewall::{Interface, Rules},
    forwarding::{Family, Forwarding},
    ipv6,
};
use overlay_model::{
    cluster::Network,
    problem::{Problem, ProblemCode},
    tables::state::{EgressFamilies, State},
};
use overlay_util::words::{list, quoted};

use crate::agent::{edge::Netfilter, endpoints::Bindings};

/// The address families that the kernel forwards.
pub(super) fn enabled(kernel: &dyn Netfilter) -> EgressFamilies {
    let [v4, v6] = Family::ALL.map(|family| kernel.forwarding(family) != Forwarding::Off);
    EgressFamilies { v4, v6 }
}

/// Whether a network needs the host to forward a family.
fn needs(network: &Network, is_v4: bool, state: &State) -> bool {
    (network.egress || state.is_published(&network.name))
        && network.gateways.iter().any(|ip| ip.is_ipv4() == is_v4)
}

/// The families that the host is to forward only for our networks. It takes `--publish` to turn one on, which then stays on
/// while any network needs it.
pub(super) fn own_families(kernel: &dyn Netfilter, state: &State, bindings: &Bindings) -> Vec<Family> {
    let is_own = |family: &Family| {
        let joined = bindings.of_host().filter_map(|(id, _)| {
            let cluster = state.cluster().filter(|cluster| cluster.endpoints.contains_key(id))?;
            cluster.networks.get(id.network())
        });
        let mut needing = joined.filter(|network| needs(network, *family == Family::V4, state)).peekable();
        needing.peek().is_some()
            && match kernel.forwarding(*family) {
                Forwarding::Off => needing.any(|network| network.forwarding),
                Forwarding::Ours => true,
                Forwarding::Foreign => false,
            }
    };
    Family::ALL.into_iter().filter(is_own).collect()
}

const fn family_name(is_v4: bool) -> &'static str {
    if is_v4 { "IPv4" } else { "IPv6" }
}

/// The arguments of sysctl that enable the forwarding of a family.
fn family_settings(is_v4: bool) -> String {
    if is_v4 {
        return "net.ipv4.ip_forward=1".to_owned();
    }
    format!("{}net.ipv6.conf.all.forwarding=1", ipv6::keep_advertised_routes())
}

/// The command that applies settings now and at each boot: sysctl prints them in the format of its files.
fn command(settings: &str) -> String {
    format!("sysctl {settings} | tee -a /etc/sysctl.d/90-overlay.conf")
}

/// Checks that a node forwards the families of a new network's gateways.
pub(in crate::agent) fn check_forwarding(
    kernel: &dyn Netfilter,
    node: &str,
    gateways: &[IpAddr],
) -> ApiResult<()> {
    let EgressFamilies { v4, v6 } = enabled(kernel);
    let lacks = |(is_v4, is_on): &(bool, bool)| !is_on && gateways.iter().any(|ip| ip.is_ipv4() == *is_v4);
    let missing: Vec<_> =
        [(true, v4), (false, v6)].into_iter().filter(lacks).map(|(is_v4, _)| is_v4).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(ApiError::conflict(format!(
        "host {} does not forward {}, which egress needs; create the network with --publish, or run `{}` there, and on each other host what its `overlay status` then prints",
        quoted(node),
        missing.iter().copied().map(family_name).collect::<Vec<_>>().join(" and "),
        command(&missing.iter().copied().map(family_settings).collect::<Vec<_>>().join(" "))
    )))
}

/// The problem, if forwarding is off where a network needs it.
pub(super) fn problem(
    kernel: &dyn Netfilter,
    enabled: EgressFamilies,
    state: &State,
    rules: &Rules,
) -> Option<Problem> {
    family_problem(enabled, state, rules).or_else(|| device_problem(kernel, rules, enabled.v4))
}

fn family_problem(enabled: EgressFamilies, state: &State, rules: &Rules) -> Option<Problem> {
    let cluster = state.cluster()?;
    // Forwarding for `--publish` waits for the host's interface.
    let is_pending = |network: &Network| {
        network.forwarding && !rules.interfaces.iter().any(|iface| iface.subnets == network.subnets)
    };
    let needing = |is_v4: bool| {
        cluster.networks.values().filter(move |network| needs(network, is_v4, state) && !is_pending(network))
    };
    let families = [(enabled.v4, true), (enabled.v6, false)];
    let (_, is_v4) =
        families.into_iter().find(|(is_on, is_v4)| !is_on && needing(*is_v4).next().is_some())?;
    let family = family_name(is_v4);
    let networks = list(needing(is_v4).map(|network| quoted(&network.name)));
    let effect = if needing(is_v4).any(|network| network.egress) {
        "have no egress"
    } else {
        "are not reached by published ports"
    };
    let message = format!("this host does not forward {family}, so the containers of {networks} {effect}");
    Some(
        Problem::new(ProblemCode::NotForwarding, message)
            .with_fix(format!("run: {}", command(&family_settings(is_v4)))),
    )
}

/// IPv4 also has a per-device sysctl, which a new device inherits from `conf/default`, and which network managers may turn off.
fn device_problem(kernel: &dyn Netfilter, rules: &Rules, forwards_v4: bool) -> Option<Problem> {
    let setting = |device: &str| format!("net/ipv4/conf/{device}/forwarding");
    let is_off = |device: &&str| !kernel.forwards_v4_from(device);
    let needs_v4 = |interface: &&Interface| {
        (interface.egress || interface.published)
            && interface.subnets.iter().any(|subnet| subnet.addr().is_ipv4())
    };
    let mut own = rules.interfaces.iter().filter(|_| forwards_v4).filter(needs_v4).peekable();
    own.peek()?;
    let uplink = uplink();
    let (device, effect) = match own.map(|interface| interface.device.as_str()).find(is_off) {
        Some(device) => (device, "that interface has no egress"),
        None => (uplink.as_deref().filter(is_off)?, "egress and published ports do not work through it"),
    };
    let message = format!("this host does not forward IPv4 from {device}, so {effect}");
    let fix = format!("run: {}", command(&format!("{}=1", setting(device))));
    Some(Problem::new(ProblemCode::NotForwarding, message).with_fix(fix))
}

/// The device of the preferred default route. `/proc/net/route` lists the routes to 0.0.0.0 first, and may be huge.
pub(super) fn uplink() -> Option<String> {
    let routes = BufReader::new(File::open("/proc/thread-self/net/route").ok()?);
    for line in routes.lines().skip(1) {
        match line.ok()?.split_whitespace().collect::<Vec<_>>()[..] {
            [device, "00000000", _gateway, _flags, _references, _uses, _metric, "00000000", ..] => {
                return Some(device.to_owned());
            }
            [_, "00000000", ..] => {}
            _ => break,
        }
    }
    None
}

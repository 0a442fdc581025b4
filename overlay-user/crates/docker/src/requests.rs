//! Whatever Docker is asked for is honoured, refused or reported. `table` says which, and this finds what to report. Pure.

mod containers;
mod discovery;
mod labels;
mod outsiders;
mod placement;
mod projects;
mod proxies;
mod subnets;
mod table;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::SystemTime};

use ipnet::IpNet;
use overlay_api::types::{EndpointInfo, NetworkInfo};
use overlay_host::firewall::GATEWAY_BRIDGE;
use overlay_model::{
    cluster::prefixes_overlap,
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;
use serde_json::Value;

use self::table::{DAEMON, DOCKERS, NETWORK, Row, Treatment};
pub(super) use self::{
    containers::is_unlabelled_router,
    placement::may_lack_link,
    table::{HOST_BINDING, ICC, INTERFACE_PREFIX},
};
use super::{
    driver::Scope,
    engine::NetworkSpec,
    options::boolean,
    snapshot::HostView,
    store::{Content, Network},
    wire::GENERIC,
};

/// The options of Docker's bridge that a new network outside a swarm applies.
pub(super) fn honoured(
    options: &BTreeMap<String, Value>,
    has_egress: bool,
    has_rules: bool,
) -> BTreeMap<String, String> {
    let applies = |key: &str, value: &str| match key {
        HOST_BINDING => has_egress && value.parse::<std::net::IpAddr>().is_ok(),
        ICC => has_rules && boolean(key, value).is_ok(),
        _ => key == INTERFACE_PREFIX,
    };
    let given = options.get(GENERIC).and_then(Value::as_object).into_iter().flatten();
    let texts = given.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    texts.filter(|(key, value)| applies(key, value) && finding(NETWORK, key, value).is_some()).collect()
}

/// The code and the remedy of an option that is not applied, unless that makes no difference.
fn finding(table: &[Row], key: &str, value: &str) -> Option<(ProblemCode, &'static str)> {
    let Some(row) = table.iter().find(|row| row.key == key) else {
        return key
            .starts_with(DOCKERS)
            .then_some((ProblemCode::OptionIgnored, "this version does not know it; check its spelling"));
    };
    let (Treatment::Reported(code, defaults) | Treatment::HonouredIfNew(code, defaults)) = row.treatment
    else {
        return None;
    };
    let is_default = |default: &&str| {
        *default == value || boolean(key, value).is_ok_and(|is_on| *default == is_on.to_string())
    };
    (!value.is_empty() && !defaults.iter().any(is_default)).then_some((code, row.text))
}

/// The reports on some options of an `owner`.
fn ignored<'o>(
    table: &[Row],
    owner: &str,
    options: impl IntoIterator<Item = (&'o String, &'o String)>,
) -> Vec<Problem> {
    let problems = options.into_iter().filter_map(|(key, value)| {
        let (code, fix) = finding(table, key, value)?;
        let option = quoted(&format!("{}={value}", key.rsplit('.').next()?));
        Some(
            Problem::new(code, format!("overlay does not apply the option {option} of {owner}"))
                .with_fix(fix),
        )
    });
    problems.collect()
}

/// What Docker has on this host, and what the driver and the cluster have made of it.
pub(super) struct Reviewed<'r> {
    pub(super) view: &'r HostView,
    pub(super) stored: &'r Content,
    pub(super) ours: &'r [NetworkInfo],
    pub(super) scope: Scope,
    /// When anti-spoofing has recently dropped a packet of each endpoint, by the endpoint's ID in the cluster.
    pub(super) spoofing: &'r BTreeMap<String, SystemTime>,
    /// The names that each endpoint has recently failed to resolve, and when, by the same ID.
    pub(super) failed_lookups: BTreeMap<&'r String, Vec<(&'r String, SystemTime)>>,
}

impl Reviewed<'_> {
    fn networks(&self) -> impl Iterator<Item = (&NetworkSpec, &Network)> {
        self.stored.networks.iter().filter_map(|(id, stored)| Some((self.view.networks.get(id)?, stored)))
    }

    /// `endpoints` are those of the cluster, if a Compose project has created a network or a container lacks a local peer.
    pub(super) fn findings(&self, endpoints: &[EndpointInfo]) -> Vec<Problem> {
        let mut all = self.of_containers();
        all.extend(self.misplaced_labels());
        all.extend(self.remote_proxies(endpoints));
        all.extend(self.remote_host_ports(endpoints));
        all.extend(self.split_mounts(endpoints));
        all.extend(self.unknown_links(endpoints));
        all.extend(self.unexpected_subnets());
        for (spec, stored) in self.networks() {
            all.extend(self.of_network(spec, stored));
        }
        if self.networks().any(|(_, stored)| stored.create.egress) {
            all.extend(ignored(DAEMON, "dockerd", &self.view.daemon.values));
        }
        all.extend(self.of_projects().filter_map(|(spec, stored)| self.shared(spec, stored, endpoints)));
        all
    }

    fn of_network(&self, spec: &NetworkSpec, stored: &Network) -> Vec<Problem> {
        let owner = format!("network {}", quoted(&spec.name));
        let mut found = ignored(
            NETWORK,
            &owner,
            spec.given.iter().filter(|(key, _)| !stored.honoured.contains_key(*key)),
        );
        if self.scope == Scope::Swarm {
            for problem in &mut found {
                *problem = Problem::new(ProblemCode::OptionIgnored, &problem.message)
                    .with_fix("remove it; it is for bridge networks");
            }
            let bridges =
                self.view.networks.values().filter(|it| it.name == GATEWAY_BRIDGE && stored.create.egress);
            let inherited = ignored(
                NETWORK,
                GATEWAY_BRIDGE,
                bridges.flat_map(|it| &it.given).filter(|(key, _)| *key != ICC),
            );
            let restrictions = inherited.into_iter().filter(|it| it.code == ProblemCode::RestrictionIgnored);
            found.extend(restrictions.map(|it| {
                it.with_fix("create the networks without -o publish and -o egress, which bypass that bridge")
            }));
            return found;
        }
        let defaults =
            self.view.daemon.bridge_options.iter().filter(|(key, _)| !spec.given.contains_key(*key));
        found.extend(ignored(NETWORK, &format!("`default-network-opts` to {owner}"), defaults));
        let existing = self.ours.iter().find(|network| network.name == stored.create.name);
        found.extend(existing.and_then(|existing| outdated(spec, existing)));
        found.extend(existing.and_then(|existing| self.host_access(spec, stored, existing)));
        found.extend(self.overlaps_gateway_bridge(spec, stored));
        found
    }

    /// Docker chooses its bridge's subnet without a look at the networks of other IPAM drivers.
    fn overlaps_gateway_bridge(&self, spec: &NetworkSpec, stored: &Network) -> Option<Problem> {
        let bridge = self.view.networks.values().find(|it| it.name == GATEWAY_BRIDGE)?;
        let overlaps = |subnet: &&IpNet| stored.subnets().any(|own| prefixes_overlap(own, **subnet));
        let subnet = bridge.subnets.iter().find(overlaps).filter(|_| stored.uses_gateway_bridge())?;
        let message = format!(
            "network {} overlaps the subnet {subnet} of {GATEWAY_BRIDGE}, so Docker cannot start its containers",
            quoted(&spec.name)
        );
        let fix = format!(
            "stop the containers that use that bridge, and run `docker network rm {GATEWAY_BRIDGE}`; it returns with a free subnet. Or give the network another subnet"
        );
        Some(Problem::new(ProblemCode::SubnetInUse, message).with_fix(fix))
    }
}

/// The options that the cluster's network does not have, because it has existed before, or was updated.
fn outdated(spec: &NetworkSpec, existing: &NetworkInfo) -> Option<Problem> {
    let options = &spec.options;
    let flags = [
        // The underlay may not allow a larger MTU, which the agent reports itself.
        options
            .mtu
            .filter(|mtu| existing.mtu.is_some_and(|own| own > *mtu))
            .map(|mtu| format!("--mtu {mtu}")),
        options
            .routing
            .filter(|routing| *routing != existing.routing)
            .map(|routing| format!("--routing {routing}")),
        (spec.given.contains_key("multicast") && options.no_multicast == existing.multicast)
            .then(|| format!("--multicast={}", !existing.multicast)),
        (options.internal && existing.egress).then(|| "--publish=false --egress=false".to_owned()),
    ];
    let code = if flags[3].is_some() { ProblemCode::RestrictionIgnored } else { ProblemCode::OptionIgnored };
    let flags = flags.into_iter().flatten().collect::<Vec<_>>().join(" ");
    let message = format!(
        "Docker network {} asks for other settings than the cluster's network has",
        quoted(&spec.name)
    );
    let fix = format!("to apply them, run: overlay network update {} {flags}", existing.name);
    (!flags.is_empty()).then(|| Problem::new(code, message).with_fix(fix))
}

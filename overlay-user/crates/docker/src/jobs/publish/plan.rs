//! Plans the steps from the cluster's published ports to those that the Swarm services request.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use overlay_api::types::{Problem, PublishedCreate, PublishedInfo};
use overlay_model::{
    cluster::{InvalidPort, NodePort, PUBLISH_LABEL, ServicePort},
    problem::{self, ProblemCode},
};
use overlay_util::words::quoted;

use crate::engine::{MeshPort, Requested};

/// The state of the swarm.
pub(super) struct Swarm<'s> {
    pub(super) requested: &'s BTreeMap<String, Requested>,
    /// Our networks with egress, in order of preference, and whether each has the option `publish`.
    pub(super) egress: Vec<(&'s str, bool)>,
    /// The names of other drivers' networks that may have a task's default route, by ID.
    pub(super) foreign: BTreeMap<&'s str, &'s str>,
    /// The subnets of other drivers' networks, by ID.
    pub(super) foreign_subnets: BTreeMap<&'s str, &'s [IpNet]>,
    /// The services that the cluster has, and whether each has an IPv4 VIP.
    pub(super) services: BTreeMap<&'s str, bool>,
    /// The VNI of the ingress network, once that is allocated.
    pub(super) mesh_vni: Option<u32>,
}

/// A change of the published ports.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Publish a port for the service with this name.
    Publish(String, PublishedCreate),
    /// Unpublish the port with this identifier.
    Unpublish(String),
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) problems: Vec<Problem>,
    /// A service is not known to the cluster yet.
    pub(super) is_pending: bool,
}

/// What the services request.
#[derive(Default)]
struct Claims<'s> {
    ports: BTreeMap<NodePort, Vec<(&'s str, PublishedCreate)>>,
    /// These services keep their ports until their label is valid and the service exists.
    unclear: BTreeSet<&'s str>,
}

impl<'s> Swarm<'s> {
    /// Ports that users published are left alone.
    pub(super) fn plan(&self, existing: &[PublishedInfo]) -> Plan {
        let (mut plan, mut claims) = (Plan::default(), Claims::default());
        for (name, requested) in self.requested {
            self.claim(name, requested, &mut claims, &mut plan);
        }
        let existing: BTreeMap<NodePort, _> =
            existing.iter().filter_map(|port| Some((port.id.parse().ok()?, port))).collect();
        let is_unclear = |port: &PublishedInfo| {
            let name = service(&port.service);
            claims.unclear.contains(name)
                && (port.mesh_vni.is_none() || !self.services.contains_key(port.service.as_str()))
        };
        let gone = existing
            .iter()
            .filter(|(at, port)| port.managed && !claims.ports.contains_key(at) && !is_unclear(port));
        // Unpublish old ports before publishing new ones.
        plan.steps.extend(gone.map(|(_, port)| Step::Unpublish(port.id.clone())));
        // A removed service yields its ports to any other.
        let is_live =
            |(name, _): &(&str, PublishedCreate)| self.requested.get(*name).is_some_and(|it| !it.is_removed);
        for all in claims.ports.values_mut().filter(|all| all.iter().any(is_live)) {
            all.retain(is_live);
        }
        for (at, all) in &claims.ports {
            let known = existing.get(at);
            // Docker's claim wins a conflict, and otherwise the current owner keeps the port.
            let is_owner = |one: &PublishedCreate| known.is_some_and(|known| known.service == one.service);
            let Some((name, create)) =
                all.iter().min_by_key(|(_, one)| (one.mesh_vni.is_none(), !is_owner(one)))
            else {
                continue;
            };
            let is_current = |known: &&PublishedInfo| {
                is_owner(create)
                    && Some(known.target) == create.target
                    && ((known.mesh_vni, &known.foreign_subnets)
                        == (create.mesh_vni, &create.foreign_subnets)
                        || !known.managed)
            };
            if !known.is_some_and(is_current) {
                plan.steps.push(Step::Publish((*name).to_owned(), create.clone()));
            }
            let why = Reason::new(
                format!("port {at} is already used by service {}", quoted(name)),
                "choose another port",
            );
            let others = all.iter().filter(|(other, one)| (other, one.target) != (name, create.target));
            plan.problems
                .extend(others.map(|(other, one)| self.refusal(other, one.mesh_vni.is_some(), &why)));
        }
        // A large range takes a while, and must not delay other services.
        plan.steps.sort_by_key(|step| match step {
            Step::Unpublish(_) => None,
            Step::Publish(name, _) => Some(self.requested.get(name).map_or(0, |it| it.mesh.len())),
        });
        plan.problems.extend(self.shadowed(&existing, &claims));
        plan
    }

    fn claim(&self, name: &'s str, requested: &Requested, claims: &mut Claims<'s>, plan: &mut Plan) {
        let id_in = |own: &str| requested.ids.iter().find(|id| network(id) == own);
        let mut egress = self.egress.iter().filter_map(|(own, publishes)| Some((id_in(own)?, *publishes)));
        let Some((id, publishes)) = egress.next() else {
            if requested.label.is_some() {
                plan.problems.push(self.refusal(name, false, &no_egress_reason(name, requested)));
            }
            return;
        };
        if !self.services.contains_key(id.as_str()) {
            if !requested.is_removed {
                plan.is_pending = true;
                claims.unclear.insert(name);
            }
            return;
        }
        let mut ports = Vec::new();
        match requested.label.as_deref().map(read_ports) {
            Some(Ok(listed)) => ports.extend(listed.into_iter().map(|(at, target)| (at, target, None))),
            Some(Err(error)) => {
                plan.problems.push(self.refusal(name, false, &error.into()));
                claims.unclear.insert(name);
            }
            None => {}
        }
        if publishes || egress.any(|(_, publishes)| publishes) {
            for port in &requested.mesh {
                match self.check_return_path(requested, publishes).and_then(|()| node_port(port)) {
                    Ok(_) if self.mesh_vni.is_none() => plan.is_pending = true,
                    Ok(at) => ports.push((at, port.target_port, self.mesh_vni)),
                    Err(why) => plan.problems.push(self.refusal(name, true, &why)),
                }
            }
        }
        if self.services.get(id.as_str()) == Some(&false) && ports.iter().any(|(.., vni)| vni.is_some()) {
            let why = Reason::new(
                "Docker has given it only an IPv6 VIP",
                "create its network with the plugin as --ipam-driver",
            );
            plan.problems.push(self.refusal(name, true, &why));
        }
        let foreign = requested.ids.iter().filter_map(|id| self.foreign_subnets.get(network(id)));
        let foreign: Vec<IpNet> = foreign.copied().flatten().copied().collect();
        for (at, target, mesh_vni) in ports {
            let foreign_subnets = if mesh_vni.is_some() { foreign.clone() } else { Vec::new() };
            let create = PublishedCreate { mesh_vni, foreign_subnets, ..create(at, target, id) };
            claims.ports.entry(at).or_default().push((name, create));
        }
    }

    /// Replies follow a task's default route. `publishes` tells whether the first of our networks has the option.
    fn check_return_path(&self, requested: &Requested, publishes: bool) -> Result<(), Reason> {
        if let Some(other) = requested.ids.iter().find_map(|id| self.foreign.get(network(id))) {
            let fault = format!("network {} of another driver may have its default route", quoted(other));
            return Err(Reason::new(fault, "leave that network"));
        }
        if !publishes {
            let fault = "the network with its default route has only -o egress";
            return Err(Reason::new(fault, "create that one with -o publish"));
        }
        Ok(())
    }

    /// Reports our ports that get no traffic, because the routing mesh has them too.
    fn shadowed(&self, existing: &BTreeMap<NodePort, &PublishedInfo>, claims: &Claims<'_>) -> Vec<Problem> {
        let mesh = self
            .requested
            .iter()
            .flat_map(|(name, requested)| requested.mesh.iter().map(move |port| (name, port)));
        let shadowed = |(name, port): (&String, &MeshPort)| {
            let at = node_port(port).ok()?;
            let ours = existing.get(&at).filter(|ours| ours.mesh_vni.is_none())?;
            let is_replaced = ours.managed
                && claims.ports.get(&at).is_none_or(|all| all.iter().any(|(_, one)| one.mesh_vni.is_some()));
            let message = format!(
                "Docker's routing mesh has port {at} for service {}, so the published port of service {} gets no traffic",
                quoted(name),
                quoted(service(&ours.service))
            );
            let problem = problem::Problem::new(ProblemCode::PublishRefused, message);
            (!is_replaced).then(|| problem.with_fix("remove one of the two ports").into())
        };
        mesh.filter_map(shadowed).collect()
    }

    pub(super) fn refusal(&self, name: &str, is_mesh: bool, why: &Reason) -> Problem {
        let label =
            self.requested.get(name).and_then(|requested| requested.label.as_ref()).filter(|_| !is_mesh);
        let (effect, remedy) = label.map_or_else(
            || {
                (
                    "stays with the routing mesh, which hides the client's address".to_owned(),
                    "change its ports",
                )
            },
            |label| {
                let label = quoted(&format!("{PUBLISH_LABEL}={label}"));
                (format!("is not published by its label {label}"), "change the label")
            },
        );
        let (what, remedy) = (&why.fault, why.fix.as_deref().unwrap_or(remedy));
        let message = format!("Docker service {} {effect}: {what}", quoted(name));
        problem::Problem::new(ProblemCode::PublishRefused, message).with_fix(remedy).into()
    }
}

/// Why a port is not published.
pub(super) struct Reason {
    fault: String,
    /// The remedy, unless that is to change the label or the ports.
    fix: Option<String>,
}

impl Reason {
    fn new(fault: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { fault: fault.into(), fix: Some(fix.into()) }
    }
}

impl From<String> for Reason {
    fn from(fault: String) -> Self {
        Self { fault, fix: None }
    }
}

fn node_port(port: &MeshPort) -> Result<NodePort, Reason> {
    let text = format!("{}/{}", port.published_port, port.protocol);
    let fix = "nothing needs to change unless the service needs that address";
    text.parse().map_err(|_| Reason::new(format!("port {text} is neither TCP nor UDP"), fix))
}

/// Reads `8080:80,5353:53/udp`.
pub(crate) fn read_ports(label: &str) -> Result<BTreeMap<NodePort, u16>, String> {
    let mut ports = BTreeMap::new();
    for text in label.split(',') {
        let message = |error: InvalidPort| error.to_string();
        let port: ServicePort = text.trim().parse().map_err(message)?;
        let at = NodePort::of(port).map_err(message)?;
        if ports.insert(at, port.target).is_some() {
            return Err(format!("port {at} is listed twice; name it once"));
        }
    }
    Ok(ports)
}

pub(super) fn create(at: NodePort, target: u16, service: &str) -> PublishedCreate {
    PublishedCreate {
        port: at.port,
        protocol: at.protocol.to_string(),
        service: service.to_owned(),
        target: Some(target),
        managed: true,
        mesh_vni: None,
        foreign_subnets: Vec::new(),
    }
}

/// Explains why a service cannot be published, with the remedy.
fn no_egress_reason(name: &str, requested: &Requested) -> Reason {
    if requested.ids.is_empty() {
        let fix = format!("give it one: docker service update --endpoint-mode vip {name}");
        return Reason::new("it has no VIP", fix);
    }
    let fix = format!("add one that was: docker service update --network-add NETWORK {name}");
    Reason::new("none of its networks was created with -o egress", fix)
}

fn network(id: &str) -> &str {
    id.split_once('.').map_or(id, |(network, _)| network)
}

fn service(id: &str) -> &str {
    id.split_once('.').map_or(id, |(_, name)| name)
}

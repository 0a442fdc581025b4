//! Publishes the ports in the labels of containers. Each Compose service, or other container, gets a managed service for that.
//!
//! The nodes that run such a container create the service and its ports from the same endpoints, and so agree.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use overlay_api::{
    server::{Control as _, Edit},
    types::{PublishedCreate, ServiceCreate},
};
use overlay_model::{
    cluster::{Cluster, Endpoint, NodePort, PUBLISH_LABEL, ServiceId, endpoint_name, policy::Selector},
    problem::{Problem, ProblemCode},
};
use overlay_util::words::quoted;
use tokio::time::{Instant, sleep};

use super::Handle;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a service outlives this node's last container, so that it keeps its VIP when that is recreated.
const OWN_GRACE: Duration = Duration::from_secs(3);
/// How long other nodes wait, which may only be cut off from the containers.
const OTHERS_GRACE: Duration = Duration::from_mins(10);

/// What the containers of one service request.
struct Wanted {
    selector: Selector,
    ports: BTreeMap<NodePort, u16>,
    /// One of the containers that run on this node.
    local: Option<String>,
}

#[derive(Default)]
struct Plan {
    /// Each with the local container that needs it.
    edits: Vec<(String, Edit)>,
    problems: Vec<Problem>,
    /// The services with a local container, and those without any.
    local: BTreeSet<ServiceId>,
    unused: BTreeSet<ServiceId>,
}

impl Handle {
    /// Keeps the managed services in sync for as long as the agent runs.
    pub(in crate::agent) async fn run_label_ports(self) {
        let (mut settled, mut local) = (None, BTreeSet::new());
        let mut deadlines: BTreeMap<ServiceId, Instant> = BTreeMap::new();
        loop {
            sleep(POLL_INTERVAL).await;
            let agent = self.agent.lock().await;
            let revision = Some(agent.state.revision());
            let Some(cluster) = agent.state.cluster().filter(|_| settled != revision) else { continue };
            let mut plan = plan(cluster, agent.state.node_name());
            drop(agent);
            settled = revision.filter(|_| plan.edits.is_empty() && plan.unused.is_empty());
            for (container, edit) in plan.edits {
                plan.problems
                    .extend(self.edit(edit).await.err().map(|error| refusal(&container, &error.message)));
            }
            deadlines.retain(|id, _| plan.unused.contains(id));
            for id in plan.unused {
                let grace = if local.contains(&id) { OWN_GRACE } else { OTHERS_GRACE };
                if *deadlines.entry(id.clone()).or_insert(Instant::now() + grace) <= Instant::now() {
                    let _deleted_by_another_node = self.edit(Edit::DeleteService(id.to_string())).await;
                }
            }
            local = plan.local;
            self.agent.lock().await.label_ports = plan.problems;
        }
    }
}

fn plan(cluster: &Cluster, node: &str) -> Plan {
    let (mut plan, wanted) = (Plan::default(), wanted(cluster, node));
    let managed = cluster.services.iter().filter(|(id, service)| service.managed && !wanted.contains_key(id));
    plan.unused = managed.map(|(id, _)| id.clone()).collect();
    for (id, Wanted { selector, ports, local }) in &wanted {
        let Some(container) = local else { continue };
        plan.local.insert(id.clone());
        let mut edits = Vec::new();
        match cluster.services.get(id) {
            Some(service) if service.managed && service.selectors == [selector.clone()] => {}
            Some(_) => {
                plan.problems.push(
                    refusal(container, &format!("another service is named {id}")).with_fix("delete that one"),
                );
                continue;
            }
            None => edits.push(Edit::CreateService(ServiceCreate {
                network: id.network().to_owned(),
                name: id.name().to_owned(),
                selectors: vec![selector.to_string()],
                managed: true,
                ..ServiceCreate::default()
            })),
        }
        let stale = cluster
            .published
            .iter()
            .filter(|(at, to)| to.managed && to.service == *id && !ports.contains_key(at));
        edits.extend(stale.map(|(at, _)| Edit::UnpublishPort(at.to_string())));
        for (at, target) in ports {
            let is_given_up = |owner| {
                plan.unused.contains(owner)
                    || wanted.get(owner).is_some_and(|its| !its.ports.contains_key(at))
            };
            match cluster.published.get(at) {
                Some(to) if to.service == *id && to.port == *target => {}
                Some(to) if !to.managed || to.service != *id && !is_given_up(&to.service) => {
                    let why = format!("port {at} is already published for service {}", to.service);
                    plan.problems.push(refusal(container, &why).with_fix("choose another"));
                }
                Some(_) | None => edits.push(Edit::PublishPort(PublishedCreate {
                    port: at.port,
                    protocol: at.protocol.to_string(),
                    service: id.to_string(),
                    target: Some(*target),
                    managed: true,
                    mesh_vni: None,
                    foreign_subnets: Vec::new(),
                })),
            }
        }
        plan.edits.extend(edits.into_iter().map(|edit| (container.clone(), edit)));
    }
    plan
}

/// If two containers give a port different targets, the first one's applies.
fn wanted(cluster: &Cluster, node: &str) -> BTreeMap<ServiceId, Wanted> {
    let mut all: BTreeMap<ServiceId, Wanted> = BTreeMap::new();
    let networks = cluster.networks.values().filter(|network| network.container_labels);
    for (_, endpoint) in networks.flat_map(|network| cluster.endpoints_of(&network.name)) {
        let Some(identity) = endpoint.identity.as_ref().filter(|identity| !identity.publish.is_empty())
        else {
            continue;
        };
        let Some((id, selector)) = service(endpoint) else { continue };
        let wanted = all.entry(id).or_insert(Wanted { selector, ports: BTreeMap::new(), local: None });
        for port in &identity.publish {
            wanted.ports.entry(NodePort { port: port.port, protocol: port.protocol }).or_insert(port.target);
        }
        if endpoint.node == node {
            wanted.local.clone_from(&endpoint.name);
        }
    }
    all
}

/// The service of an endpoint is named as in a Swarm stack.
fn service(endpoint: &Endpoint) -> Option<(ServiceId, Selector)> {
    let (name, selector) = match (endpoint.compose(), endpoint.name.clone()?) {
        (Some(own), _) => (
            format!("{}_{}", own.project, own.service),
            Selector::Compose(own.project.clone(), Some(own.service.clone())),
        ),
        // Its own name must keep resolving to its address.
        (None, name) => (format!("{name}_published"), Selector::Endpoint(name)),
    };
    Some((ServiceId::new(&endpoint.network, &endpoint_name(&name)).ok()?, selector))
}

fn refusal(container: &str, why: &str) -> Problem {
    let message = format!("label {PUBLISH_LABEL} of container {} has no effect: {why}", quoted(container));
    Problem::new(ProblemCode::PublishRefused, message).with_fix("change the label")
}

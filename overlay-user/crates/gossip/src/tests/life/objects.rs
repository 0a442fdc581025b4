//! The objects that the simulated operator edits. Each has a small number as its content, and 0 deletes or resets it.

use overlay_model::cluster::{
    Cluster, Network, NodePort, Published, Route, Service, ServiceEdit, ServiceId, error::MembershipError,
    policy::PolicyText,
};

use crate::{
    Gossip, definition,
    membership::{
        machine::Machine,
        record::{Definition, Key},
        resolve,
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    Policy,
    Port,
    Route,
    /// A setting of a service.
    Label,
    /// A setting of a network.
    Mtu,
}

pub(super) const ALL: [Object; 5] = [Object::Policy, Object::Port, Object::Route, Object::Label, Object::Mtu];

fn service() -> ServiceId {
    ServiceId::new("blue", "web").expect("names")
}

fn port() -> NodePort {
    "8080/tcp".parse().expect("a port")
}

fn route() -> Route {
    Route::new("blue", "green")
}

fn network(number: u8) -> Definition {
    let subnet = format!("10.{number}.0.0/24").parse().expect("a prefix");
    Definition { host: true, ..definition(vec![subnet], vec![[10, number, 0, 254].into()], None) }
}

pub(super) fn put_policy(
    machine: &mut Machine,
    name: &str,
    network: &str,
    port: u16,
) -> Result<(), MembershipError> {
    let allow_from = Some(format!("web {port}"));
    let text = PolicyText {
        network: network.to_owned(),
        subjects: "db".to_owned(),
        allow_from,
        ..PolicyText::default()
    };
    machine.put_policy(name, text, None, true)
}

/// Creates the network `red`, which the policy `guard` protects.
pub(super) fn create_red(machine: &mut Machine) -> Result<(), MembershipError> {
    machine.create_network("red", None, network(3))?;
    put_policy(machine, "guard", "red", 1)
}

/// Creates the network `wide`, with the subnet 10.9.0.0/16.
pub(super) fn create_wide(machine: &mut Machine) -> Result<(), MembershipError> {
    let subnet = "10.9.0.0/16".parse().expect("a prefix");
    machine.create_network("wide", None, definition(vec![subnet], Vec::new(), None)).map(drop)
}

/// Gives `red` another subnet.
pub(super) fn renumber_red(machine: &mut Machine) -> Result<(), MembershipError> {
    machine.update_network("red", network(4))
}

/// Updates another setting of `blue` than `Object::Mtu` does.
pub(super) fn disable_multicast(machine: &mut Machine) -> Result<(), MembershipError> {
    machine.update_network("blue", Definition { no_multicast: true, ..blue(machine) })
}

/// Limits the service to the port 1, which is published.
pub(super) fn limit_ports(machine: &mut Machine) -> Result<(), MembershipError> {
    let ports = Some(vec!["1".parse().expect("a port")]);
    machine.update_service(&service(), &ServiceEdit { ports, ..ServiceEdit::default() })
}

/// Adds a port to the service, or removes it. Each port is a setting of its own.
pub(super) fn set_port(machine: &mut Machine, port: usize, is_open: bool) -> Result<(), MembershipError> {
    let ports = vec![port.to_string().parse().expect("a port")];
    let (add_ports, remove_ports) = if is_open { (ports, Vec::new()) } else { (Vec::new(), ports) };
    machine.update_service(&service(), &ServiceEdit { add_ports, remove_ports, ..ServiceEdit::default() })
}

pub(super) fn has_port(machine: &Machine, port: u16) -> bool {
    machine.view().cluster.services[&service()].ports.iter().any(|open| open.port == port)
}

fn blue(machine: &Machine) -> Definition {
    resolve::latest_network(machine.known(), "blue")
        .and_then(|record| record.network.clone())
        .unwrap_or_default()
}

pub(super) fn is_renumbered(red: &Network) -> bool {
    red.subnets == network(4).subnets
}

/// Adds and deletes many policies.
pub(super) fn churn(machine: &mut Machine, prefix: &str, count: usize) -> Result<(), MembershipError> {
    (0..count).map(|number| format!("{prefix}-{number}")).try_for_each(|name| {
        put_policy(machine, &name, "green", 1)?;
        machine.delete_policy(&name)
    })
}

/// Adds and deletes many services.
pub(super) fn churn_services(machine: &mut Machine, count: usize) -> Result<(), MembershipError> {
    (0..count).map(|number| ServiceId::new("green", &format!("s{number}")).expect("names")).try_for_each(
        |id| {
            machine
                .create_service(&id, Service { vips: vec![[10, 2, 0, 253].into()], ..Service::default() })?;
            machine.delete_service(&id)
        },
    )
}

/// Creates the networks, and gives every object the content 1.
pub(super) async fn set_up(agent: &Gossip) {
    let created = agent.change(|machine| {
        machine.create_network("blue", None, network(1))?;
        machine.create_network("green", None, network(2))?;
        create_red(machine)?;
        machine.create_service(
            &service(),
            Service { vips: vec![[10, 1, 0, 253].into()], ..Service::default() },
        )?;
        ALL.into_iter().try_for_each(|object| object.set(machine, 1))
    });
    created.await.expect("created");
}

impl Object {
    pub(super) fn key(self) -> Key {
        match self {
            Self::Policy => Key::Policy("db".to_owned()),
            Self::Port => Key::Published(port()),
            Self::Route => Key::Route(route()),
            Self::Label => Key::Service(service()),
            Self::Mtu => Key::Network("blue".to_owned()),
        }
    }

    pub(super) fn set(self, machine: &mut Machine, content: u16) -> Result<(), MembershipError> {
        match (self, content) {
            (Self::Policy, 0) => machine.delete_policy("db"),
            (Self::Policy, _) => put_policy(machine, "db", "blue", content),
            (Self::Port, 0) => machine.unpublish_port(port()),
            (Self::Port, _) => {
                if ![0, content].contains(&self.get(machine)) {
                    machine.unpublish_port(port())?;
                }
                let to = Published {
                    service: service(),
                    port: content,
                    managed: false,
                    mesh_vni: None,
                    foreign_subnets: Vec::new(),
                };
                machine.publish_port(port(), &to)
            }
            (Self::Route, 0) => machine.delete_route(&route()),
            (Self::Route, _) => machine.put_route(&route()),
            (Self::Label, _) => machine.update_service(
                &service(),
                &ServiceEdit { label: Some(format!("v{content}")), ..ServiceEdit::default() },
            ),
            (Self::Mtu, _) => {
                machine.update_network("blue", Definition { mtu: Some(1300 + content), ..blue(machine) })
            }
        }
    }

    /// The content that is in effect.
    pub(super) fn get(self, machine: &Machine) -> u16 {
        let Cluster { policies, published, routes, services, networks, .. } = machine.view().cluster;
        let number = |text: &str| text.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().ok();
        let content = match self {
            Self::Policy => policies
                .get("db")
                .and(machine.latest_policy("db"))
                .and_then(|record| number(record.policy.as_ref()?.text.allow_from.as_ref()?)),
            Self::Port => published.get(&port()).map(|to| to.port),
            Self::Route => Some(routes.contains(&route()).into()),
            Self::Label => services.get(&service()).and_then(|service| number(service.label.as_ref()?)),
            Self::Mtu => networks.get("blue").and_then(|network| Some(network.mtu? - 1300)),
        };
        content.unwrap_or(0)
    }
}

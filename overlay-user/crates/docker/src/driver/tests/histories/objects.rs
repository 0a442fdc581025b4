//! The objects of the fake Docker engine, and their forms in its API.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// The networks. Docker prefers the first for a default route.
pub(super) const NETWORKS: [&str; 2] = ["back", "front"];
pub(super) const PLUGIN: &str = "overlay-ebpf";
/// An index into `NETWORKS`.
pub(super) type NetworkIndex = usize;

pub(super) fn network_id(network: NetworkIndex) -> String {
    format!("id{}", NETWORKS[network])
}

pub(super) fn address(network: NetworkIndex, host: u8) -> String {
    format!("10.1.{network}.{host}")
}

#[derive(Clone, Default)]
pub(super) struct Network {
    pub(super) pool_id: String,
    /// The options that the driver has allocated or accepted; `None` until then.
    pub(super) options: Option<BTreeMap<String, String>>,
    /// Whether the driver has created the network on this host.
    pub(super) is_local: bool,
}

impl Network {
    pub(super) fn listed(&self, index: NetworkIndex, is_swarm: bool) -> Value {
        json!({
            "Id": network_id(index), "Name": NETWORKS[index], "Options": self.options,
            "Driver": if self.options.is_some() { PLUGIN } else { "" },
            "Scope": if is_swarm { "swarm" } else { "local" },
        })
    }
}

/// The flags of `docker run`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flags {
    pub(super) network: NetworkIndex,
    pub(super) restarts: bool,
    pub(super) has_port: bool,
    pub(super) has_rules: bool,
    /// Whether it asks for the one fixed address of each network.
    pub(super) has_fixed_ip: bool,
}

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) id: String,
    pub(super) ip: String,
    pub(super) mac: String,
}

#[derive(Clone, Default)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) flags: Flags,
    pub(super) networks: BTreeSet<NetworkIndex>,
    pub(super) endpoints: BTreeMap<NetworkIndex, Endpoint>,
    pub(super) is_running: bool,
    pub(super) has_run: bool,
    pub(super) was_stopped_manually: bool,
    /// Why its last start has failed.
    pub(super) error: String,
    /// Whether Docker would run it if no driver ever failed.
    pub(super) should_run: bool,
}

impl Container {
    pub(super) const fn state(&self) -> &'static str {
        match (self.is_running, self.has_run) {
            (true, _) => "running",
            (false, true) => "exited",
            (false, false) => "created",
        }
    }

    fn labels(&self) -> Value {
        if self.flags.has_rules { json!({ "overlay.allow-from": "any 80" }) } else { json!({}) }
    }

    fn network_settings(&self) -> Value {
        let settings = |network: &NetworkIndex| {
            let id = self.endpoints.get(network).map_or("", |it| &it.id);
            (NETWORKS[*network], json!({ "NetworkID": network_id(*network), "EndpointID": id }))
        };
        json!({ "Networks": self.networks.iter().map(settings).collect::<Value>() })
    }

    pub(super) fn listed(&self) -> Value {
        json!({
            "Id": self.id, "Names": [format!("/{}", self.name)], "ImageID": "image", "Labels": self.labels(),
            "State": self.state(), "Status": if self.is_running { "Up" } else { "" },
            "NetworkSettings": self.network_settings(),
        })
    }

    /// The result of an inspection, and also the engine's checkpoint of the container.
    pub(super) fn inspected(&self) -> Value {
        let ports = self.flags.has_port.then(|| json!({ "80/tcp": [{ "HostPort": "8080" }] }));
        let policy = if self.flags.restarts { "unless-stopped" } else { "no" };
        json!({
            "ID": self.id, "Name": format!("/{}", self.name), "Image": "image",
            "State": { "Running": self.is_running, "Error": self.error },
            "Config": { "Labels": self.labels() },
            "HostConfig": { "PortBindings": ports, "RestartPolicy": { "Name": policy } },
            "NetworkSettings": self.network_settings(),
            "HasBeenManuallyStopped": self.was_stopped_manually,
        })
    }
}

/// The flags of `docker service create`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spec {
    pub(super) networks: BTreeSet<NetworkIndex>,
    /// It is false with `--endpoint-mode dnsrr`.
    pub(super) has_vip: bool,
    pub(super) has_port: bool,
    pub(super) has_rules: bool,
}

/// A Swarm service, whose tasks run on other nodes.
#[derive(Default)]
pub(super) struct Service {
    pub(super) id: u8,
    pub(super) spec: Spec,
    /// The running tasks by the last byte of their addresses, each with the specification of its start.
    pub(super) tasks: BTreeMap<u8, Spec>,
}

impl Service {
    pub(super) fn is_paused(&self) -> bool {
        self.tasks.values().any(|spec| *spec != self.spec)
    }

    pub(super) fn port(&self) -> u16 {
        8000 + u16::from(self.id)
    }

    pub(super) fn listed(&self, name: &str) -> Value {
        let Spec { networks, has_vip, has_port, has_rules } = &self.spec;
        let vip = |it: &NetworkIndex| json!({ "NetworkID": network_id(*it), "Addr": address(*it, self.id) + "/24" });
        let targets: Value = networks.iter().map(|it| json!({ "Target": network_id(*it) })).collect();
        let labels = has_rules.then(|| json!({ "overlay.allow-from": "any 80" }));
        let ports =
            has_port.then(|| json!([{ "Protocol": "tcp", "PublishedPort": self.port(), "TargetPort": 80 }]));
        json!({
            "ID": self.id.to_string(),
            "Spec": { "Name": name, "Labels": labels, "TaskTemplate": { "Networks": targets } },
            "Endpoint": { "VirtualIPs": has_vip.then(|| networks.iter().map(vip).collect::<Value>()), "Ports": ports },
            "UpdateStatus": { "State": if self.is_paused() { "paused" } else { "completed" } },
        })
    }

    pub(super) fn listed_tasks(&self) -> impl Iterator<Item = Value> {
        self.tasks.iter().map(|(host, spec)| {
            let attachment = |it: &NetworkIndex| {
                let options = json!({ "Options": { "publish": "" } });
                let network = json!({ "ID": network_id(*it), "Spec": { "Name": NETWORKS[*it] }, "DriverState": options });
                json!({ "Network": network, "Addresses": [address(*it, *host) + "/24"] })
            };
            json!({
                "ID": host.to_string(), "ServiceID": self.id.to_string(), "DesiredState": "running",
                "Status": { "State": "running", "ContainerStatus": { "PID": 1 } },
                "NetworksAttachments": spec.networks.iter().map(attachment).collect::<Value>(),
            })
        })
    }
}

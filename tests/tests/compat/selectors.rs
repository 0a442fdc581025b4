//! What 3212c772 added: selectors, DNS, translation, `perf`, traces, and their configuration keys.

use std::{fs, time::Duration};

use overlay_lab::{Netns, Release, translation::wait_switched, wait_for};
use overlay_tests::LabBuilder;

use crate::{
    api::{self, Call},
    commands::{replay, wait_until_healthy},
    recorded::Recorded,
    resources::{gossip_lab, replay_all},
};

/// An `overlay.toml` with the new keys.
const CONFIG: &str = r#"
[node]
name = "h1"
underlay = "eth0"
public_address = "203.0.113.1"
tc_load_balancing = false

[cluster.file]
path = "CLUSTER"

[dns]
resolv_conf = "/dev/null"

[translation]
source_ports = "8192-29999"
time_wait = 60
"#;

/// A `cluster.toml` with the new keys.
const CLUSTER: &str = r#"
[[node]]
name = "h1"
vtep = "10.88.0.1"
public_address = "203.0.113.1"
addresses = ["192.0.2.1"]

[[network]]
name = "blue"
vni = 42
subnets = ["10.1.0.0/24"]
gateways = ["10.1.0.254"]
routing = "fastest"
dns = true

[[endpoint]]
network = "blue"
node = "h1"
ips = ["10.1.0.1"]
name = "db1"
aliases = ["postgres"]

[[service]]
network = "blue"
name = "db"
vip = "10.1.0.100"
select = ["endpoint:db1"]

[[policy]]
name = "db"
network = "blue"
for = "db"
allow_from = "compose:shop/web 80,443, container-label:tier=web"
"#;

/// Commands for an agent with engine "file"; `NS` is a container's namespace.
const FILE: &[&str] = &[
    "endpoint add --network blue --netns NS --name db1",
    "endpoint show postgres",
    "network show blue",
    "network create red --subnet 10.2.0.0/24 --dns",
    "service show db",
    "policy show db",
    "node list",
];

/// Commands for an agent with engine "gossip", once the other node has the container `db1`.
const GOSSIP: &[&str] = &[
    "endpoint add --network blue --netns NS --name app --ip 10.1.0.3 --alias www --resolv-conf=/dev/null",
    "endpoint inspect postgres",
    "endpoint show db1.blue.internal",
    "endpoint ls",
    "service add db --network blue --ip 10.1.0.100 --select endpoint:db1 --select compose:shop/db",
    "service add db --network blue",
    "service update db --select container-label:tier=db --select endpoint:db1",
    "policy add shop --network blue --for compose:shop --allow-from container-label:tier=web",
    "connections --endpoint www",
    "ping db1",
    "perf nowhere --network blue --duration 100ms",
    "network update blue --dns=false --routing fastest",
    "explain www postgres --wait 1s",
    "network update blue --dns",
    "network create out --subnet 10.3.0.0/24 --dns --egress",
    "service rm db",
];

/// The new API calls and keys.
const CALLS: &[Call] = &[
    (
        "POST",
        "/v1/networks",
        r#"{"name":"red","subnets":["10.2.0.0/24"],"dns":true,"egress":true,"publish":true,"endpoint_routes":true}"#,
    ),
    ("PATCH", "/v1/networks/red", r#"{"dns":false,"routing":"translated"}"#),
    ("POST", "/v1/networks/red/hold", r#"{"created":false}"#),
    ("DELETE", "/v1/networks/red/hold", ""),
    (
        "POST",
        "/v1/services",
        r#"{"network":"red","name":"web","vips":["10.2.0.100"],"selectors":["compose:shop/web"]}"#,
    ),
    ("PATCH", "/v1/services/red.web", r#"{"selectors":["label:web"]}"#),
    (
        "POST",
        "/v1/endpoints/app/labels",
        r#"{"name":"app","identity":{"container":"0123","compose":"shop/web","aliases":["web"],"labels":[1]}}"#,
    ),
    (
        "POST",
        "/v1/perf/server",
        r#"{"test":{"node":"h1","token":[0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0],"milliseconds":100},"stop":true}"#,
    ),
    ("POST", "/v1/traces", r#"{"id":1,"protocol":6,"client_ports":[40000,40001],"seconds":30}"#),
    ("POST", "/v1/traces/report", r#"{"id":1,"stop":true}"#),
];

#[test]
fn commands_to_an_agent_with_a_file() {
    let mut lab = LabBuilder::bare("csfile", 1).build();
    lab.write_cluster_text(CLUSTER).expect("written");
    let config = CONFIG.replace("CLUSTER", &lab.cluster_file().display().to_string());
    fs::write(lab.hosts[0].config(), config).expect("written");
    lab.start_agents().expect("an agent");
    wait_switched(&lab.hosts, 1).expect("loaded");
    replay_all(&lab.hosts[0], Release::R3212c772, "selectors-file", FILE);
}

#[test]
fn commands_and_api_calls_to_an_agent_with_gossip() {
    let mut recorded = Recorded::since(Release::R3212c772, "selectors-gossip");
    let lab = gossip_lab("csgossip", 2);
    let (host, other) = (&lab.hosts[0], &lab.hosts[1]);
    let [app, db] = ["app", "db1"].map(|name| Netns::new(&format!("ovt-csgossip-{name}")).expect("created"));
    host.query(&["network", "create", "first", "--subnet=10.9.0.0/24", "--routing=translated"])
        .expect("created");
    wait_switched(&lab.hosts, 1).expect("loaded");
    wait_until_healthy(host);
    let create = "network create blue --subnet 10.1.0.0/24 --dns --routing translated";
    replay(other, (0, create), &db, &mut recorded);
    let add = "endpoint add --network blue --netns NS --name db1 --ip 10.1.0.2 --alias postgres";
    replay(other, (0, add), &db, &mut recorded);
    wait_for("h1 knows db1", Duration::from_secs(20), || host.query(&["endpoint", "show", "db1"]).is_ok());
    for command in GOSSIP.iter().copied().enumerate() {
        replay(host, command, &app, &mut recorded);
        wait_for("h2 knows app", Duration::from_secs(20), || {
            other.query(&["endpoint", "show", "app"]).is_ok()
        });
    }
    api::replay(host, CALLS, &mut recorded);
    recorded.finish();
}

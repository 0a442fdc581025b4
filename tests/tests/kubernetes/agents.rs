//! Two agents without kubelets, on IPv6-only nodes and pods: repair, problem reports and relisting.

use anyhow::{Result, ensure};
use overlay_lab::{docker::CONVERGE_TIMEOUT, until};
use overlay_tests::kubernetes::{Lab, Node, Options, SLOW, list, text};
use serde_json::json;

const NODES: &str = "/api/v1/nodes";
/// The first pod of the second node.
const FAR: &str = "fd44:0:0:2::3";

pub(crate) fn ipv6_only() -> Result<()> {
    let lab = Lab::up("agents", Options::nodes(2)?)?;
    let (near, far) = (&lab.nodes[0], &lab.nodes[1]);
    near.sh("nft 'add table inet admin; add chain inet admin out { type filter hook output priority 0; }; \
             add rule inet admin out udp dport 4789 drop'")?;
    for (number, node) in (1..).zip(&lab.nodes) {
        register(&lab, node, &format!("fd44:0:0:{number}::/64"))?;
        node.start_agent(node.ips[1])?;
        attach(node, "pod")?;
    }
    has_problems(near, &["way_blocked"])?;
    near.sh("nft delete table inet admin")?;
    has_problems(near, &[])?;
    reaches(near, FAR)?;
    ensure!(ping(near, "fd44:0:0:2::4").is_err(), "an unassigned address replies");

    near.sh("ip -6 route delete fd44:0:0:2::/64")?;
    reaches(near, FAR)?;

    far.stop("env")?;
    far.sh("rm -r /var/lib/overlay")?;
    far.start_agent(far.ips[1])?;
    let second = attach(far, "second")?;
    ensure!(second == "fd44:0:0:2::4", "an agent without its state allocated {second}");
    reaches(near, FAR)?;
    has_problems(far, &["state_lost"; 2])?;
    far.sh("rm /var/lib/overlay/bindings.json.lost /var/lib/overlay/pods.json.lost")?;
    has_problems(far, &[])?;
    relists(&lab)
}

/// An agent misses changes that the server has compacted by the time it resumes its watch (410 Gone).
fn relists(lab: &Lab) -> Result<()> {
    let (near, far) = (&lab.nodes[0], &lab.nodes[1]);
    let restart = || near.stop("kube-apiserver").and_then(|()| lab.start_api_server());
    near.sh("kill -STOP $(cat /run/env.pid)")?;
    restart()?;
    lab.delete(&format!("{NODES}/{}", far.name))?;
    register(lab, far, "fd44:0:0:9::/64")?;
    restart()?;
    near.sh("kill -CONT $(cat /run/env.pid)")?;
    reaches(near, "fd44:0:0:9::2")?;
    reaches(near, &attach(far, "third")?)?;
    let routes = near.sh("ip -6 route")?;
    ensure!(!routes.contains("fd44:0:0:2::"), "the former podCIDR is still routed: {routes}");
    has_problems(far, &["pod_cidr_changed"])?;
    far.sh("ip netns delete pod && ip netns delete second")?;
    has_problems(near, &[]).and(has_problems(far, &[]))
}

fn register(lab: &Lab, node: &Node, cidr: &str) -> Result<()> {
    lab.create(NODES, &json!({ "metadata": { "name": node.name }, "spec": { "podCIDR": cidr } })).map(drop)
}

/// Attaches a new namespace and returns its address.
fn attach(node: &Node, name: &str) -> Result<String> {
    node.sh(&format!("ip netns add {name}"))?;
    let add = format!("endpoint add --network pods --netns /run/netns/{name}");
    let added = until("the pod is attached", CONVERGE_TIMEOUT, || node.overlay(&add))?;
    Ok(text(&added["ips"][0]).trim_end_matches("/64").to_owned())
}

/// Pings from a host and from its first pod.
fn ping(from: &Node, to: &str) -> Result<()> {
    from.script("ping -c 1 -W 1 $1 && nsenter --net=/run/netns/pod ping -c 1 -W 1 $1", &[to]).map(drop)
}

fn reaches(from: &Node, to: &str) -> Result<()> {
    until(&format!("{} and its pod reach {to}", from.name), SLOW, || ping(from, to))
}

fn has_problems(node: &Node, codes: &[&str]) -> Result<()> {
    until(&format!("{} has the problems {codes:?}", node.name), SLOW, || {
        let problems = &node.overlay("status")?["problems"];
        ensure!(
            list(problems).iter().map(|problem| text(&problem["code"])).eq(codes.iter().copied()),
            "{problems}"
        );
        Ok(())
    })
}

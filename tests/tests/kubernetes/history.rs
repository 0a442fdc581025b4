//! A table of starting states, on real kubelets: what the cluster had or lacked before the installation.

use std::slice;

use anyhow::{Context as _, Result, ensure};
use overlay_lab::until;
use overlay_tests::kubernetes::{
    Lab, Node, Options, SLOW, list,
    objects::{pod, with},
    path_from_env, text,
};
use serde_json::{Value, json};

use crate::cluster::ANSWER;

const INSTALL: &str = "helm upgrade --install overlay deploy/helm/overlay -n kube-system";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
const K3S_BIN_DIR: &str = "/var/lib/rancher/k3s/data/cni";
const K3S_CONF_DIR: &str = "/var/lib/rancher/k3s/agent/etc/cni/net.d";

/// A name, what happens before the installation, and what must hold after it.
type State = (&'static str, fn(&Lab) -> Result<()>, fn(&Lab) -> Result<()>);

/// They share a cluster, whose second kubelet has `--cloud-provider=external`.
const STATES: [State; 5] = [
    ("a Node without an address", has_no_address, follows_the_address),
    ("a pod of the runtime's default bridge", start_foreign_pod, replace_foreign_pod),
    ("a policy for a postStart hook", admit_clients, run_hook),
    ("a corrected address", |_| Ok(()), |lab| assign(lab, "192.168.77.2")),
    ("a host that is off", |_| Ok(()), power_off),
];

fn start(name: &str, nodes: u8) -> Result<Lab> {
    let lab = Lab::up(name, Options { external_cloud_node: Some(2), ..Options::nodes(nodes)? })?;
    lab.start_controllers(true)?;
    lab.start_scheduler()?;
    lab.start_kubelets(&[lab.pod_image(ANSWER)?, path_from_env("OVERLAY_IMAGE")?])?;
    until("the nodes register", SLOW, || {
        lab.get("serviceaccounts/default")?;
        lab.nodes.iter().try_for_each(|node| node_object(&lab, node).map(drop))
    })?;
    Ok(lab)
}

pub(crate) fn starting_states() -> Result<()> {
    let lab = start("history", 2)?;
    STATES.iter().try_for_each(|(name, before, _)| before(&lab).context(*name))?;
    lab.sh(&format!("{INSTALL} --set kubernetes.enforce_policies=true"))?;
    until("the agents run", SLOW, || lab.nodes.iter().try_for_each(|node| node.overlay("status").map(drop)))?;
    STATES
        .iter()
        .try_for_each(|(name, _, after)| after(&lab).context(*name).inspect(|()| println!("{name}: ok")))
}

fn node_object(lab: &Lab, node: &Node) -> Result<Value> {
    lab.get(&format!("/api/v1/nodes/{}", node.name))
}

fn is_healthy(lab: &Lab, nodes: usize) -> Result<()> {
    until("the nodes are healthy", SLOW, || {
        lab.nodes[..nodes].iter().try_for_each(|node| node.sh("overlay status").map(drop))
    })
}

fn has_no_address(lab: &Lab) -> Result<()> {
    let addresses = node_object(lab, &lab.nodes[1])?["status"]["addresses"].to_string();
    ensure!(!addresses.contains("IP"), "control: the Node has {addresses}");
    Ok(())
}

fn announces(lab: &Lab, ip: &str) -> Result<()> {
    until(&format!("n2 announces {ip}"), SLOW, || {
        let annotations = &node_object(lab, &lab.nodes[1])?["metadata"]["annotations"];
        ensure!(annotations["overlay/vtep"] == ip, "{annotations}");
        Ok(())
    })
}

/// Sets the address of the second Node, as a cloud controller does. Its agent must follow without a restart.
fn assign(lab: &Lab, ip: &str) -> Result<()> {
    let addresses = json!([{ "type": "InternalIP", "address": ip }]);
    lab.patch("/api/v1/nodes/n2/status", &json!({ "status": { "addresses": addresses } }))?;
    announces(lab, ip)?;
    lab.rolled_out()?;
    let agent = lab.agent(&lab.nodes[1])?;
    ensure!(agent["status"]["containerStatuses"][0]["restartCount"] == 0, "{}", agent["status"]);
    until("the path works", SLOW, || lab.nodes[0].sh("overlay ping n2")).map(drop)
}

fn follows_the_address(lab: &Lab) -> Result<()> {
    announces(lab, "192.168.77.2")?;
    lab.nodes[1].sh("ip address add 192.168.77.12/24 dev eth0")?;
    assign(lab, "192.168.77.12")?;
    lab.patch("/api/v1/nodes/n2", &json!({ "spec": { "taints": [] } }))
}

/// The configuration of a bridge with addresses outside the pod CIDR, as CRI-O installs it.
fn bridge(plugin: &str) -> String {
    let ranges = json!([[{ "subnet": "10.85.0.0/16" }], [{ "subnet": "1100:200::/24" }]]);
    let plugin = json!({ "type": plugin, "bridge": "cni0", "isGateway": true, "ipam": { "type": "host-local", "ranges": ranges } });
    json!({ "cniVersion": "1.0.0", "name": "earlier", "plugins": [plugin] }).to_string()
}

fn start_foreign_pod(lab: &Lab) -> Result<()> {
    lab.nodes[0].write("/etc/cni/net.d/11-crio-bridge.conflist", &bridge("bridge"))?;
    let metadata = json!({ "metadata": { "name": "web", "labels": { "app": "web" } } });
    lab.create("pods", &with(pod("web", &lab.nodes[0], json!({ "command": ["answer"] })), metadata))?;
    ensure!(lab.ready("web", 1)?[0].ips[0].to_string().starts_with("10.85."));
    Ok(())
}

fn replace_foreign_pod(lab: &Lab) -> Result<()> {
    let command = until("status names the pod", SLOW, || {
        let problems = &lab.nodes[0].overlay("status")?["problems"];
        let found = list(problems).iter().find(|problem| problem["code"] == "foreign_pod");
        Ok(text(&found.context(problems.to_string())?["fix"])
            .split_once("run: ")
            .context("no command")?
            .1
            .to_owned())
    })?;
    until("an Event names the pod", SLOW, || {
        lab.events("web")?.contains(&command).then_some(()).context("not yet")
    })?;
    lab.create("pods", &pod("other", &lab.nodes[1], json!({})))?;
    let other = lab.ready("other", 1)?.remove(0);
    for ends in [format!("{} web 80", other.name), format!("web {}", other.name)] {
        let report = lab.outside.sh(&format!("! overlay explain --kubernetes {ends}"))?;
        ensure!(report.contains(&command), "{report}");
    }
    lab.sh(&command)?;
    ensure!(lab.ready("web", 1)?[0].ips[0].to_string().starts_with("10.244."));
    is_healthy(lab, 2)
}

fn admit_clients(lab: &Lab) -> Result<()> {
    let selector = |app| json!({ "matchLabels": { "app": app } });
    let spec = json!({ "podSelector": selector("web"), "ingress": [{ "from": [{ "podSelector": selector("client") }] }] });
    lab.create(POLICIES, &json!({ "metadata": { "name": "web-clients" }, "spec": spec })).map(drop)
}

/// The hook's time limit is below the retransmission timeout of a SYN.
fn run_hook(lab: &Lab) -> Result<()> {
    let web = lab.ready("web", 1)?.remove(0);
    let hook = json!({ "exec": { "command": ["timeout", "0.9", "wget", "-qO-", format!("http://{}", web.ips[0])] } });
    lab.create("pods", &pod("client", &lab.nodes[1], json!({ "lifecycle": { "postStart": hook } })))?;
    let client = lab.ready("client", 1)?.remove(0);
    let events = lab.events(&client.name)?;
    ensure!(!events.contains("FailedPostStartHook"), "{events}");
    client.reaches(web.at(80)[1], slice::from_ref(&web))?;
    lab.ready("other", 1)?[0].cannot_reach(web.at(80)[0])?;
    until("the claim ends", SLOW, || {
        let annotations = &node_object(lab, &lab.nodes[1])?["metadata"]["annotations"];
        ensure!(annotations["overlay/pod-addresses"].is_null(), "{annotations}");
        Ok(())
    })
}

fn power_off(lab: &Lab) -> Result<()> {
    lab.nodes[1].stop("kubelet")?;
    lab.nodes[1].sh("ip link set eth0 down")?;
    // The lab's node controller would take ten minutes.
    let conditions = json!([{ "type": "Ready", "status": "Unknown" }]);
    lab.patch("/api/v1/nodes/n2/status", &json!({ "status": { "conditions": conditions } }))?;
    until("n2 is down", SLOW, || lab.nodes[0].sh("overlay status | grep 'down: n2'"))?;
    is_healthy(lab, 1)
}

/// Imitates the directories of k3s: containerd reads those of k3s while its flannel is on, and else the default ones.
pub(crate) fn k3s() -> Result<()> {
    let lab = start("k3s", 1)?;
    let node = &lab.nodes[0];
    node.sh(&format!(
        "mkdir -p {K3S_BIN_DIR} {K3S_CONF_DIR}; mv /opt/cni/bin/* {K3S_BIN_DIR}; ln -s bridge {K3S_BIN_DIR}/flannel"
    ))?;
    node.write(&format!("{K3S_CONF_DIR}/10-flannel.conflist"), &bridge("flannel"))?;
    let read_from = |bin: &str, conf: &str| {
        node.stop("containerd")?;
        node.sh(&format!(
            r#"sed -i 's|^bin_dir.*|bin_dir = "{bin}"|; s|^conf_dir.*|conf_dir = "{conf}"|' /run/containerd.toml"#
        ))?;
        node.start("containerd", "--config /run/containerd.toml")
    };
    let starts_pod_in = |app: &str, prefix: &str| {
        lab.create("pods", &pod(app, node, json!({})))?;
        let ip = lab.ready(app, 1)?[0].ips[0];
        ensure!(ip.to_string().starts_with(prefix), "{app} has {ip}");
        lab.remove(app)
    };
    read_from(K3S_BIN_DIR, K3S_CONF_DIR)?;
    starts_pod_in("before", "10.85.")?;

    // The lab has no kube-proxy, which a real migration has.
    let install = format!("{INSTALL} --set distribution=k3s,kubernetes.server=https://{}:6443", node.ips[0]);
    let migrate = format!("{install},kubernetes.migrate_from_flannel=true");
    let set_backend = |name| {
        lab.sh(&format!("kubectl annotate node n1 --overwrite flannel.alpha.coreos.com/backend-type={name}"))
    };
    set_backend("wireguard")?;
    lab.sh(&format!(
        "{migrate} 2>&1 | grep 'set kubernetes.encrypted=false' && ! helm status overlay -n kube-system"
    ))?;
    set_backend("vxlan")?;
    lab.sh(&format!("{migrate} && kubectl label node n1 overlay/network=overlay"))?;
    until("the agent runs", SLOW, || node.sh("overlay status"))?;
    starts_pod_in("during", "10.244.")?;
    lab.sh(&install)?;
    lab.rolled_out()?;
    starts_pod_in("after", "10.244.")?;
    read_from("/opt/cni/bin", "/etc/cni/net.d")?;
    starts_pod_in("none", "10.244.")?;

    let ours = || node.sh("find /var/lib/rancher /opt/cni /etc/cni -name '*overlay*'");
    ensure!(ours()?.lines().count() == 4, "control: {}", ours()?);
    lab.sh("kubectl -n kube-system patch daemonset overlay --patch-file deploy/kubernetes/uninstall.yaml")?;
    lab.rolled_out()?;
    ensure!(ours()?.is_empty(), "left over: {}", ours()?);
    Ok(())
}

//! The cluster that the steps share. It is set up only as far as the selected steps need.

use std::{cell::OnceCell, collections::BTreeSet};

use anyhow::{Result, anyhow, ensure};
use overlay_lab::{figure, until};
use overlay_tests::kubernetes::{APPLY, Lab, Options, SLOW, client::Peer, list, path_from_env, text};
use serde_json::json;

/// The server in the pods' image.
pub(crate) const ANSWER: &str = env!("CARGO_BIN_EXE_answer");

/// The network state of the nodes, one item per line.
pub(crate) type Snapshot = BTreeSet<String>;

/// The setup stages. Each is attempted only once.
#[derive(Default)]
pub(crate) struct Shared {
    bare: OnceCell<Result<(Lab, Snapshot)>>,
    running: OnceCell<Result<()>>,
}

/// The running cluster. Each list has the peer on `n1` first.
pub(crate) struct Cluster<'a> {
    pub(crate) lab: &'a Lab,
    pub(crate) before_install: &'a Snapshot,
    /// The first one also has the label `first`.
    pub(crate) web: Vec<Peer>,
    pub(crate) clients: Vec<Peer>,
    pub(crate) hosts: Vec<Peer>,
    pub(crate) outside: Peer,
}

impl Cluster<'_> {
    /// The client pods and the nodes.
    pub(crate) fn insiders(&self) -> impl Iterator<Item = &Peer> {
        self.clients.iter().chain(&self.hosts)
    }
}

impl Shared {
    pub(crate) fn bare(&self) -> Result<&Lab> {
        Ok(&once(&self.bare, start)?.0)
    }

    pub(crate) fn running(&self) -> Result<Cluster<'_>> {
        self.installed_by(APPLY)
    }

    pub(crate) fn installed_by(&self, command: &str) -> Result<Cluster<'_>> {
        let (lab, before_install) = once(&self.bare, start)?;
        once(&self.running, || install(lab, command))?;
        Ok(Cluster {
            lab,
            before_install,
            web: lab.ready("web", 2)?,
            clients: lab.ready("client", 2)?,
            hosts: lab.nodes.iter().map(Peer::from).collect(),
            outside: Peer::from(&lab.outside),
        })
    }
}

fn once<T>(stage: &OnceCell<Result<T>>, set_up: impl FnOnce() -> Result<T>) -> Result<&T> {
    stage.get_or_init(set_up).as_ref().map_err(|error| anyhow!("no cluster: {error:#}"))
}

fn start() -> Result<(Lab, Snapshot)> {
    let lab = Lab::up("cluster", Options::nodes(2)?)?;
    figure("cluster", "Kubernetes", text(&lab.get("/version")?["gitVersion"]));
    lab.start_controllers(false)?;
    lab.start_scheduler()?;
    lab.start_kubelets(&[lab.pod_image(ANSWER)?, path_from_env("OVERLAY_IMAGE")?])?;
    let before = until("the nodes register", SLOW, || {
        lab.get("serviceaccounts/default")?;
        snapshot(&lab)
    })?;
    Ok((lab, before))
}

fn install(lab: &Lab, command: &str) -> Result<()> {
    lab.nodes[0].stop("kube-controller-manager")?;
    lab.start_controllers(true)?;
    lab.sh(command)?;
    lab.rolled_out()?;
    lab.sh("kubectl apply -f tests/tests/kubernetes/files/workloads.yaml")?;
    let first = &lab.ready("web", 2)?[0];
    lab.patch(&format!("pods/{}", first.name), &json!({ "metadata": { "labels": { "first": "yes" } } }))
}

pub(crate) fn snapshot(lab: &Lab) -> Result<Snapshot> {
    let mut all = Snapshot::new();
    for node in &lab.nodes {
        let object = lab.get(&format!("/api/v1/nodes/{}", node.name))?;
        let keys =
            object["metadata"]["annotations"].as_object().into_iter().flatten().map(|(key, _)| key.as_str());
        let conditions =
            list(&object["status"]["conditions"]).iter().map(|condition| text(&condition["type"]));
        let host = node.sh(include_str!("files/snapshot.sh"))?;
        let lines = host.lines().chain(keys.filter(|key| !key.contains("kubernetes.io/"))).chain(conditions);
        all.extend(lines.map(|line| format!("{}: {line}", node.name)));
    }
    Ok(all)
}

pub(crate) fn ensure_same(before: &Snapshot, now: &Snapshot) -> Result<()> {
    ensure!(before == now, "left over: {:?}; missing: {:?}", now - before, before - now);
    Ok(())
}

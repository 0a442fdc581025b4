//! `helm upgrade` from the latest release, under traffic and a NetworkPolicy.

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
};

use anyhow::Result;
use overlay_lab::{Release, docker::image_root, inside, oci, until};
use overlay_tests::kubernetes::SLOW;
use serde_json::json;

use crate::{cluster::Shared, faults::under_load};

const IMAGE: &str = "localhost/overlay:0.4.0";
const HELM: &str = "helm upgrade --install overlay -n kube-system --set kubernetes.enforce_policies=true";

pub(crate) fn from_latest_release() -> Result<()> {
    let Some(binary) = Release::LATEST.binary("upgrade") else { return Ok(()) };
    let shared = Shared::default();
    let lab = shared.bare()?;
    let root = lab.dir().join("earlier");
    image_root(&root, &[&binary])?;
    for node in &lab.nodes {
        let config = json!({ "Entrypoint": ["/bin/overlay"], "Env": ["PATH=/bin"] });
        oci::write(&root, IMAGE, &config, &node.path("/run/earlier.tar"))?;
        node.sh("ctr -n k8s.io images import /run/earlier.tar && rm /run/earlier.tar")?;
    }
    lab.sh(&format!("git archive {} deploy/helm | tar -x -C /run", Release::LATEST.commit()))?;
    let cluster = shared.installed_by(&format!("{HELM} /run/deploy/helm/overlay --set image.tag=0.4.0"))?;
    let policy = json!({ "metadata": { "name": "all" }, "spec": { "podSelector": {}, "ingress": [{}] } });
    lab.create("/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", &policy)?;

    let ports = json!([{ "port": 8080, "targetPort": 81 }]);
    let to = lab.service("held", json!({ "selector": { "first": "yes" }, "ports": ports }))?[0];
    let listener = inside(&cluster.web[0].netns, || TcpListener::bind("0.0.0.0:81"))??;
    let mut client =
        until("a connection", SLOW, || Ok(inside(&cluster.clients[1].netns, || TcpStream::connect(to))??))?;
    let mut server = listener.accept()?.0;
    under_load(&cluster, "upgrade", 30085, || {
        // Values that pin the image keep working with today's chart.
        lab.sh(&format!("{HELM} deploy/helm/overlay --set image.tag=0.4.0"))?;
        lab.rolled_out()?;
        lab.sh(&format!("{HELM} deploy/helm/overlay"))?;
        lab.rolled_out()
    })?;
    client.set_read_timeout(Some(SLOW))?;
    server.write_all(b"x")?;
    client.read_exact(&mut [0])?;
    let version =
        concat!(r#"overlay status -o json | grep '"version": ""#, env!("CARGO_PKG_VERSION"), r#""'"#);
    lab.nodes.iter().try_for_each(|node| {
        until("the new agent is healthy", SLOW, || node.sh(&format!("set -o pipefail; {version}"))).map(drop)
    })
}

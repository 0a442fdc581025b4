//! A pod that connects to another node before the kubelet has written its status, as a postStart hook does.

use anyhow::Result;

use super::{ALLOWED, DENIED, admitting, app, converge, reported, serve, start};

const PORT: u16 = 8080;

#[test]
fn other_nodes_know_a_pod_before_its_status_has_an_address() -> Result<()> {
    let mut cluster = start("npclaims", 2)?;
    cluster.api.apply(admitting("client", "web"));
    let web = cluster.run_pod(app(1, "web"))?;
    let _backends = serve(&cluster, &[PORT])?;
    let attach = |name| {
        let object = app(0, name);
        cluster.api.apply(object.clone());
        cluster.attach(&object, cluster.sandbox(&object)?)
    };
    let other = attach("other")?;

    cluster.api.set_read_only(true);
    let client = attach("client")?;
    reported(&cluster, 0, "not_announced", "the addresses of new pods")?;
    converge("control: the pod is unknown", &[(&client.netns, web, PORT, DENIED)])?;
    cluster.api.set_read_only(false);
    converge("the pod is known", &[(&client.netns, web, PORT, ALLOWED), (&other.netns, web, PORT, DENIED)])
}

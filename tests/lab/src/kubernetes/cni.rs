//! Attaches a pod with our CNI plugin, as a container runtime does.

use std::{fs, os::unix::fs::symlink};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::Addresses;
use crate::{Host, Netns, run};

pub(super) fn add(
    host: &Host,
    pod: &Netns,
    namespace: &str,
    name: &str,
    port_mappings: &[Value],
) -> Result<Addresses> {
    let (plugin, config) = (host.dir.join("overlay-cni"), host.dir.join("cni.json"));
    if !plugin.exists() {
        symlink(&host.overlay, &plugin)?;
    }
    let network = json!({
        "cniVersion": "1.0.0",
        "name": "overlay",
        "type": "overlay-cni",
        "network": "pods",
        "runtimeConfig": { "portMappings": port_mappings },
        "runDir": host.dir.join("run"),
    });
    fs::write(&config, network.to_string())?;
    let mut command = host.netns.command("sh");
    command.args(["-c", "exec \"$0\" < \"$1\""]).args([plugin, config]);
    command.envs([("CNI_COMMAND", "ADD"), ("CNI_CONTAINERID", pod.name()), ("CNI_IFNAME", "eth0")]);
    command.env("CNI_NETNS", pod.path()).env("CNI_PATH", &host.dir);
    command.env("CNI_ARGS", format!("IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name}"));
    let result: Value = serde_json::from_str(&run(&mut command)?)?;
    let ip = |index: usize| {
        let address = result["ips"][index]["address"].as_str().and_then(|address| address.split('/').next());
        address.with_context(|| format!("the CNI result lacks an address: {result}"))
    };
    Ok(Addresses { v4: ip(0)?.parse()?, v6: ip(1)?.parse()? })
}

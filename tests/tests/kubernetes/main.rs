//! The `kubernetes` tier: a real cluster of two nodes, and API servers without kubelets.
//!
//! Run by `cargo xtask test kubernetes [--steps NAMES]`, as root. It has its own harness, because the steps share one
//! cluster and run in order.

mod agents;
mod cluster;
mod diagnosis;
mod faults;
mod history;
mod ingress;
mod install;
mod packages;
mod pods;
mod scale;
mod services;
mod start_time;
mod upgrade;

use std::process::ExitCode;

use anyhow::Result;
use overlay_lab::interrupt;
use overlay_tests::{
    kubernetes::Lab,
    steps::{self, HOLD},
};

use self::{
    Step::{Alone, Bare, Running},
    cluster::{Cluster, Shared},
};

/// A step, classified by the setup that it needs.
enum Step {
    /// No cluster, or its own.
    Alone(fn() -> Result<()>),
    /// The cluster before its nodes have podCIDRs.
    Bare(fn(&Lab) -> Result<()>),
    /// The cluster with the DaemonSet and the test's pods.
    Running(fn(&Cluster<'_>) -> Result<()>),
}

const STEPS: &[(&str, Step)] = &[
    ("manifests", Bare(packages::manifests)),
    ("chart", Bare(packages::chart)),
    ("admission", Alone(packages::admission)),
    ("move_warning", Alone(packages::move_warning)),
    ("deb", Bare(packages::deb)),
    ("unfit_nodes", Bare(install::unfit_nodes)),
    ("no_pod_cidr", Bare(install::no_pod_cidr)),
    ("install", Running(install::installed)),
    ("pod_to_pod", Running(pods::pod_to_pod)),
    ("host_to_pod", Running(pods::host_to_pod)),
    ("masquerade", Running(pods::masquerade)),
    ("probes", Running(pods::probes)),
    ("cluster_ip", Running(services::cluster_ip)),
    ("no_endpoints", Running(services::no_endpoints)),
    ("host_backends", Running(services::host_backends)),
    ("internal_local", Running(services::internal_local)),
    ("affinity", Running(services::affinity)),
    ("dns", Running(services::dns)),
    ("node_port", Running(ingress::node_port)),
    ("external_local", Running(ingress::external_local)),
    ("external_ips", Running(ingress::external_ips)),
    ("load_balancer", Running(ingress::load_balancer)),
    ("host_port", Running(ingress::host_port)),
    ("network_policy", Running(pods::network_policy)),
    ("foreign_device", Running(install::foreign_device)),
    ("diagnosis", Running(diagnosis::through_the_api_server)),
    ("start_time", Running(start_time::compare_with_bridge)),
    ("churn", Running(faults::churn)),
    ("update", Running(faults::update)),
    ("api_server_away", Running(faults::api_server_away)),
    ("kube_proxy", Running(ingress::kube_proxy)),
    (HOLD, Running(hold)),
    ("uninstall", Running(install::uninstall)),
    ("starting_states", Alone(history::starting_states)),
    ("k3s", Alone(history::k3s)),
    ("upgrade", Alone(upgrade::from_latest_release)),
    ("ipv6_only", Alone(agents::ipv6_only)),
    ("old_server", Alone(scale::old_server)),
    ("scale", Alone(scale::large)),
];

fn main() -> ExitCode {
    let mut shared = Shared::default();
    steps::run(STEPS, |_, step| match step {
        Alone(step) => {
            shared = Shared::default();
            step()
        }
        Bare(step) => step(shared.bare()?),
        Running(step) => step(&shared.running()?),
    })
}

/// Keeps the cluster up until Ctrl-C, for manual experiments.
fn hold(cluster: &Cluster<'_>) -> Result<()> {
    for node in &cluster.lab.nodes {
        let root = node.path("/");
        let pid = root.iter().nth(2).unwrap_or_default().display();
        let variables = node.sh("echo PATH=$PATH KUBECONFIG=$KUBECONFIG")?;
        println!("{}: nsenter --target {pid} --all env {} bash", node.name, variables.trim());
    }
    interrupt::wait();
    Ok(())
}

//! The `kubernetes` tier: a real cluster of two nodes, and API servers without kubelets.
//!
//! Run by `cargo xtask test kubernetes [--steps NAMES]`, as root. It has its own harness, because the steps share one
//! cluster and run in order.

mod agents;
mod cluster;
mod diagnosis;
mod faults;
mod ingress;
mod install;
mod packages;
mod pods;
mod scale;
mod services;
mod start_time;

use std::{env, process::ExitCode, time::Instant};

use anyhow::Result;
use overlay_lab::interrupt;
use overlay_tests::kubernetes::Lab;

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

/// This step runs only when it is selected by name.
const HOLD: &str = "hold";

const STEPS: &[(&str, Step)] = &[
    ("manifests", Bare(packages::manifests)),
    ("chart", Bare(packages::chart)),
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
    ("ipv6_only", Alone(agents::ipv6_only)),
    ("old_server", Alone(scale::old_server)),
    ("scale", Alone(scale::large)),
];

fn main() -> ExitCode {
    let named: Vec<String> = env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    let names: Vec<&str> = STEPS.iter().map(|(name, _)| *name).collect();
    if let Some(unknown) = named.iter().find(|name| !names.contains(&name.as_str())) {
        eprintln!("there is no step {unknown}; choose from {}", names.join(", "));
        return ExitCode::FAILURE;
    }
    interrupt::catch().expect("Ctrl-C can be caught");
    let is_chosen =
        |name: &str| if named.is_empty() { name != HOLD } else { named.iter().any(|it| it == name) };
    let (mut shared, mut passed, mut failures) = (Shared::default(), 0, Vec::new());
    for (name, step) in STEPS.iter().filter(|(name, _)| is_chosen(name)) {
        let start = Instant::now();
        let result = interrupt::check().and_then(|()| match step {
            Alone(step) => {
                shared = Shared::default();
                step()
            }
            Bare(step) => step(shared.bare()?),
            Running(step) => step(&shared.running()?),
        });
        let word = result.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), |()| "ok".to_owned());
        println!("test {name} ... {word} ({} s)", start.elapsed().as_secs());
        match result {
            Ok(()) => passed += 1,
            Err(error) => failures.push(format!("---- {name} stdout ----\nError: {error:#}\n")),
        }
    }
    let (word, code) =
        if failures.is_empty() { ("ok", ExitCode::SUCCESS) } else { ("FAILED", ExitCode::FAILURE) };
    println!(
        "{}test result: {word}. {passed} passed; {} failed; 0 ignored",
        failures.concat(),
        failures.len()
    );
    code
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

//! Invalid Docker commands on a standalone engine. Each error must name the remedy.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{docker::BUSYBOX, figure};

use crate::{
    cli::{overlay, refused},
    standalone::{DRIVER, Standalone},
};

/// The subnet of the existing network.
const SUBNET: &str = "10.60.0.0/24";

/// Runs all the invalid commands, next to one valid network.
pub(crate) fn check_rejections(standalone: &Standalone) -> Result<()> {
    // Control for all that follows.
    standalone.network_create(0, "blue", SUBNET, &[])?;
    options(standalone)?;
    subnets(standalone)?;
    exhausted(standalone)?;
    without_an_agent(standalone)
}

fn options(standalone: &Standalone) -> Result<()> {
    let subnet = ["--subnet", "10.63.0.0/24"];
    let create = |words: &[&str]| {
        let ours = ["network", "create", "--driver", DRIVER];
        standalone.docker(0, &[&ours[..], &subnet, words, &["wrong"]].concat())
    };
    let ipam = ["--ipam-driver", DRIVER, "--ipam-opt", "network=wrong"];
    refused(create(&["--opt", "network=wrong"]), &["add --ipam-driver"])?;
    let with = |option: &str| create(&[&ipam[..], &["--opt", "network=wrong", "--opt", option]].concat());
    refused(with("colour=red"), &["\"colour\"", "vni", "mtu", "internal", "network"])?;
    refused(with("vnl=5"), &["\"vnl\"", "did you mean \"vni\"?"])?;
    refused(with("encrypted=aes"), &["\"encrypted\"", "neither true nor false"])?;
    let blue = overlay(standalone.lab.engine(0)?, &["network", "show", "blue"])?;
    let vni = blue.get("vni").context("network blue has no VNI")?;
    refused(with(&format!("vni={vni}")), &["belongs to network \"blue\"", "choose another"])?;
    // The failed attempts left nothing behind. Control: with valid options the network is created.
    with("mtu=1400")?;
    standalone.docker(0, &["network", "rm", "wrong"]).map(drop)
}

/// The requested subnets must match those of the cluster's network.
fn subnets(standalone: &Standalone) -> Result<()> {
    for subnet in ["10.64.0.0/24", "10.60.0.0/25"] {
        // Use the other host, which has no Docker network of this name yet.
        let words = [subnet, "its subnets are", SUBNET];
        refused(standalone.network_create(1, "blue", subnet, &[]), &words)?;
    }
    standalone.network_create(1, "blue", SUBNET, &[]).map(drop)
}

/// When a subnet is full, a new container is rejected until another one is removed.
fn exhausted(standalone: &Standalone) -> Result<()> {
    standalone.network_create(0, "small", "10.65.0.0/29", &[])?;
    let run = |name: &str| {
        let run = ["run", "--detach", "--name", name, "--network", "small"];
        standalone.docker(0, &[&run[..], &[BUSYBOX, "sleep", "1000000"]].concat())
    };
    // Eight addresses, minus the network, gateway and broadcast addresses.
    for number in 1..=5 {
        run(&format!("small{number}"))?;
    }
    refused(run("small6"), &["network \"small\" has no address left", "add a subnet"])?;
    standalone.docker(0, &["rm", "--force", "small1", "small6"])?;
    run("small7").map(drop)
}

/// Without an agent, the driver waits 5 s for it and then reports that. The engine serves other commands meanwhile.
fn without_an_agent(standalone: &Standalone) -> Result<()> {
    standalone.stop_agent(0)?;
    let start = Instant::now();
    thread::scope(|scope| -> Result<()> {
        let create = scope.spawn(|| standalone.network_create(0, "late", "10.66.0.0/24", &[]));
        let (mut served, mut slowest) = (0, Duration::ZERO);
        while !create.is_finished() {
            thread::sleep(Duration::from_millis(200));
            let sent = Instant::now();
            standalone.docker(0, &["network", "ls"])?;
            standalone.docker(0, &["ps"])?;
            slowest = slowest.max(sent.elapsed());
            served += usize::from(!create.is_finished());
        }
        let created = create.join().map_err(|_| anyhow::anyhow!("the thread panicked"))?;
        figure("standalone", "docker network create without an agent", format!("{:.1?}", start.elapsed()));
        figure("standalone", "slowest docker network ls and ps meanwhile", format!("{slowest:.1?}"));
        ensure!(served > 0, "the engine served no other command while it waited for the driver");
        refused(created, &["overlay agent"])
    })?;
    standalone.start_agent(0)?;
    standalone.network_create(0, "late", "10.66.0.0/24", &[]).map(drop)
}

//! `cargo xtask test arm64`: cross-built tests in emulated VMs, and a cluster of an arm64 VM and a host on this machine.

use std::{
    fs,
    io::Write as _,
    net::{IpAddr, Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use overlay_lab::{
    Engine, Lab, Options, Underlay, docker::CONVERGE_TIMEOUT, over_v4, remove_dir, run as output, until,
};

use super::{
    image,
    kernel::{self, Kernel},
    machine::{Clock, Machine},
    run_in, script_line,
};
use crate::{
    arch::Arch,
    build::{self, Tests},
    debian::Apt,
    project,
    test::{Count, filters::Filters},
    ui::Progress,
};

const QEMU: &str = "qemu-system-aarch64";
/// The Debian release of the guest, and its kernel.
const RELEASE: &str = "trixie";
const SERIES: &str = "6.12";
const PACKAGES: [&str; 5] = ["busybox-static", "iproute2", "iputils-ping", "util-linux", "bpftool"];
/// The netns modules that run: two hosts with real agents.
const NETNS: [&str; 3] = ["connectivity::", "restart::", "stream::"];
/// The containers on this machine and in the VM.
const X86: Ipv4Addr = Ipv4Addr::new(10, 1, 200, 1);
const ARM: Ipv4Addr = Ipv4Addr::new(10, 1, 200, 2);
/// What the VM prints when it has joined, and the number of bytes that it is then sent.
const JOINED: &str = "vm: joined";
const STREAM_BYTES: usize = 4 << 20;

/// Runs `prog`, the traffic tests and the mixed cluster, each in its own VM. `overlay` is the binary of a release.
pub(crate) fn run() -> Result<Count> {
    let tests = Tests::cross_build(&["prog", "netns"], Arch::Arm64)?;
    let overlay = ("overlay", build::release_for(Arch::Arm64)?);
    let binary =
        |name| Ok::<_, anyhow::Error>((name, tests.path(name).context("cargo built no test")?.to_owned()));
    let (dir, system) = guest()?;
    let vm = |name, programs: &[(&str, PathBuf)], script: &str| {
        let kernel = Kernel::unpacked(name, Arch::Arm64, dir.clone())?;
        let image = image::foreign(&kernel, &system, programs, script)?;
        anyhow::Ok((kernel, image))
    };
    // In real time, the tests' own traffic would starve the agents, and no rate limit would be reached.
    let run_tests = |(kernel, image): &(Kernel, PathBuf)| {
        let machine = Machine { image, disk: None, clock: Some(Clock::Fast) };
        anyhow::Ok(run_in(Command::new(QEMU), kernel, machine, |_| {})?.count)
    };
    let prog = vm("arm64-prog", &[binary("prog")?], &script_line(&("prog", Filters::skip(&["random::"]))))?;
    let script = script_line(&("netns", Filters::only(&NETNS)));
    let netns = vm("arm64-netns", &[overlay.clone(), binary("netns")?], &script)?;
    let lab = x86_node()?;
    let (kernel, image) = vm("arm64-mixed", &[overlay], &join_script(&lab)?)?;
    thread::scope(|scope| {
        let prog = scope.spawn(|| run_tests(&prog));
        let mut total = run_mixed(&lab, &kernel, &image)?;
        total.add(run_tests(&netns)?);
        total.add(prog.join().map_err(|_| anyhow!("a VM thread panicked"))??);
        Ok(total)
    })
}

/// Boots the VM that joins the lab. It runs in real time, like the lab's host.
fn run_mixed(lab: &Lab, kernel: &Kernel, image: &Path) -> Result<Count> {
    let mut qemu = lab.underlay.netns.command(QEMU);
    qemu.args(["-netdev", "tap,id=nic,ifname=tap0,script=no,downscript=no"]);
    qemu.args(["-device", "virtio-net-pci,netdev=nic,romfile="]);
    let (mut mixed, mut has_stream) = (Err(anyhow!("the VM did not join")), false);
    let outcome = run_in(qemu, kernel, Machine { image, disk: None, clock: None }, |line| {
        has_stream |= line == format!("vm: received {STREAM_BYTES}");
        if line == JOINED {
            mixed = check_mixed(lab);
        }
    });
    let mut total = outcome?.count;
    match mixed.and_then(|()| has_stream.then_some(()).context("the TCP stream did not arrive")) {
        Ok(()) => total.passed += 1,
        Err(error) => total.fail("a cluster of both architectures", &format!("{error:#}")),
    }
    Ok(total)
}

/// Unpacks the guest's kernel and root file system if needed; returns their directories.
fn guest() -> Result<(PathBuf, PathBuf)> {
    let dir = project::target_dir().join("vm/arm64");
    let (kernel, system, part) = (dir.join("kernel"), dir.join("system"), dir.join("part"));
    if !kernel.is_dir() {
        ensure!(
            kernel::unpack_from(&[RELEASE], SERIES, Arch::Arm64, &kernel)?,
            "Debian {RELEASE} has no arm64 kernel"
        );
    }
    if !system.is_dir() {
        let progress =
            Progress::start(format!("unpacking   tools of Debian {RELEASE} for arm64 (apt, not installed)"));
        remove_dir(&part)?;
        let apt = Apt::for_arch(Arch::Arm64, &[RELEASE], &part)?;
        let mut packages =
            PACKAGES.iter().map(|name| apt.with_dependencies(name)).collect::<Result<Vec<_>>>()?.concat();
        packages.sort();
        packages.dedup();
        apt.unpack(&packages.iter().map(String::as_str).collect::<Vec<_>>(), &part.join("root"))?;
        remove_dir(&part.join("root/usr/share"))?;
        fs::rename(part.join("root"), &system)?;
        remove_dir(&part)?;
        progress.finish();
    }
    Ok((kernel, system))
}

/// A host on this machine with one container, and a tap device on its underlay.
fn x86_node() -> Result<Lab> {
    let mut lab = Lab::new(&Options {
        name: "ovarm".to_owned(),
        overlay: project::overlay(false),
        hosts: 1,
        underlay_mtu: 1500,
        vteps: over_v4,
        cable: false,
        engine: Engine::Gossip,
        lock_timeout: std::time::Duration::ZERO,
        reuses_programs: false,
    })?;
    lab.declare_network("blue", 42, &["10.1.0.0/16"]);
    lab.declare_container(0, "blue", "x86", &[X86.into()])?;
    lab.start_agents()?;
    lab.bind_all()?;
    lab.underlay.netns.ip("tuntap add tap0 mode tap vnet_hdr")?;
    lab.underlay.netns.ip(&format!("link set tap0 master {} up", Underlay::BRIDGE))?;
    Ok(lab)
}

/// Joins the lab as a user would, and receives one stream.
fn join_script(lab: &Lab) -> Result<String> {
    let token = output(lab.hosts[0].overlay().args(["cluster", "token"]))?;
    let token = token.trim();
    Ok(format!(
        "mkdir /var; ln -s /run /var/run; hostname arm; ip address add 10.88.0.2/24 dev eth0; ip link set eth0 up\n\
         /tests/overlay --version; uname -m\n\
         /tests/overlay agent --join {token} 2>/tmp/agent.log & agent=$!\n\
         /tools/ip netns add arm\n\
         for try in $(seq 120); do\n\
           /tests/overlay endpoint add --network blue --netns /var/run/netns/arm --name arm --ip {ARM} 2>/dev/null && break\n\
           sleep 1\n\
         done\n\
         /tests/overlay explain arm x86 || cat /tmp/agent.log\n\
         echo '{JOINED}'\n\
         echo \"vm: received $(timeout 120 /tools/nsenter --net=/var/run/netns/arm nc -l -p 9000 | wc -c)\"\n\
         kill $agent; wait\n"
    ))
}

fn check_mixed(lab: &Lab) -> Result<()> {
    let (host, container) = (&lab.hosts[0], &lab.containers[0].netns);
    for command in [&["explain", "x86", "arm"][..], &["check"]] {
        let printed = until(&command.join(" "), CONVERGE_TIMEOUT, || output(host.overlay().args(command)))?;
        println!("{}", printed.trim_end());
    }
    // Fragments that fill the MTU.
    container.run(&["ping", "-c", "3", "-s", "4000", &ARM.to_string()])?;
    let connect = || Ok(container.enter(|| TcpStream::connect((IpAddr::from(ARM), 9000)))??);
    Ok(until("the VM listens", CONVERGE_TIMEOUT, connect)?.write_all(&vec![7; STREAM_BYTES])?)
}

//! virtio-net NICs with the offloads of a cloud VM. Each is a tap device on a bridge in a namespace of its own.

use std::{path::Path, process::Command, thread};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Underlay, remove_dir, traffic::realtime_allowed};

use super::{
    kernel::{Kernel, SERIES},
    machine::QEMU,
};
use crate::{debian::Apt, project, ui::Progress};

/// The MAC addresses of the NICs: for two nodes, an external client and an API server.
pub(super) const MACS: [&str; 4] =
    ["52:54:00:12:01:01", "52:54:00:12:01:02", "52:54:00:12:01:03", "52:54:00:12:01:04"];
/// The Debian release whose QEMU has the UDP tunnel offload (QEMU 10.2).
const NEXT_RELEASE: &str = "forky";
/// The device properties of that offload, for sending only: with QEMU 11.1, the guest rejects the GSO packets that it
/// receives ("bad gso"), also those of the kernel's VXLAN device.
const TUNNEL: &str = ",host_tunnel=on,host_tunnel_csum=on,guest_tunnel=off,guest_tunnel_csum=off";

/// The host side of a VM's NICs; removed when it is dropped.
pub(super) struct Taps {
    underlay: Underlay,
    /// The host CPU that runs the VM.
    cpu: usize,
    /// Whether the NICs also segment UDP tunnel packets.
    tunnel: bool,
}

impl Taps {
    pub(super) fn new(kernel: &Kernel, tunnel: bool) -> Result<Self> {
        ensure!(realtime_allowed(), "virtio-net NICs need real-time priority; run as root");
        let underlay =
            Underlay::new(&format!("ovb-taps-{}-{}", kernel.series, std::process::id()), 1500, false)?;
        for index in 0..MACS.len() {
            underlay.netns.ip(&format!("tuntap add tap{index} mode tap vnet_hdr"))?;
            underlay
                .netns
                .ip(&format!("link set tap{index} master {} txqueuelen 10000 up", Underlay::BRIDGE))?;
        }
        let position = SERIES.iter().position(|series| *series == kernel.series).unwrap_or_default();
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        Ok(Self { underlay, cpu: position % cpus, tunnel })
    }

    /// The QEMU command, with the NICs.
    ///
    /// QEMU's main thread moves the packets. It shares one host CPU with the guest's thread and preempts it, so the
    /// guest never waits for a NIC, and the size of its NAPI batches does not depend on the host's load.
    pub(super) fn qemu(&self) -> Result<Command> {
        let mut qemu = self.underlay.netns.command("taskset");
        qemu.args(["--cpu-list", &self.cpu.to_string(), "chrt", "--reset-on-fork", "--fifo", "1"]);
        if self.tunnel {
            use_next_qemu(&mut qemu)?;
        } else {
            qemu.arg(QEMU);
        }
        let offloads = if self.tunnel { TUNNEL } else { "" };
        for (index, mac) in MACS.iter().enumerate() {
            qemu.args(["-netdev", &format!("tap,id=nic{index},ifname=tap{index},script=no,downscript=no")]);
            qemu.args(["-device", &format!("virtio-net-pci,netdev=nic{index},mac={mac},romfile={offloads}")]);
        }
        Ok(qemu)
    }
}

/// Appends the QEMU of Debian's next release, which runs with that release's libraries and firmware.
fn use_next_qemu(command: &mut Command) -> Result<()> {
    let root = project::target_dir().join("vm/qemu");
    if !root.is_dir() {
        unpack(&root).context("cannot unpack a QEMU with the UDP tunnel offload")?;
    }
    let libraries = root.join("usr/lib/x86_64-linux-gnu");
    command.arg(libraries.join("ld-linux-x86-64.so.2")).arg("--library-path").arg(&libraries);
    command.arg(root.join("usr/bin").join(QEMU)).env("QEMU_MODULE_DIR", libraries.join("qemu"));
    for firmware in ["usr/share/qemu", "usr/share/seabios"] {
        command.arg("-L").arg(root.join(firmware));
    }
    Ok(())
}

fn unpack(root: &Path) -> Result<()> {
    let progress = Progress::start(format!("unpacking   QEMU of Debian {NEXT_RELEASE} (apt, not installed)"));
    let part = root.with_extension("part");
    remove_dir(&part)?;
    let apt = Apt::of(&[NEXT_RELEASE], &part)?;
    let packages = apt.with_dependencies("qemu-system-x86")?;
    apt.unpack(&packages.iter().map(String::as_str).collect::<Vec<_>>(), &part.join("root"))?;
    std::fs::rename(part.join("root"), root)?;
    remove_dir(&part)?;
    progress.finish();
    Ok(())
}

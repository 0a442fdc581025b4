//! The files of the VM that counts.

use std::path::{Path, PathBuf};

use anyhow::Result;
use overlay_lab::UNDERLAY_NICS;

use super::{DOCKER_MODES, FORWARDING, Nic, Options};
use crate::{
    project,
    test::kubernetes,
    vm::{engines, image, kernel::Kernel, taps},
};

/// The modes that encrypt, and the kernel modules they need.
const ENCRYPTED: [&str; 3] = ["wireguard", "esp", "secret"];
const CIPHERS: [&str; 6] = ["wireguard", "esp4", "xfrm_user", "seqiv", "gcm", "aesni_intel"];
/// The module for AES-GCM tags with CLMUL. Newer kernels have it in their crypto library.
const GHASH: &str = "ghash_clmulni_intel";
/// The modules of our nftables tables.
const NAT: &[&str] = &["nft_chain_nat", "nft_ct", "nft_fib_inet", "nft_masq", "nft_nat"];
/// The modules and programs that single modes and workloads need.
const NEEDS: [(&str, &[&str], &[&str]); 6] = [
    ("nftables", NAT, &["nft"]),
    ("egress", NAT, &[]),
    ("port", NAT, &[]),
    (
        "docker0",
        &["nft_chain_nat", "nft_compat", "xt_MASQUERADE", "xt_addrtype", "xt_conntrack"],
        &["iptables-restore"],
    ),
    ("pktgen", &["pktgen"], &[]),
    ("iperf3", &[], &["iperf3"]),
];
/// Keeps khugepaged from copying memory during a window.
const QUIET: &str = "echo 86400000 > /sys/kernel/mm/transparent_hugepage/khugepaged/scan_sleep_millisecs\n";
/// Lets `perf` read kernel symbols and sample without throttling.
const PROFILING: &str = "echo 0 > /proc/sys/kernel/kptr_restrict\n\
                         echo -1 > /proc/sys/kernel/perf_event_paranoid\n\
                         echo 100 > /proc/sys/kernel/perf_cpu_time_max_percent\n";

/// Creates the initramfs, and a disk if a mode needs the host's programs. `program` is the benchmark `paths`.
pub(super) fn make(
    kernel: &Kernel,
    modes: &[&str],
    program: &Path,
    options: &Options,
) -> Result<(PathBuf, Option<PathBuf>)> {
    let workloads = options.workloads();
    let (profiling, profile) = if options.profile { (PROFILING, " --profile") } else { ("", "") };
    let arguments = format!("--count {} --modes {}{profile}", workloads.join(","), modes.join(","));
    let nics =
        (options.nic != Nic::Veth).then(|| format!("export {UNDERLAY_NICS}='{}'\n", taps::MACS.join(" ")));
    let prelude = nics.unwrap_or_default() + QUIET + profiling;
    if modes.iter().any(|mode| DOCKER_MODES.contains(mode) || FORWARDING.contains(mode)) {
        let command = format!("'{}' {arguments}", program.display());
        return with_disk(kernel, modes, program, &prelude, &command);
    }
    let overlay = options.agent.clone().unwrap_or_else(|| project::overlay(false));
    let files = [("overlay", overlay), ("paths", program.to_owned())];
    let (mut modules, mut programs) = (Vec::new(), Vec::from_iter(options.profile.then_some("perf")));
    if modes.iter().any(|mode| ENCRYPTED.contains(mode)) {
        modules.extend(CIPHERS);
        modules.extend(kernel.has_module(GHASH)?.then_some(GHASH));
        programs.push("wg");
    }
    for (_, more, tools) in NEEDS.iter().filter(|(name, ..)| modes.contains(name) || workloads.contains(name))
    {
        modules.extend(*more);
        programs.extend(*tools);
    }
    let script = format!("{prelude}run paths {arguments}\n");
    Ok((image::make(kernel, &files, &script, (&modules, &programs))?, None))
}

fn with_disk(
    kernel: &Kernel,
    modes: &[&str],
    program: &Path,
    prelude: &str,
    command: &str,
) -> Result<(PathBuf, Option<PathBuf>)> {
    let mut script = format!("{prelude}modprobe --all virtio_net pktgen\n");
    let mut kube_proxy = None;
    if modes.iter().any(|mode| mode.starts_with("kube-proxy")) {
        let dir = kubernetes::current()?;
        script =
            format!("{script}modprobe br_netfilter\nexport OVERLAY_KUBERNETES_DIR='{}'\n", dir.display());
        kube_proxy = Some(dir.join("kube-proxy"));
    }
    let (plugin, more) = (modes.contains(&"swarm") || modes.contains(&"publish"), kube_proxy.as_deref());
    let (image, disk) = engines::with_files(kernel, program, &(script + command), plugin, more.as_slice())?;
    Ok((image, Some(disk)))
}

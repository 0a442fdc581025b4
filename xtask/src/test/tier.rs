//! The tiers: what each needs, and by which commands it runs.

use std::process::Command;

use anyhow::Result;

use crate::{build::Tests, project, setup::Group};

/// A kind of tests, by what it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Tier {
    /// Pure logic, without root.
    Unit,
    /// Kernel programs run on single packets: bytes in, verdict, bytes and counter out.
    Prog,
    /// Real traffic between namespaces.
    Netns,
    /// A stock VXLAN device of the kernel as a node.
    Peer,
    /// The same frames to a VXLAN device of the kernel and to the kernel programs: do both do the same?
    Fuzz,
    /// Named frames at the underlay: who gets which bytes, and what is counted.
    Corpus,
    /// Every kind of traffic between every kind of ends: a table.
    Matrix,
    /// Agents that die, tables that are altered, files that break: what becomes of the traffic.
    Faults,
    /// Whole clusters through loss, partitions and crashes: do all nodes come to the same?
    Sim,
    /// Real agents that have the cluster from each other: how soon all know, and what failures cost.
    Cluster,
    /// Hosts as people have them: names and addresses that change, hosts that never return. What becomes of them?
    Hosts,
    /// The CNI specification case by case; containerd, podman 4 and 5; metrics and probes.
    Cni,
    /// What was written against the first release: command lines, API calls, files. Does it still work?
    Compat,
    /// Real Docker engines as a swarm: services, restarts, nodes that leave; is everything reached, nothing lost?
    Docker,
    /// Whatever user space decodes of others, under libFuzzer: no panic, no hang, no growth.
    Decoders,
    /// A real Kubernetes cluster with the DaemonSet: pods, services, updates, uninstall; and 5000 nodes without kubelets.
    Kubernetes,
    /// Encrypted networks, on a kernel of Debian's that has WireGuard: is anything of them read on the underlay?
    Encryption,
    /// The kernel programs and a few labs on Debian's kernels, 6.1 and 6.12, and our services beside Docker's own.
    Vm,
    /// Whether the kernel programs, and traffic by them, cost more than tests/budget.toml says.
    Bench,
}

/// Some tests of a tier that takes long.
pub(super) struct Part {
    /// What chooses them.
    pub(super) arguments: &'static [&'static str],
    /// What does not run.
    pub(super) left_out: &'static str,
    /// Why, and how it does.
    pub(super) why: &'static str,
}

impl Tier {
    /// Those that run where none is named. Not `Vm`: on a busy machine emulation runs into the time-outs of tests. Not
    /// `Decoders`: all crates are built once more, for more than five minutes of a core.
    pub(super) const ALL: [Self; 16] = [
        // While programs are built; `Unit` last, for it asks cargo for more.
        Self::Sim,
        Self::Prog,
        Self::Unit,
        Self::Encryption,
        // The longest first: they run side by side.
        Self::Bench,
        Self::Cluster,
        Self::Faults,
        Self::Netns,
        Self::Docker,
        Self::Hosts,
        Self::Cni,
        Self::Matrix,
        Self::Fuzz,
        Self::Corpus,
        Self::Peer,
        Self::Compat,
    ];

    /// Whether it uses all CPUs, or measures them; all others mostly wait.
    pub(super) fn runs_alone(self) -> bool {
        matches!(self, Self::Unit | Self::Sim | Self::Prog | Self::Decoders | Self::Vm | Self::Encryption)
    }

    /// Whether it runs `overlay`, and not only what is linked into its tests.
    pub(super) fn needs_programs(self) -> bool {
        !matches!(self, Self::Sim | Self::Prog | Self::Unit | Self::Decoders)
    }

    /// Its tests that take all CPUs for themselves, to see what becomes of the agents.
    pub(super) fn takes_all_cpus(self) -> &'static [&'static str] {
        if self == Self::Cluster { &["busy::busy_hosts_are_not_taken_for_dead"] } else { &[] }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Prog => "prog",
            Self::Netns => "netns",
            Self::Peer => "peer",
            Self::Fuzz => "fuzz",
            Self::Corpus => "corpus",
            Self::Matrix => "matrix",
            Self::Faults => "faults",
            Self::Sim => "sim",
            Self::Cluster => "cluster",
            Self::Hosts => "hosts",
            Self::Cni => "cni",
            Self::Compat => "compat",
            Self::Docker => "docker",
            Self::Decoders => "decoders",
            Self::Kubernetes => "kubernetes",
            Self::Encryption => "encryption",
            Self::Vm => "vm",
            Self::Bench => "bench",
        }
    }

    pub(super) fn needs(self) -> &'static [Group] {
        match self {
            Self::Unit | Self::Sim => &[Group::Build],
            Self::Bench | Self::Encryption => &[Group::Build, Group::Lab, Group::Vm],
            Self::Cni => &[Group::Build, Group::Lab, Group::Cni],
            Self::Prog => &[Group::Build, Group::Lab],
            Self::Netns
            | Self::Peer
            | Self::Fuzz
            | Self::Corpus
            | Self::Matrix
            | Self::Faults
            | Self::Compat
            | Self::Hosts
            | Self::Cluster => &[Group::Build, Group::Lab, Group::Test],
            Self::Docker => &[Group::Build, Group::Lab, Group::Test, Group::Docker],
            Self::Decoders => &[Group::Build, Group::Decoders],
            Self::Kubernetes => &[Group::Build, Group::Lab, Group::Deb, Group::Kubernetes],
            Self::Vm => &[Group::Build, Group::Lab, Group::Vm, Group::Docker],
        }
    }

    /// What of a tier runs where none is named; all of it where this says nothing.
    pub(super) fn part(self) -> Option<Part> {
        let docker = Part {
            arguments: &["machine::", "plugin::", "restart::", "services::", "three_commands::"],
            left_out: "docker: but for five stories",
            why: "they take long; run them by cargo xtask test docker",
        };
        let sim = Part {
            arguments: &["--seeds", "100"],
            left_out: "sim: 900 clusters of 1000",
            why: "they take long; run them by cargo xtask test sim",
        };
        [(Self::Docker, docker), (Self::Sim, sim)]
            .into_iter()
            .find(|(tier, _)| *tier == self)
            .map(|(_, part)| part)
    }

    /// Builds the tests of one tier.
    pub(super) fn build(self) -> Result<Tests> {
        if self == Self::Unit {
            return Tests::units();
        }
        // Many clusters pay for the optimisation, few do not.
        Tests::targets(&[self.target()], if self == Self::Sim { "bench" } else { "test" })
    }

    /// The commands that run the tests, alone or beside other tiers.
    pub(super) fn commands(self, tests: &Tests, beside: bool) -> Vec<Command> {
        if self == Self::Unit {
            // The kernel programs have examples only: what their packet handle lets compile, and what not.
            let examples = project::cargo(&["test", "--package", "overlay-ebpf", "--doc"]);
            return tests.unit_commands().into_iter().chain([examples]).collect();
        }
        let mut command = tests.command(self.target());
        if let (Some(command), Some(threads)) = (&mut command, self.threads(beside)) {
            command.arg(format!("--test-threads={threads}"));
        }
        command.into_iter().collect()
    }

    /// The test target.
    fn target(self) -> &'static str {
        if self == Self::Bench { "budget" } else { self.name() }
    }

    /// How many tests run at a time, where that matters.
    fn threads(self, beside: bool) -> Option<usize> {
        match self {
            // They mostly wait. Alone they measure time-outs, each with all CPUs.
            Self::Netns | Self::Hosts => Some(if beside { 3 } else { 1 }),
            // They need the CPUs, and the last of the tier faults prints the figures of all.
            Self::Peer | Self::Faults | Self::Cluster | Self::Compat => Some(1),
            // Labs of engines wait long: two at a time take two thirds of the time.
            Self::Docker | Self::Cni => Some(2),
            Self::Unit
            | Self::Prog
            | Self::Fuzz
            | Self::Corpus
            | Self::Matrix
            | Self::Sim
            | Self::Bench
            | Self::Decoders
            | Self::Kubernetes
            | Self::Encryption
            | Self::Vm => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn tiers_that_capture_packets_install_tcpdump() {
        let mut capturing = 0;
        for tier in Tier::value_variants() {
            let Ok(files) = fs::read_dir(project::root().join("tests/tests").join(tier.name())) else {
                continue;
            };
            let captures = files.flatten().any(|file| {
                fs::read_to_string(file.path()).is_ok_and(|text| text.contains("Capture::start"))
            });
            assert!(!captures || tier.needs().contains(&Group::Test), "{}", tier.name());
            capturing += usize::from(captures);
        }
        assert!(capturing > 1, "{capturing} tiers capture packets");
    }
}

//! The command line.

use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::{
    count,
    figures::{self, Probe},
    modes,
};

/// The only figure that the XDP generator supports.
const GENERATED: &str = "udp";

/// Compare overlay with other datapaths between two hosts.
#[derive(Debug, clap::Parser)]
#[command(
    bin_name = "cargo xtask bench",
    after_help = "Example:\n  cargo xtask bench --rounds 5 --json bench.json\n  cargo xtask bench --modes service,ours --figures stream,rr,crr"
)]
pub(crate) struct Options {
    /// Number of rounds; each round measures every figure in every mode.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: u32,
    /// Measure only these modes, separated by commas: hosts, routed, redirect, headers, docker, swarm, bridge, flannel,
    /// cilium, service, joined, ours, netkit, docker0, egress. `docker` is Docker's built-in overlay driver and `swarm`
    /// is our plugin on the same engines. `service` goes through a service VIP, `joined` between two routed networks,
    /// `egress` to an external host, and `docker0` to that host through Docker's bridge. These run only if listed:
    /// `mesh` and `publish` (a published Swarm port, through Docker's routing mesh and through the plugin), `netkit`
    /// (containers on netkit), `direct` (direct routing), `fastest` and `translated` (those routing modes),
    /// `translated-service`, `translated-policy`, `xdp` (`underlay_mode = "xdp"`), `hosts-xdp` (the hosts
    /// themselves, beside that XDP program), `policy` and `policy-10k` (a network policy that allows 10 or 10 000 peers),
    /// and `recorded` (`overlay flows --record`).
    #[arg(long, value_delimiter = ',')]
    modes: Vec<String>,
    /// Measure only these figures: stream, stream8, rr, loaded-rr, crr, udp-rr, udp, udp-segment, cpu-gb, cpu-packets,
    /// local-stream, local-rr.
    #[arg(long, value_delimiter = ',')]
    figures: Vec<String>,
    /// Source of the datagrams for the figure udp; `xdp` measures only that figure.
    #[arg(long, value_enum, default_value_t = Load::Socket)]
    pub(crate) load: Load,
    /// Print the cost of one operation of these workloads in each mode, one mode at a time.
    #[arg(long, hide = true, value_delimiter = ',')]
    pub(crate) count: Vec<String>,
    /// With `count`: also print a CPU profile.
    #[arg(long, hide = true, requires = "count")]
    pub(crate) profile: bool,
    /// Measure the CPU time of nginx, Redis and PostgreSQL instead, on an otherwise idle machine.
    #[arg(long, conflicts_with_all = ["modes", "figures", "count"])]
    pub(crate) applications: bool,
    /// Write all figures to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Do not repeat windows that other processes disturbed; the report counts them.
    #[arg(long)]
    pub(crate) noisy: bool,
    /// Let idle CPUs sleep. Wake-up latency then counts, and in a VM it can dominate a transaction.
    #[arg(long)]
    pub(crate) sleep: bool,
}

/// A source of datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Load {
    /// A socket in the client.
    Socket,
    /// Live frames from `BPF_PROG_TEST_RUN`, injected at the client's veth.
    Xdp,
}

impl Options {
    /// The modes to measure, in the order of the report.
    pub(crate) fn modes(&self) -> Result<Vec<&'static str>> {
        let counted_only: &[&str] = if self.count.is_empty() {
            &[]
        } else {
            &[&count::FORWARDING_MODES[..], &[count::NFTABLES_MODE]].concat()
        };
        let mut modes = select(&[&modes::ALL, counted_only].concat(), &self.modes, "mode", |name| name)?;
        if self.modes.is_empty() {
            modes.retain(|name| !modes::OPT_IN.contains(name));
        }
        Ok(modes)
    }

    /// The probes to run.
    pub(crate) fn probes(&self) -> Result<Vec<&'static Probe>> {
        let all: Vec<&Probe> = figures::PROBES.iter().collect();
        if self.load == Load::Socket {
            return select(&all, &self.figures, "figure", |probe| probe.name);
        }
        let generated: Vec<&Probe> = all.into_iter().filter(|probe| probe.name == GENERATED).collect();
        if let Some(other) = self.figures.iter().find(|figure| *figure != GENERATED) {
            bail!("--load xdp only generates datagrams; omit the figure {other:?} or --load");
        }
        Ok(generated)
    }
}

/// Selects the items of `all` that are requested by name, or all of them if none is.
fn select<T: Copy>(
    all: &[T],
    requested: &[String],
    what: &str,
    name: impl Fn(T) -> &'static str,
) -> Result<Vec<T>> {
    if let Some(unknown) = requested.iter().find(|word| !all.iter().any(|one| name(*one) == word.as_str())) {
        let known: Vec<&str> = all.iter().map(|one| name(*one)).collect();
        bail!("unknown {what} {unknown:?}; use one of {}", known.join(", "));
    }
    let is_selected = |one: &T| requested.is_empty() || requested.iter().any(|word| word == name(*one));
    Ok(all.iter().copied().filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_keeps_report_order() {
        let requested = ["ours".to_owned(), "hosts".to_owned()];
        let modes = select(&modes::ALL, &requested, "mode", |name| name).expect("both are known");
        assert_eq!(modes, ["hosts", "ours"]);
        let error = select(&modes::ALL, &["our".to_owned()], "mode", |name| name).expect_err("unknown");
        assert!(error.to_string().contains("unknown mode \"our\""), "{error}");
    }
}

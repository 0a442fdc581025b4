//! Which tiers, and which of their tests, a run includes. `Quick` and `Rest` together run each of CI's tests once.

use std::{collections::BTreeSet, ops::Range};

use overlay_lab::Release;

use super::{filters::Filters, sim, tier::Tier};
use crate::{setup::Group, vm::count::BUDGETED};

/// The netns modules of the quick selection: one for each main feature. None of them needs tshark or a multicast daemon.
const QUICK_NETNS: [&str; 11] = [
    "connectivity::",
    "egress::",
    "gateway::",
    "gso::",
    "lifecycle::",
    "mtu::",
    "multicast::",
    "publish::",
    "restart::",
    "stream::",
    "vips::",
];
/// The peer modules that do not need tshark.
const QUICK_PEER: [&str; 3] = ["cold::", "routing::", "stream::"];
/// The prog tests that the quick selection leaves out: they load the programs again, with a trace.
const SLOW_PROG: [&str; 2] =
    ["object::disabled_tracing_is_compiled_out", "object::tracing_does_not_change_behaviour"];
/// The docker modules that CI runs.
const CI_DOCKER: [&str; 5] =
    ["differential::", "plain::", "protection::", "publish::the_ports", "reachability::"];
/// The slowest tests in those modules. The bridge differential also checks published ports and the host's connections in each network,
/// and unit tests check what becomes of each option and of a project's ports on other hosts.
const SLOW_DOCKER: [&str; 5] = [
    "plain::bridged_ports::",
    "plain::placement::",
    "plain::remote_ports::",
    "plain::requests::",
    "plain::several_networks::",
];
/// The lab's switches, each with its value. The tests of `SWITCHED_NETNS` run once more with each.
const SWITCHES: [(&str, &str); 2] = [("OVERLAY_TEST_UNDERLAY_MODE", "xdp"), ("OVERLAY_TEST_ROUTING", "auto")];
/// A sample of isolation, anti-spoofing and published ports.
const SWITCHED_NETNS: [&str; 3] = [
    "connectivity::every_member_reaches_every_other",
    "publish::only_published_ports_are_reachable",
    "spoofing::spoofed_packets_are_dropped",
];
/// The histories that CI simulates. The first has 50 nodes, and keeps one CPU busy while another runs the rest.
pub(super) const CI_SEEDS: Range<u64> = 9..19;
/// CI runs its encryption tests in one VM, where they share verified programs.
pub(super) const CI_ENCRYPTION_KERNEL: &str = "6.12";
/// CI counts the instructions of the default path. Each further mode takes minutes under emulation.
const CI_COUNTED_MODES: [&str; 1] = ["ours"];
/// The seed of CI's fuzzing, so that an unrelated change cannot fail it.
pub(super) const CI_SEED: u64 = 1;
/// The tests that run an older release. CI builds only the latest one.
const WITH_OLDER_RELEASE: [(Tier, &str, Release); 10] = [
    (Tier::Cluster, "policy::a_node_of_an_earlier_release", Release::E297773),
    (Tier::Compat, "dns::containers_of_an_earlier_release", Release::D8f34259),
    (Tier::Compat, "nat::an_earlier_release", Release::D8f34259),
    (Tier::Compat, "translation::an_earlier_release_gets_vxlan", Release::D8f34259),
    (Tier::Compat, "frontends::the_ports_of_an_earlier_release", Release::R3212c772),
    (Tier::Compat, "mixed::an_earlier_release", Release::R3212c772),
    (Tier::Compat, "translation::an_earlier_release_gets_a_note", Release::R3212c772),
    (Tier::Faults, "previous_release::", Release::E297773),
    (Tier::Hosts, "start_order::a_rolling_upgrade", Release::E297773),
    (Tier::Netns, "direct::settings::a_node_of_an_earlier_release", Release::E297773),
];
/// The other tests that CI leaves to `cargo xtask test all`.
const NOT_IN_CI: &[(Tier, &str)] = &[
    // Each starts its own agents under emulation. The other test of `churn` also rotates the keys.
    (Tier::Encryption, "churn::a_new_host_"),
    (Tier::Encryption, "faults::"),
    (Tier::Encryption, "joined::"),
    (Tier::Encryption, "nat::"),
    (Tier::Encryption, "paths::"),
    (Tier::Encryption, "sites::"),
    (Tier::Encryption, "two_hosts_"),
    (Tier::Encryption, "wire::"),
    // A cluster with the maximum number of endpoints takes minutes of CPU time.
    (Tier::Cluster, "full::"),
    // Each keeps the CPUs busy for half a minute or more.
    (Tier::Cluster, "churn::"),
    (Tier::Cluster, "perf::"),
    (Tier::Cluster, "propagation::"),
    (Tier::Cluster, "dns::load::"),
    (Tier::Cluster, "names::every_command_"),
    (Tier::Cluster, "manual::an_external_node_"),
    (Tier::Cni, "chain::add_latency_"),
    (Tier::Cni, "chain::the_bandwidth_limits_of_an_earlier_"),
    (Tier::Cni, "prometheus::every_query_"),
    (Tier::Hosts, "allowlists::"),
    (Tier::Hosts, "random::"),
    (Tier::Hosts, "huge_files::"),
    (Tier::Faults, "growth::failures::"),
    // The tier `faults` also kills agents under traffic.
    (Tier::Cluster, "killed::"),
    // The simulator has the same histories.
    (Tier::Cluster, "deletions::"),
    (Tier::Cluster, "absence::"),
    // Each fault takes seconds to diagnose and to cure. CI keeps `check` and the stages of `explain`.
    (Tier::Cluster, "faults::caveats::"),
    (Tier::Cluster, "faults::remedies::"),
    (Tier::Cluster, "faults::underlay::"),
    (Tier::Cluster, "faults::kernel::"),
    (Tier::Cluster, "faults::explain_names_"),
    // A starved CPU stalls packets, so the path is not clean.
    (Tier::Netns, "translation::shapes::no_generated"),
    // Each keeps the CPUs busy for half a minute or more.
    (Tier::Netns, "translation::a_shaper_that_only_delays_"),
    (Tier::Netns, "translation::capacity::past_"),
    (Tier::Netns, "translation::faults::no_fault_breaks_a_delayed_"),
    // These need the NICs of the tier `vm`.
    (Tier::Netns, "nics::"),
    // Slow variations of `restart::` over IPv4, and of `growth::growing_maps`.
    (Tier::Netns, "families::agent_restarts_without_packet_loss_over_ipv6"),
    (Tier::Faults, "growth::programs::"),
    // These need a second build, with the next ABI version. The tier `compat` upgrades from the latest release.
    (Tier::Faults, "upgrade::"),
];

/// The tests of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// Unit tests, BPF programs and traffic between namespaces. Needs no container engine and no VM.
    Quick,
    /// The remaining tests of CI.
    Rest,
    /// All tests of CI's tiers.
    Full,
    /// All tests of one tier.
    One(Tier),
}

impl Selection {
    /// The tiers, in the order in which they start.
    pub(super) fn tiers(self) -> Vec<Tier> {
        match self {
            Self::Quick => vec![Tier::Prog, Tier::Unit, Tier::Netns, Tier::Peer],
            Self::Rest | Self::Full => Tier::CI.to_vec(),
            Self::One(tier) => vec![tier],
        }
    }

    /// Whether the selection leaves out what CI has no time for.
    pub(super) fn is_part_of_ci(self) -> bool {
        matches!(self, Self::Quick | Self::Rest)
    }

    /// The modes whose instructions the tier `bench` counts.
    pub(super) fn counted_modes(self) -> &'static [&'static str] {
        if self.is_part_of_ci() { &CI_COUNTED_MODES } else { &BUDGETED }
    }

    /// What must be installed.
    pub(super) fn needs(self) -> Vec<Group> {
        self.tiers().into_iter().flat_map(|tier| self.needs_of(tier)).collect()
    }

    /// What its tests of one tier may use.
    pub(super) fn needs_of(self, tier: Tier) -> Vec<Group> {
        let groups = tier.needs().iter().copied();
        groups.filter(|group| self != Self::Quick || *group != Group::Protocols).collect()
    }

    /// The tests of a tier that run.
    pub(super) fn filters(self, tier: Tier) -> Filters {
        let mut filters = self.share(tier);
        if self.is_part_of_ci() {
            let with_older = WITH_OLDER_RELEASE.into_iter().map(|(of, test, _)| (of, test));
            let left_out = with_older.chain(NOT_IN_CI.iter().copied()).filter(|(of, _)| *of == tier);
            filters.skip.extend(left_out.map(|(_, test)| test));
        }
        filters
    }

    /// The older releases whose binaries some of those tests need.
    pub(super) fn older_releases(self, tier: Tier) -> BTreeSet<Release> {
        if self.is_part_of_ci() {
            return BTreeSet::new();
        }
        WITH_OLDER_RELEASE.into_iter().filter(|(of, ..)| *of == tier).map(|(.., release)| release).collect()
    }

    /// How `Quick` and `Rest` divide a tier.
    fn share(self, tier: Tier) -> Filters {
        match (self, tier) {
            (Self::Quick, Tier::Prog) => Filters::skip(&SLOW_PROG),
            (Self::Rest, Tier::Prog) => Filters::only(&SLOW_PROG),
            (Self::Quick, Tier::Netns) => Filters::only(&QUICK_NETNS),
            (Self::Rest, Tier::Netns) => Filters::skip(&QUICK_NETNS),
            (Self::Quick, Tier::Peer) => Filters::only(&QUICK_PEER),
            (Self::Rest, Tier::Peer) => Filters::skip(&QUICK_PEER),
            (Self::Rest, Tier::Docker) => Filters { skip: SLOW_DOCKER.into(), ..Filters::only(&CI_DOCKER) },
            (_, Tier::Sim) => Filters::only(&[sim::TEST]),
            _ => Filters::default(),
        }
    }

    /// The further runs of a tier: a variable with its value, and the tests.
    pub(super) fn reruns(self, tier: Tier) -> Vec<((&'static str, &'static str), Filters)> {
        let switches = SWITCHES.into_iter().filter(|_| tier == Tier::Netns && self != Self::Quick);
        switches.map(|switch| (switch, Filters::only(&SWITCHED_NETNS))).collect()
    }

    /// Whether the tier `unit` runs its test binaries.
    pub(super) fn has_unit_tests(self) -> bool {
        self != Self::Rest
    }

    /// Whether the tier `unit` runs its doctests, for which cargo compiles some 40 more crates.
    pub(super) fn has_doctests(self) -> bool {
        self != Self::Quick
    }

    /// The first lines of output.
    pub(super) fn introduction(self) -> &'static [&'static str] {
        match self {
            Self::Quick => &[
                "Quick tests: unit tests, the BPF programs, and traffic between hosts in network namespaces.",
                "They take about 3 minutes on 2 cores. The first run also compiles everything, which takes longer.",
                "For the other tiers, run `cargo xtask test --rest` (installs Docker and QEMU); see docs/internals/testing.md.",
            ],
            Self::Rest => &[
                "The tests that CI runs after `cargo xtask test`. They take up to an hour on 2 cores.",
                "Of `docker` and `sim` they are a sample; `cargo xtask test all` runs everything.",
            ],
            Self::Full | Self::One(_) => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::filters::sources, *};

    #[test]
    fn filters_name_existing_tests() {
        for tier in Tier::CI {
            for selection in [Selection::Quick, Selection::Rest] {
                selection.filters(tier).all().for_each(|filter| sources::assert_defined(tier.name(), filter));
            }
            for (_, filters) in Selection::Rest.reruns(tier) {
                filters.all().for_each(|filter| sources::assert_defined(tier.name(), filter));
            }
            tier.exclusive_tests().iter().for_each(|test| sources::assert_defined(tier.name(), test));
        }
    }

    #[test]
    fn quick_and_rest_run_each_test_once() {
        let (quick, rest) = (Selection::Quick, Selection::Rest);
        for tier in Tier::CI {
            match (quick.tiers().contains(&tier), rest.tiers().contains(&tier)) {
                (true, true) if tier == Tier::Unit => {
                    assert_ne!(quick.has_unit_tests(), rest.has_unit_tests());
                    assert_ne!(quick.has_doctests(), rest.has_doctests());
                }
                (true, true) => {
                    let Filters { only, skip } = quick.share(tier);
                    assert_ne!(only.is_empty(), skip.is_empty(), "{tier:?}");
                    assert_eq!(rest.share(tier), Filters { only: skip, skip: only });
                }
                (true, false) => assert_eq!(quick.share(tier), Filters::default()),
                (false, in_rest) => assert!(in_rest, "{tier:?}"),
            }
        }
    }
}

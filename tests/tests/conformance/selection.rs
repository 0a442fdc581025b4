//! Which of upstream's tests run.

use anyhow::{Result, ensure};

/// Upstream later moved this test from sig-scheduling to sig-network.
const HOST_PORT: &str = "no conflict between pods with same hostPort";
const POLICY: &str = "NetworkPolicy [LinuxOnly]";

/// Parts of the names of tests that never run.
const EXCLUDED: &[&str] = &[
    // These need the internet, an external resolver or cloud metadata.
    "Internet connection",
    "Provider:GCE",
    "etadata concealment",
    "etadata Concealment",
    "DNS configMap",
    // These need a cloud provider.
    "Loadbalancing: L7",
    "Firewall rule",
    "LB health check interval",
    "standard-tier load balancer",
    "internal type load balancer",
    "load balancer cleanup",
    // These need SSH to the nodes, or components that run as pods.
    "[Disruptive]",
    // These need SCTP in the kernel.
    "Feature:SCTP",
    // These test the control plane through APIs that 1.34 no longer has.
    "] EndpointSlice",
    "IngressClass [Feature",
    // The cluster has IPv4 only.
    "IPv6DualStack",
    // These need other images or a large machine.
    "Feature:Example",
    "Feature:PerformanceDNS",
    "Feature:Networking-Performance",
    // This queries kube-proxy's own HTTP server.
    "should check kube-proxy urls",
];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Set {
    /// The tests of `Network` that are marked Conformance.
    Conformance,
    /// All tests but those of `Policy`.
    Network,
    Policy,
}

impl Set {
    fn contains(self, name: &str) -> bool {
        let is_network = name.starts_with("[sig-network]") || name.contains(HOST_PORT);
        is_network
            && !EXCLUDED.iter().any(|part| name.contains(part))
            && match self {
                Self::Conformance => name.contains("[Conformance]"),
                Self::Network => !name.contains(POLICY),
                Self::Policy => name.contains(POLICY),
            }
    }

    /// The number of its tests. It is checked, so that no test drops out unnoticed.
    fn size(self) -> usize {
        match self {
            Self::Conformance => 33,
            Self::Network => 84,
            Self::Policy => 28,
        }
    }
}

/// The tests of a set that match `focus`, or all if it is empty. The slow ones are first.
pub(crate) fn select(all: &[String], set: Set, focus: &[String]) -> Result<Vec<String>> {
    let mut tests: Vec<String> = all.iter().filter(|name| set.contains(name)).cloned().collect();
    let (found, size) = (tests.len(), set.size());
    ensure!(found == size, "the set {set:?} has {found} tests instead of {size}; update {}", file!());
    for text in focus {
        let is_found = tests.iter().any(|name| name.contains(text));
        ensure!(is_found, "no test name contains {text:?}; choose from:\n{}", tests.join("\n"));
    }
    tests.retain(|name| focus.is_empty() || focus.iter().any(|text| name.contains(text)));
    tests.sort_by_key(|name| !name.contains("[Slow]"));
    Ok(tests)
}

/// Whether a test needs the whole cluster, or fixed ports on the nodes.
pub(crate) fn is_serial(name: &str) -> bool {
    name.contains("[Serial]") || name.contains("hostNetwork")
}

//! The exemptions from masquerading that the agent finds in the rules of each variant of iptables.

use overlay_host::firewall::check_nat_rules;

use super::*;

/// The placeholders of `CASES`, for IPv4 and IPv6.
const PREFIXES: [(&str, [&str; 2]); 10] = [
    ("OURS", ["10.9.1.0/24", "fd09:1::/64"]),
    ("ONE", ["10.9.1.7/32", "fd09:1::7/128"]),
    ("HALF", ["10.9.1.128/25", "fd09:1:0:0:8000::/65"]),
    ("PRIVATE", ["10.0.0.0/8", "fc00::/7"]),
    ("OTHER", ["10.9.2.0/24", "fd09:2::/64"]),
    ("VPN", ["192.0.2.0/26", "2001:db8::/34"]),
    ("PUBLIC", ["198.51.100.1", "3fff::1"]),
    ("POST", ["POSTROUTING"; 2]),
    ("KUBE", ["KUBE-POSTROUTING"; 2]),
    ("FLANNEL", ["FLANNEL-POSTRTG"; 2]),
];

/// Matches of which none includes another.
const MATCHES: [&str; 10] = [
    "-d OTHER",
    "! -d PRIVATE",
    "-o wg0",
    "! -o wg0",
    "-p udp --dport 53",
    "-p udp ! --dport 53",
    "-p udp --dport 54",
    "-p tcp",
    "-m mark --mark 1",
    "-m conntrack --ctstate DNAT",
];

/// The rule that is reported, and its sources.
type Reported = Option<(&'static str, &'static str)>;

const CASES: &[(&str, Reported)] = &[
    ("POST -s OURS -d VPN -j RETURN", Some(("POST 1", "OURS"))),
    ("POST -p tcp; POST -s PRIVATE -p udp --dport 53 -j ACCEPT", Some(("POST 2", "OURS"))),
    ("POST -s ONE -j ACCEPT", Some(("POST 1", "ONE"))),
    ("POST -s HALF -j OWN; OWN -d VPN -j ACCEPT", Some(("OWN 1", "HALF"))),
    ("POST ! -s HALF -j ACCEPT", Some(("POST 1", "OURS"))),
    ("POST ! -s PRIVATE -j ACCEPT", None),
    ("POST -s OTHER -j OWN; OWN -j ACCEPT", None),
    ("POST -d OURS -j ACCEPT", None),
    ("POST ! -d OURS -j ACCEPT", Some(("POST 1", "OURS"))),
    ("POST -o lo -j ACCEPT; POST -o ov-+ -j RETURN", None),
    ("POST ! -o lo -j ACCEPT", Some(("POST 1", "OURS"))),
    ("OUTPUT -j ACCEPT; OWN -j ACCEPT; POST -j MASQUERADE", None),
    // As ip-masq-agent, kube-proxy and flannel write them.
    ("POST -j OWN; OWN -d OURS -j RETURN; OWN -d VPN -j RETURN; OWN -j MASQUERADE", Some(("OWN 2", "OURS"))),
    ("POST -j KUBE; KUBE -m mark ! --mark 0x4000/0x4000 -j RETURN; KUBE -j MASQUERADE", None),
    ("POST -j FLANNEL; FLANNEL -s OURS -d PRIVATE -j RETURN; FLANNEL -s PRIVATE -j MASQUERADE", None),
    ("POST -j OWN; OWN -s OURS -d PRIVATE -j RETURN; OWN -s PRIVATE -j MASQUERADE", Some(("OWN 1", "OURS"))),
    ("POST -j OWN; OWN -s ONE -j RETURN; OWN -j SNAT --to-source PUBLIC", Some(("OWN 1", "ONE"))),
    ("POST -j OWN; OWN -j MASQUERADE; OWN -j RETURN", None),
    ("POST -j OWN; OWN -s OURS -d PRIVATE -j RETURN; OWN -s OURS -j MASQUERADE", Some(("OWN 1", "OURS"))),
    ("POST -j OWN; OWN -d VPN -j RETURN; OWN -s OTHER -j MASQUERADE", None),
    ("POST -s ONE -d VPN -j NETMAP --to ONE; POST -s ONE -d VPN -j ACCEPT", None),
    ("POST -s ONE -j NETMAP --to ONE; POST -j ACCEPT", Some(("POST 2", "OURS"))),
    ("POST -s OURS -d OTHER -j NETMAP --to OURS; POST -d VPN -j ACCEPT", Some(("POST 2", "OURS"))),
    (
        "POST -s OURS -o wg0 -j NETMAP --to OURS; POST -o wg0 -j ACCEPT; POST -o wg1 -j ACCEPT",
        Some(("POST 3", "OURS")),
    ),
    ("POST -j ACCEPT; POST -s OURS -j NETMAP --to OURS", Some(("POST 1", "OURS"))),
];

/// `CASES`, and each of `MATCHES` in an exemption, in a `NETMAP` rule before it, and in the jump to that rule.
fn cases() -> Vec<(String, Reported)> {
    const NETMAP: &str = "-s OURS -m comment --comment kept -j NETMAP --to OURS";
    let mut cases: Vec<_> = CASES.iter().map(|(rules, reported)| ((*rules).to_owned(), *reported)).collect();
    let second = Some(("POST 2", "OURS"));
    for (one, other) in MATCHES.iter().zip(MATCHES.iter().cycle().skip(1)) {
        cases.extend([
            (format!("POST -j OWN; OWN {one} -j RETURN; OWN -j MASQUERADE"), Some(("OWN 1", "OURS"))),
            (format!("POST {NETMAP}; POST {one} -j ACCEPT"), None),
            (format!("POST {one} {NETMAP}; POST {one} -j ACCEPT"), None),
            (format!("POST {one} {NETMAP}; POST {other} -j ACCEPT"), second),
            (format!("POST {one} {NETMAP}; POST -j ACCEPT"), second),
            (format!("POST {one} -j OWN; OWN {NETMAP}; POST -j ACCEPT"), second),
        ]);
    }
    cases
}

#[test]
fn an_exemption_is_reported_with_its_sources_until_netmap_replaces_it() {
    let rules = Rules { interfaces: vec![network_rules(BLUE, true, None)], ..Rules::default() };
    for (program, family) in
        [("iptables-nft", 0), ("ip6tables-nft", 1), ("iptables-legacy", 0), ("ip6tables-legacy", 1)]
    {
        let host = Netns::recreate("ovt-exempt").expect("a namespace");
        let fill =
            |text: String| PREFIXES.iter().fold(text, |text, (name, both)| text.replace(name, both[family]));
        let found = || {
            host.enter(|| check_nat_rules(&rules, "eth0", &[]).into_iter().next())
                .expect("entered")
                .map(|problem| problem.message)
        };
        assert_eq!(found(), None);
        // A file is missing until its module is loaded.
        let tables = "for file in /proc/net/ip*_tables_names; do [ ! -e $file ] || cat $file; done";
        let has_legacy_table = || !host.run(&["sh", "-c", tables]).expect("read").is_empty();
        assert!(!has_legacy_table());
        for (added, expected) in cases() {
            let lines = added.replace("; ", "\n-A ");
            let table = fill(format!("*nat\n:OWN -\n:KUBE -\n:FLANNEL -\n-A {lines}\nCOMMIT"));
            host.run(&["sh", "-c", r#"echo "$1" | $0-restore --wait"#, program, &table]).expect("loaded");
            let expected = expected.map(|(rule, sources)| {
                fill(format!("the rule `{program} -t nat -S {rule}` does not exempt {sources} from overlay's masquerading"))
            });
            assert_eq!(found(), expected, "{program}: {added}");
        }
        assert_eq!(has_legacy_table(), program.ends_with("legacy"));
    }
}

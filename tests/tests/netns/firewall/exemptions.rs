//! The exemptions from masquerading that the agent finds in the rules of each variant of iptables.

use overlay_host::firewall::ignored_exemption;

use super::*;

/// The placeholders of `CASES`, for IPv4 and IPv6.
const PREFIXES: [(&str, [&str; 2]); 7] = [
    ("OURS", ["10.9.1.0/24", "fd09:1::/64"]),
    ("ONE", ["10.9.1.7/32", "fd09:1::7/128"]),
    ("HALF", ["10.9.1.128/25", "fd09:1:0:0:8000::/65"]),
    ("PRIVATE", ["10.0.0.0/8", "fc00::/7"]),
    ("OTHER", ["10.9.2.0/24", "fd09:2::/64"]),
    ("VPN", ["192.0.2.0/26", "2001:db8::/34"]),
    ("POST", ["POSTROUTING"; 2]),
];

/// Rules, with the one that is reported and its sources.
const CASES: &[(&str, Option<(&str, &str)>)] = &[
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
    ("POST -j OWN; OWN -m mark ! --mark 0x4000/0x4000 -j RETURN; OWN -j MASQUERADE", None),
    ("POST -j OWN; OWN -s OURS -d PRIVATE -j RETURN; OWN -s PRIVATE -j MASQUERADE", None),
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

#[test]
fn an_exemption_is_reported_with_its_sources_until_netmap_replaces_it() {
    let rules = Rules { interfaces: vec![network_rules(BLUE, true, None)], ..Rules::default() };
    for (program, family) in
        [("iptables-nft", 0), ("ip6tables-nft", 1), ("iptables-legacy", 0), ("ip6tables-legacy", 1)]
    {
        let host = Netns::recreate("ovt-exempt").expect("a namespace");
        let fill =
            |text: String| PREFIXES.iter().fold(text, |text, (name, both)| text.replace(name, both[family]));
        let found =
            || host.enter(|| ignored_exemption(&rules)).expect("entered").map(|problem| problem.message);
        assert_eq!(found(), None);
        assert_eq!(
            host.run(&["cat", "/proc/net/ip_tables_names"]).unwrap_or_default(),
            "",
            "no table is created"
        );
        for (added, expected) in CASES {
            let table = fill(format!("*nat\n:OWN -\n-A {}\nCOMMIT", added.replace("; ", "\n-A ")));
            host.run(&["sh", "-c", r#"echo "$1" | $0-restore --wait"#, program, &table]).expect("loaded");
            let expected = expected.map(|(rule, sources)| {
                fill(format!("the rule `{program} -t nat -S {rule}` does not exempt {sources} from overlay's masquerading"))
            });
            assert_eq!(found(), expected, "{added}");
        }
    }
}

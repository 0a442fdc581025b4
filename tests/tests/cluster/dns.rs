//! The DNS server of plain hosts, as `dig` sees it.

mod load;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_dns::{Failure, lookup};
use overlay_lab::{Host, Lab, Netns, run, until};
use overlay_tests::{
    LabBuilder,
    dns::{LARGE, OUTSIDE, Upstream, dig},
    support::{links, wait_healthy},
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const BLUE: &str =
    "blue --subnet 10.1.0.0/24 --subnet fd00:1::/64 --gateway 10.1.0.1 --gateway fd00:1::1 --egress --dns";

/// Two hosts with the network blue, and their resolver.
fn lab(name: &str) -> Result<(Lab, Upstream)> {
    let mut lab = LabBuilder::bare(name, 2).forwarding().gossip().build();
    let upstream = Upstream::for_hosts(&lab)?;
    lab.start_agents()?;
    lab.hosts[0].cli(&format!("network create {BLUE} --routing vxlan"))?;
    Ok((lab, upstream))
}

/// Attaches a new namespace. `flags` start with its network.
fn attach(host: &Host, name: &str, flags: &str) -> Result<Netns> {
    let netns = Netns::new(&format!("{}-{name}", host.netns.name()))?;
    let network = flags.split(' ').next().unwrap_or_default();
    until("the host knows the network", TIMEOUT, || host.cli(&format!("network show {network}")))?;
    host.cli(&format!("endpoint add --netns {} --name {name} --network {flags}", netns.name()))?;
    Ok(netns)
}

/// Waits for the response code and the answers of each query.
fn expect(from: &Netns, server: &str, cases: &[(&str, &str)]) -> Result<()> {
    cases.iter().try_for_each(|(query, expected)| {
        until(&format!("{} gets {expected} for {query}", from.name()), TIMEOUT, || {
            let found = dig(from.command("dig"), &format!("@{server} {query}"))?;
            ensure!(found == *expected, "it gets {found}");
            Ok(())
        })
    })
}

/// The directory of a host's DNS server in /proc.
fn server(host: &Host) -> Result<PathBuf> {
    let pattern = format!("dns serve.* --run-dir {}/run", host.dir.display());
    let found = host.netns.run(&["pgrep", "--full", &pattern])?;
    ensure!(found.lines().count() == 1, "there are several servers: {found}");
    Ok(format!("/proc/{}", found.trim()).into())
}

#[test]
fn a_container_resolves_its_own_and_the_routed_networks() -> Result<()> {
    let (lab, upstream) = lab("dns")?;
    for line in [
        "network create red --subnet 10.1.0.0/24 --internal --dns",
        "network create green --subnet 10.3.0.0/24 --gateway 10.3.0.1",
    ] {
        lab.hosts[0].cli(line)?;
    }
    let file = lab.hosts[0].dir.join("etc/resolv.conf");
    let web = attach(
        &lab.hosts[0],
        "web",
        &format!("blue --ip 10.1.0.2 --ip fd00:1::2 --resolv-conf={}", file.display()),
    )?;
    assert_eq!(fs::read_to_string(&file)?, "nameserver 10.1.0.1\nnameserver fd00:1::1\n");
    let _db = attach(
        &lab.hosts[1],
        "db",
        "blue --ip 10.1.0.3 --ip fd00:1::3 --alias SQL --alias pair --alias example.test",
    )?;
    let _spare = attach(&lab.hosts[1], "spare", "blue --ip 10.1.0.4 --alias pair")?;
    let _far = attach(&lab.hosts[1], "far", "green --ip 10.3.0.2")?;
    let hidden = attach(&lab.hosts[0], "hidden", "red --ip 10.1.0.2")?;
    lab.hosts[1].cli("service add vip --network blue --ip 10.1.0.100 --select endpoint:db")?;
    let outside = format!("NOERROR {}", OUTSIDE.1);
    let cases = [
        ("db", "NOERROR 10.1.0.3"),
        ("sQl.Blue.internal AAAA", "NOERROR fd00:1::3"),
        ("pair.blue +tcp", "NOERROR 10.1.0.3 10.1.0.4"),
        ("spare AAAA", "NOERROR"),
        ("db TXT", "NOERROR"),
        ("vip.internal", "NOERROR 10.1.0.100"),
        ("tasks.vip", "NOERROR 10.1.0.3"),
        ("example.test", "NOERROR 10.1.0.3"),
        ("-x 10.1.0.3", "NOERROR db.blue.internal."),
        ("-x fd00:1::3", "NOERROR db.blue.internal."),
        ("-x 10.1.0.100", "NOERROR vip.blue.internal."),
        ("-x 10.1.0.77", "NXDOMAIN"),
        ("nobody.blue.internal", "NXDOMAIN"),
        ("hidden", "NXDOMAIN"),
        ("hidden.red.internal", "NXDOMAIN"),
        ("far", "NXDOMAIN"),
        ("db +edns=1 +noednsneg", "BADVERS"),
        ("db +opcode=update", "NOTIMP"),
        (OUTSIDE.0, &outside),
        ("www.example.test +tcp", &outside),
    ];
    expect(&web, "10.1.0.1", &cases)?;
    expect(&web, "fd00:1::1", &cases[..3])?;
    for transport in ["+noedns", "+bufsize=4096", "+tcp"] {
        let found = dig(web.command("dig"), &format!("@10.1.0.1 {} {transport}", LARGE.0))?;
        assert_eq!(found.split(' ').count(), 1 + LARGE.1, "{transport}");
    }
    let pipelined =
        web.run(&["dig", "-r", "+tcp", "+keepopen", "+short", "@10.1.0.1", "db", "spare", OUTSIDE.0])?;
    assert_eq!(pipelined.split_whitespace().collect::<Vec<_>>(), ["10.1.0.3", "10.1.0.4", OUTSIDE.1]);
    lab.hosts[0].cli("route add blue green")?;
    expect(&web, "10.1.0.1", &[("far", "NOERROR 10.3.0.2")])?;
    expect(
        &hidden,
        "10.1.0.1",
        &[("hidden +tcp", "NOERROR 10.1.0.2"), ("db", "SERVFAIL"), ("leak.example.test", "SERVFAIL")],
    )?;
    policies_limit_only_forwarding(&lab, &web)?;
    for name in ["leak", "nobody", "77.0.1.10"] {
        assert!(!upstream.has_seen(name), "{name} has left the host");
    }
    assert!(upstream.has_seen(OUTSIDE.0), "control");
    refusals(&lab)?;
    wait_healthy(&lab, TIMEOUT);
    the_server_runs_while_a_network_needs_it(&lab, &web)
}

fn policies_limit_only_forwarding(lab: &Lab, web: &Netns) -> Result<()> {
    let denied = || -> Result<Vec<Value>> {
        let flows = lab.hosts[0].query(&["flows", "--denied", "--port", "53"])?;
        let fields = ["/source/name", "/destination/ip", "/protocol", "/reason", "/policy", "/rule"];
        let row = |flow: &Value| json!(fields.map(|field| flow.pointer(field)));
        Ok(flows.as_array().context("no list")?.iter().map(row).collect())
    };
    ensure!(denied()?.is_empty(), "control: no policy has denied a lookup");
    for (flag, rules, is_forwarded) in [
        ("--allow-to", "none", false),
        ("--allow-to", "outside 53/udp", true),
        ("--allow-to", "10.88.0.54 53/udp, outside 443", false),
        ("--allow-to", "10.88.0.0/24", true),
        ("--deny-to", "10.88.0.53", false),
    ] {
        let add = "policy add web --network blue --for endpoint:web --allow-from none --replace";
        run(lab.hosts[0].overlay().args(add.split(' ')).args([flag, rules]))?;
        let outside = if is_forwarded { format!("NOERROR {}", OUTSIDE.1) } else { "SERVFAIL".to_owned() };
        expect(web, "10.1.0.1", &[(OUTSIDE.0, &outside), ("db +tcp", "NOERROR 10.1.0.3")]).context(rules)?;
    }
    expect(web, "10.1.0.1", &[("leak.example.test", "SERVFAIL")])?;
    let add = "policy add web --network blue --for endpoint:web --replace --deny-to outside";
    lab.hosts[0].cli(add)?;
    let row = |rule: Option<&str>| json!(["web", "127.0.0.1", "udp", "policy_egress", "web", rule]);
    until("the denied lookups are flows", TIMEOUT, || {
        dig(web.command("dig"), "@10.1.0.1 leak.example.test")?;
        let found = denied()?;
        ensure!(found == [row(None), row(Some("outside"))], "the flows are {found:?}");
        Ok(())
    })?;
    let reason = "policy web denies 53/udp to 127.0.0.1";
    let printed = web.run(&["dig", "-r", "@10.1.0.1", OUTSIDE.0])?;
    ensure!(printed.contains(&format!("EDE: 18 (Prohibited): ({reason})")), "{printed}");
    let found = web.enter(|| lookup(b"nameserver 10.1.0.1", OUTSIDE.0, true, |_| true))?;
    ensure!(matches!(&found, Err(Failure::Refused(_, text)) if text.ends_with(reason)), "{found:?}");
    Ok(())
}

fn refusals(lab: &Lab) -> Result<()> {
    let netns = Netns::new(&format!("{}-none", lab.hosts[0].netns.name()))?;
    lab.hosts[0].cli("network create bare --subnet 10.4.0.0/24")?;
    let add = format!("endpoint add --netns {} --network", netns.name());
    for (line, words) in [
        (format!("{add} blue --alias a..b"), "DNS cannot carry"),
        (format!("{add} green --resolv-conf"), "has no DNS"),
        (format!("{add} blue --resolv-conf=/proc/none/resolv.conf"), "cannot write"),
        ("network update bare --dns --no-gateway".to_owned(), "needs a gateway"),
        ("service add bad --network blue --select db".to_owned(), "selects no backends"),
    ] {
        let error = lab.hosts[0].cli(&line).err().with_context(|| format!("`{line}` succeeds"))?;
        ensure!(error.to_string().contains(words), "{error}");
    }
    ensure!(!links(&netns).contains_key("eth0"), "a refused endpoint is attached");
    Ok(())
}

fn the_server_runs_while_a_network_needs_it(lab: &Lab, web: &Netns) -> Result<()> {
    let host = &lab.hosts[0];
    let status = fs::read_to_string(server(host)?.join("status"))?;
    ensure!(status.contains("CapEff:\t0000000000000000"), "{status}");
    let pid = server(host)?.file_name().context("no PID")?.to_string_lossy().into_owned();
    for damage in [&["kill", "-KILL", &pid][..], &["ip", "link", "delete", "overlay-dns"]] {
        host.netns.run(damage)?;
        expect(web, "10.1.0.1", &[("db +time=1", "NOERROR 10.1.0.3")]).with_context(|| damage.join(" "))?;
    }
    for network in ["blue", "red"] {
        lab.hosts[0].cli(&format!("network update {network} --dns=false"))?;
    }
    until("the server and its device are gone", TIMEOUT, || {
        ensure!(server(host).is_err() && !links(&host.netns).contains_key("overlay-dns"), "one is there");
        Ok(())
    })?;
    dig(web.command("dig"), "@10.1.0.1 db").err().context("the gateway still responds")?;
    wait_healthy(lab, TIMEOUT);
    Ok(())
}

//! The DNS server of plain hosts, as `dig` sees it.

mod load;

use std::{fs, net::IpAddr, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use overlay_dns::{Failure, lookup};
use overlay_lab::{Host, Netns, run, until};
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
struct Site {
    upstream: Upstream,
    _machine: Netns,
    lab: overlay_lab::Lab,
}

impl Site {
    fn up(name: &str) -> Result<Self> {
        let mut lab = LabBuilder::bare(name, 2).forwarding().gossip().build();
        let (resolver, dir) = (IpAddr::from([10, 88, 0, 53]), lab.hosts[0].dir.clone());
        let machine = lab.add_machine("dns", &[resolver])?;
        // Nothing listens at the first.
        fs::write(dir.join("resolv.conf"), format!("nameserver 127.0.0.1\r\nnameserver {resolver}\r\n"))?;
        for host in &lab.hosts {
            host.append_config(&format!("[dns]\nresolv_conf = \"{}/resolv.conf\"", dir.display()))?;
        }
        lab.start_agents()?;
        let site = Self { upstream: Upstream::start(&machine, resolver, &dir)?, _machine: machine, lab };
        site.overlay(0, &format!("network create {BLUE}"))?;
        Ok(site)
    }

    fn overlay(&self, host: usize, line: &str) -> Result<String> {
        run(self.lab.hosts[host].overlay().args(line.split(' ')))
    }

    /// Attaches a new namespace. `flags` start with its network.
    fn container(&self, host: usize, name: &str, flags: &str) -> Result<Netns> {
        let netns = Netns::new(&format!("{}-{name}", self.lab.hosts[host].netns.name()))?;
        let network = flags.split(' ').next().unwrap_or_default();
        until("the host knows the network", TIMEOUT, || {
            self.overlay(host, &format!("network show {network}"))
        })?;
        self.overlay(
            host,
            &format!("endpoint add --netns {} --name {name} --network {flags}", netns.name()),
        )?;
        Ok(netns)
    }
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
    let site = Site::up("dns")?;
    for line in [
        "network create red --subnet 10.1.0.0/24 --internal --dns",
        "network create green --subnet 10.3.0.0/24 --gateway 10.3.0.1",
    ] {
        site.overlay(0, line)?;
    }
    let file = site.lab.hosts[0].dir.join("etc/resolv.conf");
    let web = site.container(
        0,
        "web",
        &format!("blue --ip 10.1.0.2 --ip fd00:1::2 --resolv-conf={}", file.display()),
    )?;
    assert_eq!(fs::read_to_string(&file)?, "nameserver 10.1.0.1\nnameserver fd00:1::1\n");
    let _db = site.container(
        1,
        "db",
        "blue --ip 10.1.0.3 --ip fd00:1::3 --alias SQL --alias pair --alias example.test",
    )?;
    let _spare = site.container(1, "spare", "blue --ip 10.1.0.4 --alias pair")?;
    let _far = site.container(1, "far", "green --ip 10.3.0.2")?;
    let hidden = site.container(0, "hidden", "red --ip 10.1.0.2")?;
    site.overlay(1, "service add vip --network blue --ip 10.1.0.100 --select endpoint:db")?;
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
    site.overlay(0, "route add blue green")?;
    expect(&web, "10.1.0.1", &[("far", "NOERROR 10.3.0.2")])?;
    expect(
        &hidden,
        "10.1.0.1",
        &[("hidden +tcp", "NOERROR 10.1.0.2"), ("db", "SERVFAIL"), ("leak.example.test", "SERVFAIL")],
    )?;
    policies_limit_only_forwarding(&site, &web)?;
    for name in ["leak", "nobody", "77.0.1.10"] {
        assert!(!site.upstream.has_seen(name), "{name} has left the host");
    }
    assert!(site.upstream.has_seen(OUTSIDE.0), "control");
    refusals(&site)?;
    wait_healthy(&site.lab, TIMEOUT);
    the_server_runs_while_a_network_needs_it(&site, &web)
}

fn policies_limit_only_forwarding(site: &Site, web: &Netns) -> Result<()> {
    let denied = || -> Result<Vec<Value>> {
        let flows = site.lab.hosts[0].query(&["flows", "--denied", "--port", "53"])?;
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
        run(site.lab.hosts[0].overlay().args(add.split(' ')).args([flag, rules]))?;
        let outside = if is_forwarded { format!("NOERROR {}", OUTSIDE.1) } else { "SERVFAIL".to_owned() };
        expect(web, "10.1.0.1", &[(OUTSIDE.0, &outside), ("db +tcp", "NOERROR 10.1.0.3")]).context(rules)?;
    }
    expect(web, "10.1.0.1", &[("leak.example.test", "SERVFAIL")])?;
    let add = "policy add web --network blue --for endpoint:web --replace --deny-to outside";
    site.overlay(0, add)?;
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
    let found = web.enter(|| lookup(b"nameserver 10.1.0.1", OUTSIDE.0, true))?;
    ensure!(matches!(&found, Err(Failure::Refused(_, text)) if text.ends_with(reason)), "{found:?}");
    Ok(())
}

fn refusals(site: &Site) -> Result<()> {
    let netns = Netns::new(&format!("{}-none", site.lab.hosts[0].netns.name()))?;
    site.overlay(0, "network create bare --subnet 10.4.0.0/24")?;
    let add = format!("endpoint add --netns {} --network", netns.name());
    for (line, words) in [
        (format!("{add} blue --alias a..b"), "DNS cannot carry"),
        (format!("{add} green --resolv-conf"), "has no DNS"),
        (format!("{add} blue --resolv-conf=/proc/none/resolv.conf"), "cannot write"),
        ("network update bare --dns --no-gateway".to_owned(), "needs a gateway"),
        ("service add bad --network blue --select db".to_owned(), "selects no backends"),
    ] {
        let error = site.overlay(0, &line).err().with_context(|| format!("`{line}` succeeds"))?;
        ensure!(error.to_string().contains(words), "{error}");
    }
    ensure!(!links(&netns).contains_key("eth0"), "a refused endpoint is attached");
    Ok(())
}

fn the_server_runs_while_a_network_needs_it(site: &Site, web: &Netns) -> Result<()> {
    let host = &site.lab.hosts[0];
    let status = fs::read_to_string(server(host)?.join("status"))?;
    ensure!(status.contains("CapEff:\t0000000000000000"), "{status}");
    let pid = server(host)?.file_name().context("no PID")?.to_string_lossy().into_owned();
    for damage in [&["kill", "-KILL", &pid][..], &["ip", "link", "delete", "overlay-dns"]] {
        host.netns.run(damage)?;
        expect(web, "10.1.0.1", &[("db +time=1", "NOERROR 10.1.0.3")]).with_context(|| damage.join(" "))?;
    }
    for network in ["blue", "red"] {
        site.overlay(0, &format!("network update {network} --dns=false"))?;
    }
    until("the server and its device are gone", TIMEOUT, || {
        ensure!(server(host).is_err() && !links(&host.netns).contains_key("overlay-dns"), "one is there");
        Ok(())
    })?;
    dig(web.command("dig"), "@10.1.0.1 db").err().context("the gateway still responds")?;
    wait_healthy(&site.lab, TIMEOUT);
    Ok(())
}

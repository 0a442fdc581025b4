//! The DNS server under load: through restarts and upgrades, beside a flood, and compared with dnsmasq.

use std::{
    fs,
    io::Write as _,
    net::{IpAddr, Ipv4Addr, TcpStream},
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Netns, Process, Receive as _, figure, full, hang_timeout, until};
use overlay_tests::{
    LabBuilder,
    dns::{OUTSIDE, dnsmasq, is_answer, query},
    support::Drops,
};

use super::{TIMEOUT, attach, expect, lab, server};

const SERVER: (&str, u16) = ("10.1.0.1", 53);

/// Looks up a local and an outside name in turn while `work` runs, without any retry. Returns the number of lookups.
fn no_lookup_fails(client: &Netns, work: impl FnOnce() -> Result<()>) -> Result<u32> {
    let (socket, is_over) = (client.bind_udp("0.0.0.0:0")?, AtomicBool::new(false));
    socket.set_read_timeout(Some(hang_timeout(Duration::from_secs(5))))?;
    let look_up = || {
        let (mut count, mut response) = (0, [0; 512]);
        while !is_over.load(Relaxed) {
            let (id, name) = (count as u16, if count % 2 == 0 { "db" } else { OUTSIDE.0 });
            socket.send_to(&query(id, name), SERVER)?;
            let length =
                socket.receive(&mut response).with_context(|| format!("lookup {count} of {name} is lost"))?;
            ensure!(is_answer(id, &response[..length]), "lookup {count} of {name} fails");
            count += 1;
            thread::sleep(Duration::from_millis(2));
        }
        Ok(count)
    };
    thread::scope(|scope| {
        let client = scope.spawn(look_up);
        let worked = work();
        is_over.store(true, Relaxed);
        worked.and(client.join().expect("no panic"))
    })
}

#[test]
fn no_lookup_fails_in_a_restart_an_upgrade_or_a_flood() -> Result<()> {
    let (mut lab, _upstream) = lab("dnsload")?;
    let (web, noisy) = (attach(&lab.hosts[0], "web", "blue")?, attach(&lab.hosts[0], "noisy", "blue")?);
    let _db = attach(&lab.hosts[1], "db", "blue --ip 10.1.0.200")?;
    expect(&web, SERVER.0, &[("db", "NOERROR 10.1.0.200")])?;
    let host = &mut lab.hosts[0];
    let lookups = no_lookup_fails(&web, || {
        host.restart_agent()?;
        host.kill_agent()?;
        let (before, next) = (server(host)?, host.dir.join("overlay"));
        // A copy needs a file system that allows execution.
        host.netns.run(&["cp", &host.overlay.to_string_lossy(), &next.to_string_lossy()])?;
        let earlier = std::mem::replace(&mut host.overlay, next.clone());
        host.start_agent()?;
        until("the server runs the new program", TIMEOUT, || {
            ensure!(fs::read_link(before.join("exe"))? == next, "it does not");
            Ok(())
        })?;
        host.overlay = earlier;
        expect(&noisy, SERVER.0, &[("db +tcp", "NOERROR 10.1.0.200")])
    })?;
    figure(
        "dns",
        "lookups through a restart, a crash and an upgrade of the agent, of which 0 failed",
        lookups,
    );
    let drops = Drops::read(host);
    let lookups = no_lookup_fails(&web, || flood(&noisy))?;
    figure("dns", "lookups beside a flood, of which 0 failed", lookups);
    ensure!(drops.since(host).total("dns_flood") > 0, "control: the flood was within the limit");
    figure("dns", "peak memory after the flood", peak_memory(host)?);
    expect(&noisy, SERVER.0, &[("db +tcp +time=1", "NOERROR 10.1.0.200")])
}

/// Valid, forwarded, cut, damaged and oversized messages, and connections that never finish theirs.
fn flood(from: &Netns) -> Result<()> {
    let mut idle = Vec::new();
    for number in 0..200_u16 {
        let mut stream = from.enter(|| TcpStream::connect(SERVER))??;
        let _reset_meanwhile =
            stream.write_all(&[&(number * 300).to_be_bytes()[..], &query(1, "db")].concat());
        idle.push(stream);
    }
    let socket = from.bind_udp("0.0.0.0:0")?;
    let kinds: [fn(usize) -> Vec<u8>; 5] = [
        |_| query(1, "db"),
        |number| query(1, &format!("n{number}.example.test")),
        |number| query(1, "db")[..number % 20].to_vec(),
        |number| {
            query(1, "db")
                .iter()
                .zip(0..)
                .map(|(byte, at)| if at == number % 20 { (number / 20) as u8 } else { *byte })
                .collect()
        },
        |number| [query(1, "db"), vec![0xc0; number % 9000]].concat(),
    ];
    for kind in kinds {
        for number in 0..40_000 {
            let _no_room = socket.send_to(&kind(number), SERVER);
        }
    }
    Ok(())
}

fn peak_memory(host: &overlay_lab::Host) -> Result<String> {
    let status = fs::read_to_string(server(host)?.join("status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    Ok(line.context("no VmHWM")?.trim().to_owned())
}

/// The figures mean something only with a release build in `OVERLAY_BIN`.
#[test]
fn ten_thousand_names_of_a_cluster_file_beside_dnsmasq() -> Result<()> {
    let names =
        || (0..10_000).map(|number| (format!("c{number}"), Ipv4Addr::from_bits(0x0a01_0100 + number)));
    let (own, peer) = (IpAddr::from([10, 1, 0, 2]), IpAddr::from([10, 1, 0, 3]));
    let lab = LabBuilder::bare("dnsperf", 1)
        .network("blue", 42, &["10.1.0.0/16"])
        .network_options("blue", "gateways = [\"10.1.0.1\"]\ndns = true\n")
        .container(0, "blue", "client", &[own])
        .container(0, "blue", "dnsmasq", &[peer])
        .start();
    let declared = names().map(|(name, ip)| {
        format!(
            "[[endpoint]]\nnetwork = \"blue\"\nnode = \"far\"\nips = [\"{ip}\"]\naliases = [\"{name}\"]\n"
        )
    });
    let far = "[[node]]\nname = \"far\"\nvtep = \"10.88.0.9\"\nkind = \"external\"\n";
    lab.write_cluster_text(&(fs::read_to_string(lab.cluster_file())? + far + &declared.collect::<String>()))?;
    let (client, host) = (&lab.container("client")?.netns, &lab.hosts[0]);
    let (hosts, queries) = (host.dir.join("hosts"), host.dir.join("queries"));
    fs::write(&hosts, names().map(|(name, ip)| format!("{ip} {name}\n")).collect::<String>())?;
    fs::write(&queries, names().map(|(name, _)| name + " A\n").collect::<String>())?;
    let _dnsmasq =
        Process::spawn(dnsmasq(&lab.container("dnsmasq")?.netns, peer, &hosts).stderr(Stdio::null()))?;
    let (rounds, seconds) = if full() { (5, "4") } else { (1, "1") };
    let mut rates = [(SERVER.0.to_owned(), Vec::new()), (peer.to_string(), Vec::new())];
    for _ in 0..rounds {
        for (at, all) in &mut rates {
            expect(client, at, &[("c9999", "NOERROR 10.1.40.15")])?;
            let printed =
                client.run(&["dnsperf", "-s", at, "-l", seconds, "-d", &queries.to_string_lossy()])?;
            let field = |name| {
                printed.split_once(name).and_then(|(_, rest)| rest.lines().next()).unwrap_or_default().trim()
            };
            ensure!(
                field("Queries lost:").starts_with("0 ") && field("NOERROR").ends_with("(100.00%)"),
                "{printed}"
            );
            all.push(field("Queries per second:").parse::<f64>()?);
        }
    }
    let [ours, theirs] = rates.map(|(_, mut all)| {
        all.sort_by(f64::total_cmp);
        all[all.len() / 2]
    });
    figure("dns", "queries per second", format!("{ours:.0}, {:.2} of dnsmasq's {theirs:.0}", ours / theirs));
    figure("dns", "peak memory with 10 000 names", peak_memory(host)?);
    Ok(())
}

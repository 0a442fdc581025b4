//! The commands that need the agent to act from inside its unit's sandbox.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    guest::NIC,
    pings::Pings,
    router::Router,
    site::{BootedLab, CLIENT, WEB},
};

pub(crate) fn check(site: &mut BootedLab) -> Result<()> {
    let output = site.guest.sh("overlay check")?;
    ensure!(output.contains("h1") && !output.contains("unknown"), "{output}");
    site.guest.sh("systemctl stop overlay")?;
    let stopped = site.guest.output("overlay check");
    site.guest.sh("systemctl start overlay")?;
    let stopped = stopped?.stdout;
    let failed: Vec<&str> = stopped.lines().filter(|line| line.contains("FAILED")).collect();
    ensure!(matches!(failed[..], [line] if line.contains("agent is not running")), "{stopped}");
    site.wait_working()
}

/// Parses the output of `overlay explain -o json`, and checks its code and that it contains `words`.
fn expect(output: &str, code: &str, words: &str) -> Result<()> {
    let result: Value = serde_json::from_str(output).with_context(|| format!("not only JSON: {output}"))?;
    ensure!(result["code"] == code && output.contains(words), "{code} with `{words}` is expected: {output}");
    Ok(())
}

/// In the guest, the CLI traces by itself.
pub(crate) fn explain(site: &mut BootedLab) -> Result<()> {
    let explain = |arguments: &str| {
        let output = site.guest.output(&format!("overlay explain -o json {arguments}"));
        output.map(|output| output.stdout + &output.stderr)
    };
    let router = Router::address();
    expect(&explain("web client")?, "reached", CLIENT[0])?;
    expect(&explain(&format!("app {router}"))?, "reached", "app")?;
    site.guest.sh(&format!(
        "nft 'table inet wall {{ chain out {{ type filter hook forward priority 0; ip daddr {router} drop; }}; }}'"
    ))?;
    let dropped = explain(&format!("app {router}"));
    site.guest.sh("nft delete table inet wall")?;
    // The code is `filtered` once the agent has noticed the table too.
    let dropped = dropped?;
    let cause = "of chain out in table inet wall";
    expect(&dropped, "firewall_rule", cause).or_else(|_| expect(&dropped, "filtered", cause))
}

/// For the peer, the guest's agent runs `overlay trace`, which enters the server's namespace.
pub(crate) fn trace(site: &mut BootedLab) -> Result<()> {
    let explain = |port: &str| -> Result<String> {
        let mut command = site.lab.hosts[0].overlay();
        command.args(["explain", "-o", "json", "client", "web", port]);
        let output = overlay_lab::output_within(&mut command, crate::guest::TIMEOUT)?;
        Ok([output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat())
    };
    expect(&explain("80")?, "reached", WEB[0])?;
    expect(&explain("81")?, "no_listener", "81")?;
    let nft = "nsenter -n -t $(docker inspect -f '{{.State.Pid}}' web) nft";
    site.guest.sh(&format!(
        "{nft} 'table inet wall {{ chain in {{ type filter hook input priority 0; tcp dport 80 drop; }}; }}'"
    ))?;
    let dropped = explain("80");
    site.guest.sh(&format!("{nft} delete table inet wall"))?;
    expect(&dropped?, "no_reply", "wall")
}

pub(crate) fn capture(site: &mut BootedLab) -> Result<()> {
    let _pings = Pings::start(site)?;
    let packets =
        site.guest.sh("overlay capture web -c 20 -w /tmp/web.pcapng; tcpdump -nr - < /tmp/web.pcapng")?;
    for (from, to) in [(CLIENT[0], WEB[0]), (WEB[0], CLIENT[0])] {
        ensure!(packets.contains(&format!("{from} > {to}: ICMP echo")), "{packets}");
    }
    Ok(())
}

/// The agent creates a namespace for the test.
pub(crate) fn perf(site: &mut BootedLab) -> Result<()> {
    let output = site.guest.sh("overlay perf h1 --network blue")?;
    ensure!(output.lines().any(|line| line.contains("network blue") && line.contains("bit/s")), "{output}");
    Ok(())
}

/// The agent runs `overlay netns-helper`, which opens namespaces that are newer than the unit's mounts, or another user's.
/// The MTU of a Docker container changes only when it restarts.
pub(crate) fn mtu(site: &mut BootedLab) -> Result<()> {
    const OTHER: &str = "/proc/$(systemctl show -P MainPID other)/ns/net";
    site.guest.sh(
        "ip netns add named; systemd-run -u other -p Type=exec -p PrivateNetwork=yes --uid nobody sleep 1h",
    )?;
    let endpoints = [("named", "/run/netns/named"), ("other", OTHER)];
    for (name, path) in endpoints {
        site.guest.sh(&format!("overlay endpoint add --network blue --name {name} --netns {path}"))?;
    }
    let followed = [(1400, 1350), (1500, 1450)].map(|(nic, container)| {
        site.guest.sh(&format!("ip link set {NIC} mtu {nic}"))?;
        site.wait(|site| {
            endpoints.iter().try_for_each(|(_, path)| {
                let link = site.guest.sh(&format!("nsenter --net={path} ip link show eth0"))?;
                ensure!(link.contains(&format!("mtu {container} ")), "{path}: {link}");
                Ok(())
            })
        })
    });
    site.guest.sh("overlay endpoint delete named; overlay endpoint delete other; systemctl stop other")?;
    followed.into_iter().collect::<Result<()>>()?;
    site.wait_working()
}

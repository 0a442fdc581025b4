//! Published ports and egress behind the firewalls that Docker opens for itself, and across restarts.

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    HostSoftware,
    docker::{CONVERGE_TIMEOUT, DockerLab, Engine, StopSignal, WEB},
    until,
};

use super::fetch;
use crate::{
    cli::{is_ours, overlay, text, wait_reported},
    egress::client_address,
    external::{ECHO_CLIENT, external_client, wait_published, with_client},
    outside::{self, SERVER},
    scenario::{NET, lab, swarm},
};

/// Starts it, and first a system bus without access control.
const START_FIREWALLD: &str = r#"if mkdir /run/dbus; then
echo '<busconfig><type>system</type><listen>unix:path=/run/dbus/system_bus_socket</listen><policy context="default">
<allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>' > /run/dbus/system.conf
dbus-daemon --config-file /run/dbus/system.conf --fork
fi >/dev/null 2>&1
setsid -f firewalld --nofork >/dev/null 2>&1"#;
/// Removes what the kernel and `/run` lose in a reboot.
const POWER_CYCLE: &str = "rm -rf /sys/fs/bpf/overlay /run/overlay; nft flush ruleset; \
    for link in /sys/class/net/ov*; do ip link delete ${link##*/} || true; done";

#[test]
fn iptables_that_drop_everything_need_no_rules_by_hand() -> Result<()> {
    if !is_ours("publish::firewalls::iptables_that_drop_everything_need_no_rules_by_hand") {
        return Ok(());
    }
    let lab = with_client(lab("iptables", 1, true)?)?;
    let host = lab.manager()?;
    serve(&lab)?;
    for (program, closed) in [
        ("iptables-nft", "-P FORWARD ACCEPT; $0 -A FORWARD -m conntrack --ctstate NEW -j REJECT"),
        ("iptables-nft", "-F FORWARD; $0 -A FORWARD -m comment --comment 'the rest' -j DROP"),
        ("iptables-legacy", "-P FORWARD DROP"),
        ("iptables-legacy", "-N DOCKER-USER; $0 -I FORWARD -j REJECT"),
    ] {
        host.run(&["sh", "-ec", &format!("$0 {closed}"), program])?;
        works(&lab).with_context(|| format!("{program} {closed}"))?;
    }
    for program in ["iptables-nft", "iptables-legacy"] {
        allowlist(&lab, program).context(program)?;
    }
    host.netns.sysctl("net/ipv4/conf/eth0/forwarding", "0")?;
    wait_reported(host, "problems", &["does not forward IPv4 from eth0"])?;
    host.netns.sysctl("net/ipv4/conf/eth0/forwarding", "1")?;
    works(&lab)?;
    no_rules_remain(&lab, "iptables-nft-save; iptables-legacy-save")
}

/// A rule in `DOCKER-USER` has its say, even without Docker's jump to it, and is no fault.
fn allowlist(lab: &DockerLab, program: &str) -> Result<()> {
    let host = lab.manager()?;
    let rule =
        |verb| host.run(&["sh", "-c", &format!("{program} {verb} DOCKER-USER -p tcp --dport 8080 -j DROP")]);
    let audits = || overlay(host, &["status"])?["audit"]["runs"].as_u64().context("no count of audits");
    rule("-I")?;
    let first = audits()?;
    until("two audits have seen it drop connections", CONVERGE_TIMEOUT, || {
        client_address(external_client(lab), host.address, 8080).err().context("the rule has no say")?;
        ensure!(audits()? > first + 2, "not yet");
        Ok(())
    })?;
    ensure!(text(&overlay(host, &["status"])?, "state") == "healthy");
    rule("-D")?;
    works(lab)
}

#[test]
fn firewalld_needs_no_rules_by_hand() -> Result<()> {
    if !is_ours("publish::firewalls::firewalld_needs_no_rules_by_hand") {
        return Ok(());
    }
    let lab = with_client(lab("firewalld", 1, true)?)?;
    let host = lab.manager()?;
    HostSoftware::add_to(host)?;
    start_firewalld(host)?;
    host.restart(StopSignal::Term)?;
    lab.wait_ready(0)?;
    serve(&lab)?;
    host.run(&["firewall-cmd", "--reload"])?;
    works(&lab).context("after a reload")?;
    host.run(&["sh", "-c", "kill $(pgrep -x firewalld); while pgrep -x firewalld; do sleep 0.1; done"])?;
    start_firewalld(host)?;
    works(&lab).context("after a restart")?;
    no_rules_remain(&lab, "firewall-cmd --get-active-zones")
}

fn start_firewalld(host: &Engine) -> Result<()> {
    host.run(&["sh", "-c", START_FIREWALLD])?;
    until("firewalld runs", CONVERGE_TIMEOUT, || host.run(&["firewall-cmd", "--state"])).map(drop)
}

#[test]
fn ports_and_rules_return_after_a_restart_or_a_reboot() -> Result<()> {
    if !is_ours("publish::firewalls::ports_and_rules_return_after_a_restart_or_a_reboot") {
        return Ok(());
    }
    let lab = with_client(swarm("reboot")?)?;
    serve(&lab)?;
    for (host, between) in [(1, "true"), (0, "true"), (1, POWER_CYCLE), (0, POWER_CYCLE)] {
        let engine = lab.engine(host)?;
        engine.stop(StopSignal::Term)?;
        engine.run(&["sh", "-c", between])?;
        engine.start()?;
        engine.wait()?;
        lab.wait_ready(host)?;
        works(&lab).with_context(|| format!("{}: {between}", engine.name))?;
    }
    Ok(())
}

fn serve(lab: &DockerLab) -> Result<()> {
    outside::serve(&lab.underlay.netns)?;
    lab.network_create(NET, &["--opt", "publish"])?;
    let options = ["--endpoint-mode", "vip", "--publish", "8080:80"];
    lab.service_create("web", NET, &options, &[WEB, "sh", "-c", ECHO_CLIENT])?;
    works(lab)
}

fn egress(lab: &DockerLab) -> Result<String> {
    let task = lab.tasks("web")?.pop().context("there is no task")?;
    fetch(lab.engine(task.host)?, &task.id, SERVER.parse()?, 80)
}

fn works(lab: &DockerLab) -> Result<()> {
    until("the task has egress", CONVERGE_TIMEOUT, || egress(lab))?;
    wait_published(lab, 8080)?;
    lab.engines.iter().try_for_each(|engine| wait_reported(engine, "problems", &[]))
}

fn no_rules_remain(lab: &DockerLab, list: &str) -> Result<()> {
    let host = lab.manager()?;
    let has_ours = || anyhow::Ok(host.run(&["sh", "-c", list])?.contains("ov-"));
    ensure!(has_ours()?, "control: `{list}` lists no device of ours");
    host.docker(&["service", "rm", "web"])?;
    lab.network_remove(NET)?;
    until("our rules are gone", CONVERGE_TIMEOUT, || {
        ensure!(!has_ours()?, "they are not");
        Ok(())
    })
}

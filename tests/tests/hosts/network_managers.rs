//! A network manager that configures every device of the host.

use std::{fs, path::Path, process::Command, time::Duration};

use overlay_lab::{Host, run, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{BLUE, assert_connected, container, links},
};
use serde_json::Value;

/// Three audits and a margin.
const TIMEOUT: Duration = Duration::from_secs(30);

/// One pass of a simulated dhcpcd: brings up each device of ours with a link-local address and its route, unless
/// `denyinterfaces` in `config` matches it.
fn dhcpcd(host: &Host, config: &Path) {
    const SCRIPT: &str = r#"
        set -f
        for pattern in $(sed -n '/^interface /q; s/^denyinterfaces //p' "$0"); do
            case $1 in $pattern) exit;; esac
        done
        ip link set $1 up
        ip address replace 169.254.7.$2/16 dev $1 noprefixroute
        ip route replace 169.254.0.0/16 dev $1 src 169.254.7.$2 metric 10$2 || true"#;
    for (name, link) in links(&host.netns) {
        if name.starts_with("ov") {
            let mut command = host.netns.command("sh");
            run(command.args(["-c", SCRIPT]).arg(config).args([name, link["ifindex"].to_string()]))
                .expect("run");
        }
    }
}

fn link_local_routes(host: &Host) -> usize {
    host.netns.ip("route show 169.254.0.0/16").expect("listed").lines().count()
}

#[test]
fn a_conflict_with_dhcpcd_is_named_with_a_remedy_that_works() {
    let lab = LabBuilder::new("dhcpcd", 1)
        .containers(&[("a", 0), ("b", 0)])
        .network_options(BLUE, "host = true\n")
        .start();
    let (host, config) = (&lab.hosts[0], lab.hosts[0].dir.join("dhcpcd.conf"));
    let problems = || host.status().expect("status")["problems"].clone();
    fs::write(&config, "denyinterfaces veth*\ninterface eth0\n").expect("written");
    wait_for("the host's interface", TIMEOUT, || links(&host.netns).contains_key("ov-42"));

    host.pause_agent(true).expect("paused");
    dhcpcd(host, &config);
    assert_eq!(
        link_local_routes(host),
        7,
        "control: three ports, the host's interface, the anchor and the headroom devices"
    );
    host.pause_agent(false).expect("resumed");
    wait_for("the routes are removed", TIMEOUT, || link_local_routes(host) == 0);
    assert_eq!(problems(), Value::Array(Vec::new()), "after one repair");
    assert!(!host.netns.ip("link show up type vxlan").expect("listed").contains("overlay-room-vx"));

    wait_for("the conflict is reported", TIMEOUT, || {
        if link_local_routes(host) == 0 {
            dhcpcd(host, &config);
        }
        problems()[0]["code"] == "device_conflict"
    });
    let problem = problems()[0].clone();
    let text = |key: &str| problem[key].as_str().expect(key);
    assert!(
        ["dhcpcd", "ov-42", "169.254.0.0/16"].iter().all(|word| text("message").contains(word)),
        "{problem}"
    );

    let remedy = text("fix").split('`').nth(1).expect("a command");
    let remedy = remedy.replace("/etc/dhcpcd.conf", &config.to_string_lossy());
    let restarted =
        run(Command::new("sh").args(["-c", &format!("systemctl() {{ echo \"$@\"; }}; {remedy}")]));
    assert_eq!(restarted.expect("the remedy runs").trim(), "restart dhcpcd");
    wait_for("the conflict is over", TIMEOUT, || {
        dhcpcd(host, &config);
        problems() == Value::Array(Vec::new())
    });
    assert_eq!(link_local_routes(host), 0);
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

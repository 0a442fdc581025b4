//! A container of podman in several networks.

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{docker::CONVERGE_TIMEOUT, until};

use super::{ComposeLab, RESOLVER};
use crate::cli::wait_reported;

/// Needs the network shop with the container `db` on the first host.
pub(super) fn several_networks(site: &ComposeLab) -> Result<()> {
    let create = "podman network create -d overlay -o dns=true -o publish=true";
    site.sh(1, &format!("{create} front; {create} --dns {RESOLVER} back"))?;
    site.podman_run("--network front --name both --hostname both -p 8085:80", "web")?;
    for change in ["network connect back", "network disconnect front", "network connect shop", "restart -t 0"]
    {
        site.sh(1, &format!("podman {change} both"))?;
        site.prints(0, "timeout 2 busybox wget -qO- http://10.77.0.2:8085", "both 10.77.0.1")?;
        wait_reported(site.engine(1)?, "problems", &[])?;
    }
    site.prints(1, "podman exec both getent hosts db.dns.podman", "10.60.0.")?;

    // The host's resolver is gone, and the network or the container has its own.
    site.sh(1, "echo nameserver 127.0.0.9 > /etc/resolv.conf")?;
    let resolves = |name: &str, expected: &str| {
        let lookup = format!("podman exec {name} getent hosts www.example.test");
        site.prints(1, &format!("echo \"<$({lookup} | cut -d' ' -f1)>\""), expected)
    };
    for (name, flags, expected) in [
        ("back", "back", "<192.0.2.80>"),
        ("front", "front", "<>"),
        ("own", &format!("front --dns {RESOLVER}"), "<192.0.2.80>"),
        (
            "gateway",
            "back --dns $(podman network inspect -f '{{(index .Subnets 0).Gateway}}' back)",
            "<192.0.2.80>",
        ),
        ("replaced", "back --dns 127.0.0.9", "<>"),
    ] {
        site.podman_run(&format!("--name {name} --network {flags}"), "web")?;
        resolves(name, expected)?;
    }
    site.sh(1, &format!(r#"printf '[containers]\ndns_servers = ["{RESOLVER}"]' > /run/dns.conf"#))?;
    site.sh(1, "export CONTAINERS_CONF_OVERRIDE=/run/dns.conf; podman restart -t 0 replaced")?;
    resolves("replaced", "<192.0.2.80>")?;
    site.sh(1, r#"echo '{"default":[{"type":"insecureAcceptAnything"}]}' > /etc/containers/policy.json"#)?;
    let image = "tar -chC / bin/busybox | podman import - busybox";
    let pod = "--infra-image busybox --infra-command '/bin/busybox true' --share net --share-parent=false --network front";
    site.sh(1, &format!("{image}; podman pod create {pod} pod"))?;
    for (start, is_warned) in [("pod start pod; podman pod rm -f pod", true), ("restart -t 0 own", false)] {
        let printed = site.sh(1, &format!("exec 2>&1; podman {start}"))?;
        ensure!(printed.contains("--dns has no effect") == is_warned, "{printed}");
    }

    site.sh(1, &format!("podman network update --dns-add {RESOLVER} front; podman restart -t 0 front"))?;
    site.prints(1, "podman exec front getent hosts www.example.test", "192.0.2.80")?;
    with_bridges(site).context("in a bridge too")?;
    ignored_settings(site)
}

fn ignored_settings(site: &ComposeLab) -> Result<()> {
    site.sh(1, "overlay service add labelled --network front --select container-label:role=db")?;
    let flags = "--label overlay.allow-from=none --label role=db --label other=db --health-cmd true --health-interval disable";
    let printed = site.podman_run(&format!("--network front {flags}"), "web 2>&1")?;
    let warned = ["overlay.allow-from", "role", "health checks", "other"].map(|word| printed.contains(word));
    ensure!(warned == [true, true, true, false], "{printed}");
    Ok(())
}

/// Podman lists the servers in a random order, so each of them must know all names.
fn with_bridges(site: &ComposeLab) -> Result<()> {
    // The first query of the bridge's first container.
    site.sh(1, &format!("podman network create --ipv6 --subnet 10.89.7.0/24 --dns {RESOLVER} local"))?;
    let first = "--network shop,local --name first --sysctl net.ipv4.conf.all.rp_filter=1";
    site.podman_run(first, "busybox sh -c 'busybox nslookup -type=a db 10.89.7.1; exec web'")?;
    site.prints(1, "podman logs first", "10.60.0.")?;
    site.podman_run("--network local --name near --ip 10.89.7.70", "web")?;
    let finds = |container: &str, name: &str, address: &str| {
        let script = r#"busybox cp /etc/resolv.conf /run/all
            for server in $(busybox awk '/^nameserver/ { print $2 }' /run/all); do for options in "" use-vc; do
                { echo nameserver $server; echo options $options; busybox cat /run/all; } > /etc/resolv.conf
                getent ahostsv4 $0 | busybox grep -q "^$1" || echo "not from $server $options"
            done; done
            busybox cat /run/all > /etc/resolv.conf"#;
        let script = script.replace('\'', r"'\''");
        let failed =
            site.sh(1, &format!("podman exec {container} busybox sh -c '{script}' {name} {address}"))?;
        ensure!(failed.is_empty(), "{container} resolves {name} {failed}");
        Ok(())
    };
    for (name, address) in [("db", "10.60.0."), ("near", "10.89.7.70"), ("www.example.test", "192.0.2.80")] {
        finds("first", name, address)?;
    }
    site.prints(1, "podman exec first getent hosts 10.89.7.70", "near")?;
    finds("front", "near", "10.89.7.70").err().context("it resolves the names of another's bridge")?;

    site.sh(1, "podman network create --subnet 10.89.8.0/24 late; podman network connect late back")?;
    site.podman_run("--network back --name other", "web")?;
    until("a bridge that is connected later", CONVERGE_TIMEOUT, || finds("back", "other", "10."))?;
    wait_reported(site.engine(1)?, "notes", &[])?;
    site.sh(1, "podman network disconnect shop first")?;
    finds("first", "near", "10.89.7.70")?;
    site.prints(1, "echo \"<$(podman exec first busybox ip -6 rule | grep -c 31999)>\"", "<0>")
}

//! Runs every command of docs/guides/docker.md, with the variations that the text offers.

use anyhow::{Context as _, Result, ensure};
use overlay_manual::{blocks, page};

use super::{ComposeLab, RESOLVER, example, published::CREATE};
use crate::cli::{is_ours, refused, wait_reported};

const FETCH: &str = "timeout 2 busybox wget -qO-";

#[test]
fn the_commands_of_the_manual_work() -> Result<()> {
    if !is_ours("plain::manual::the_commands_of_the_manual_work") {
        return Ok(());
    }
    let site = ComposeLab::up("manual")?;
    site.write_compose(&example())?;
    site.sh(1, "docker compose up -d db").and_then(|_| site.sh(0, "docker compose up -d web"))?;

    let [serve, create, network, _example, _placement, select, labels, gc] =
        blocks(&page("docs/guides/docker.md"));
    assert_eq!(serve, "overlay docker serve\n", "the lab runs this");
    for host in [0, 1] {
        site.sh(host, &create)?;
        site.prints(host, &format!("{FETCH} http://127.0.0.1:8081"), " 10.")?;
        site.prints(
            1 - host,
            &format!("{FETCH} http://10.77.0.{}:8081", host + 1),
            &format!(" 10.77.0.{}", 2 - host),
        )?;
    }
    site.prints(0, "docker exec www getent ahostsv4 www.red.internal | grep -c STREAM", "2")?;
    site.sh(0, "busybox httpd -p 8079 -h /run; echo host > /run/index.html")?;
    site.prints(
        0,
        "docker run --rm --network red --add-host h:host-gateway nginx timeout 2 wget -qO- http://h:8079",
        "host",
    )?;
    site.sh(0, "overlay ipam reserve red 10.61.0.250/32")?;
    site.prints(0, &select, "allowed")?;
    site.prints(1, "docker run --rm --network shop_default --dns 10.60.0.1 --label role=client nginx timeout 5 wget -qO- http://site", "10.60.0.")?;
    site.sh(1, "docker compose exec db timeout 1 wget -qO- http://site")
        .err()
        .context("the policy has no effect")?;
    site.sh(0, &labels)?;
    site.prints(1, "docker exec www timeout 2 wget -qO- http://api", "10.61.0.")?;
    until_outside_client(&site)?;
    site.hosts.lab.engines.iter().try_for_each(|engine| wait_reported(engine, "problems", &[]))?;
    shortest_file(&site, &network, "short_default").context("the shortest file")?;
    let with_subnet = network.replace("ipam: {", "ipam: { config: [{ subnet: 10.62.0.0/24 }],");
    shortest_file(&site, &with_subnet, "net-10-62-0-0-24").context("the shortest file with a subnet")?;
    variations(&site).context("variations")?;
    addresses(&site).context("addresses")?;
    resolver_settings(&site).context("resolver settings")?;
    site.sh(0, &gc)?;
    site.prints(1, "echo \"<$(overlay endpoint list | grep -c -e api -e shop-web || true)>\"", "<0>")
}

fn until_outside_client(site: &ComposeLab) -> Result<()> {
    let fetch = ["timeout", "2", "busybox", "wget", "-qO-", "http://10.77.0.2:8082"];
    let page =
        overlay_lab::until("the label publishes a port", overlay_lab::docker::CONVERGE_TIMEOUT, || {
            site.hosts.lab.underlay.netns.run(&fetch)
        })?;
    ensure!(page.ends_with(" 10.77.0.254"), "{page}");
    Ok(())
}

/// The network ends with its last engine.
fn shortest_file(site: &ComposeLab, network: &str, name: &str) -> Result<()> {
    site.write_compose(&format!(
        "name: short\nservices:\n  a: {{ image: redis }}\n  b: {{ image: nginx, depends_on: [a] }}\n{network}"
    ))?;
    site.sh(0, "docker compose up -d a")?;
    site.sh(1, "docker compose up -d --no-deps b")?;
    site.prints(0, &format!("overlay endpoint list | grep -c '^{name}.*short/'"), "2")?;
    [0, 1].into_iter().try_for_each(|host| site.sh(host, "docker compose down -t 0").map(drop))?;
    site.prints(0, &format!("overlay network show {name} 2>&1 || true"), "there is no network")
}

fn variations(site: &ComposeLab) -> Result<()> {
    for (flags, name, shown) in [
        ("--subnet 10.64.0.0/24", "net-10-64-0-0-24", "10.64.0.0/24"),
        ("--subnet 10.64.0.0/24 --ipam-opt network=twin", "twin", "10.64.0.0/24"),
        ("--ipam-opt network=green", "green", "/20"),
        (
            "--subnet 10.65.0.0/24 -o network=small -o com.docker.network.driver.mtu=1300 -o encrypted=false",
            "small",
            "1300",
        ),
        ("--subnet 10.66.0.0/24 -o network=out -o egress -o policy", "out", "10.66.0.1"),
        ("--subnet 10.67.0.0/24 -o network=in --internal", "in", "10.67.0.1"),
    ] {
        for host in [0, 1] {
            site.sh(host, &format!("{CREATE} {flags} {name}"))?;
            site.prints(1, &format!("overlay network show {name}"), shown)?;
        }
    }
    for (flags, words) in [
        ("--subnet 10.65.0.0/24 -o dns", "has no DNS"),
        ("--subnet 10.66.0.0/24 -o publish", "without -o publish"),
        ("--subnet 10.68.0.0/24 -o network=out -o egress", "has 10.66.0.0/24, not 10.68.0.0/24"),
        ("--subnet 10.68.0.0/24 --ipv6", "no IPv6 subnet"),
        ("--subnet 10.68.0.0/24 -o encrypted=aes", "neither true nor false"),
        ("--subnet 10.68.0.0/24 -o proxy=edge", "only the stacks of a swarm"),
    ] {
        refused(site.sh(0, &format!("{CREATE} {flags} bad")), &[words])?;
    }
    let early = "overlay policy add early --network empty --for endpoint:later --allow-to none 2>&1";
    site.sh(0, &format!("{CREATE} --subnet 10.68.0.0/24 -o egress -o network=empty empty"))?;
    site.prints(0, early, "DNS queries that dockerd forwards")?;
    site.sh(0, "overlay policy delete early; docker network rm empty")?;
    site.sh(0, "docker run -d --name local --network out -p 127.0.0.1:8083:80 -p 8084:80 --label overlay.allow-ips=10.66.0.200 nginx")?;
    site.prints(0, &format!("{FETCH} http://127.0.0.1:8083"), " 10.")?;
    site.sh(0, &format!("{FETCH} http://127.0.0.1:8084")).err().context("every port is at 127.0.0.1")?;
    site.prints(0, "overlay endpoint show local", "10.66.0.200")?;
    // Without egress, Docker's bridge leads around the rules, and is the container's way to outside names.
    site.sh(0, "overlay network update small --dns; docker run -d --name bridged --network small --dns 10.65.0.1 nginx")?;
    site.prints(0, "docker exec bridged getent hosts www.example.test", "192.0.2.80")?;
    site.prints(
        0,
        "overlay policy add closed --network small --for endpoint:bridged --allow-to none 2>&1",
        "docker_gwbridge",
    )?;
    site.sh(1, "docker network rm twin")?;
    site.sh(0, "docker rm -f bridged; docker network rm twin small")?;
    site.prints(0, "overlay network show twin 2>&1 || true", "there is no network")?;
    site.sh(0, "overlay network delete small").map(drop)
}

/// The range is smaller than a node's block, and has room for two containers.
fn addresses(site: &ComposeLab) -> Result<()> {
    let flags = "--subnet 10.69.0.0/24 --ip-range 10.69.0.132/30 --aux-address a=10.69.0.132 --aux-address b=10.69.0.133";
    let mut found = Vec::new();
    for host in [0, 1] {
        site.sh(host, &format!("{CREATE} {flags} --ipv6 --subnet fd00:69::/64 --internal ranged"))?;
        site.sh(host, "docker run -d --name ranged --network ranged nginx")?;
        found.push(site.sh(host, "docker inspect -f {{.NetworkSettings.Networks.ranged.IPAddress}} ranged")?);
    }
    assert_eq!(found, ["10.69.0.134", "10.69.0.135"]);
    site.sh(0, "docker run --rm --network ranged --ip 10.69.0.32 nginx true").map(drop)
}

fn resolver_settings(site: &ComposeLab) -> Result<()> {
    let run = |name: &str, flags: &str| {
        site.sh(1, &format!("docker run -d --name {name} --network red {flags} nginx"))
    };
    run("dots", "--dns 10.61.0.1 --dns-opt ndots:2")?;
    run("second", &format!("--dns {RESOLVER} --dns 10.61.0.1"))?;
    wait_reported(
        site.engine(1)?,
        "notes",
        &["dots", "dns_search: internal", "second", "list 10.61.0.1 first"],
    )?;
    site.sh(1, "docker exec dots getent hosts api").err().context("Docker forwards the name")?;
    site.sh(1, "docker rm -f dots second; echo nameserver 127.0.0.9 > /etc/resolv.conf")?;
    run("both", &format!("--dns 10.61.0.1 --dns {RESOLVER} --dns-opt ndots:2 --dns-search internal"))?;
    site.prints(
        1,
        "docker exec both getent hosts api www.example.test | grep -c -e 10.61.0. -e 192.0.2.80",
        "2",
    )?;
    site.prints(1, "overlay status -o json | grep -c dns_bypassed || true", "0")
}

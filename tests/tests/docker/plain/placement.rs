//! What a Compose file says about a service that runs on another host. Compose passes none of it to Docker.

use std::{fs, thread::sleep};

use anyhow::{Context as _, Result, ensure};

use super::{
    ComposeLab,
    notes::{REVIEW_TIME, has_no_notes},
    run_cases,
};

/// Two clients use one alias for different servers. The name `cache` is also a service's own name.
const LINKS: &str = "
name: shop
x-client: &client { image: nginx, command: [sh, -c, 'getent hosts mysql > /first; exec web'] }
services:
  web: { <<: *client, links: ['db:mysql', 'db:mysql.shop.test', 'db:cache'] }
  admin: { <<: *client, links: ['cache:MySQL'], depends_on: { cache: { condition: service_started } } }
  other: { <<: *client, external_links: ['shop-db-1:external'] }
  db: { image: redis }
  cache: { image: redis }
networks:
  default: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
";
/// `getent hosts` would hide a failure of its first query, which is for IPv6.
const TWO_NETWORKS: &str = "
name: shop
services:
  web: { image: nginx, networks: [OTHER, default], command: [sh, -c, 'getent ahostsv4 db && echo resolved'] }
  db: { image: redis }
  cache: { image: redis }
networks:
  default: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
  OTHER: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
";
pub(super) const WITH_SUBNET: &str = "ipam: { driver: overlay-ebpf, config: [{ subnet: 172.22.1.0/24 }] }";
const HOST_PORT: &str = "
name: shop
services:
  web:
    image: nginx
    extra_hosts: ['host.docker.internal:host-gateway']
    environment: { DATABASE: 'redis://host.docker.internal:7432/0', MODEL: 'host.docker.internal:11434' }
  db: { image: redis, ports: ['7432:6379'], networks: [back] }
  cache: { image: redis, ports: ['7433:6379'] }
networks:
  default: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
  back: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
";
const BRIDGED_CLIENT: &str = "
name: shop
services:
  web: { image: nginx, depends_on: [db], NETWORK }
  db: { image: redis }
  cache: { image: redis }
  setup: { image: nginx, command: [sh, -c, exit], network_mode: bridge }
  exporter: { image: nginx, depends_on: [setup], network_mode: bridge }
networks:
  default: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
  forgotten: {}
";
const VOLUME: &str = "
name: shop
services:
  web: { image: nginx, volumes: ['assets:/assets:ro'] }
  db: { image: redis, volumes: ['assets:/assets', 'data:/data'] }
  cache: { image: redis, volumes: ['data:/data'] }
volumes: { assets: {}, data: {} }
networks:
  default: { driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }
";
const PLACEMENT: &str = "services: { db: { scale: 0 }, cache: { scale: 0 } }";

#[test]
fn a_service_on_another_host_keeps_what_the_file_says() -> Result<()> {
    run_cases(
        "placement",
        &[
            ("links", |site| links(site, LINKS)),
            ("subnet_links", |site| {
                links(site, &LINKS.replace("ipam: { driver: overlay-ebpf }", WITH_SUBNET))
            }),
            ("first_lookup", first_lookup),
            ("reset_links", reset_links),
            ("unread_file", unread_file),
            ("host_port", host_port),
            ("bridged_client", bridged_client),
            ("fixed_addresses", fixed_addresses),
            ("volume", volume),
            ("volumes_from", volumes_from),
        ],
    )
}

/// Starts the servers on the second host, and returns the addresses of `db` and `cache`.
fn start_servers(site: &ComposeLab, file: &str) -> Result<[String; 2]> {
    site.write_compose(file)?;
    fs::write(site.engine(0)?.path("/run/work/placed.yaml"), PLACEMENT)?;
    site.sh(1, "docker compose up -d db cache")?;
    site.prints(0, "overlay endpoint list | grep -c -e shop-db-1 -e shop-cache-1", "2")?;
    Ok([site.address(1, "shop-db-1")?, site.address(1, "shop-cache-1")?])
}

/// The address of a name, or an empty text.
fn lookup(site: &ComposeLab, client: &str, name: &str) -> Result<String> {
    let printed = site.sh(0, &format!("docker exec {client} getent hosts {name} || true"))?;
    Ok(printed.split_whitespace().next().unwrap_or_default().to_owned())
}

fn links(site: &ComposeLab, file: &str) -> Result<()> {
    let [db, cache] = start_servers(site, file)?;
    site.sh(0, "docker compose -f compose.yaml -f placed.yaml up -d")?;
    site.sh(0, "docker run -d --name linked --network shop_default --link shop-db-1:mysql nginx")?;
    site.prints(0, "docker exec shop-web-1 busybox cat /first", &format!("{db} "))?;
    let check = || {
        for (client, name, expected) in [
            ("shop-web-1", "mysql", &*db),
            ("shop-web-1", "mysql.shop.test", &db),
            ("shop-web-1", "cache", &db),
            ("shop-admin-1", "mysql", &cache),
            ("shop-admin-1", "cache", &cache),
            ("shop-other-1", "external", &db),
            ("shop-other-1", "mysql", ""),
            ("linked", "mysql", &db),
        ] {
            let found = lookup(site, client, name)?;
            ensure!(found == expected, "{client} resolves {name} to {found:?}, and not to {expected:?}");
        }
        Ok(())
    };
    check()?;
    site.prints(0, "overlay explain shop/web mysql 6379", "reaches")?;
    has_no_notes(site)?;
    // Compose omits the links and the dependencies of a service that is left out of the command.
    let recreate = "docker compose -f compose.yaml -f placed.yaml up -d --no-deps --force-recreate -t0";
    site.sh(0, &format!("{recreate} web admin"))?;
    site.prints(0, "docker exec shop-web-1 busybox cat /first", &format!("{db} "))?;
    check().context("--no-deps")?;
    // A link lasts as long as its container, as in Docker.
    site.sh(0, "rm compose.yaml")?;
    site.hosts.stop_driver(0).and_then(|()| site.hosts.start_driver(0))?;
    site.sh(0, "docker restart -t0 shop-web-1")?;
    sleep(REVIEW_TIME);
    check()
}

/// A container's very first lookup finds a remote service in each of the container's networks.
fn first_lookup(site: &ComposeLab) -> Result<()> {
    for other in ["a", "z"] {
        start_servers(site, &TWO_NETWORKS.replace("OTHER", other))?;
        for start in 0..3 {
            let up = "docker compose -f compose.yaml -f placed.yaml up --force-recreate web";
            let printed = site.sh(0, up)?;
            ensure!(printed.contains("resolved"), "start {start} beside the network {other}: {printed}");
        }
        site.clear()?;
    }
    Ok(())
}

/// An override file removes the links of one client.
fn reset_links(site: &ComposeLab) -> Result<()> {
    let [_, cache] = start_servers(site, LINKS)?;
    fs::write(site.engine(0)?.path("/run/work/reset.yaml"), "services: { web: { links: !reset [] } }")?;
    site.sh(0, "docker compose -f compose.yaml -f placed.yaml -f reset.yaml up -d web admin")?;
    ensure!(lookup(site, "shop-admin-1", "mysql")? == cache, "the other client has lost its link");
    ensure!(lookup(site, "shop-web-1", "mysql")?.is_empty(), "the removed link resolves");
    Ok(())
}

/// Compose has read the file from its standard input, or on another machine.
fn unread_file(site: &ComposeLab) -> Result<()> {
    let [db, _] = start_servers(site, LINKS)?;
    site.sh(
        0,
        "sed '/^x-client/s/, command.*/ }/' compose.yaml | docker compose -f - -f placed.yaml up -d web",
    )?;
    ensure!(lookup(site, "shop-web-1", "db")? == db, "the service's own name does not resolve");
    has_no_notes(site)?;
    let reports_alias = || {
        ensure!(lookup(site, "shop-web-1", "mysql")?.is_empty(), "the alias resolves without the file");
        site.reports(0, r#"\"shop/web\" cannot resolve \"mysql\""#)
    };
    reports_alias()?;
    // The agent still lists the failed lookup, and the new process has the same endpoint ID. A flow's time has whole seconds.
    site.sh(0, "sleep 1; docker restart -t0 shop-web-1")?;
    has_no_notes(site).context("an earlier process's lookup")?;
    reports_alias()?;
    site.prints(0, "! overlay explain shop/web mysql 6379 2>&1", "add it to the `aliases`")?;
    start_servers(
        site,
        &LINKS
            .replace("db: { image: redis", "db: { networks: { default: { aliases: [mysql] } }, image: redis"),
    )?;
    site.prints(0, "docker exec shop-web-1 getent hosts mysql", "mysql")?;
    has_no_notes(site)
}

/// The host that starts first gives no container an address that the file has for a service on the other host.
fn fixed_addresses(site: &ComposeLab) -> Result<()> {
    let file = |db: &str, cache: &str| {
        let fixed =
            |address| format!("{{ image: redis, networks: {{ default: {{ ipv4_address: '{address}' }} }} }}");
        let services =
            format!("web: {{ image: nginx, scale: 2 }}, db: {}, cache: {}", fixed(db), fixed(cache));
        format!(
            "name: shop\nservices: {{ {services} }}\nnetworks: {{ default: {{ driver: overlay-ebpf, {WITH_SUBNET} }} }}"
        )
    };
    let start_web = "docker compose up -d web";
    site.write_compose(&file("172.22.1.2", "172.22.1.3")).and_then(|()| site.sh(0, start_web))?;
    let taken = [site.address(0, "shop-web-1")?, site.address(0, "shop-web-2")?];
    site.clear()?;
    let with_variable = taken[1].replace("172.22.1", "${PREFIX:-172.22.1}");
    site.write_compose(&file(&taken[0], &with_variable)).and_then(|()| site.sh(0, start_web))?;
    site.sh(1, "docker compose up -d db cache")?;
    let found = [site.address(1, "shop-db-1")?, site.address(1, "shop-cache-1")?];
    ensure!(found == taken, "the servers have {found:?}");
    site.prints(0, "docker exec shop-web-1 getent hosts db", &taken[0])
}

/// One service reads the files that another service writes.
fn volume(site: &ComposeLab) -> Result<()> {
    start_servers(site, VOLUME)?;
    site.sh(0, "docker compose -f compose.yaml -f placed.yaml up -d")?;
    site.reports(
        0,
        r#"copy of \"assets\", which is mounted by \"shop/web\" on this host and by \"shop/db\" on h2"#,
    )?;
    site.reports(1, r#"mounted by \"shop/db\" on this host and by \"shop/web\" on h1"#)?;
    site.sh(1, "docker compose down")?;
    site.sh(0, "docker compose up -d")?;
    has_no_notes(site)
}

/// A client reaches a service in another network through the port that the service publishes on its host.
fn host_port(site: &ComposeLab) -> Result<()> {
    let ping =
        "docker exec shop-web-1 sh -c '(echo PING; sleep 0.3) | timeout 2 nc host.docker.internal 7432'";
    let up = "docker compose -f compose.yaml -f placed.yaml up -d";
    start_servers(site, HOST_PORT)?;
    site.sh(0, &format!("{up}; ! {ping}"))?;
    site.reports(0, r#"expects port 7432 on its host, but \"shop/db\" publishes that port on h2"#)?;
    site.prints(
        0,
        "! overlay explain shop/web host.docker.internal 7432",
        "only on the container's own host",
    )?;
    start_servers(
        site,
        &HOST_PORT.replace("ports: ['7432:6379']", "labels: { overlay.publish: '7432:6379' }"),
    )?;
    site.sh(0, up)?;
    site.prints(0, ping, "PONG")?;
    has_no_notes(site)
}

/// A bridge does not span hosts. The dependency of `exporter` does not run either, but only because it has finished.
fn bridged_client(site: &ComposeLab) -> Result<()> {
    let up = |network| {
        let [db, _] = start_servers(site, &BRIDGED_CLIENT.replace("NETWORK", network))?;
        site.sh(0, "docker compose -f compose.yaml -f placed.yaml up -d").map(|_| db)
    };
    for network in ["network_mode: bridge", "networks: [forgotten]"] {
        up(network)?;
        ensure!(lookup(site, "shop-web-1", "db")?.is_empty(), "the name resolves with {network}");
        site.reports(0, r#"\"shop/web\" is in no network that spans hosts, so it cannot reach \"db\""#)?;
        let db = up("networks: [default]")?;
        ensure!(lookup(site, "shop-web-1", "db")? == db, "the remedy does not work");
        has_no_notes(site)?;
    }
    Ok(())
}

/// The manual's override leaves out a service together with the service whose volumes it uses.
fn volumes_from(site: &ComposeLab) -> Result<()> {
    start_servers(site, &VOLUME.replace("volumes: ['data:/data'] }", "volumes_from: [db] }"))?;
    let up = "docker compose -f compose.yaml -f placed.yaml up -d";
    ensure!(site.sh(0, up).is_err(), "control: `scale: 0` suffices");
    let placed = "x-elsewhere: &elsewhere { scale: 0 }
services: { db: *elsewhere, cache: { <<: *elsewhere, volumes_from: !reset [] } }";
    fs::write(site.engine(0)?.path("/run/work/placed.yaml"), placed)?;
    site.sh(0, up)?;
    site.prints(0, "docker exec shop-web-1 getent hosts cache", "cache")
}

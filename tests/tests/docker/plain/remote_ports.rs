//! A container connects to its own host, at a port that its Compose project publishes on another host. The judge is a bridge, on which
//! both containers have the same host.

use anyhow::{Context as _, Result, ensure};

use super::{
    ComposeLab,
    notes::has_no_notes,
    placement::WITH_SUBNET,
    published::{ANSWER, CREATE, STOP_DNS},
    run_cases,
};
use crate::cli::status_field;

const FILE: &str = "
name: shop
services:
  web:
    image: nginx
    extra_hosts: ['host.docker.internal:host-gateway']
    environment: { API: 'http://host.docker.internal:7080' }
  api: { image: nginx, hostname: api, ports: ['7080:80', '7053:53/udp', '127.0.0.1:7081:80'] }
networks:
  default: DRIVERS
  back: DRIVERS
";
const DRIVERS: &str = "{ driver: overlay-ebpf, ipam: { driver: overlay-ebpf } }";
const HOST: &str = "host.docker.internal:7080";
/// Runs a command in the network namespace of the container `$NAME`.
const ENTER: &str = "nsenter -n -t $(docker inspect -f '{{.State.Pid}}' $NAME)";

#[test]
fn a_container_reaches_the_ports_of_its_project_at_its_own_host() -> Result<()> {
    run_cases(
        "ports",
        &[
            ("each_address", each_address),
            ("second_network", second_network),
            ("closed_host", closed_host),
            ("own_server", own_server),
            ("own_nat_rule", own_nat_rule),
            ("narrow_nat_rule", narrow_nat_rule),
            ("no_further_access", no_further_access),
            ("shared_network", shared_network),
            ("unreachable_clients", unreachable_clients),
            ("program_on_the_host", program_on_the_host),
        ],
    )
}

/// Starts `web` on the first host, and `api` on the second host.
fn up(site: &ComposeLab, file: &str) -> Result<()> {
    site.write_compose(&file.replace("DRIVERS", DRIVERS))?;
    site.sh(1, "docker compose up -d api")?;
    site.sh(0, "docker compose up -d --no-deps web").map(drop)
}

fn fetch(client: &str, address: &str) -> String {
    format!("docker exec {client} timeout 2 wget -qO- http://{address}")
}

/// Waits until `web` gets a page with this text from its host's port.
fn gets(site: &ComposeLab, text: &str) -> Result<()> {
    site.prints(0, &fetch("shop-web-1", HOST), text)
}

fn is_refused(site: &ComposeLab, client: &str, address: &str) -> Result<()> {
    site.prints(0, &format!("! {} 2>&1", fetch(client, address)), "refused")
}

fn each_address(site: &ComposeLab) -> Result<()> {
    let check = |server_host| {
        let route = site.sh(0, "docker exec shop-web-1 busybox ip route")?;
        let gateway = route.split(' ').nth(2).context("the client has no default route")?;
        let dnsmasq =
            format!("dnsmasq -C /dev/null -R -u root --pid-file=/run/api.dnsmasq -A /a.test/{ANSWER}");
        site.sh(server_host, &format!("NAME=shop-api-1; {ENTER} {dnsmasq}"))?;
        for address in ["172.17.0.1", gateway, &site.engine(0)?.address.to_string()] {
            site.prints(0, &fetch("shop-web-1", &format!("{address}:7080")), "api ")?;
            is_refused(site, "shop-web-1", &format!("{address}:7081"))?;
        }
        // On a bridge, `docker-proxy` replies from the gateway's address, whichever address was asked.
        site.prints(0, &format!("NAME=shop-web-1; {ENTER} dig +short -p 7053 @{gateway} a.test"), ANSWER)?;
        site.sh(server_host, STOP_DNS).map(drop)
    };
    site.write_compose(&FILE.replace("DRIVERS", "{}"))?;
    site.sh(0, "docker compose up -d").and_then(|_| check(0)).context("on a bridge")?;
    site.clear()?;

    up(site, FILE)?;
    check(1)?;
    has_no_notes(site)?;
    site.hosts.stop_agent(0)?;
    site.sh(0, &fetch("shop-web-1", HOST)).context("without the agent")?;
    site.hosts.start_agent(0)?;
    site.sh(0, &fetch("shop-web-1", HOST)).context("after a restart of the agent")?;
    site.sh(1, "docker compose down")?;
    is_refused(site, "shop-web-1", HOST)
}

/// Docker publishes the server's ports through `back`, which the client is not in.
fn second_network(site: &ComposeLab) -> Result<()> {
    up(site, &FILE.replace("hostname: api,", "hostname: api, networks: [back, default],"))?;
    gets(site, &format!("api {}", site.address(0, "shop-web-1")?))?;
    has_no_notes(site)
}

/// With only `egress`, the network's gateway does not stand for the host. The same holds for a network that 0.4.0 has created.
fn closed_host(site: &ComposeLab) -> Result<()> {
    let network =
        format!("default: {{ driver: overlay-ebpf, driver_opts: {{ egress: 'true' }}, {WITH_SUBNET} }}");
    up(site, &FILE.replace("default: DRIVERS", &network))?;
    gets(site, &format!("api {}", site.address(0, "shop-web-1")?))?;
    has_no_notes(site)
}

/// Whatever uses the port on the client's host keeps its clients.
fn own_server(site: &ComposeLab) -> Result<()> {
    up(site, FILE)?;
    for network in [format!("{CREATE} own"), "docker network create own".to_owned()] {
        gets(site, "api ")?;
        site.sh(0, &format!("{network}; docker run -d --name own -h own --network own -p 7080:80 nginx"))?;
        gets(site, "own ")?;
        site.sh(0, "docker rm -f own; docker network rm own")?;
    }
    // A server of the host may only be restarting, so its clients must not reach another server meanwhile.
    is_refused(site, "shop-web-1", HOST)?;
    site.reports(0, "a server on this host has used port 7080/tcp")?;
    site.sh(1, "docker compose stop api")?;
    has_no_notes(site)?;
    site.sh(1, "docker compose start api")?;
    gets(site, "api ")
}

/// A server behind a NAT rule has no socket on the port. It keeps the clients that its rule selects, as on a bridge.
fn own_nat_rule(site: &ComposeLab) -> Result<()> {
    // A network with only `egress` has no access to the host, so the rule leads to the other host.
    let target = format!("-j DNAT --to-destination {}:7090", site.engine(1)?.address);
    // Such a network also needs the administrator's accept rules.
    let accept = |action: &str| {
        let rule = |side| format!("iptables {action} DOCKER-USER {side} ov-+ -j ACCEPT");
        site.sh(0, &["-i", "-o"].map(rule).join("; "))
    };
    let rule = |action: &str, clients: &str| {
        site.sh(0, &format!("iptables -t nat {action} PREROUTING {clients} -p tcp --dport 7080 {target}"))
    };
    let only_egress =
        format!("default: {{ driver: overlay-ebpf, driver_opts: {{ egress: 'true' }}, {WITH_SUBNET} }}");
    for file in
        [FILE.replace("DRIVERS", "{}"), FILE.to_owned(), FILE.replace("default: DRIVERS", &only_egress)]
    {
        site.sh(1, "docker run -d --name own -h own -p 7090:80 nginx")?;
        accept("-I").and_then(|_| rule("-I", "-i eth0"))?;
        if file.contains("DRIVERS") {
            up(site, &file)?;
        } else {
            site.write_compose(&file)?;
            site.sh(0, "docker compose up -d")?;
        }
        let pages = gets(site, "api ").and_then(|()| rule("-I", "")).and_then(|_| gets(site, "own "));
        pages.and(accept("-D")).and(rule("-D", "-i eth0")).and(rule("-D", "")).context(file)?;
        site.clear()?;
    }
    Ok(())
}

/// A rule for one address leaves the other addresses to the project. A rule that overlay cannot evaluate gets a note.
fn narrow_nat_rule(site: &ComposeLab) -> Result<()> {
    let public = site.engine(0)?.address;
    let load = |rule: &str| {
        let base = "type nat hook prerouting priority dstnat";
        let chains = format!(
            "chain own {{ meta l4proto tcp dnat to 172.17.0.1:7090; }}; chain c {{ {base}; {rule}; }}"
        );
        site.sh(0, &format!("nft 'table ip own; delete table ip own; table ip own {{ {chains}; }}'"))
    };
    site.sh(0, "docker run -d --name own -h own -p 7090:80 nginx")?;
    load(&format!("ip daddr {public} tcp dport 7080 jump own"))?;
    let check = || {
        up(site, FILE)?;
        site.prints(0, &fetch("shop-web-1", &format!("{public}:7080")), "own ")?;
        gets(site, "api ")?;
        has_no_notes(site)?;
        load(&format!("ip daddr . tcp dport vmap {{ {public} . 7080 : jump own }}"))?;
        site.reports(0, "cannot tell which containers a NAT rule of this host applies to at port")
    };
    check().and(site.sh(0, "nft delete table ip own").map(drop))
}

/// Policies see both containers, and the port stays closed to all other clients of the first host.
fn no_further_access(site: &ComposeLab) -> Result<()> {
    up(site, &FILE.replace("hostname: api,", "hostname: api, labels: { overlay.allow-from: web 80 },"))?;
    gets(site, "api ")?;
    site.sh(0, &format!("{CREATE} other"))?;
    for network in ["shop_default", "other", "bridge"] {
        site.sh(0, &format!("docker run -d --name in-{network} --network {network} nginx"))?;
        let page = site.sh(0, &fetch(&format!("in-{network}"), "172.17.0.1:7080"));
        ensure!(page.is_err(), "a container in the network {network} reaches the port");
    }
    ensure!(site.fetch(0, 7080).is_err(), "an external client reaches the port on the first host");
    gets(site, "api ")
}

/// Staging must not reach production's port, although both projects are in one network.
fn shared_network(site: &ComposeLab) -> Result<()> {
    [0, 1].into_iter().try_for_each(|host| site.sh(host, &format!("{CREATE} shared")).map(drop))?;
    up(site, &FILE.replace("default: DRIVERS", "default: { name: shared, external: true }"))?;
    site.sh(0, "docker compose -p staging up -d --no-deps web")?;
    gets(site, "api ")?;
    is_refused(site, "staging-web-1", HOST)
}

/// A client whose default route does not use one of our networks gets a note.
fn unreachable_clients(site: &ComposeLab) -> Result<()> {
    let on_host = "web: { image: nginx, network_mode: host, environment: ['API=localhost:7080'] }\n  unused:";
    for file in [
        FILE.replace("default: DRIVERS", &format!("default: {{ driver: overlay-ebpf, {WITH_SUBNET} }}")),
        FILE.replace("web:", on_host),
    ] {
        site.write_compose(&file.replace("DRIVERS", DRIVERS))?;
        site.sh(1, "docker compose up -d api")?;
        site.sh(0, "docker compose up -d --scale api=0")?;
        site.reports(
            0,
            r#"\"shop/web\" expects port 7080 on its host, but \"shop/api\" publishes that port on h2"#,
        )
        .context(file)?;
        site.clear()?;
    }
    Ok(())
}

/// A program on the host gets no translation, so it gets a note, unless a server on the host accepts its connection.
fn program_on_the_host(site: &ComposeLab) -> Result<()> {
    up(site, &FILE.replace("127.0.0.1:7081", "7081"))?;
    gets(site, "api ")?;
    let fetch = |address: &str| format!("timeout 2 busybox wget -qO- http://{address}");
    site.sh(0, "docker run -d --name own -h own -p 127.0.0.1:7081:80 nginx")?;
    site.prints(0, &fetch("127.0.0.1:7081"), "own ")?;
    let note =
        |port| format!(r#"tried port {port}/tcp of this host, but \"shop/api\" publishes that port on h2"#);
    site.prints(0, &format!("! {} 2>&1", fetch("localhost:7080")), "refused")?;
    site.reports(0, &note(7080))?;
    let notes = status_field(site.engine(0)?, "notes")?;
    ensure!(!notes.contains("7081"), "the notes are {notes}");
    site.prints(0, &fetch(&format!("{}:7080", site.engine(1)?.address)), "api ")?;
    site.sh(0, "docker rm -f own")?;
    site.prints(0, &format!("! {} 2>&1", fetch("127.0.0.1:7081")), "refused")?;
    site.reports(0, &note(7081))
}

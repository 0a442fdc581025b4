//! What Docker was asked for is honoured or reported.

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{docker::CONVERGE_TIMEOUT, until};
use overlay_manual::{blocks, page, section};

use super::{ComposeLab, example, run_cases};
use crate::cli::{overlay, status_field, text, wait_reported};

const FETCH: &str = "timeout 2 busybox wget -qO-";

#[test]
fn nothing_is_ignored_in_silence() -> Result<()> {
    run_cases(
        "requests",
        &[
            ("projects", projects),
            ("binding", binding),
            ("icc", icc),
            ("first_packet", first_packet),
            ("connected", connected),
            ("sidecar", sidecar),
            ("docker_user", docker_user),
            ("allowlist", allowlist),
            ("ipv6_clients", ipv6_clients),
            ("dual_stack", dual_stack),
            ("kept_mac", kept_mac),
            ("port_ranges", port_ranges),
            ("replicas", replicas),
            ("mtu", mtu),
            ("host_proxy", host_proxy),
            ("udp_at_loopback", udp_at_loopback),
            ("other_network", other_network),
            ("gateway", gateway),
            ("daemon_dns", daemon_dns),
        ],
    )
}

/// Writes the manual's file with a further option of its network.
fn with_option(site: &ComposeLab, option: &str) -> Result<()> {
    site.write_compose(&example().replace("network: shop,", &format!("network: shop, {option},")))
}

/// Runs the command that the first host's status gives for a code, after which that must be gone.
fn cure(site: &ComposeLab, key: &str, code: &str) -> Result<()> {
    site.reports(0, code)?;
    let all: Vec<serde_json::Value> = serde_json::from_str(&status_field(site.engine(0)?, key)?)?;
    let found = all.iter().find(|it| it["code"] == code).context("it has another severity")?;
    site.sh(0, text(found, "fix").split_once("run: ").context("it has no command")?.1)?;
    wait_reported(site.engine(0)?, key, &[])
}

fn sidecar(site: &ComposeLab) -> Result<()> {
    let file = |owner: &str| {
        let labels = "labels: { overlay.allow-from: web 6379 }";
        let image = if owner == "db" { "nginx" } else { "redis" };
        let service = format!("  side: {{ image: {image}, network_mode: 'service:{owner}', {labels} }}");
        site.write_compose(&example().replace("services:\n", &format!("services:\n{service}\n")))
    };
    file("web")?;
    site.sh(0, "docker compose up -d")?;
    site.reports(0, r#"move the label to container \"shop-web-1\""#)?;
    wait_reported(site.engine(0)?, "problems", &["policy_refused"])?;
    // The control: this owner has the same label.
    file("db")?;
    site.sh(0, "docker compose up -d; docker run -d --network none --label overlay.allow-from=web nginx")?;
    site.reports(0, "it is in no network of this driver")?;
    wait_reported(site.engine(0)?, "problems", &[])
}

fn projects(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example().replace("network: shop, ", ""))?;
    site.sh(0, "docker compose -p prod up -d")?;
    site.sh(1, "docker compose -p staging up -d")?;
    let lookup = "docker exec staging-web-1 getent hosts";
    site.prints(1, &format!("{lookup} prod-db-1 db"), "10.60.0.")?;
    for command in ["stop -t 0 db", "rm -f db", "up -d -t 0 --force-recreate web"] {
        site.sh(1, &format!("docker compose -p staging {command}"))?;
        site.prints(1, &format!("{lookup} db || echo unknown"), "unknown").context(command)?;
    }
    site.reports(1, "has no running db")?;
    site.reports(1, "prod, staging reach each other")?;
    // A project that has never had the name uses the other's.
    site.sh(1, "docker compose -p staging down -t 0; docker compose -p staging up -d web")?;
    site.prints(1, &format!("{lookup} db"), "10.60.0.")
}

fn binding(site: &ComposeLab) -> Result<()> {
    with_option(
        site,
        "com.docker.network.bridge.host_binding_ipv4: 127.0.0.1, com.docker.network.future: x",
    )?;
    site.sh(0, "docker compose up -d web; docker run -d --network shop_default -p 0.0.0.0:8081:80 nginx")?;
    site.prints(0, &format!("{FETCH} http://127.0.0.1:8080"), " 10.")?;
    until("control: a port with an address is open", CONVERGE_TIMEOUT, || site.fetch(0, 8081))?;
    ensure!(site.fetch(0, 8080).is_err(), "the port is open to the LAN");
    site.reports(0, "future=x")
}

fn icc(site: &ComposeLab) -> Result<()> {
    with_option(site, "com.docker.network.bridge.enable_icc: 'false'")?;
    site.sh(0, "docker compose up -d web")?;
    until("control: the port is open", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    for host in [0, 1] {
        site.sh(host, "docker compose up -d db")?;
        site.prints(host, "docker exec shop-db-1 getent hosts web", "10.60.0.")?;
        ensure!(
            site.sh(host, &format!("docker exec shop-db-1 {FETCH} http://web")).is_err(),
            "db reaches web"
        );
    }
    wait_reported(site.engine(0)?, "problems", &[])
}

fn first_packet(site: &ComposeLab) -> Result<()> {
    site.write_compose(
        &example().replace(
            "image: redis",
            "image: redis\n    networks: { default: { ipv4_address: 10.60.0.250 } }",
        ),
    )?;
    site.sh(0, "docker compose up -d web")?;
    let pid = "$(docker inspect -f '{{.State.Pid}}' shop-web-1)";
    site.sh(
        0,
        &format!("nsenter -t {pid} -n sh -c 'echo 10 > /proc/sys/net/ipv4/neigh/eth0/retrans_time_ms'"),
    )?;
    let ping = format!("nsenter -t {pid} -n ping -i 0.002 10.60.0.250 > pings 2>&1 &");
    site.sh(0, &format!("{ping} docker compose up -d db; until overlay policy show shop/db; do sleep 0.1; done; kill -INT $!; wait"))?;
    let summary = site.sh(0, "grep transmitted pings")?;
    ensure!(summary.contains(" 0 received"), "{summary}");
    site.prints(0, "docker exec shop-web-1 sh -c '(echo PING; sleep 1) | timeout 2 nc db 6379'", "PONG")
}

/// `docker network connect` attaches a network's first labelled container, which runs or has stopped.
fn connected(site: &ComposeLab) -> Result<()> {
    site.sh(0, "docker network create bridged; docker run -d --name late --network bridged --label overlay.allow-from='any 6379' redis")?;
    for (net, before) in [("10.71.0", "true"), ("10.72.0", "docker stop -t 0 late")] {
        let name = format!("n{}", net.replace('.', "-"));
        let summary = site.sh(
            0,
            &format!(
                "docker network create -d overlay-ebpf --ipam-driver overlay-ebpf --subnet {net}.0/24 {name}
            docker run -d --name {name} --network {name} nginx; {before}
            inside=\"nsenter -n -t $(docker inspect -f '{{{{.State.Pid}}}}' {name})\"
            $inside sh -c 'echo 10 > /proc/sys/net/ipv4/neigh/eth0/retrans_time_ms'
            $inside ping -i 0.002 {net}.250 > pings 2>&1 &
            docker network connect --ip {net}.250 {name} late; docker start late
            sleep 1; kill -INT $!; wait; grep transmitted pings"
            ),
        )?;
        ensure!(summary.contains(" 0 received"), "after `{before}`: {summary}");
        let control =
            format!("docker exec {name} sh -c '(echo PING; sleep 1) | timeout 2 nc {net}.250 6379'");
        site.prints(0, &control, "PONG")?;
    }
    Ok(())
}

fn docker_user(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example())?;
    site.sh(0, "docker compose up -d web; iptables -I DOCKER-USER -d 172.18.0.0/16 -j DROP")?;
    until("control: the rule misses the port", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    let (cured, fetched) = (cure(site, "problems", "restriction_ignored"), site.fetch(0, 8080));
    site.sh(0, "iptables -F DOCKER-USER")?;
    cured.and(fetched.err().context("the equivalent leaves the port open").map(drop))
}

/// The manual's rule admits only the clients of one prefix.
fn allowlist(site: &ComposeLab) -> Result<()> {
    let [_, rule] = blocks(&section(&page("docs/guides/ports.md"), "## Restrict the clients"));
    site.write_compose(&example())?;
    site.sh(0, "docker compose up -d web")?;
    site.sh(0, &rule.replace("198.51.100.0/24", &format!("{}/24", site.engine(0)?.address)))?;
    let admitted = until("a client in the prefix", CONVERGE_TIMEOUT, || site.fetch(0, 8080));
    let other = site.sh(0, &rule).map(|_| site.fetch(0, 8080));
    site.sh(0, "iptables -F DOCKER-USER")?;
    admitted.and(other?.err().context("a client outside the prefix reaches the port").map(drop))
}

fn ipv6_clients(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example())?;
    site.sh(0, "docker compose up -d web")?;
    wait_reported(site.engine(0)?, "notes", &[])?;
    site.sh(0, "ip address add 2001:db8::1/64 dev eth0 nodad")?;
    site.reports(0, "refuse IPv6 clients").and(site.sh(0, "ip address del 2001:db8::1/64 dev eth0").map(drop))
}

fn dual_stack(site: &ComposeLab) -> Result<()> {
    let addresses = |verb: &str| {
        let change = |host| site.sh(host, &format!("ip address {verb} 2001:db8::1{host}/64 dev eth0 nodad"));
        change(0).and_then(|_| change(1))
    };
    site.sh(0, "echo 0 > /proc/sys/net/ipv6/conf/all/forwarding")?;
    site.hosts.network_create(
        0,
        "dual",
        "10.61.0.0/24",
        &["-o", "publish", "--ipv6", "--subnet", "fd00:61::/64"],
    )?;
    site.sh(0, "docker run -d --name web --network dual -p 8080:80 nginx busybox httpd -f -h /etc")?;
    addresses("add")?;
    let fetched = site.prints(1, &format!("{FETCH} http://[2001:db8::10]:8080/passwd"), "root");
    addresses("del").and(fetched)?;
    wait_reported(site.engine(0)?, "problems", &[])?;
    site.sh(0, "docker rm -f web; docker network rm dual")?;
    site.prints(0, "overlay network list -o json", "[]")
}

/// An updater has given a container the MAC address that belongs to its former IP address.
fn kept_mac(site: &ComposeLab) -> Result<()> {
    site.hosts.network_create(0, "small", "10.61.0.0/29", &["-o", "publish"])?;
    let run = "docker run --network small";
    site.sh(0, &format!("{run} -d --ip 10.61.0.3 --mac-address 02:42:0a:3d:00:04 nginx"))?;
    for flags in ["", "", "", "", "--ip 10.61.0.4"] {
        site.sh(0, &format!("{run} --rm {flags} nginx busybox ping -c1 -W2 10.61.0.3"))?;
    }
    let twin = site.sh(0, &format!("{run} -d --mac-address 02:42:0a:3d:00:04 nginx"));
    twin.err().context("control: two containers have one MAC address").map(drop)
}

fn port_ranges(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example())?;
    site.sh(0, "docker compose up -d web")?;
    let run = |last: u16| {
        let ports = format!("--expose 30000-45000/udp -p 20001-{last}:20001-{last}/udp -p 8081:80");
        site.sh(0, &format!("docker run -d --network shop_default {ports} nginx"))
    };
    let refusal = run(24_096).err().context("there is no limit")?;
    ensure!(format!("{refusal:#}").contains("at most 4096 host ports"), "{refusal:#}");
    run(24_095)?;
    until("the last port is served", CONVERGE_TIMEOUT, || site.fetch(0, 8081))?;
    wait_reported(site.engine(0)?, "problems", &[])
}

fn replicas(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example().replace("image: nginx", "image: nginx\n    depends_on: [db]"))?;
    site.sh(1, "docker compose up -d --scale db=2 db")?;
    ensure!(!status_field(site.engine(1)?, "notes")?.contains("dns_bypassed"), "control");
    site.sh(0, "docker compose run -d --name client web")?;
    site.reports(0, "shop/db runs on this host and on h2")?;
    site.reports(0, "connect to db.shop.internal")?;
    site.prints(0, "docker exec client getent hosts db.shop.internal | wc -l", "3")
}

fn mtu(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example())?;
    site.sh(0, "docker compose up -d db")?;
    site.prints(0, "overlay policy list", "shop")?;
    site.sh(0, "docker compose down -t 0")?;
    with_option(site, "mtu: '1300'")?;
    site.sh(0, "docker compose up -d")?;
    cure(site, "notes", "option_ignored")?;
    ensure!(overlay(site.engine(0)?, &["network", "show", "shop"])?["mtu"] == 1300);
    site.prints(
        0,
        "docker compose restart -t 0 db; docker exec shop-db-1 busybox cat /sys/class/net/eth0/mtu",
        "1300",
    )
}

fn host_proxy(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example())?;
    site.sh(1, "docker compose up -d web")?;
    site.prints(1, "docker exec shop-web-1 getent hosts web.shop.internal", "10.60.0.")?;
    ensure!(!status_field(site.engine(1)?, "notes")?.contains("see no ports"), "control");
    site.sh(1, "docker run -d --network shop_default -v /run/docker.sock:/run/docker.sock redis")?;
    site.reports(1, "see no ports")?;

    site.write_compose(
        &example().replace("services:", "services:\n  proxy: { image: nginx, network_mode: host }"),
    )?;
    site.sh(0, "docker compose up -d proxy db")?;
    let web = site.sh(1, "docker exec shop-web-1 busybox hostname -i")?;
    let fetch = format!("docker exec shop-proxy-1 {FETCH} http://{web}");
    ensure!(site.sh(0, &fetch).is_err(), "control: it reaches a remote container");
    let explain = "! overlay explain $(overlay node list | awk '/^h1/ { print $2 }') shop/web 80 --wait 1s";
    site.prints(0, explain, "overlay network update shop --host")?;
    cure(site, "notes", "option_ignored")?;
    site.prints(0, &fetch, " 10.60.0.")
}

fn other_network(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example())?;
    site.hosts.network_create(0, "closed", "10.61.0.0/24", &["--internal"])?;
    site.sh(0, "docker compose up -d web; docker network connect --ip 10.61.0.250 closed shop-web-1")?;
    let fetch = format!("{FETCH} http://10.61.0.250");
    ensure!(site.sh(0, &fetch).is_err(), "control: the host reaches an internal network");
    site.sh(
        0,
        "docker run -d --network host -v /run/docker.sock:/run/docker.sock -l traefik.enable=true redis",
    )?;
    cure(site, "notes", "option_ignored")?;
    site.prints(0, &fetch, " 10.61.0.")?;
    site.sh(0, "docker network disconnect shop_default shop-web-1")?;
    site.reports(0, "serves it no DNS")
}

/// A log shipper may lose datagrams while its collector is stopped, but must not get an error that it takes for fatal.
fn udp_at_loopback(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example().replace("8080:80", "127.0.0.1:514:514/udp"))?;
    site.sh(0, "docker compose up -d web")?;
    let sender = "exec 3> /dev/udp/127.0.0.1/514; while :; do echo >&3 || sleep 0.001; done 2> errors &";
    let errors = site.sh(0, &format!("{sender} docker compose stop web; kill $!; sort -u errors"))?;
    ensure!(errors.contains("refused") && !errors.contains("Invalid argument"), "{errors}");
    Ok(())
}

fn gateway(site: &ComposeLab) -> Result<()> {
    site.write_compose(
        &example().replace("image: nginx", "image: nginx\n    extra_hosts: ['host:10.60.0.1']"),
    )?;
    site.sh(0, "docker compose up -d web; docker run -d --network host nginx")?;
    site.prints(0, &format!("docker exec shop-web-1 {FETCH} http://host"), " 10.60.0.")?;
    ensure!(!status_field(site.engine(0)?, "notes")?.contains("gateway_addressed"), "control");
    site.hosts.network_create(0, "closed", "10.61.0.0/24", &["--opt", "egress"])?;
    site.sh(0, "docker run -d --name client --network closed redis")?;
    site.sh(0, &format!("! docker exec client {FETCH} http://10.61.0.1"))?;
    site.reports(0, "gateway_addressed")
}

fn daemon_dns(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example())?;
    site.sh(0, r#"echo "{\"dns\": [\"$RESOLVER\"]}" > daemon.json"#)?;
    site.restart_engine(0, &["--config-file=/run/work/daemon.json"])?;
    site.sh(0, "echo nameserver 127.0.0.1 > /etc/resolv.conf; docker compose up -d web")?;
    ensure!(site.sh(0, "getent hosts www.example.test").is_err(), "control: the host resolves it");
    site.prints(0, "docker exec shop-web-1 getent hosts www.example.test", "192.0.2.80")
}

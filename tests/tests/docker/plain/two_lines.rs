//! A Compose file whose network names only the two drivers.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{docker::CONVERGE_TIMEOUT, map_parallel, until};
use overlay_manual::{blocks, page, section};
use overlay_tests::dns::{LARGE, OUTSIDE};

use super::{ComposeLab, example, published::CREATE, run_cases, two_line_example};
use crate::{cli::wait_reported, standalone::CONFIG};

const RUN: &str = "docker run --rm --network shop_default";
const LOOKUP: &str = "docker exec shop-web-1 getent hosts";
const DIG: &str =
    "nsenter -n -t $(docker inspect -f '{{.State.Pid}}' shop-web-1) dig -r +short +tries=1 @127.0.0.11";
/// Prints the PID of this host's DNS server.
const SERVER: &str = "pgrep --ns $$ --nslist net -x overlay-dns";

#[test]
fn two_lines_make_a_project_span_hosts() -> Result<()> {
    run_cases(
        "two-lines",
        &[
            ("names", names),
            ("client", client),
            ("projects", projects),
            ("egress_policy", egress_policy),
            ("dual_stack", dual_stack),
            ("host_routes", host_routes),
            ("address_pools", address_pools),
            ("dockers_range", dockers_range),
            ("missing_dns", missing_dns),
            ("subnet", subnet),
            ("one_interface", one_interface),
            ("placement", placement),
            ("replicas", replicas),
            ("reverse_names", reverse_names),
            ("internal_elsewhere", internal_elsewhere),
            ("removal", removal),
            ("outages", outages),
        ],
    )
}

/// Starts `web` on the first host and `db` on the second at the same moment, and returns the address of `db`.
fn up(site: &ComposeLab, file: &str) -> Result<String> {
    site.write_compose(file)?;
    let start = |&(host, service): &(usize, &str)| {
        site.sh(host, &format!("docker compose up -d --no-deps {service}"))
    };
    map_parallel(&[(0, "web"), (1, "db")], 2, start).into_iter().collect::<Result<Vec<_>>>()?;
    site.prints(0, "docker exec shop-web-1 sh -c '(echo PING; sleep 0.3) | timeout 2 nc db 6379'", "PONG")?;
    site.address(1, "shop-db-1")
}

/// Unlike `prints`, this allows one attempt.
fn gives(site: &ComposeLab, script: &str, text: &str) -> Result<()> {
    let printed = site.sh(0, script)?;
    ensure!(printed.contains(text), "`{script}` prints {printed:?}, and not {text}");
    Ok(())
}

fn names(site: &ComposeLab) -> Result<()> {
    let db = up(site, &two_line_example())?;
    until("the port is open", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    for flags in ["", "--dns-opt ndots:5", "--dns $RESOLVER", "--dns-opt use-vc"] {
        gives(site, &format!("{RUN} {flags} nginx getent hosts db {}", OUTSIDE.0), &db)?;
    }
    gives(site, &format!("{DIG} {} | wc -l", LARGE.0), &LARGE.1.to_string())?;
    gives(site, &format!("{RUN} --link shop-web-1:linked nginx getent hosts linked"), "linked")?;
    gives(site, "docker run --rm --network container:shop-web-1 nginx getent hosts db", &db)?;
    wait_reported(site.engine(0)?, "problems", &[])?;
    wait_reported(site.engine(0)?, "notes", &[])?;

    site.sh(1, "docker run -d --name cache --network shop_default redis")?;
    site.sh(0, "docker network create own; docker network connect own shop-web-1")?;
    site.prints(0, &format!("{LOOKUP} cache"), &site.address(1, "cache")?)?;
    site.sh(0, "docker run -d --name cache --network own redis")?;
    site.prints(0, &format!("{LOOKUP} cache"), &site.address(0, "cache")?)?;

    site.sh(0, "docker compose up -d --force-recreate web")?;
    site.prints(0, &format!("{DIG} db | wc -l"), "2")?;
    site.reports(0, "the dependency shop/db runs on this host and on h2")
}

/// `explain` has Docker run a client, which therefore has the container's restrictions.
fn client(site: &ComposeLab) -> Result<()> {
    let db = up(site, &two_line_example())?;
    gives(
        site,
        "overlay explain web -- sh -c 'echo PING | timeout 1 nc db 6379; true'",
        &format!("db: {db}"),
    )?;
    gives(site, "! overlay explain --wait 4s web -- nc dc 6379", "cannot resolve dc")?;
    gives(site, "! overlay explain web -- nc localhost 6379", "is the container itself")?;
    gives(site, "! overlay explain web -- no-such-client", "cannot be executed")?;
    site.sh(0, "docker run -d --name strict --network shop_default --user 1234 --cap-drop ALL --entrypoint sleep nginx 600")?;
    site.prints(0, "overlay explain -o json strict -- busybox grep Uid /proc/self/status", r"Uid:\t1234")?;
    gives(site, "! overlay explain --wait 3s strict -- sleep 77", "was stopped")?;
    site.prints(0, "docker exec strict busybox pidof sleep | wc -w", "1")
}

fn projects(site: &ComposeLab) -> Result<()> {
    let db = up(site, &two_line_example().replace("overlay.allow-from", "unused"))?;
    site.sh(1, "docker compose -p staging up -d --no-deps web")?;
    for command in ["getent hosts db".to_owned(), format!("busybox ping -c1 -W1 {db}")] {
        site.sh(0, &format!("docker exec shop-web-1 {command}")).context("control")?;
        ensure!(
            site.sh(1, &format!("docker exec staging-web-1 {command}")).is_err(),
            "staging can {command}"
        );
    }
    Ok(())
}

/// Each host removes the network before it has learned of the other host's removal.
fn removal(site: &ComposeLab) -> Result<()> {
    up(site, &two_line_example().replace("overlay.allow-from", "unused"))?;
    let on_both = |script| {
        map_parallel(&[0, 1], 2, |host| site.sh(*host, script)).into_iter().collect::<Result<Vec<_>>>()
    };
    on_both("docker compose rm -sf")?;
    gives(site, "overlay network list", "shop")?;
    let gossip = |action| format!("iptables {action} INPUT -i eth0 -p udp -j DROP");
    let script =
        format!("{}; sleep 0.3; docker network rm shop_default; sleep 0.3; {}", gossip("-I"), gossip("-D"));
    on_both(&script)?;
    site.prints(0, "overlay network list -q | grep -c shop || true", "0")
}

fn egress_policy(site: &ComposeLab) -> Result<()> {
    let db = up(site, &two_line_example())?;
    for (name, rule, flags) in
        [("allowed", "outside 53/udp", ""), ("denied", "none", ""), ("own-denied", "none", "--dns $RESOLVER")]
    {
        let flags = format!("-l overlay.allow-to='{rule}' {flags}");
        gives(
            site,
            &format!("{RUN} {flags} nginx sh -c 'getent hosts db; timeout 2 getent hosts {name}; true'"),
            &db,
        )?;
        ensure!(
            site.upstream.has_seen(name) == (name == "allowed"),
            "the resolver's log is wrong about {name}"
        );
    }
    Ok(())
}

fn dual_stack(site: &ComposeLab) -> Result<()> {
    up(site, &two_line_example().replace("default: {", "default: { enable_ipv6: true,"))?;
    site.prints(1, "docker exec shop-db-1 busybox ping -6 -c1 -W1 web", "from fd")
}

/// The flags of each kind of network that gets its IPv4 subnet from the driver.
const WITHOUT_SUBNET: [&str; 3] = ["", "--ipv6", "--ipam-opt network=auto"];

/// Checks the beginning of a container's address in each kind of network without a subnet.
fn has_addresses_in(site: &ComposeLab, prefix: &str) -> Result<()> {
    for flags in WITHOUT_SUBNET {
        site.sh(
            0,
            &format!("docker network create -d overlay-ebpf --ipam-driver overlay-ebpf {flags} auto"),
        )?;
        gives(
            site,
            "docker run --rm --network auto nginx busybox ip -4 address show eth0",
            &format!("inet {prefix}"),
        )
        .with_context(|| format!("with the flags {flags:?}"))?;
        site.clear()?;
    }
    Ok(())
}

/// A VPN routes our first pool.
fn host_routes(site: &ComposeLab) -> Result<()> {
    site.sh(0, "ip route add unreachable 10.192.0.0/11 table 52")?;
    let result = has_addresses_in(site, "172.16.");
    site.sh(0, "ip route flush table 52").and(result)
}

fn address_pools(site: &ComposeLab) -> Result<()> {
    site.restart_engine(0, &["--default-address-pool=base=10.77.0.0/16,size=24"])?;
    let result = has_addresses_in(site, "10.77.");
    site.restart_engine(0, &[]).and(result)
}

/// One service trusts only the range of Docker's bridges. Each host may be the first to start the project.
fn dockers_range(site: &ComposeLab) -> Result<()> {
    let file =
        two_line_example().replace("image: redis", "image: redis\n    environment: [TRUSTED=172.16.0.0/12]");
    for file in [file.replace("default: {", "default: { enable_ipv6: true,"), file.clone()] {
        let db = up(site, &file)?;
        ensure!(db.starts_with("172.16."), "{db}");
        until("the port is open", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
        wait_reported(site.engine(1)?, "notes", &[])?;
        site.clear()?;
    }
    // The host's routes take precedence.
    site.sh(1, "ip route add unreachable 172.16.0.0/16 table 52")?;
    let started = site.sh(1, "docker compose up -d db");
    site.sh(1, "ip route flush table 52").and(started)?;
    site.reports(1, "name Docker's range 172.16.0.0/12, but not the subnet 10.")
}

/// A network with a subnet and options leaves 127.0.0.11 to Docker.
fn missing_dns(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example().replace("    dns: 10.60.0.1\n", ""))?;
    site.sh(1, "docker compose up -d db").and_then(|_| site.sh(0, "docker compose up -d web"))?;
    site.prints(0, "! overlay explain web db:6379", "`dns: 10.60.0.1`")
}

/// The file has a subnet. Every lookup that Docker's resolver could answer keeps its result.
fn subnet(site: &ComposeLab) -> Result<()> {
    let keys = "ipam: { driver: overlay-ebpf, config: [{ subnet: 172.22.1.0/24 }] }";
    let db = up(site, &two_line_example().replace("ipam: { driver: overlay-ebpf }", keys))?;
    ensure!(db.starts_with("172.22.1."), "{db}");
    until("the port is open", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    gives(site, &format!("{LOOKUP} {}", OUTSIDE.0), OUTSIDE.1)?;
    wait_reported(site.engine(0)?, "problems", &[])?;
    gives(site, &format!("{RUN} nginx getent hosts db"), &db)?;

    site.sh(0, "docker compose up -d")?;
    let local = site.address(0, "shop-db-1")?;
    site.prints(0, &format!("echo only $({DIG} db)."), &format!("only {local}."))?;
    site.sh(0, "docker compose down; docker compose -p staging up -d --no-deps web")?;
    ensure!(site.sh(0, "docker exec staging-web-1 getent hosts db").is_err(), "staging resolves production");
    Ok(())
}

/// With `publish`, a network that has a subnet gives a container one interface, as a bridge does.
fn one_interface(site: &ComposeLab) -> Result<()> {
    let keys = "ipam: { driver: overlay-ebpf, config: [{ subnet: 172.22.1.0/24 }] }, driver_opts: { publish: 'true' }";
    let db = up(site, &two_line_example().replace("ipam: { driver: overlay-ebpf }", keys))?;
    until("the port is open", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    gives(site, &format!("{LOOKUP} db"), &db)?;
    site.prints(0, "docker exec shop-web-1 busybox ip route", "default via 172.22.1.1 dev eth0")
}

/// The overrides of the README and of the guide leave out each kind of service.
fn placement(site: &ComposeLab) -> Result<()> {
    let others = "services:
  worker: { image: nginx, network_mode: 'service:db' }
  pool: { image: nginx, deploy: { replicas: 2 } }
  scaled: { image: nginx, scale: 2 }
  named: { image: nginx, container_name: named }
  monitor: { image: redis, network_mode: host }
";
    let [_, commands] = blocks(&section(&page("README.md"), "### Docker Compose"));
    let settings = commands.split_once("{ db: ").and_then(|(_, rest)| rest.split_once(" }'"));
    let (settings, _) = settings.context("the README does not leave out `db`")?;
    let [guide] = blocks(&section(&page("docs/guides/docker.md"), "## Place services"));
    let readme =
        format!("x-elsewhere: &elsewhere {settings}\nservices:\n  db: *elsewhere\n  worker: *elsewhere");
    site.write_compose(&two_line_example().replace("services:\n", others))?;
    site.sh(1, "docker compose up -d db worker pool")?;
    for start in [readme, guide] {
        let rest = ["pool", "scaled", "named", "monitor"].map(|name| format!("\n  {name}: *elsewhere"));
        fs::write(
            site.engine(0)?.path("/run/work/placed.yaml"),
            start.trim_end().to_owned() + &rest.concat(),
        )?;
        site.sh(0, "docker compose -f compose.yaml -f placed.yaml up -d").context(start)?;
        gives(site, "echo only $(docker ps --format '{{.Names}}').", "only shop-web-1.")?;
    }
    site.prints(0, &format!("{DIG} pool | wc -l"), "2")
}

/// Compose gives the first replica on each host the same name. Peer discovery needs a PTR record that leads back to one replica.
fn replicas(site: &ComposeLab) -> Result<()> {
    up(site, &two_line_example())?;
    site.sh(0, "docker compose up -d --no-deps db")?;
    site.prints(0, &format!("{DIG} shop-db-1 | wc -l"), "2")?;
    for host in [0, 1] {
        let address = site.address(host, "shop-db-1")?;
        gives(site, &format!("echo only $({DIG} $({DIG} -x {address}))."), &format!("only {address}."))?;
    }
    gives(site, &format!("{DIG} -x {}", site.address(0, "shop-web-1")?), "shop-web-1.")
}

/// Kerberos and Hadoop need the PTR record to equal the hostname, so their files name the network after the domain.
fn reverse_names(site: &ComposeLab) -> Result<()> {
    let subnet_only = format!("{CREATE} --subnet 10.21.0.0/16");
    for (create, host) in [("docker network create", 0), (CREATE, 1), (&subnet_only, 1)] {
        for name in ["example.test", "shop_default"] {
            [0, 1].into_iter().try_for_each(|host| site.sh(host, &format!("{create} {name}")).map(drop))?;
            site.sh(0, &format!("docker run -d --name shop-web-1 --network {name} nginx"))?;
            site.sh(host, &format!("docker run -d --name hdfs --network {name} nginx"))?;
            let address = site.address(host, "hdfs")?;
            let both_ways = format!("name=$({DIG} -x {address}); echo $name $({DIG} $name)");
            site.prints(0, &both_ways, &format!("hdfs.{name}. {address}")).context(create.to_owned())?;
            site.clear()?;
        }
    }
    Ok(())
}

fn outages(site: &ComposeLab) -> Result<()> {
    let db = up(site, &two_line_example())?;
    let hosts = &site.hosts;
    let lookups = format!(
        "while [ ! -e /stop ]; do getent hosts db {} > /dev/null; echo $?; sleep 0.02; done > /codes",
        OUTSIDE.0
    );
    site.sh(0, &format!("docker exec -d shop-web-1 sh -c '{lookups}'"))?;
    hosts.stop_driver(0).and_then(|()| hosts.stop_agent(0))?;
    gives(site, &format!("{DIG} +tcp {}", OUTSIDE.0), OUTSIDE.1)?;
    // The server executes the program of a new agent.
    site.sh(0, &format!("cp $OVERLAY /var/lib/next; setsid -f sh -c 'echo $$ > next.pid; exec /var/lib/next agent --config {CONFIG}' > next.log 2>&1"))?;
    site.prints(0, &format!("readlink /proc/$({SERVER})/exe"), "/var/lib/next")?;
    site.sh(0, "kill $(cat next.pid); while overlay node list; do sleep 0.1; done")?;
    let codes = site.sh(0, "docker exec shop-web-1 sh -c ': > /stop; sleep 0.5; busybox sort -u /codes'")?;
    ensure!(codes.trim() == "0", "a lookup has failed: {codes}");

    site.sh(0, &format!("kill -KILL $({SERVER})"))?;
    site.prints(0, &format!("{LOOKUP} {}", OUTSIDE.0), OUTSIDE.1)?;
    ensure!(site.sh(0, &format!("{LOOKUP} db")).is_err(), "control: Docker's resolver knows the name");
    hosts.start_agent(0).and_then(|()| hosts.start_driver(0))?;
    site.prints(0, &format!("{LOOKUP} db"), &db)?;
    let sockets = format!("$(ls -l /proc/$({SERVER})/fd | grep -c socket:)");
    let before = site.sh(0, &format!("echo {sockets}; docker rm -f shop-web-1 > /dev/null"))?;
    site.prints(0, &format!("echo closed $(({} - {sockets}))", before.trim()), "closed 5")
}

/// The refusal names the flag that the second host lacks.
fn internal_elsewhere(site: &ComposeLab) -> Result<()> {
    let start = |flags: &str| format!("{CREATE} {flags} closed && docker run -d --network closed nginx");
    site.sh(0, &start("--internal"))?;
    site.prints(1, "overlay network list", "closed")?;
    let printed = site.sh(1, &format!("! {{ {}; }} 2>&1", start("")))?;
    ensure!(printed.contains("again with --internal"), "Docker prints {printed:?}");
    site.sh(
        1,
        &format!("docker ps -aq | xargs -r docker rm; docker network rm closed; {}", start("--internal")),
    )
    .map(drop)
}

//! Runs a generated Compose project on Docker's bridge on one host, and on our driver across two. After each command, the
//! same containers must respond at the same names and ports, and see the same kind of source address. So must they for a
//! client that resolves each name only once, as nginx does, for a client on the container's host, and for a container that connects
//! to a published port at its own host.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    Random,
    docker::{CONVERGE_TIMEOUT, StopSignal},
    figure, first_seed, full, map_parallel, until,
};
use serde_json::{Value, json};

use super::{ComposeLab, udp_pair::UdpPair};
use crate::{cli::is_ours, standalone::DRIVER};

const SERVICES: [&str; 3] = ["s0", "s1", "s2"];
const NETWORKS: [&str; 2] = ["back", "front"];
const ICC: &str = "com.docker.network.bridge.enable_icc";
const COMMANDS: [&str; 8] = ["restart", "recreate", "stop", "scale", "run", "build", "down", "reboot"];
/// Prints what responds at each name. The container's own addresses are replaced.
const PROBE: &str = r#"own=$(busybox ip -o -4 address | busybox awk -F '[ /]+' '{ printf "s/ %s$/ itself/;", $4 }')
for name; do echo "$name: $(timeout 2 wget -qO- http://$name 2> /dev/null)" & done | busybox sed "$own""#;
/// Prints what responds at the address that each name had at its first lookup. `/resolved` has those addresses.
const CACHING_PROBE: &str = r#"busybox mkdir -p /resolved
for name in s0 s1; do {
    [ -s /resolved/$name ] || timeout 2 getent ahostsv4 $name | busybox awk 'NR == 1 { print $1 }' > /resolved/$name
    echo "cached $name: $(timeout 2 wget -qO- http://$(busybox cat /resolved/$name) 2> /dev/null | busybox cut -d' ' -f1)"
} & done"#;
/// Prints a container's address in each network, and what responds there to the host. Our internal networks are closed to the host.
const HOST_PROBE: &str = r#"for network in back front; do {
    [ "$(docker network inspect -f '{{.Internal}}' $1_$network 2> /dev/null)" = false ] || exit 0
    address=$(docker inspect -f "{{with .NetworkSettings.Networks.$1_$network}}{{.IPAddress}}{{end}}" $1-$2-1)
    [ -z "$address" ] || echo "$address,from the host in $network: $(timeout 2 busybox wget -qO- http://$address | cut -d' ' -f1)"
} & done
wait"#;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Bridge,
    Ours,
}

impl Side {
    const BOTH: [Self; 2] = [Self::Bridge, Self::Ours];

    const fn project(self) -> &'static str {
        ["bridge", "ours"][self as usize]
    }

    const fn host(self, service: usize) -> usize {
        self as usize * (service % 2)
    }

    const fn port(self, service: usize) -> u16 {
        8000 + 100 * self as u16 + service as u16
    }

    fn address(self, network: usize, last: usize) -> String {
        format!("10.{}.{network}.{last}", 70 + self as u8)
    }

    fn compose(self, site: &ComposeLab, host: usize, line: &str) -> Result<()> {
        site.sh(host, &format!("DOCKER_BUILDKIT=0 docker compose -f {}.json {line}", self.project()))
            .map(drop)
    }

    fn up(self, site: &ComposeLab) -> Result<()> {
        SERVICES
            .iter()
            .enumerate()
            .try_for_each(|(index, name)| self.compose(site, self.host(index), &format!("up -d {name}")))
    }

    fn file(self, seed: u64) -> Value {
        let (mut random, mut file) = (Random::new(seed), json!({ "name": self.project() }));
        // The other files have the two-line form.
        let has_subnets = seed.is_multiple_of(2);
        let mut chance = |one_in| random.below(one_in) == 0;
        for (index, name) in NETWORKS.into_iter().enumerate() {
            let is_internal = index == 0 && chance(2);
            let config = json!({ "subnet": self.address(index, 0) + "/24", "ip_range": self.address(index, 0) + "/25", "gateway": self.address(index, 1) });
            let mut network = json!({ "internal": is_internal });
            if has_subnets {
                network["ipam"]["config"] = json!([config]);
            }
            for (key, value) in [
                ("bridge.host_binding_ipv4", "127.0.0.1"),
                ("bridge.enable_icc", "false"),
                ("driver.mtu", "1300"),
            ] {
                if chance(4) {
                    network["driver_opts"][format!("com.docker.network.{key}")] = value.into();
                }
            }
            if self == Self::Ours {
                (network["driver"], network["ipam"]["driver"]) = (DRIVER.into(), DRIVER.into());
            }
            if self == Self::Ours && has_subnets {
                for (key, value) in
                    [("network", name), ("dns", "true"), ("publish", &(!is_internal).to_string())]
                {
                    network["driver_opts"][key] = value.into();
                }
            }
            file["networks"][name] = network;
        }
        for (index, name) in SERVICES.into_iter().enumerate() {
            let mut service =
                json!({ "build": ".", "hostname": format!("host-{name}"), "restart": "always" });
            let joined = if chance(3) { vec![0, 1] } else { vec![usize::from(chance(2))] };
            // The last service is scaled, so it has nothing that only one container can have.
            let is_single = index + 1 < SERVICES.len();
            for network in &joined {
                let mut own = json!({ "aliases": [format!("{name}-{}", NETWORKS[*network])] });
                if is_single && chance(3) && has_subnets {
                    own["ipv4_address"] = self.address(*network, 200 + index).into();
                }
                service["networks"][NETWORKS[*network]] = own;
            }
            if is_single && !chance(4) {
                let address = if chance(4) { "127.0.0.1:" } else { "" };
                service["ports"] = json!([format!("{address}{}:80", self.port(index))]);
            }
            if self == Self::Ours && has_subnets {
                // Our server prefers the network in which it is asked, and Docker's one that is not internal.
                let is_internal =
                    |network: &&usize| file["networks"][NETWORKS[**network]]["internal"] == true;
                service["dns"] = self.address(*joined.iter().min_by_key(is_internal).expect("one"), 1).into();
            }
            file["services"][name] = service;
        }
        file
    }

    fn observe(self, site: &ComposeLab, file: &Value) -> Result<BTreeSet<String>> {
        let names = SERVICES.map(|name| format!("{name} host-{name} {name}-back {name}-front")).join(" ");
        let of_service = |&index: &usize| {
            let (host, port, name) = (self.host(index), self.port(index), SERVICES[index]);
            let inside =
                site.sh(host, &format!("docker exec -i {}-{name}-1 sh -s {names} < probe", self.project()));
            // Docker's proxy and our DNAT give this client different addresses of the host.
            let local = site
                .sh(host, &format!("timeout 2 busybox wget -qO- http://127.0.0.1:{port} | cut -d' ' -f1"))?;
            let external = site.fetch(host, port).unwrap_or_default();
            let direct = self.host_probe(site, host, name)?;
            let (inside, ports) = (inside.unwrap_or_default(), self.port_probe(site, file, index)?);
            let all = format!("{inside}\nloopback: {local}\nexternal: {external}\n{direct}\n{ports}");
            Ok(all.lines().map(|line| format!("{name} {}", line.trim())).collect::<Vec<_>>())
        };
        let lines =
            map_parallel(&[0, 1, 2], SERVICES.len(), of_service).into_iter().collect::<Result<Vec<_>>>()?;
        Ok(lines.into_iter().flatten().collect())
    }

    /// What responds to a service at its own host, at the ports of the services that are in all of its networks.
    fn port_probe(self, site: &ComposeLab, file: &Value, client: usize) -> Result<String> {
        let is_in =
            |service: usize, network| file["services"][SERVICES[service]]["networks"].get(network).is_some();
        // A bridge lets `docker-proxy` relay between containers that must not reach each other.
        let is_open = |network| file["networks"][network]["driver_opts"].get(ICC).is_none();
        let is_reached = |server: &usize| {
            *server != client
                && NETWORKS.into_iter().all(|it| !is_in(client, it) || is_in(*server, it) && is_open(it))
        };
        let (host, container) = (self.host(client), format!("{}-{}-1", self.project(), SERVICES[client]));
        let probe = |server| {
            let fetch = format!(
                "docker exec {container} timeout 2 wget -qO- http://172.17.0.1:{}",
                self.port(server)
            );
            Ok(format!("port of s{server}: {}\n", site.sh(host, &format!("{fetch} | cut -d' ' -f1"))?))
        };
        (0..SERVICES.len()).filter(is_reached).map(probe).collect()
    }

    /// What responds to the host at each address of a service's container, over TCP and UDP.
    fn host_probe(self, site: &ComposeLab, host: usize, name: &str) -> Result<String> {
        let printed = site.sh(host, &format!("bash host-probe {} {name}", self.project()))?;
        let mut lines = Vec::new();
        for (address, response) in printed.lines().filter_map(|line| line.split_once(',')) {
            // Docker 29 prints "invalid IP" for a stopped container.
            let Ok(address) = address.parse() else { continue };
            let sockets = UdpPair::open(site, host, &format!("{}-{name}-1", self.project()))?;
            lines.push(format!("{response}, UDP: {}", sockets.exchange(address).is_ok()));
        }
        Ok(lines.join("\n"))
    }

    /// Makes the caching clients resolve their names again.
    fn forget_addresses(self, site: &ComposeLab) {
        for (index, name) in SERVICES.into_iter().enumerate() {
            let script = format!("docker exec {}-{name}-1 busybox rm -rf /resolved", self.project());
            let _may_be_stopped = site.sh(self.host(index), &script);
        }
    }

    fn apply(self, site: &ComposeLab, command: &str, service: usize) -> Result<()> {
        let (host, name) = (self.host(service), SERVICES[service]);
        match command {
            "recreate" => self.compose(site, host, &format!("up -d --force-recreate {name}")),
            "scale" => self.compose(site, self.host(2), "up -d --scale s2=2 s2"),
            "run" => self.compose(site, self.host(2), "run --rm s2 busybox true"),
            "build" => {
                self.compose(site, host, &format!("build --no-cache {name}")).and_then(|()| self.up(site))
            }
            "down" => [0, 1]
                .into_iter()
                .try_for_each(|host| self.compose(site, host, "down"))
                .and_then(|()| self.up(site)),
            // Both hosts reboot once, for both projects.
            "reboot" if self == Self::Ours => [0, 1].into_iter().try_for_each(|host| reboot(site, host)),
            "reboot" => Ok(()),
            "up" => self.up(site),
            _ => self.compose(site, host, &format!("{command} {name}")),
        }
    }
}

fn reboot(site: &ComposeLab, host: usize) -> Result<()> {
    let (engine, hosts) = (site.engine(host)?, &site.hosts);
    engine.stop(StopSignal::Term)?;
    hosts.stop_driver(host).and_then(|()| hosts.stop_agent(host))?;
    hosts.start_agent(host).and_then(|()| hosts.start_driver(host))?;
    engine.start_with(&[]).and_then(|()| engine.wait())
}

/// Returns the number of responses, once both projects give the same ones.
fn compare(site: &ComposeLab, file: &Value, command: &str) -> Result<usize> {
    until("both projects behave alike", CONVERGE_TIMEOUT, || {
        let observe = |side: &Side| {
            // After any other command, the bridge may give a container another address too.
            if !matches!(command, "restart" | "recreate") {
                side.forget_addresses(site);
            }
            side.observe(site, file)
        };
        let seen = map_parallel(&Side::BOTH, 2, observe).into_iter().collect::<Result<Vec<_>>>()?;
        let only = |one: usize| seen[one].difference(&seen[1 - one]).collect::<Vec<_>>();
        ensure!(seen[0] == seen[1], "the bridge has {:?}, and overlay {:?}", only(0), only(1));
        Ok(seen[0].iter().filter(|line| line.contains(": host-")).count())
    })
}

#[test]
fn a_project_behaves_as_on_dockers_bridge() -> Result<()> {
    if !is_ours("plain::bridge::a_project_behaves_as_on_dockers_bridge") {
        return Ok(());
    }
    let (site, mut responses) = (ComposeLab::up("bridged")?, 0);
    for seed in (first_seed()..).take(if full() { 10 } else { 2 }) {
        for engine in &site.hosts.lab.engines {
            let dir = engine.path("/run/work");
            fs::write(dir.join("probe"), format!("{CACHING_PROBE}\n{PROBE}\nwait"))?;
            fs::write(dir.join("host-probe"), HOST_PROBE)?;
            fs::write(dir.join("Dockerfile"), "FROM nginx\nLABEL built=true\n")?;
            for side in Side::BOTH {
                fs::write(dir.join(format!("{}.json", side.project())), side.file(seed).to_string())?;
            }
        }
        let commands =
            COMMANDS.into_iter().cycle().skip((4 * seed + seed / 3) as usize % COMMANDS.len()).take(4);
        for (step, command) in ["up"].into_iter().chain(commands).enumerate() {
            // The caching clients ask for the services that are never scaled.
            let cached = ["recreate", "restart"].into_iter().position(|other| other == command);
            let service = cached.unwrap_or((step + seed as usize / 2) % SERVICES.len());
            let applied = Side::BOTH.into_iter().try_for_each(|side| side.apply(&site, command, service));
            let compared = applied.and_then(|()| compare(&site, &Side::Bridge.file(seed), command));
            responses += compared
                .with_context(|| format!("seed {seed}, after {command}: {}", Side::Ours.file(seed)))?;
        }
        site.clear()?;
    }
    figure("bridge", "equal responses", responses);
    ensure!(responses > 0, "control: nothing has responded");
    Ok(())
}

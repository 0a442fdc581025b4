//! The host connects to each address of a container that is in several networks, as it does on Docker's bridges.

use anyhow::{Context as _, Result, ensure};

use super::{ComposeLab, run_cases};

const CREATE: &str = "docker network create -d overlay-ebpf --ipam-driver overlay-ebpf";
/// Runs a command in the namespace of the container `app`.
const INSIDE: &str = "nsenter -n -t $(docker inspect -f '{{.State.Pid}}' app)";

#[test]
fn the_host_reaches_a_container_in_each_network() -> Result<()> {
    run_cases(
        "several",
        &[
            ("default_route_moves", default_route_moves),
            ("dual_stack", dual_stack),
            ("beside_a_bridge", beside_a_bridge),
            ("own_default_route", own_default_route),
        ],
    )
}

/// Creates two networks with these flags, and starts `app` in both. Docker's default route uses the network `b`.
fn start(site: &ComposeLab, flags: &str) -> Result<()> {
    let run = "docker run -d --name app --network b busybox:test sh -c 'echo hello > /index.html; exec httpd -f -p 80 -h /'";
    site.sh(0, &format!("{CREATE} {flags} b; {CREATE} {flags} c; {run}; docker network connect c app"))
        .map(drop)
}

/// Waits until the server responds at an address of `app`. `field` is the address in the output of `docker inspect`.
fn responds(site: &ComposeLab, field: &str) -> Result<()> {
    let address =
        site.sh(0, &format!("docker inspect -f '{{{{.NetworkSettings.Networks.{field}}}}}' app"))?;
    let host = if address.contains(':') { format!("[{address}]") } else { address };
    site.prints(0, &format!("timeout 2 busybox wget -qO- http://{host}/"), "hello").context(field.to_owned())
}

fn default_route_moves(site: &ComposeLab) -> Result<()> {
    start(site, "")?;
    let all = || ["a.IPAddress", "b.IPAddress", "c.IPAddress"].iter().try_for_each(|it| responds(site, it));
    site.sh(0, &format!("{CREATE} --subnet 10.63.0.0/24 -o network=named -o publish a"))?;
    for command in [
        "docker network connect a app",
        "docker network disconnect c app; docker network connect c app",
        "docker restart -t 0 app",
    ] {
        site.sh(0, command).and_then(|_| all()).context(command)?;
    }
    // A container in one network needs no rule.
    site.prints(0, &format!("{INSIDE} ip rule"), "31998:").context("control")?;
    site.sh(0, "docker network disconnect a app; docker network disconnect b app")?;
    site.prints(0, &format!("echo rules=$({INSIDE} ip rule | grep -c 31998:)"), "rules=0")?;
    responds(site, "c.IPAddress")
}

fn dual_stack(site: &ComposeLab) -> Result<()> {
    site.sh(0, "ip address add fd77::1/64 dev eth0 nodad")?;
    start(site, "--ipv6")?;
    ["b.IPAddress", "c.IPAddress", "b.GlobalIPv6Address", "c.GlobalIPv6Address"]
        .iter()
        .try_for_each(|field| responds(site, field))
}

/// The reply would reach the host through the bridge, where a strict reverse path filter drops it.
fn beside_a_bridge(site: &ComposeLab) -> Result<()> {
    start(site, "")?;
    let bridge = "docker network create -o com.docker.network.bridge.name=strict a";
    site.sh(0, &format!("{bridge}; echo 1 > /proc/sys/net/ipv4/conf/strict/rp_filter"))?;
    site.sh(0, "docker network disconnect b app; docker network connect a app")?;
    ["a.IPAddress", "c.IPAddress"].iter().try_for_each(|field| responds(site, field))
}

/// A container that routes through a VPN container must not get a path around it.
fn own_default_route(site: &ComposeLab) -> Result<()> {
    start(site, "")?;
    responds(site, "c.IPAddress")?;
    let vpn =
        site.sh(0, "docker run -d --name vpn --network c nginx").and_then(|_| site.address(0, "vpn"))?;
    let own = "$(docker inspect -f '{{.NetworkSettings.Networks.c.IPAddress}}' app)";
    let route = site.sh(
        0,
        &format!("{INSIDE} ip route replace default via {vpn}; {INSIDE} ip route get 192.0.2.1 from {own}"),
    )?;
    ensure!(route.contains(&format!("via {vpn} ")), "{route}");
    responds(site, "c.IPAddress")
}

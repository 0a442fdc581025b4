//! A set-up that works gets no note, and its broken control gets a note or an explanation.

use std::{net::UdpSocket, thread::sleep, time::Duration};

use anyhow::{Context as _, Result};
use overlay_lab::{Receive as _, docker::CONVERGE_TIMEOUT, inside, until};

use super::{ComposeLab, example, published::CREATE, redirects, run_cases};
use crate::cli::wait_reported;

const SOCKET: &str = "-v /run/docker.sock:/run/docker.sock";
/// The driver reviews a change in this time.
pub(super) const REVIEW_TIME: Duration = Duration::from_secs(2);

#[test]
fn only_a_difference_that_matters_is_noted() -> Result<()> {
    run_cases(
        "notes",
        &[
            ("internal", internal),
            ("traefik", traefik),
            ("unrelated_client", unrelated_client),
            ("remote_proxy", remote_proxy),
            ("trusted_range", trusted_range),
            ("large_mtu", large_mtu),
            ("vpn", vpn),
            ("router", router),
            ("dhcp_server", dhcp_server),
            ("published_dhcp_server", published_dhcp_server),
            ("host_client", host_client),
            ("vpn_server", vpn_server),
            ("twins", twins),
            ("redirect_rule", redirects::reaches_the_host),
        ],
    )
}

pub(super) fn has_no_notes(site: &ComposeLab) -> Result<()> {
    sleep(REVIEW_TIME);
    wait_reported(site.engine(0)?, "notes", &[])
}

fn internal(site: &ComposeLab) -> Result<()> {
    site.hosts.network_create(0, "closed", "10.61.0.0/24", &["--internal"])?;
    site.sh(0, "docker run -d --network closed nginx")?;
    has_no_notes(site)?;
    site.sh(0, &format!("docker run -d --network host {SOCKET} redis"))?;
    site.reports(0, "this host reaches no containers")
}

fn traefik(site: &ComposeLab) -> Result<()> {
    site.hosts.network_create(0, "proxy", "10.61.0.0/24", &["-o", "publish"])?;
    let run = |flags| site.sh(0, &format!("docker run -d --network proxy --expose 80 {flags} nginx"));
    run(SOCKET)?;
    run("-l traefik.http.services.web.loadbalancer.server.port=80")?;
    run("--name unrouted")?;
    has_no_notes(site)?;
    run("--name routed -l traefik.enable=true")?;
    site.reports(0, r#"see no ports of \"routed\"""#)
}

/// A client of Docker's API misses the ports only of the containers that it reaches.
fn unrelated_client(site: &ComposeLab) -> Result<()> {
    site.sh(0, &format!("{CREATE} shop; docker run -d --name web --network shop --expose 80 nginx"))?;
    site.sh(0, &format!("{CREATE} tools; docker run -d --name client --network tools {SOCKET} redis"))?;
    has_no_notes(site)?;
    site.sh(0, "docker network connect shop client")?;
    site.reports(0, r#"see no ports of \"web\"""#)
}

/// Docker's API hides a backend from a proxy on another host.
fn remote_proxy(site: &ComposeLab) -> Result<()> {
    let run = |host, flags: &str| site.sh(host, &format!("docker run -d --network proxy {flags}"));
    [0, 1].into_iter().try_for_each(|host| site.sh(host, &format!("{CREATE} proxy")).map(drop))?;
    // An updater is a client of the API too, but it is no proxy.
    run(0, &format!("--expose 8080 {SOCKET} redis"))?;
    for (proxy, image, flag) in [
        ("Traefik", "library/traefik:v3", "-l traefik.http.services.web.loadbalancer.server.port=80"),
        ("nginx-proxy", "nginxproxy/docker-gen", "-e VIRTUAL_HOST=shop.test"),
        ("Caddy", "localhost:5000/caddy-docker-proxy", "-l caddy_0=shop.test"),
    ] {
        run(0, &format!("--name web --expose 80 {flag} nginx"))?;
        has_no_notes(site)?;
        let built = format!("--name proxy --expose 80 {SOCKET} nginx");
        run(1, &built)?;
        site.sh(0, &format!("docker tag nginx {image}"))?;
        for local in [
            built,
            format!("--name proxy {image}"),
            format!("--name proxy -l com.docker.compose.service={proxy} nginx"),
        ] {
            site.reports(0, &format!(r#"{proxy} does not run on this host, and cannot discover \"web\""#))?;
            run(0, &local)?;
            has_no_notes(site)?;
            site.sh(0, "docker rm -f proxy")?;
        }
        site.sh(1, "docker rm -f proxy")?;
        site.sh(0, "docker rm -f web")?;
    }
    Ok(())
}

/// The range of Docker's bridges lacks the subnet that the driver chooses.
fn trusted_range(site: &ComposeLab) -> Result<()> {
    site.sh(0, &format!("{CREATE} shop; {CREATE} --subnet 10.61.0.0/24 -o publish own; docker network create --subnet 172.25.0.0/24 other"))?;
    for flags in [
        "shop -e HOSTS=172.17.0.1,172.25.0.1,172.31.0.7,172.20.4.7",
        "shop -e TRUSTED=172.16.0.0/12,10.0.0.0/8",
        "shop -e LAN=192.168.0.0/16",
        "own -e TRUSTED=172.16.0.0/12",
    ] {
        site.sh(0, &format!("docker run -d --network {flags} nginx"))?;
    }
    for (settings, range) in [
        ("-e 'TRUSTED=::1 172.16.0.0/12' nginx", "172.16.0.0/12"),
        ("nginx sh -c 'sleep 600' --trusted=172.16.0.0/12", "172.16.0.0/12"),
        ("-e TRUSTED=172.19.0.1 nginx", "172.19.0.1/32"),
        ("-e TRUSTED=172.30.0.1/16 nginx", "172.30.0.1/16"),
    ] {
        has_no_notes(site)?;
        site.sh(0, &format!("docker run -d --name web --network shop {settings}"))?;
        site.reports(0, &format!(r#"\"web\" name Docker's range {range}, but not the subnet 10."#))?;
        site.sh(0, "docker rm -f web")?;
    }
    Ok(())
}

/// A file sets the bridge's default MTU, which the underlay does not allow. No note contradicts the remedy.
fn large_mtu(site: &ComposeLab) -> Result<()> {
    site.sh(
        0,
        &format!("{CREATE} -o com.docker.network.driver.mtu=1500 shop; docker run -d --network shop nginx"),
    )?;
    site.reports(0, "overlay network update shop --mtu 1450")?;
    site.sh(0, "overlay network update shop --mtu 1450")?;
    wait_reported(site.engine(0)?, "problems", &[])?;
    has_no_notes(site)
}

fn vpn(site: &ComposeLab) -> Result<()> {
    site.hosts.network_create(0, "vpn", "10.61.0.0/24", &["-o", "publish"])?;
    site.sh(
        0,
        "docker run -d --name vpn --network vpn --cap-add NET_ADMIN --sysctl net.ipv4.ip_forward=1 nginx",
    )?;
    site.sh(
        0,
        "docker exec vpn busybox ping -c1 10.61.0.1; docker exec vpn busybox ip address add 10.8.0.2 dev lo",
    )?;
    has_no_notes(site)?;
    site.sh(0, "! docker exec vpn busybox ping -c1 -W1 -I 10.8.0.2 10.61.0.1")?;
    site.reports(0, "anti-spoofing drops")
}

/// A container adds an address by itself, without `--sysctl`. Its first packet from that address is an ARP request.
fn router(site: &ComposeLab) -> Result<()> {
    site.hosts.network_create(0, "routed", "10.61.0.0/24", &["-o", "publish"])?;
    let routers: Vec<_> = ["capable", "privileged"].into_iter().zip(site.network_admin_flags()?).collect();
    for (name, flag) in &routers {
        site.sh(0, &format!("docker run -d --name {name} --network routed {flag} nginx"))?;
        site.sh(0, &format!("docker exec {name} busybox ip address add 10.8.0.2 dev lo"))?;
    }
    has_no_notes(site)?;
    for (name, _) in routers {
        site.sh(0, &format!("! docker exec {name} busybox ping -c1 -W1 -I 10.8.0.2 10.61.0.1"))?;
        site.reports(0, &format!(r#"\"{name}\""#))?;
    }
    Ok(())
}

/// A DHCP client's request passes, and a server's reply is dropped.
fn dhcp_server(site: &ComposeLab) -> Result<()> {
    let run = "docker run -d --network leases";
    site.sh(0, &format!("{CREATE} leases; {run} --name server nginx; {run} --name client nginx"))?;
    let send = |from: &str, to: &str, port: u16| {
        let (pid, ip) = (format!("docker inspect -f '{{{{.State.Pid}}}}' {from}"), site.address(0, to)?);
        site.sh(0, &format!("nsenter -n -t $({pid}) bash -c 'echo message > /dev/udp/{ip}/{port}'"))
    };
    send("client", "server", 67)?;
    has_no_notes(site)?;
    send("server", "client", 68)?;
    site.reports(0, "dhcp_dropped")?;
    site.prints(0, "! overlay explain server client:68/udp", "network_mode: host")
}

/// A relay on the LAN reaches a DHCP server at its published port. Both use the port 67.
fn published_dhcp_server(site: &ComposeLab) -> Result<()> {
    for (create, network) in [("docker network create", "control"), (CREATE, "leases")] {
        site.sh(
            0,
            &format!("{create} {network}; docker run -d --name dhcp --network {network} -p 67:67/udp nginx"),
        )?;
        let key = site.sh(0, "docker inspect -f '{{.NetworkSettings.SandboxKey}}' dhcp")?;
        let bind = || {
            let socket = UdpSocket::bind("0.0.0.0:67")?;
            socket.set_read_timeout(Some(REVIEW_TIME)).map(|()| socket)
        };
        let (host, relay) = (site.engine(0)?, site.hosts.lab.underlay.netns.enter(bind)??);
        let server = inside(&host.path(key), bind)??;
        until(&format!("the server in {network} replies"), CONVERGE_TIMEOUT, || {
            relay.send_to(b"discover", (host.address, 67))?;
            server.send_to(b"offer", server.receive_from(&mut [0; 16])?.1)?;
            Ok(relay.receive_from(&mut [0; 16])?)
        })?;
        drop(server);
        site.sh(0, "docker rm -f dhcp")?;
    }
    Ok(())
}

/// In a network with a subnet, the host reaches a remote container only after the note's remedy.
fn host_client(site: &ComposeLab) -> Result<()> {
    for options in ["", "-o publish", "--internal"] {
        for host in [0, 1] {
            site.sh(host, &format!("{CREATE} --subnet 10.61.0.0/24 {options} fixed"))?;
            site.sh(host, &format!("docker run -d --network fixed --ip 10.61.0.1{host} nginx"))?;
        }
        site.sh(0, "timeout 1 busybox wget -qO- http://10.61.0.10 || :")?;
        has_no_notes(site).context(options)?;
        let fetch = "timeout 1 busybox wget -qO- http://10.61.0.11";
        let remedy = "overlay network update net-10-61-0-0-24 --host";
        site.prints(0, &format!("! {fetch} && overlay status"), remedy).context(options)?;
        site.sh(0, remedy)?;
        site.prints(0, fetch, " 10.61.0.").and_then(|()| has_no_notes(site)).context(options)?;
        site.clear()?;
    }
    Ok(())
}

/// Gives the container `server` a client behind `wg0`, and masquerades the client on `$DEVICE`, as wg-easy does on `eth0`.
const VPN_SERVER: &str = r"docker rm -f server client
docker run -d --name server --network $NETWORK --sysctl net.ipv4.ip_forward=1 nginx
docker run -d --name client --network none --cap-add NET_ADMIN nginx
pid() { docker inspect -f '{{.State.Pid}}' $1; }
ip link add wg0 netns $(pid server) type veth peer name wg0 netns $(pid client)
nsenter -n -t $(pid server) sh -ec 'ip address add 10.8.0.1/24 dev wg0; ip link set wg0 up'
nsenter -n -t $(pid server) iptables -t nat -A POSTROUTING -s 10.8.0.0/24 -o $DEVICE -j MASQUERADE
nsenter -n -t $(pid client) sh -ec 'ip address add 10.8.0.2/24 dev wg0; ip link set wg0 up; ip route add default via 10.8.0.1'";

fn vpn_server(site: &ComposeLab) -> Result<()> {
    let ping = "docker exec client busybox ping -c1 -W1 $RESOLVER";
    site.sh(
        0,
        &format!("{CREATE} --subnet 10.61.0.0/24 subnet; {CREATE} --subnet 10.62.0.0/24 -o publish remedy"),
    )?;
    for (network, device) in [("subnet", "eth+"), ("remedy", "eth0")] {
        site.sh(0, &format!("NETWORK={network}; DEVICE={device}; {VPN_SERVER}"))?;
        sleep(REVIEW_TIME);
        site.sh(0, ping)?;
        wait_reported(site.engine(0)?, "notes", &[])?;
    }
    site.sh(0, &format!("NETWORK=subnet; DEVICE=eth0; {VPN_SERVER}"))?;
    site.prints(0, &format!("! {ping} && overlay status"), "publish: \"true\"")?;
    site.sh(0, "docker rm -f server")?;
    has_no_notes(site)
}

fn twins(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example().replace("overlay.allow-from", "unused"))?;
    site.sh(1, "docker compose -p prod up -d web")?;
    site.sh(0, "docker compose -p staging up -d db")?;
    has_no_notes(site)?;
    site.sh(0, "docker compose -p staging up -d web")?;
    site.reports(0, "prod, staging share network")
}

//! The guest with our package and Docker, its router, and a peer that is a host of the lab.
//!
//! | network | options | in the guest | on the peer |
//! |---|---|---|---|
//! | blue | dual-stack | `web` | `client` |
//! | red | `dns`, `publish` | `app`, with a host port | `db` |

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Lab, Netns, interrupt, run, scaled, until};
use overlay_tests::LabBuilder;
use overlay_user::api::types::Status;

use crate::{
    guest::{CURRENT_DEB, Guest, TIMEOUT},
    managers::Daemon,
    router::{EXTERNAL_NAME, Router},
};

/// The addresses of the containers.
pub(crate) const WEB: [&str; 2] = ["10.1.0.10", "fd00:1::10"];
pub(crate) const CLIENT: [&str; 2] = ["10.1.0.200", "fd00:1::200"];
const APP: &str = "10.2.0.10";
pub(crate) const DB: &str = "10.2.0.200";
/// The host port of `app`.
const HOST_PORT: u16 = 8080;
/// The size of the file that the containers serve: many full-size packets.
const FILE_SIZE: usize = 1 << 18;
/// Timeout for a change to take effect. A conflict with dhcpcd takes three minutes to be reported, and to end.
const WAIT_TIMEOUT: Duration = Duration::from_mins(5);
/// Timeout for one step of a download.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

const DRIVER: &str = "-d overlay-ebpf --ipam-driver overlay-ebpf";
/// dockerd waits for the longest stop timeout. If it exits before a container has, it cannot restart that one.
const RUN: &str = "docker run -d --init --restart always --stop-timeout 80";
const SERVER: &str = "server /bin/httpd -f -h /www";

/// The fields are dropped in this order, so the namespaces go last.
pub(crate) struct BootedLab {
    pub(crate) guest: Guest,
    pub(crate) router: Router,
    pub(crate) manager: Daemon,
    pub(crate) lab: Lab,
    /// Whether both networks and their containers exist.
    is_ready: bool,
}

impl BootedLab {
    /// Creates the namespaces and the guest's disk.
    pub(crate) fn new() -> Result<Self> {
        let lab = LabBuilder::bare("booted", 1).gossip().forwarding().build();
        let guest = Guest::new(&lab.underlay)?;
        let router = Router::start(&lab, &guest.dir)?;
        Ok(Self { guest, router, manager: Daemon::Networkd, lab, is_ready: false })
    }

    /// Unless a step has done so, boots the guest and creates both networks with today's package.
    pub(crate) fn set_up(&mut self) -> Result<()> {
        if !self.is_ready {
            ensure!(!self.guest.has_booted(), "the set-up has failed");
            self.start_with_blue(CURRENT_DEB)?;
            self.add_red()?;
        }
        Ok(())
    }

    /// Boots the guest, and creates the cluster and the network blue as the manual does.
    pub(crate) fn start_with_blue(&mut self, package: &str) -> Result<()> {
        self.guest.power_on(&self.lab.underlay.netns)?;
        self.guest.sh(&self.manager.start())?;
        self.guest.sh(&format!("echo nameserver {} > /etc/resolv.conf", Router::address()))?;
        self.guest.sh(&format!("dpkg -i {package}"))?;
        self.wait_for_addresses()?;
        let token = self.guest.sh("overlay cluster init")?;
        self.guest.sh("systemctl enable --now overlay overlay-docker docker")?;
        self.lab.hosts[0].join = Some(token.trim().to_owned());
        self.lab.hosts[0].start_agent()?;
        self.guest.sh(&format!(
            "mkdir -p /tmp/image/{{bin,www}}; cd /tmp/image
             cp /bin/busybox bin; for name in httpd nslookup ping; do ln -s busybox bin/$name; done
             head -c {FILE_SIZE} /dev/urandom > www/file
             tar -c . | docker import - server"
        ))?;
        let subnets = "--subnet 10.1.0.0/24 --ipv6 --subnet fd00:1::/64";
        self.guest.sh(&format!("docker network create {DRIVER} {subnets} -o network=blue blue"))?;
        self.guest
            .sh(&format!("{RUN} --name web --network blue --ip {} --ip6 {} {SERVER}", WEB[0], WEB[1]))?;
        self.add_endpoint("blue", "client", &CLIENT)?;
        self.wait(Self::check_blue)
    }

    pub(crate) fn add_red(&mut self) -> Result<()> {
        let options = "--subnet 10.2.0.0/24 -o network=red -o dns -o publish";
        self.guest.sh(&format!("docker network create {DRIVER} {options} red"))?;
        let options = format!("--network red --ip {APP} --dns 10.2.0.1 -p {HOST_PORT}:80");
        self.guest.sh(&format!("{RUN} --name app {options} {SERVER}"))?;
        self.add_endpoint("red", "db", &[DB])?;
        self.is_ready = true;
        self.wait_working()
    }

    /// Attaches a namespace on the peer.
    fn add_endpoint(&mut self, network: &str, name: &str, ips: &[&str]) -> Result<()> {
        let addresses = ips.iter().map(|ip| ip.parse()).collect::<Result<Vec<IpAddr>, _>>()?;
        self.lab.declare_container(0, network, name, &addresses)?;
        let peer = &self.lab.hosts[0];
        until("the peer has the network", TIMEOUT, || peer.query(&["network", "show", network]))?;
        let mut add = peer.overlay();
        add.args(["endpoint", "add", "--network", network, "--name", name]);
        add.args(ips.iter().flat_map(|ip| ["--ip", ip]));
        run(add.arg("--netns").arg(self.lab.container(name)?.netns.path())).map(drop)
    }

    /// The namespace of the peer's endpoint in blue.
    pub(crate) fn client(&self) -> Result<&Netns> {
        Ok(&self.lab.container("client")?.netns)
    }

    /// The guest's `overlay status`, whether healthy or degraded.
    pub(crate) fn status(&self) -> Result<Status> {
        let output = self.guest.output("overlay status -o json")?;
        serde_json::from_str(&output.stdout).with_context(|| format!("no status: {}", output.stderr))
    }

    /// Waits until a check passes. Ctrl-C ends the wait.
    pub(crate) fn wait<T>(&self, mut check: impl FnMut(&Self) -> Result<T>) -> Result<T> {
        until("a condition in the guest", WAIT_TIMEOUT, || match interrupt::check() {
            Ok(()) => check(self).map(Ok),
            Err(interrupted) => Ok(Err(interrupted)),
        })?
    }

    /// Waits until all kinds of traffic work, and both nodes are healthy.
    pub(crate) fn wait_working(&self) -> Result<()> {
        self.wait(Self::check_blue)?;
        self.wait(|site| download(&site.lab.container("db")?.netns, APP.parse()?, 80))?;
        self.wait(Self::check_host_port)?;
        self.wait(Self::check_egress_and_dns)?;
        self.wait(Self::check_health)
    }

    /// The peer's endpoint downloads from `web`, over both families.
    pub(crate) fn check_blue(&self) -> Result<()> {
        WEB.iter().try_for_each(|ip| download(self.client()?, ip.parse()?, 80))
    }

    /// An external client downloads from `app`.
    pub(crate) fn check_host_port(&self) -> Result<()> {
        download(&self.router.netns, self.router.lease.into(), HOST_PORT)
    }

    /// `app` reaches the router, and resolves the peer's endpoint and an external name.
    fn check_egress_and_dns(&self) -> Result<()> {
        let (router, (name, address)) = (Router::address(), EXTERNAL_NAME);
        let script =
            format!("ping -c 1 {router} && nslookup -type=a db.red.internal && nslookup -type=a {name}");
        let output = self.guest.sh(&format!("docker exec app busybox sh -c '{script}'"))?;
        ensure!(output.contains(DB) && output.contains(address), "{output}");
        Ok(())
    }

    fn check_health(&self) -> Result<()> {
        let status = self.status()?;
        ensure!(status.problems.is_empty(), "the guest reports {:?}", status.problems);
        ensure!(status.node.vteps == [self.router.lease.to_string()], "the VTEP is {:?}", status.node.vteps);
        let peer = self.lab.hosts[0].status()?;
        ensure!(peer["state"] == "healthy", "the peer reports {}", peer["problems"]);
        Ok(())
    }

    /// Fails if one of our units has failed, or systemd has restarted it, since the boot.
    pub(crate) fn check_units(&self) -> Result<()> {
        let servers = self.guest.sh("ps -o unit= -C overlay-dns")?;
        ensure!(servers.trim() == "overlay-dns.service", "DNS servers run in these units: {servers}");
        let log = self.guest.sh("journalctl -b -o cat _PID=1 -u 'overlay*'")?;
        ensure!(log.contains("Started overlay.service"), "the journal lacks the agent's start: {log}");
        ensure!(!log.contains("Failed") && !log.contains("Scheduled restart"), "{log}");
        Ok(())
    }

    /// Saves the journal and the peer's log beside the guest's disk.
    pub(crate) fn save_logs(&self, name: &str) -> Result<()> {
        fs::write(self.guest.dir.join(format!("{name}.peer.log")), self.lab.hosts[0].log())?;
        let journal = self.guest.sh("journalctl -b -o short-monotonic")?;
        Ok(fs::write(self.guest.dir.join(format!("{name}.journal.log")), journal)?)
    }
}

/// Fetches the containers' file over HTTP.
fn download(from: &Netns, ip: IpAddr, port: u16) -> Result<()> {
    let (address, limit) = (SocketAddr::new(ip, port), scaled(TRANSFER_TIMEOUT));
    let fetch = || -> Result<Vec<u8>> {
        let mut stream = from.enter(|| TcpStream::connect_timeout(&address, limit))??;
        stream.set_read_timeout(Some(limit))?;
        stream.write_all(b"GET /file HTTP/1.0\r\n\r\n")?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        Ok(response)
    };
    let length = fetch().with_context(|| format!("{} cannot download from {address}", from.name()))?.len();
    ensure!(length > FILE_SIZE, "{address} sent only {length} bytes");
    Ok(())
}

//! Two hosts with two uplinks each, built from a setup. `eth0` is on the lab's bridge, with an external host; `eth1` is a
//! direct link, which every route uses.

use std::{
    net::{IpAddr, TcpListener},
    sync::OnceLock,
    time::Duration,
};

use anyhow::Result;
use overlay_lab::{HostSoftware, Netns, add_address, run, wait_for};
use overlay_tests::fleet::Fleet;

use super::{
    firewall,
    setup::{Address, Event, Family, Route, Setup, Uplink, Vpn},
};

/// The address of the external host.
pub(super) const EXTERNAL: [u8; 4] = [10, 88, 0, 99];
/// In a VM the shell is busybox, which would run its own applets.
const PREFER_PATH: &str = r#"ip() { "$(which ip)" "$@"; }; ping() { "$(which ping)" "$@"; }"#;
/// What systemd-networkd with a catch-all file and dhcpcd do to our devices.
const MANAGE_ALL: &str = r"for device in $(ip -o link | sed -n 's/^[0-9]*: \(ov[^:@]*\).*/\1/p' | grep -v ^overlay-); do
    ip link set $device nomaster; ip route flush dev $device; ip address add 169.254.9.1/16 dev $device
done";
const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// The hosts of one overlay.
pub(super) struct Network {
    software: Vec<HostSoftware>,
    pub(super) external: Netns,
    pub(super) fleet: Fleet,
    pub(super) setup: Setup,
    /// The server behind the published port. Binding it again could fail while a forked process still holds it.
    pub(super) backend: OnceLock<TcpListener>,
}

impl Network {
    /// Builds everything but the overlay. With `Event::LateRoutes`, the caller adds the routes.
    pub(super) fn new(name: &str, setup: Setup) -> Result<Self> {
        let fleet = Fleet::unstarted(name, 2);
        let external = fleet.lab.add_machine("out", &[EXTERNAL.into()])?;
        let mut this = Self { software: Vec::new(), external, fleet, setup, backend: OnceLock::new() };
        if setup.needs_software() {
            this.software = this.fleet.lab.hosts.iter().map(HostSoftware::start).collect::<Result<_>>()?;
        }
        let lower = if setup.uplink == Uplink::Veth { "eth1" } else { "lower" };
        this.sh(
            0,
            &format!("ip link add {lower} type veth peer name {lower} netns {}", this.netns(1).name()),
        )?;
        for host in 0..2 {
            this.fleet.lab.hosts[host].vtep = this.vtep(host);
            this.sh(host, &this.devices(host))?;
            this.add_addresses(host)?;
            this.sh(host, &this.vpn())?;
            this.sh(host, firewall::start(setup.firewall))?;
        }
        if setup.event != Event::LateRoutes {
            this.add_routes()?;
        }
        Ok(this)
    }

    pub(super) fn netns(&self, host: usize) -> &Netns {
        &self.fleet.lab.hosts[host].netns
    }

    /// Runs a script on a host, where its firewall's commands are found.
    pub(super) fn sh(&self, host: usize, script: &str) -> Result<String> {
        match self.software.get(host) {
            Some(software) if !script.contains(" netns ") => software.sh(script),
            _ => run(self.netns(host).command("sh").args(["-ec", &format!("{PREFER_PATH}; {script}")])),
        }
    }

    /// A host's address in the network with this number, in the setup's family.
    fn address(&self, network: u8, host: usize) -> IpAddr {
        let number = host as u8 + 1;
        match self.setup.family {
            Family::V4 => [10, network, 0, number].into(),
            Family::V6 => format!("fd{network}::{number}").parse().expect("an address"),
        }
    }

    pub(super) fn vtep(&self, host: usize) -> IpAddr {
        self.address(if self.setup.address == Address::Nic { 89 } else { 99 }, host)
    }

    fn ip(&self) -> &'static str {
        if self.setup.family == Family::V4 { "ip -4" } else { "ip -6" }
    }

    fn devices(&self, host: usize) -> String {
        let bond = |name| {
            format!("ip link add {name} type bond mode active-backup; ip link set lower master {name}")
        };
        let layers = match self.setup.uplink {
            Uplink::Veth => "true".to_owned(),
            Uplink::Bond => bond("eth1"),
            Uplink::Vlan => "ip link set lower up; ip link add link lower eth1 type vlan id 7".to_owned(),
            Uplink::VlanOnBond => {
                format!("{}; ip link set bond0 up; ip link add link bond0 eth1 type vlan id 7", bond("bond0"))
            }
        };
        let number = host + 1;
        format!(
            "cd /proc/sys/net; echo 1 > ipv4/ip_forward; echo 1 > ipv6/conf/all/forwarding
             echo 0 > ipv6/conf/default/accept_dad; echo 1 > ipv6/conf/all/keep_addr_on_down
             {layers}
             echo 0 > ipv6/conf/eth1/accept_dad; ip link set eth1 addrgenmode none
             ip link set eth1 up; ip address add fe80::{number}/64 dev eth1"
        )
    }

    fn add_addresses(&self, host: usize) -> Result<()> {
        let (netns, is_v4) = (self.netns(host), self.setup.family == Family::V4);
        let (subnet, single) = if is_v4 { (24, 32) } else { (64, 128) };
        if !is_v4 {
            add_address(netns, "eth0", self.address(88, host), subnet)?;
        }
        add_address(netns, "eth1", self.address(89, host), subnet)?;
        if self.vtep_device() == "dummy0" {
            netns.ip("link add dummy0 up type dummy")?;
        }
        if self.setup.address == Address::Nic {
            Ok(())
        } else {
            add_address(netns, self.vtep_device(), self.vtep(host), single)
        }
    }

    fn vtep_device(&self) -> &'static str {
        match self.setup.address {
            Address::Nic | Address::Secondary => "eth1",
            Address::Loopback if self.setup.uplink == Uplink::Veth => "lo",
            Address::Loopback => "dummy0",
        }
    }

    /// The rules of a VPN tool whose tunnel serves other destinations.
    fn vpn(&self) -> String {
        let ip = self.ip();
        match self.setup.vpn {
            Vpn::None => "true".to_owned(),
            Vpn::WgQuick => format!(
                "{ip} route add unreachable default table 51820
                 {ip} rule add not fwmark 51820 table 51820 pref 32765
                 {ip} rule add table main suppress_prefixlength 0 pref 32764
                 echo 1 > /proc/sys/net/ipv4/conf/all/src_valid_mark
                 nft 'table inet wg-quick {{ chain premangle {{ type filter hook prerouting priority -150; meta l4proto udp meta mark set ct mark; }}; }}'"
            ),
            Vpn::Tailscale => format!(
                "{ip} rule add fwmark 0x80000/0xff0000 table main pref 5210
                 {ip} rule add fwmark 0x80000/0xff0000 unreachable pref 5250
                 {ip} rule add table 52 pref 5270"
            ),
        }
    }

    /// Adds the routes between the VTEPs, and waits until they work.
    pub(super) fn add_routes(&self) -> Result<()> {
        (0..2).try_for_each(|host| self.sh(host, &self.routes(host)).map(drop))?;
        for host in 0..2 {
            let (own, peer) = (self.vtep(host), self.vtep(1 - host));
            let ping = format!("ping -c1 -W1 -I {own} {peer}");
            let show = format!("{} route show {peer}", self.ip());
            wait_for("the route is complete", ROUTE_TIMEOUT, || {
                !self.setup.route.is_multipath()
                    || self.sh(host, &show).is_ok_and(|route| route.matches("nexthop").count() == 2)
            });
            wait_for("the VTEPs reach each other", ROUTE_TIMEOUT, || self.sh(host, &ping).is_ok());
        }
        Ok(())
    }

    fn routes(&self, host: usize) -> String {
        let (ip, own, to) = (self.ip(), self.vtep(host), self.vtep(1 - host));
        let [other, main] = [88, 89].map(|network| self.address(network, 1 - host));
        let (other, main) = (format!("via {other} dev eth0"), format!("via {main} dev eth1 onlink"));
        let by_rule = |selector| {
            format!(
                "{ip} route del {to} 2>/dev/null || true
                 {ip} route replace {to} {main} table 100; {ip} route add {to} {other}
                 {ip} rule del pref 100 2>/dev/null || true; {ip} rule add {selector} table 100 pref 100"
            )
        };
        match self.setup.route {
            Route::Gateway => format!("{ip} route replace {to} {main}"),
            Route::LinkLocal => format!("{ip} route replace {to} via inet6 fe80::{} dev eth1", 2 - host),
            Route::Ecmp => format!("{ip} route replace {to} nexthop {main} nexthop {other}"),
            Route::NexthopGroup => format!(
                "ip nexthop replace id 1 {main}; ip nexthop replace id 2 {other}; ip nexthop replace id 3 group 1/2
                 {ip} route replace {to} nhid 3"
            ),
            Route::SourceRule => by_rule(format!("from {own}")),
            Route::PortRule => by_rule("ipproto 17 dport 4789".to_owned()),
            Route::Bgp => bgp(host + 1, own),
        }
    }

    /// Applies the events that need no overlay.
    pub(super) fn disturb(&self) -> Result<()> {
        match self.setup.event {
            Event::FirewallReload => {
                (0..2).try_for_each(|host| self.sh(host, firewall::reload(self.setup.firewall)).map(drop))
            }
            Event::LateRoutes => self.add_routes(),
            Event::LinkFlap => {
                // The kernel deletes the link-local address and the device's routes; a network manager restores them.
                self.sh(
                    0,
                    "ip link set eth1 down; ip link set eth1 up; ip address replace fe80::1/64 dev eth1",
                )?;
                self.add_routes()
            }
            Event::AddressGap => {
                let (device, vtep) = (self.vtep_device(), self.vtep(0));
                let gap = format!(
                    "address=$(ip -o address show dev {device} to {vtep} | awk '{{ print $4 }}')
                     ip address delete $address dev {device}; sleep 2; ip address add $address dev {device}"
                );
                self.sh(0, &gap)?;
                self.add_routes()
            }
            Event::ManagerRestart => self.sh(0, MANAGE_ALL).map(drop),
            Event::None | Event::LostFile | Event::OtherNetworkFirst | Event::OtherNetworkLeft => Ok(()),
        }
    }
}

/// Starts FRR, with a session on each uplink that announces the VTEP.
///
/// If it runs, it is restarted: FRR 8.4 does not restore a nexthop group after a link flap.
fn bgp(number: usize, vtep: IpAddr) -> String {
    let (family, length) = if vtep.is_ipv4() { ("ipv4", 32) } else { ("ipv6", 128) };
    format!(
        "for pid in $(cat /run/frr/*.pid); do
    kill $pid; while grep -qs '^State:.[^Z]' /proc/$pid/status; do sleep 0.1; done
done
mkdir -p /run/frr; echo frrvty:x:6179:root >> /etc/group; rm -f /etc/frr/frr.conf; printf 'interface %s\\n ipv6 nd ra-interval 1\\n' eth0 eth1 > /etc/frr/zebra.conf
cat > /etc/frr/bgpd.conf <<END
router bgp 6500{number}
 bgp router-id 10.99.0.{number}
 no bgp ebgp-requires-policy
 no bgp network import-check
 neighbor peers peer-group
 neighbor peers remote-as external
 neighbor peers timers connect 1
 neighbor eth0 interface v6only peer-group peers
 neighbor eth1 interface v6only peer-group peers
 address-family {family} unicast
  network {vtep}/{length}
  neighbor peers activate
END
for daemon in zebra bgpd; do /usr/lib/frr/$daemon -d -u root -g root > /var/log/$daemon 2>&1; done"
    )
}

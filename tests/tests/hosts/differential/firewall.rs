//! The scripts that start and reload a host's firewall. Each opens the ports that the manual lists, and BGP.

use super::setup::Firewall;

const NFTABLES: &str = "nft -f - <<END
flush ruleset
table inet filter {
    chain input {
        type filter hook input priority filter; policy drop;
        ct state established,related accept
        iif lo accept
        meta l4proto { icmp, icmpv6 } accept
        udp dport { 4789, 7950 } accept
        tcp dport { 179, 7950 } accept
    }
    chain forward { type filter hook forward priority filter; policy drop; }
}
END";

const DOCKER: &str = "iptables-restore <<END
*filter
:FORWARD DROP
:DOCKER-USER -
-A FORWARD -j DOCKER-USER
COMMIT
END";

const CLOSED_PORT: &str = "nft 'flush ruleset
table inet filter { chain input { type filter hook input priority filter; udp dport 4789 drop; }; }'";

const UFW: &str = "cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw
for port in 4789/udp 7950 179/tcp; do ufw allow $port; done
ufw logging off
ufw --force enable";

pub(crate) const FIREWALLD: &str = r#"mkdir /run/dbus
cat > /run/dbus/system.conf <<END
<busconfig><type>system</type><listen>unix:path=/run/dbus/system_bus_socket</listen><auth>EXTERNAL</auth>
<policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>
END
dbus-daemon --config-file /run/dbus/system.conf --fork > /var/log/dbus 2>&1
firewall-offline-cmd --add-port=4789/udp --add-port=7950/udp --add-port=7950/tcp --add-port=179/tcp
# Its strict reverse path filter would drop what policy rules and ECMP route asymmetrically.
sed -i 's/^IPv6_rpfilter=.*/IPv6_rpfilter=no/' /etc/firewalld/firewalld.conf
firewalld --nofork > /var/log/firewalld.out 2>&1 &
until firewall-cmd --state; do kill -0 $!; sleep 0.5; done"#;

pub(super) fn start(firewall: Firewall) -> &'static str {
    match firewall {
        Firewall::None => "true",
        Firewall::Ufw => UFW,
        Firewall::Firewalld => FIREWALLD,
        Firewall::Nftables => NFTABLES,
        Firewall::Docker => DOCKER,
        Firewall::ClosedPort => CLOSED_PORT,
    }
}

pub(super) fn reload(firewall: Firewall) -> &'static str {
    match firewall {
        Firewall::None => "nft flush ruleset",
        Firewall::Ufw => "ufw reload",
        Firewall::Firewalld => "firewall-cmd --reload",
        Firewall::Nftables | Firewall::Docker | Firewall::ClosedPort => start(firewall),
    }
}

//! Tells from the sockets and the kernel's counters why a delivered request gets no reply.

use std::net::IpAddr;

use overlay_api::types::{Problem, Retransmitted};
use overlay_host::{firewall::trace::Checkpoint, netlink::sysctl};
use overlay_model::cluster::Protocol;
use overlay_model::problem::Cause;
use overlay_util::words::list;

use super::Seen;

const PUBLISH_REMEDY: &str = ", or publish that port; `-p` opens a port only on its container's host, and the label overlay.publish opens it on every host";

/// The counters of drops that have no check of their own.
const DROP_COUNTERS: [&str; 12] = [
    "IpInHdrErrors",
    "IpInAddrErrors",
    "IpFragFails",
    "IpOutDiscards",
    "Ip6InHdrErrors",
    "Ip6InAddrErrors",
    "Ip6OutDiscards",
    "XfrmInNoPols",
    "XfrmInPolBlock",
    "XfrmOutPolBlock",
    "XfrmInTmplMismatch",
    "XfrmOutNoStates",
];

impl Seen<'_> {
    pub(super) fn socket_fault(&self) -> Option<Problem> {
        let (to, number) = (self.journey.last.destination, self.journey.last.protocol);
        let Some(protocol) = [Protocol::Tcp, Protocol::Udp].into_iter().find(|of| of.number() == number)
        else {
            return self.ignores_echo();
        };
        let (at, port) = (self.place.at(), format!("{}/{protocol}", to.port()));
        let sockets = self.sockets;
        let listeners: Vec<IpAddr> = sockets.listeners(protocol, to.port()).collect();
        let covers = |ip: &IpAddr| *ip == to.ip() || ip.is_unspecified() && (ip.is_ipv6() || to.is_ipv4());
        if listeners.is_empty() {
            let also = if self.place.is_host { PUBLISH_REMEDY } else { "" };
            let open = sockets.open_ports().into_iter().filter(|_| !self.place.is_host);
            let open: Vec<_> = open.map(|(port, protocol)| format!("{port}/{protocol}")).collect();
            let mut message = format!("nobody listens on {port} {at}");
            let mut remedy = format!("start the server{also}");
            if !open.is_empty() {
                message = format!("{message}, only on {}", list(open));
                remedy +=
                    ", or use a port that is open; a published port works only at the addresses of hosts";
            }
            return Some(Problem::of(Cause::NoListener, message, remedy));
        }
        if !listeners.iter().any(covers) {
            let message = format!(
                "{at}, the server listens on {port} only at {}, not at {}",
                list(&listeners),
                to.ip()
            );
            let any = if to.is_ipv4() { "0.0.0.0" } else { "::" };
            return Some(Problem::of(Cause::OtherListener, message, format!("make it listen on {any}")));
        }
        let grown = |names: &[&'static str]| names.iter().copied().find(|name| self.has_grown(name));
        let (code, queue, counter, remedy) = if protocol == Protocol::Tcp {
            let remedy =
                "find out why it does not accept connections, or raise its backlog and net.core.somaxconn";
            (Cause::AcceptQueueFull, "accept queue", grown(&["TcpExtListenOverflows"]), remedy)
        } else {
            let remedy = "find out why it does not read its socket, or raise its SO_RCVBUF";
            (
                Cause::ReceiveBufferFull,
                "receive buffer",
                grown(&["UdpRcvbufErrors", "Udp6RcvbufErrors"]),
                remedy,
            )
        };
        let counter = counter.filter(|_| sockets.has_backlog(protocol, to.port()))?;
        let message = format!("{at}, the {queue} of the server on {port} is full ({counter} grows)");
        Some(Problem::of(code, message, remedy))
    }

    pub(super) fn retransmits(&self) -> Option<Retransmitted> {
        let is_served = self.journey.reached == Checkpoint::Delivered && !self.is_reply;
        match is_served.then(|| self.sockets.retransmissions(self.journey.last.source))?? {
            (1.., true) => Some(Retransmitted::Handshake),
            // A single segment may just be lost.
            (2.., false) => Some(Retransmitted::Data),
            _ => None,
        }
    }

    fn ignores_echo(&self) -> Option<Problem> {
        let setting = if self.journey.last.source.is_ipv4() {
            "ipv4/icmp_echo_ignore_all"
        } else {
            "ipv6/icmp/echo_ignore_all"
        };
        let message = format!("{}, net/{setting} makes the kernel ignore echo requests", self.place.at());
        let remedy =
            format!("give a port to probe, or {}", self.run_there(&format!("sysctl net/{setting}=0")));
        (sysctl::get(setting)? != 0).then(|| Problem::of(Cause::EchoIgnored, message, remedy))
    }

    pub(super) fn grown_drop_counters(&self) -> Option<String> {
        let grown: Vec<_> = DROP_COUNTERS.into_iter().filter(|name| self.has_grown(name)).collect();
        (!grown.is_empty()).then(|| list(grown))
    }
}

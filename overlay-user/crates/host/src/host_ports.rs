//! Reserves host ports by binding sockets, so that no other process takes them, and finds the process that uses a port.

mod servers;

use std::{
    collections::BTreeSet,
    fmt, fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::OwnedFd,
};

use overlay_model::cluster::Protocol;
use overlay_util::words::quoted;
use rustix::{
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, bind, ipproto, socket_with, sockopt},
};

pub use self::servers::{listening_ports, with_server};

/// The socket tables in `/proc/net`, each with the state of a listening socket: `TCP_LISTEN`, or `TCP_CLOSE` for
/// unconnected UDP.
const LISTS: [(&str, Protocol, &str); 4] = [
    ("tcp", Protocol::Tcp, "0A"),
    ("tcp6", Protocol::Tcp, "0A"),
    ("udp", Protocol::Udp, "07"),
    ("udp6", Protocol::Udp, "07"),
];

/// `TCP_SYN_SENT` and `TCP_SYN_RECV`.
const SYN_SENT: &str = "02";
const SYN_RECV: &str = "03";

/// Reserves a port for the lifetime of the returned socket. The socket receives no unicast, because outside traffic is
/// translated first. Returns `None` if the host does not support such sockets, in which case no process can use the
/// port.
pub fn reserve(protocol: Protocol, at: SocketAddr) -> Result<Option<OwnedFd>, Errno> {
    match socket(protocol, at, false) {
        // Closed connections keep the port for a minute (TIME_WAIT).
        Err(Errno::ADDRINUSE) if protocol == Protocol::Tcp => {
            let socket = socket(protocol, at, true)?;
            // Otherwise any socket with SO_REUSEADDR could bind the port too (`inet_csk_bind_conflict`).
            sockopt::set_socket_reuseaddr(&socket, false)?;
            Ok(Some(socket))
        }
        Err(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::SOCKTNOSUPPORT) => Ok(None),
        result => Ok(Some(result?)),
    }
}

/// Whether a process listens on a TCP port. The probe does not keep a server with `SO_REUSEADDR` from binding it.
pub fn has_listener(port: u16) -> bool {
    let all: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    all.into_iter().any(|ip| matches!(socket(Protocol::Tcp, (ip, port).into(), true), Err(Errno::ADDRINUSE)))
}

pub(crate) fn socket(protocol: Protocol, at: SocketAddr, reuses: bool) -> Result<OwnedFd, Errno> {
    let family = if at.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let (kind, number) = match protocol {
        Protocol::Tcp => (SocketType::STREAM, ipproto::TCP),
        Protocol::Udp => (SocketType::DGRAM, ipproto::UDP),
        Protocol::Sctp => (SocketType::STREAM, ipproto::SCTP),
    };
    let socket = socket_with(family, kind, SocketFlags::CLOEXEC, Some(number))?;
    if at.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    sockopt::set_socket_reuseaddr(&socket, reuses)?;
    bind(&socket, &at)?;
    Ok(socket)
}

/// The inode number of a socket.
pub type Inode = u64;

/// What occupies a port that cannot be reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A listening socket that would lose its clients; `None` if it is not in the socket tables.
    Server(Option<Inode>),
    /// Sockets that accept nothing from outside: loopback listeners and connected sockets.
    Internal,
}

/// The sockets in the network namespace of the thread that read them.
#[derive(Clone, Debug, Default)]
pub struct Sockets(Vec<Socket>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Socket {
    protocol: Protocol,
    at: SocketAddr,
    listening: bool,
    /// Whether connections or datagrams wait for its process.
    has_backlog: bool,
    remote: SocketAddr,
    /// Its state during a TCP handshake.
    handshake: Option<&'static str>,
    /// How often in a row it has retransmitted.
    retransmissions: u32,
    inode: Inode,
}

/// A socket that has a peer.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Connected {
    /// Its protocol.
    pub protocol: Protocol,
    /// Its local port.
    pub port: u16,
    /// Its peer.
    pub remote: SocketAddr,
    /// Whether its SYN has got no reply yet.
    pub is_connecting: bool,
    /// Its inode number.
    pub inode: Inode,
}

impl Sockets {
    /// Reads the socket tables. An unreadable table, such as `tcp6` without IPv6, counts as empty.
    pub fn read() -> Self {
        let sockets = LISTS.into_iter().flat_map(|(list, protocol, listen_state)| {
            let text = fs::read_to_string(list_path(list)).unwrap_or_default();
            read(&text, protocol, listen_state)
        });
        Self(sockets.collect())
    }

    /// The addresses at which a port has a server.
    pub fn listeners(&self, protocol: Protocol, port: u16) -> impl Iterator<Item = IpAddr> {
        self.servers(protocol, port).map(|socket| socket.at.ip())
    }

    /// The ports that have a server at an address other than loopback.
    pub fn open_ports(&self) -> BTreeSet<(u16, Protocol)> {
        let open = self.0.iter().filter(|socket| socket.is_open());
        open.map(|socket| (socket.at.port(), socket.protocol)).collect()
    }

    /// The local ports of the UDP sockets.
    pub fn udp_ports(&self) -> impl Iterator<Item = u16> {
        self.0.iter().filter(|socket| socket.protocol == Protocol::Udp).map(|socket| socket.at.port())
    }

    /// The connected sockets that a process has open.
    pub fn connected(&self) -> impl Iterator<Item = Connected> {
        self.0.iter().filter(|socket| !socket.listening && socket.inode != 0).map(|socket| Connected {
            protocol: socket.protocol,
            port: socket.at.port(),
            remote: socket.remote,
            is_connecting: socket.handshake == Some(SYN_SENT),
            inode: socket.inode,
        })
    }

    /// Whether connections or datagrams wait for a server on a port.
    pub fn has_backlog(&self, protocol: Protocol, port: u16) -> bool {
        self.servers(protocol, port).any(|socket| socket.has_backlog)
    }

    /// How often in a row a client's TCP connection has retransmitted, and whether that was its SYN-ACK.
    pub fn retransmissions(&self, client: SocketAddr) -> Option<(u32, bool)> {
        let socket =
            self.0.iter().find(|socket| (socket.protocol, socket.remote) == (Protocol::Tcp, client))?;
        Some((socket.retransmissions, socket.handshake == Some(SYN_RECV)))
    }

    fn servers(&self, protocol: Protocol, port: u16) -> impl Iterator<Item = &Socket> {
        self.0
            .iter()
            .filter(move |socket| socket.listening && (socket.protocol, socket.at.port()) == (protocol, port))
    }

    /// Finds what occupies a port.
    pub fn holder(&self, protocol: Protocol, at: SocketAddr) -> Holder {
        let mut conflicting =
            self.0.iter().filter(|socket| socket.protocol == protocol && conflicts(socket.at, at));
        let is_shadowed = |socket: &Socket| at.ip().is_loopback() || !socket.at.ip().is_loopback();
        let server = conflicting.clone().find(|socket| socket.listening && is_shadowed(socket));
        match server {
            Some(server) => Holder::Server(Some(server.inode)),
            None if conflicting.next().is_some() => Holder::Internal,
            None => Holder::Server(None),
        }
    }
}

/// Whether a bound socket conflicts with the requested address. An IPv6 wildcard socket may also cover IPv4.
fn conflicts(socket: SocketAddr, requested: SocketAddr) -> bool {
    let (ip, other) = (socket.ip(), requested.ip());
    let covers = match (ip, other) {
        (IpAddr::V4(_), IpAddr::V4(_)) | (IpAddr::V6(_), IpAddr::V6(_)) => {
            ip.is_unspecified() || other.is_unspecified() || ip == other
        }
        (IpAddr::V6(ip), IpAddr::V4(_)) => ip.is_unspecified(),
        (IpAddr::V4(_), IpAddr::V6(_)) => false,
    };
    socket.port() == requested.port() && covers
}

fn list_path(list: &str) -> String {
    format!("/proc/thread-self/net/{list}")
}

/// Parses a socket table.
fn read(text: &str, protocol: Protocol, listen_state: &str) -> Vec<Socket> {
    text.lines().filter_map(|line| Socket::parse(line, protocol, listen_state)).collect()
}

impl Socket {
    /// Parses a line of a socket table (`get_tcp4_sock`). The heading is no socket.
    fn parse(line: &str, protocol: Protocol, listen_state: &str) -> Option<Self> {
        let mut words = line.split_ascii_whitespace();
        let address = |word: &str| {
            let (address, port) = word.split_once(':')?;
            Some(SocketAddr::new(read_address(address)?, u16::from_str_radix(port, 16).ok()?))
        };
        let (at, remote, state) = (address(words.nth(1)?)?, address(words.next()?)?, words.next()?);
        let has_backlog = words.next()?.split_once(':')?.1.bytes().any(|digit| digit != b'0');
        let retransmissions = u32::from_str_radix(words.nth(1)?, 16).ok()?;
        let (listening, handshake, inode) = (
            state == listen_state,
            [SYN_SENT, SYN_RECV].into_iter().find(|known| *known == state),
            words.nth(2)?.parse().ok()?,
        );
        Some(Self { protocol, at, listening, has_backlog, remote, handshake, retransmissions, inode })
    }

    /// Whether it is a server at an address other than loopback.
    const fn is_open(&self) -> bool {
        self.listening && !self.at.ip().is_loopback()
    }
}

/// Parses an address in the kernel's format: 32-bit words in host byte order.
fn read_address(hex: &str) -> Option<IpAddr> {
    let word = |index: usize| {
        let digits = hex.get(index * 8..index * 8 + 8)?;
        u32::from_str_radix(digits, 16).ok().map(u32::to_ne_bytes)
    };
    match (word(0), word(1), word(2), word(3)) {
        (Some(only), None, ..) => Some(Ipv4Addr::from(only).into()),
        (Some(a), Some(b), Some(c), Some(d)) => {
            let bytes: [u8; 16] = std::array::from_fn(|index| [a, b, c, d][index / 4][index % 4]);
            Some(IpAddr::from(Ipv6Addr::from(bytes)).to_canonical())
        }
        _ => None,
    }
}

/// A process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    name: String,
    pid: u32,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (pid {})", quoted(&self.name), self.pid)
    }
}

impl Process {
    /// The process that owns a socket; `None` if it is not visible to us or the socket belongs to the kernel.
    pub fn of(inode: Inode) -> Option<Self> {
        let all = fs::read_dir("/proc").ok()?.flatten();
        let pid = all
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .find(|pid: &u32| has_socket(pid, inode))?;
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
        Some(Self { name: name.trim_end().to_owned(), pid })
    }
}

/// Whether this process has a socket.
pub fn is_own_socket(inode: Inode) -> bool {
    has_socket("self", inode)
}

fn has_socket(process: impl fmt::Display, inode: Inode) -> bool {
    let link = format!("socket:[{inode}]");
    let open = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    open.filter_map(|file| fs::read_link(file.path()).ok()).any(|to| to.as_os_str() == link.as_str())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, Read as _},
        net::{TcpListener, TcpStream, UdpSocket},
        process,
    };

    use super::*;

    const ANY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

    fn at(ip: impl Into<IpAddr>, port: u16) -> SocketAddr {
        SocketAddr::new(ip.into(), port)
    }

    #[test]
    fn reserved_port_cannot_be_bound() {
        let taken = TcpListener::bind(ANY).expect("bound");
        let port = taken.local_addr().expect("its own").port();
        let here = at(Ipv4Addr::UNSPECIFIED, port);
        assert_eq!(reserve(Protocol::Tcp, here).expect_err("taken"), Errno::ADDRINUSE);
        drop(taken);
        let held = reserve(Protocol::Tcp, here).expect("free again");
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect_err("held");
        UdpSocket::bind(here).expect("another protocol's");
        let v6 = reserve(Protocol::Tcp, at(Ipv6Addr::UNSPECIFIED, port)).expect("the other family is free");
        drop((held, v6));
        TcpListener::bind(here).expect("free again");
    }

    #[test]
    fn port_in_time_wait_can_be_reserved_exclusively() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        let address = server.local_addr().expect("its own");
        let mut client = TcpStream::connect(address).expect("connected");
        // The side that closes first enters TIME_WAIT.
        drop(server.accept().expect("accepted"));
        assert_eq!(client.read(&mut [0]).expect("the end"), 0);
        drop((client, server));
        let here = at(Ipv4Addr::UNSPECIFIED, address.port());
        socket(Protocol::Tcp, here, false).expect_err("the control");
        let _held = reserve(Protocol::Tcp, here).expect("held").expect("a socket");
        TcpListener::bind(here).expect_err("held");
    }

    #[test]
    fn owner_of_a_port_is_found() {
        let tcp = TcpListener::bind("[::]:0").expect("bound");
        let udp = UdpSocket::bind(ANY).expect("bound");
        let local = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
        let port = |address: io::Result<SocketAddr>| address.expect("an address").port();
        let sockets = Sockets::read();
        let holder = |protocol, port| sockets.holder(protocol, at(Ipv4Addr::UNSPECIFIED, port));
        for holder in
            [holder(Protocol::Tcp, port(tcp.local_addr())), holder(Protocol::Udp, port(udp.local_addr()))]
        {
            let Holder::Server(Some(inode)) = holder else { panic!("{holder:?}") };
            let process = Process::of(inode).expect("this one");
            assert_eq!(process.pid, process::id());
        }
        assert_eq!(
            holder(Protocol::Tcp, port(local.local_addr())),
            Holder::Internal,
            "only this host reaches it"
        );
        assert_eq!(holder(Protocol::Sctp, 1), Holder::Server(None), "it is not listed");
    }

    #[test]
    fn socket_tables_are_parsed() {
        let list =
            "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 11 1 0 100 0 0 10 0
   1: 00000000:1F91 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 12 1 0 100 0 0 10 0
   2: 0101580A:1F92 0201580A:0050 01 00000000:00000000 00:00000000 00000000     0        0 13 1 0 100 0 0 10 0
   3: 00000000000000000000000001000000:1F93 00000000000000000000000000000000:0000 0A 0:0 0:0 0 0 0 14 1
   4: x
";
        let sockets = Sockets(read(list, Protocol::Tcp, "0A"));
        assert_eq!(sockets.0.len(), 4);
        let holder = |ip: &str, port| {
            sockets.holder(Protocol::Tcp, at(ip.parse::<IpAddr>().expect("an address"), port))
        };
        assert_eq!(holder("0.0.0.0", 0x1f90), Holder::Internal);
        assert_eq!(holder("10.88.1.1", 0x1f91), Holder::Server(Some(12)));
        assert_eq!(holder("::", 0x1f91), Holder::Server(None), "it belongs to the other family");
        assert_eq!(holder("0.0.0.0", 0x1f92), Holder::Internal, "a connection");
        assert_eq!(holder("::", 0x1f93), Holder::Internal);
    }
}

//! Relays to a container what NAT cannot forward to it, as `docker-proxy` does: the IPv6 clients of a container that has only
//! IPv4, and broadcasts.

mod udp;

use std::{
    io,
    net::{Ipv6Addr, SocketAddr, SocketAddrV4},
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use overlay_model::cluster::{NodePort, Protocol};
use rustix::net::{listen, sockopt};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::sleep,
};

use self::udp::{Datagrams, Listener};
use crate::host_ports::socket;

/// The TCP connections and UDP flows that all proxies of a host relay together.
pub const MAX_FLOWS: usize = 4096;
const BACKLOG: i32 = 1024;
/// The pause after a failed `accept`, which fails again at once while the process has no free descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The flows that the proxies may still open.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Capacity {
    free: Arc<Semaphore>,
    refused: Arc<AtomicU64>,
}

impl Default for Capacity {
    fn default() -> Self {
        Self::of(MAX_FLOWS)
    }
}

impl Capacity {
    fn of(flows: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(flows)), refused: Arc::default() }
    }

    /// A capacity that admits no flow, and counts its refusals with this one.
    #[must_use]
    pub fn closed(&self) -> Self {
        Self { refused: Arc::clone(&self.refused), ..Self::of(0) }
    }

    /// The number of connections and datagrams that have found no room.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn admit(&self) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.free).try_acquire_owned();
        permit.inspect_err(|_| _ = self.refused.fetch_add(1, Ordering::Relaxed)).ok()
    }
}

/// The proxy of one port. Its flows end when it is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct Proxy {
    task: JoinSet<()>,
    _listener: Option<Listener>,
}

impl Proxy {
    /// Listens at all IPv6 addresses of the host. SCTP is not supported.
    pub fn open(at: NodePort, target: SocketAddrV4, capacity: Capacity) -> io::Result<Self> {
        let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, at.port));
        match at.protocol {
            Protocol::Tcp => {
                let listener = socket(at.protocol, address, true)?;
                // An accepted socket inherits both options. Keepalives end the connection of a client that has vanished.
                sockopt::set_socket_keepalive(&listener, true)?;
                sockopt::set_tcp_nodelay(&listener, true)?;
                listen(&listener, BACKLOG)?;
                let listener = std::net::TcpListener::from(listener);
                listener.set_nonblocking(true)?;
                let mut task = JoinSet::new();
                task.spawn(accept(TcpListener::from_std(listener)?, target, capacity));
                Ok(Self { task, _listener: None })
            }
            Protocol::Udp => {
                Self::udp(socket(at.protocol, address, false)?, Datagrams::All, target, capacity)
            }
            Protocol::Sctp => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Relays the broadcasts and the multicast that a bound UDP socket receives. Dropping the proxy closes the socket at once.
    pub fn for_broadcasts(socket: OwnedFd, target: SocketAddrV4, capacity: Capacity) -> io::Result<Self> {
        Self::udp(socket, Datagrams::Broadcasts, target, capacity)
    }

    fn udp(
        socket: OwnedFd,
        datagrams: Datagrams,
        target: SocketAddrV4,
        capacity: Capacity,
    ) -> io::Result<Self> {
        let (listener, mut task) = (Listener::new(socket)?, JoinSet::new());
        task.spawn(listener.serve(datagrams, target, capacity));
        Ok(Self { task, _listener: Some(listener) })
    }

    /// Returns when the port is free again.
    pub async fn close(mut self) {
        self.task.shutdown().await;
    }
}

async fn accept(listener: TcpListener, target: SocketAddrV4, capacity: Capacity) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => {
                    if let Some(permit) = capacity.admit() {
                        connections.spawn(relay(client, target, permit));
                    }
                }
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
            Some(_ended) = connections.join_next() => {}
        }
    }
}

async fn relay(mut client: TcpStream, target: SocketAddrV4, _permit: OwnedSemaphorePermit) -> io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::UdpSocket,
        time::timeout,
    };

    use super::*;

    /// Opens a proxy for one flow at a time. The server's port is free for IPv6, unless another test has it.
    fn proxy(protocol: Protocol, server: SocketAddr) -> Option<(Proxy, SocketAddr)> {
        let (port, capacity) = (server.port(), Capacity::of(1));
        let target = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
        match Proxy::open(NodePort { port, protocol }, target, capacity) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => None,
            opened => Some((opened.expect("opened"), (Ipv6Addr::LOCALHOST, port).into())),
        }
    }

    #[tokio::test]
    async fn a_connection_is_relayed_until_both_ends_close_and_one_beyond_the_limit_is_closed() {
        let (server, (proxy, at)) = loop {
            let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bound");
            if let Some(opened) = proxy(Protocol::Tcp, server.local_addr().expect("an address")) {
                break (server, opened);
            }
        };
        let mut client = TcpStream::connect(at).await.expect("connected");
        let (mut accepted, _) = server.accept().await.expect("relayed");
        let mut excess = TcpStream::connect(at).await.expect("connected");
        assert_eq!(excess.read(&mut [0]).await.expect("closed"), 0);

        let (mut request, mut reply) = (String::new(), String::new());
        client.write_all(b"request").await.and(client.shutdown().await).expect("sent");
        accepted.read_to_string(&mut request).await.expect("received");
        accepted.write_all(b"reply").await.and(accepted.shutdown().await).expect("sent");
        client.read_to_string(&mut reply).await.expect("received");
        assert_eq!([request, reply], ["request", "reply"]);
        proxy.close().await;
    }

    #[tokio::test]
    async fn a_udp_flow_gets_its_replies_and_frees_its_place_when_it_is_idle() {
        let (server, (_proxy, at)) = loop {
            let server = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bound");
            if let Some(opened) = proxy(Protocol::Udp, server.local_addr().expect("an address")) {
                break (server, opened);
            }
        };
        let bind = || UdpSocket::bind((Ipv6Addr::LOCALHOST, 0));
        let (first, second) = (bind().await.expect("bound"), bind().await.expect("bound"));
        let mut buffer = [0; 16];
        for (client, text) in [(&first, b"1"), (&second, b"2"), (&first, b"3")] {
            client.send_to(text, at).await.expect("sent");
        }
        for expected in *b"13" {
            let (_, flow) = server.recv_from(&mut buffer).await.expect("relayed");
            assert_eq!(buffer[0], expected);
            server.send_to(b"reply", flow).await.expect("sent");
            assert_eq!(first.recv_from(&mut buffer).await.expect("a reply"), (5, at));
        }

        tokio::time::pause();
        sleep(udp::IDLE_TIMEOUT + Duration::from_secs(1)).await;
        tokio::time::resume();
        second.send_to(b"4", at).await.expect("sent");
        timeout(Duration::from_secs(30), server.recv(&mut buffer)).await.expect("admitted").expect("relayed");
        assert_eq!(buffer[0], b'4');
    }

    /// 127.255.255.255 is the broadcast address of the loopback device.
    #[tokio::test]
    async fn only_broadcasts_are_relayed_and_a_closed_capacity_counts_them() {
        let reserved = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("bound");
        let port = reserved.local_addr().expect("an address").port();
        let server = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bound");
        let target = SocketAddrV4::new(Ipv4Addr::LOCALHOST, server.local_addr().expect("an address").port());
        let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bound");
        client.set_broadcast(true).expect("set");
        client.send_to(b"early", (Ipv4Addr::LOCALHOST, port)).await.expect("sent");

        let open = |capacity| {
            let socket = reserved.try_clone().expect("cloned");
            Proxy::for_broadcasts(socket.into(), target, capacity).expect("opened")
        };
        let capacity = Capacity::of(1);
        let proxy = open(capacity.clone());
        client.send_to(b"unicast", (Ipv4Addr::LOCALHOST, port)).await.expect("sent");
        client.send_to(b"broadcast", ("127.255.255.255", port)).await.expect("sent");
        let mut buffer = [0; 16];
        let (length, flow) = server.recv_from(&mut buffer).await.expect("relayed");
        assert_eq!(&buffer[..length], b"broadcast");
        server.send_to(b"reply", flow).await.expect("sent");
        assert_eq!(client.recv_from(&mut buffer).await.expect("a reply"), (5, ([127, 0, 0, 1], port).into()));

        drop(proxy);
        let _refusing = open(capacity.closed());
        client.send_to(b"refused", ("127.255.255.255", port)).await.expect("sent");
        while capacity.refused() == 0 {
            sleep(Duration::from_millis(1)).await;
        }
        assert!(server.try_recv(&mut buffer).is_err());
    }
}

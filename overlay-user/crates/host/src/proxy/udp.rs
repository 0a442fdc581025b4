//! The proxy for UDP. Each client gets its own socket, which identifies the client in the server's replies.

use std::{
    collections::{HashMap, hash_map::Entry},
    future::poll_fn,
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4},
    os::fd::{AsRawFd as _, OwnedFd},
    sync::{Arc, Mutex, PoisonError},
    task::{Poll, ready},
    time::Duration,
};

use nix::{
    cmsg_space,
    libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, send, sendmsg, setsockopt,
        sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo},
    },
};
use rustix::{
    buffer::spare_capacity,
    net::{RecvFlags, recv},
};
use tokio::{
    io::Interest,
    net::UdpSocket,
    sync::{Notify, OwnedSemaphorePermit},
    task::JoinSet,
    time::sleep,
};

use super::Capacity;

/// A flow ends after this time without a datagram, as with `docker-proxy`.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_DATAGRAM_BYTES: usize = 65_535;

/// The datagrams that a proxy relays.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Datagrams {
    All,
    /// Broadcasts and multicast. A unicast datagram reaches the socket only while the firewall does not forward it.
    Broadcasts,
}

/// A client, and the address of the host that its replies must have as their source.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Addresses {
    client: SocketAddr,
    host: IpAddr,
}

struct Request {
    addresses: Addresses,
    is_unicast: bool,
    payload: Vec<u8>,
}

struct Flow {
    server: UdpSocket,
    has_request: Notify,
    _permit: OwnedSemaphorePermit,
}

/// The socket on the host's port. It closes when this value is dropped, without waiting for the tasks that use it.
#[derive(Debug)]
pub(super) struct Listener(SharedSocket);

#[derive(Clone, Debug)]
struct SharedSocket(Arc<Mutex<Option<UdpSocket>>>);

impl Listener {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        let socket = std::net::UdpSocket::from(socket);
        socket.set_nonblocking(true)?;
        if socket.local_addr()?.is_ipv4() {
            setsockopt(&socket, Ipv4PacketInfo, &true)?;
        } else {
            setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
        }
        Ok(Self(SharedSocket(Arc::new(Mutex::new(Some(UdpSocket::from_std(socket)?))))))
    }

    pub(super) fn serve(
        &self,
        datagrams: Datagrams,
        target: SocketAddrV4,
        capacity: Capacity,
    ) -> impl Future<Output = ()> + use<> {
        serve(self.0.clone(), datagrams, target, capacity)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl SharedSocket {
    /// Returns `None` if the socket is closed.
    fn with<T>(&self, work: impl FnOnce(&UdpSocket) -> T) -> Option<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(work)
    }

    async fn receive(&self) -> io::Result<Request> {
        poll_fn(|context| {
            let polled = self.with(|socket| {
                ready!(socket.poll_recv_ready(context))?;
                Poll::Ready(socket.try_io(Interest::READABLE, || receive(socket)))
            });
            polled.unwrap_or(Poll::Pending)
        })
        .await
    }
}

async fn serve(listener: SharedSocket, datagrams: Datagrams, target: SocketAddrV4, capacity: Capacity) {
    let (mut flows, mut tasks) = (HashMap::new(), JoinSet::new());
    loop {
        let received = tokio::select! {
            // An ended flow must leave the map before its client's next datagram arrives.
            biased;
            Some(Ok(ended)) = tasks.join_next() => {
                flows.remove(&ended);
                continue;
            }
            received = listener.receive() => received,
        };
        // A datagram that cannot be relayed is lost, as on any other path.
        let Ok(Request { addresses, is_unicast, payload }) = received else { continue };
        if is_unicast && datagrams == Datagrams::Broadcasts {
            continue;
        }
        let flow = match flows.entry(addresses) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(free) => {
                let Some(Ok(flow)) = capacity.admit().map(|permit| Flow::open(target, permit)) else {
                    continue;
                };
                tasks.spawn(return_replies(Arc::clone(&flow), addresses, listener.clone()));
                free.insert(flow)
            }
        };
        flow.has_request.notify_one();
        let _lost = send(flow.server.as_raw_fd(), &payload, MsgFlags::empty());
    }
}

impl Flow {
    fn open(target: SocketAddrV4, permit: OwnedSemaphorePermit) -> io::Result<Arc<Self>> {
        let server = std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        server.connect(target)?;
        server.set_nonblocking(true)?;
        Ok(Arc::new(Self {
            server: UdpSocket::from_std(server)?,
            has_request: Notify::new(),
            _permit: permit,
        }))
    }
}

/// Runs until the flow is idle.
async fn return_replies(flow: Arc<Flow>, addresses: Addresses, listener: SharedSocket) -> Addresses {
    let receive_reply = || {
        let mut reply = Vec::with_capacity(MAX_DATAGRAM_BYTES);
        recv(&flow.server, spare_capacity(&mut reply), RecvFlags::empty())?;
        Ok(reply)
    };
    loop {
        tokio::select! {
            () = sleep(IDLE_TIMEOUT) => return addresses,
            () = flow.has_request.notified() => {}
            // An error reports a closed port, which the server may open later.
            reply = flow.server.async_io(Interest::READABLE | Interest::ERROR, receive_reply) => {
                if let Ok(reply) = reply {
                    let _lost = listener.with(|socket| reply_to(addresses, socket, &reply));
                }
            }
        }
    }
}

fn receive(listener: &UdpSocket) -> io::Result<Request> {
    let (mut payload, mut control) = (vec![0; MAX_DATAGRAM_BYTES], cmsg_space!(in6_pktinfo));
    let mut buffers = [IoSliceMut::new(&mut payload)];
    let message = recvmsg::<SockaddrStorage>(
        listener.as_raw_fd(),
        &mut buffers,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let client = message.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|&address| SocketAddr::V4(address.into()));
        v4.or_else(|| address.as_sockaddr_in6().map(|&address| SocketAddr::V6(address.into())))
    });
    let destination = message.cmsgs()?.find_map(|control| destination(&control));
    let (client, (host, is_unicast)) = client.zip(destination).ok_or(io::ErrorKind::InvalidData)?;
    let length = message.bytes;
    payload.truncate(length);
    Ok(Request { addresses: Addresses { client, host }, is_unicast, payload })
}

/// The source address for the replies to a datagram, and whether the datagram was unicast.
fn destination(control: &ControlMessageOwned) -> Option<(IpAddr, bool)> {
    if let ControlMessageOwned::Ipv4PacketInfo(info) = control {
        let [local, header] =
            [info.ipi_spec_dst, info.ipi_addr].map(|ip| Ipv4Addr::from(ip.s_addr.to_ne_bytes()));
        // A datagram that was queued before `Listener::new` has no local address.
        Some((local.into(), local == header || local.is_unspecified()))
    } else if let ControlMessageOwned::Ipv6PacketInfo(info) = control {
        let header = Ipv6Addr::from(info.ipi6_addr.s6_addr);
        Some(if header.is_multicast() {
            (Ipv6Addr::UNSPECIFIED.into(), false)
        } else {
            (header.into(), true)
        })
    } else {
        None
    }
}

fn reply_to(Addresses { client, host }: Addresses, listener: &UdpSocket, reply: &[u8]) -> nix::Result<usize> {
    let send = |source: ControlMessage<'_>| {
        let client = SockaddrStorage::from(client);
        sendmsg(listener.as_raw_fd(), &[IoSlice::new(reply)], &[source], MsgFlags::empty(), Some(&client))
    };
    match host {
        IpAddr::V4(host) => {
            let [ipi_spec_dst, ipi_addr] =
                [u32::from_ne_bytes(host.octets()), 0].map(|s_addr| in_addr { s_addr });
            send(ControlMessage::Ipv4PacketInfo(&in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr }))
        }
        IpAddr::V6(host) => {
            let source = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: host.octets() }, ipi6_ifindex: 0 };
            send(ControlMessage::Ipv6PacketInfo(&source))
        }
    }
}

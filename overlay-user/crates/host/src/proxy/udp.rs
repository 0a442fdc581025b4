//! The proxy for UDP. Each client gets its own socket, which identifies the client in the server's replies.

use std::{
    collections::{HashMap, hash_map::Entry},
    io::{self, IoSlice, IoSliceMut},
    net::{Ipv4Addr, Ipv6Addr, SocketAddrV4, SocketAddrV6},
    os::fd::AsRawFd as _,
    sync::{Arc, Weak},
    time::Duration,
};

use nix::{
    cmsg_space,
    libc::{in6_addr, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, send, sendmsg, setsockopt,
        sockopt::Ipv6RecvPacketInfo,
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

/// A client, and the address of the host to which it has sent. The replies must have that address as their source.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Addresses {
    client: SocketAddrV6,
    host: Ipv6Addr,
}

struct Flow {
    server: UdpSocket,
    has_request: Notify,
    _permit: OwnedSemaphorePermit,
}

pub(super) fn report_destinations(listener: &std::net::UdpSocket) -> io::Result<()> {
    Ok(setsockopt(listener, Ipv6RecvPacketInfo, &true)?)
}

pub(super) async fn serve(listener: UdpSocket, target: SocketAddrV4, capacity: Capacity) {
    // The flows have weak references, so that the port is free as soon as this task ends.
    let listener = Arc::new(listener);
    let (mut flows, mut tasks) = (HashMap::new(), JoinSet::new());
    loop {
        let received = tokio::select! {
            // An ended flow must leave the map before its client's next datagram arrives.
            biased;
            Some(Ok(ended)) = tasks.join_next() => {
                flows.remove(&ended);
                continue;
            }
            received = listener.async_io(Interest::READABLE, || receive(&listener)) => received,
        };
        // A datagram that cannot be relayed is lost, as on any other path.
        let Ok((addresses, datagram)) = received else { continue };
        let flow = match flows.entry(addresses) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(free) => {
                let Some(Ok(flow)) = capacity.admit().map(|permit| Flow::open(target, permit)) else {
                    continue;
                };
                tasks.spawn(return_replies(Arc::clone(&flow), addresses, Arc::downgrade(&listener)));
                free.insert(flow)
            }
        };
        flow.has_request.notify_one();
        let _lost = send(flow.server.as_raw_fd(), &datagram, MsgFlags::empty());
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
async fn return_replies(flow: Arc<Flow>, addresses: Addresses, listener: Weak<UdpSocket>) -> Addresses {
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
                if let (Ok(reply), Some(listener)) = (reply, listener.upgrade()) {
                    let _lost = reply_to(addresses, &listener, &reply);
                }
            }
        }
    }
}

fn receive(listener: &UdpSocket) -> io::Result<(Addresses, Vec<u8>)> {
    let (mut datagram, mut control) = (vec![0; MAX_DATAGRAM_BYTES], cmsg_space!(in6_pktinfo));
    let mut buffers = [IoSliceMut::new(&mut datagram)];
    let message =
        recvmsg::<SockaddrIn6>(listener.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::empty())?;
    let host = message.cmsgs()?.find_map(|control| {
        if let ControlMessageOwned::Ipv6PacketInfo(info) = control {
            Some(info.ipi6_addr.s6_addr.into())
        } else {
            None
        }
    });
    let (client, host) = message.address.zip(host).ok_or(io::ErrorKind::InvalidData)?;
    let length = message.bytes;
    datagram.truncate(length);
    Ok((Addresses { client: client.into(), host }, datagram))
}

fn reply_to(Addresses { client, host }: Addresses, listener: &UdpSocket, reply: &[u8]) -> nix::Result<usize> {
    let source = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: host.octets() }, ipi6_ifindex: 0 };
    let (control, client) = ([ControlMessage::Ipv6PacketInfo(&source)], SockaddrIn6::from(client));
    sendmsg(listener.as_raw_fd(), &[IoSlice::new(reply)], &control, MsgFlags::empty(), Some(&client))
}

//! `Rtnl`: an rtnetlink connection, to this namespace or through a socket created in another.
//!
//! A netlink socket stays in the namespace where it was created, whichever process holds it. That lets the agent
//! configure the container's end of a veth without entering the container's namespace.

use futures_util::{Stream, StreamExt as _};
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST,
    NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::{AsyncSocket as _, TokioSocket};
use rustix::{
    io::Errno,
    net::{AddressFamily, RecvFlags, sockopt},
};
use std::{
    io,
    num::NonZeroI32,
    ops::ControlFlow,
    os::fd::{AsFd as _, FromRawFd, IntoRawFd as _, OwnedFd},
    pin::Pin,
};
use tokio::task::JoinHandle;

/// Maximum number of attempts at a dump that concurrent changes keep interrupting.
const MAX_DUMP_ATTEMPTS: usize = 16;

/// An rtnetlink connection, closed on drop.
#[derive(Debug)]
pub struct Rtnl {
    handle: rtnetlink::Handle,
    connection: JoinHandle<()>,
}

/// Why a netlink request failed.
#[derive(Debug, thiserror::Error)]
pub enum RtnlError {
    /// The kernel returned an error.
    #[error("{0}")]
    Kernel(Errno),
    /// The socket could not be used.
    #[error("netlink socket: {0}")]
    Socket(#[from] io::Error),
    /// The connection closed before the reply arrived.
    #[error("the netlink socket was closed")]
    Closed,
}

impl RtnlError {
    /// The kernel's error code, if there is one.
    pub fn errno(&self) -> Option<Errno> {
        match self {
            Self::Kernel(errno) => Some(*errno),
            Self::Socket(_) | Self::Closed => None,
        }
    }
}

/// The operation of a request, which selects its flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Read one object, or change one that exists.
    Plain,
    /// Read all objects.
    Dump,
    /// Create an object that must not exist yet.
    Create,
    /// Create or replace an object.
    Replace,
}

impl Verb {
    fn flags(self) -> u16 {
        let own = match self {
            Self::Plain => 0,
            Self::Dump => NLM_F_DUMP,
            Self::Create => NLM_F_CREATE | NLM_F_EXCL,
            Self::Replace => NLM_F_CREATE | NLM_F_REPLACE,
        };
        // Always request an ACK, so that a dead connection is not mistaken for success.
        NLM_F_REQUEST | NLM_F_ACK | own
    }
}

impl Rtnl {
    /// Connects to the namespace that the calling thread is in.
    pub(crate) fn open() -> Result<Self, RtnlError> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        Ok(Self::start(connection, handle))
    }

    /// Like `open`. The kernel applies the fields of a dump request as filters.
    pub(crate) fn open_filtering() -> Result<Self, RtnlError> {
        let (mut connection, handle, _) = rtnetlink::new_connection()?;
        connection.socket_mut().socket_mut().set_netlink_get_strict_chk(true)?;
        Ok(Self::start(connection, handle))
    }

    /// Connects through a socket that another process or thread created in its own namespace.
    ///
    /// Needs a tokio runtime.
    pub fn from_fd(fd: OwnedFd) -> Result<Self, RtnlError> {
        check_route_socket(&fd)?;
        // TokioSocket::from_raw_fd would panic if this failed.
        rustix::io::ioctl_fionbio(&fd, true).map_err(io::Error::from)?;
        drain(&fd);
        let socket: TokioSocket = adopt(fd);
        let (connection, handle, _) = rtnetlink::from_socket(socket);
        Ok(Self::start(connection, handle))
    }

    fn start(
        mut connection: rtnetlink::proto::Connection<RouteNetlinkMessage>,
        handle: rtnetlink::Handle,
    ) -> Self {
        connection.set_forward_ack(true);
        connection.set_forward_done(true);
        Self { handle, connection: tokio::spawn(connection) }
    }

    /// Sends one message and returns the replies once the kernel has finished.
    ///
    /// A dump that a concurrent change interrupted (`NLM_F_DUMP_INTR`) may be incomplete, and is retried.
    pub(crate) async fn request(
        &self,
        message: RouteNetlinkMessage,
        verb: Verb,
    ) -> Result<Vec<RouteNetlinkMessage>, RtnlError> {
        for _ in 0..MAX_DUMP_ATTEMPTS {
            if let Some(messages) = self.request_once(message.clone(), verb).await? {
                return Ok(messages);
            }
        }
        Err(RtnlError::Kernel(Errno::INTR))
    }

    /// Sends one message. Returns `None` if the dump was interrupted.
    async fn request_once(
        &self,
        message: RouteNetlinkMessage,
        verb: Verb,
    ) -> Result<Option<Vec<RouteNetlinkMessage>>, RtnlError> {
        let mut message = NetlinkMessage::from(message);
        message.header.flags = verb.flags();
        let mut replies = self.handle.clone().request(message).map_err(|_| RtnlError::Closed)?;
        let (mut messages, mut is_complete) = (Vec::new(), true);
        while let Some(reply) = replies.next().await {
            is_complete &= reply.header.flags & NLM_F_DUMP_INTR == 0;
            match read_reply(reply.payload) {
                ControlFlow::Continue(answer) => messages.push(answer),
                ControlFlow::Break(end) => return end.map(|()| is_complete.then_some(messages)),
            }
        }
        Err(RtnlError::Closed)
    }
}

impl Drop for Rtnl {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// Classifies a reply as a message or as the end of the replies.
pub(super) fn read_reply<T>(reply: NetlinkPayload<T>) -> ControlFlow<Result<(), RtnlError>, T> {
    let ended = |code: Option<NonZeroI32>| match code {
        Some(code) => Err(RtnlError::Kernel(errno(code))),
        None => Ok(()),
    };
    if let NetlinkPayload::InnerMessage(message) = reply {
        ControlFlow::Continue(message)
    } else if let NetlinkPayload::Error(error) = reply {
        ControlFlow::Break(ended(error.code))
    } else if let NetlinkPayload::Done(done) = reply {
        // A dump that fails partway also ends with NLMSG_DONE (`netlink_dump_done`).
        ControlFlow::Break(ended(NonZeroI32::new(done.code)))
    } else {
        // Overrun: a reply was lost.
        ControlFlow::Break(Err(RtnlError::Kernel(Errno::NOBUFS)))
    }
}

/// Converts a reply's negative error code. Values outside `MAX_ERRNO` would make `Errno` panic, and become `PROTO`.
fn errno(code: NonZeroI32) -> Errno {
    match code.get() {
        code @ -4095..0 => Errno::from_raw_os_error(-code),
        _ => Errno::PROTO,
    }
}

/// Turns a descriptor into a netlink socket. The library's sockets lack `From<OwnedFd>`.
pub(crate) fn adopt<S: FromRawFd>(fd: OwnedFd) -> S {
    // SAFETY: into_raw_fd releases the only owner of an open descriptor, which is used nowhere else.
    unsafe { S::from_raw_fd(fd.into_raw_fd()) }
}

/// Discards unread replies to an earlier connection on the same socket, because sequence numbers restart with each
/// connection.
fn drain(fd: &OwnedFd) {
    let mut discarded = [0; 16];
    while rustix::net::recv(fd, &mut discarded[..], RecvFlags::TRUNC | RecvFlags::DONTWAIT).is_ok() {}
}

/// Checks that `fd` is an rtnetlink socket.
pub(crate) fn check_route_socket(fd: &OwnedFd) -> Result<(), io::Error> {
    let wrong = || io::Error::new(io::ErrorKind::InvalidInput, "the descriptor is not an rtnetlink socket");
    let netlink = sockopt::socket_domain(fd).map_err(|_| wrong())? == AddressFamily::NETLINK;
    // NETLINK_ROUTE is protocol 0, which reads as None.
    let route = sockopt::socket_protocol(fd).map_err(|_| wrong())?.is_none();
    if netlink && route { Ok(()) } else { Err(wrong()) }
}

/// The messages of a subscription.
pub(crate) type Messages = Pin<Box<dyn Stream<Item = NetlinkMessage<RouteNetlinkMessage>> + Send>>;

/// Subscribes to the notifications of `groups`. The returned task reads the socket.
pub(crate) fn subscribe(
    groups: &[rtnetlink::MulticastGroup],
    receive_buffer: u32,
) -> Result<(Messages, JoinHandle<()>), RtnlError> {
    let (mut connection, _, messages) = rtnetlink::new_multicast_connection(groups)?;
    let socket = connection.socket_mut().socket_mut();
    // Plain SO_RCVBUF is capped at `net.core.rmem_max`, by default a fifth of this size.
    if sockopt::set_socket_recv_buffer_size_force(socket.as_fd(), receive_buffer as usize).is_err() {
        socket.set_rx_buf_sz(receive_buffer)?;
    }
    Ok((Box::pin(messages.map(|(message, _)| message)), tokio::spawn(connection)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use netlink_packet_core::{DoneMessage, ErrorMessage};

    fn end(reply: NetlinkPayload<RouteNetlinkMessage>) -> Result<(), Option<Errno>> {
        match read_reply(reply) {
            ControlFlow::Break(end) => end.map_err(|error| error.errno()),
            ControlFlow::Continue(message) => panic!("a message: {message:?}"),
        }
    }

    fn error(code: i32) -> Result<(), Option<Errno>> {
        let mut error = ErrorMessage::default();
        error.code = NonZeroI32::new(code);
        end(NetlinkPayload::Error(error))
    }

    #[test]
    fn out_of_range_error_codes_become_eproto() {
        assert_eq!(error(0), Ok(()), "an acknowledgement");
        assert_eq!(error(-19), Err(Some(Errno::NODEV)));
        assert_eq!(error(-4095).map_err(|errno| errno.map(Errno::raw_os_error)), Err(Some(4095)));
        for invalid in [i32::MIN, -65536, -4096, 19, i32::MAX] {
            assert_eq!(error(invalid), Err(Some(Errno::PROTO)), "{invalid}");
        }
    }

    #[test]
    fn a_dump_that_fails_partway_is_an_error() {
        let done = |code| {
            let mut done = DoneMessage::default();
            done.code = code;
            end(NetlinkPayload::Done(done))
        };
        assert_eq!(done(0), Ok(()));
        assert_eq!(done(-105), Err(Some(Errno::NOBUFS)));
    }
}

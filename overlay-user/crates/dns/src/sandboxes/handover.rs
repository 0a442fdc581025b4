//! Passes the sockets of a sandbox from the agent to the server, and from one version of the server to the next.
//!
//! The server's unit forbids it to create Unix sockets except as pairs, so that it cannot connect to the API of the agent or of Docker.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::{ffi::OsStrExt as _, net::UnixDatagram},
    },
    path::{Path, PathBuf},
};

use overlay_host::resolver::ResolverSockets;
use overlay_util::fds::{recv_with_fds, send_with_fds};
use rustix::net::{SocketType, sockopt};
use tokio::{io::Interest, net::UnixStream};

/// `PATH_MAX`.
const MAX_PATH_BYTES: usize = 4096;

/// Asks the agent for the sockets in a namespace. The agent closes the reply socket if it has failed.
pub(super) async fn request(agent_socket: &Path, netns: &Path) -> io::Result<ResolverSockets> {
    let (sender, _) = UnixDatagram::pair()?;
    sender.connect(agent_socket)?;
    sender.set_nonblocking(true)?;
    let (reply, agents_end) = UnixStream::pair()?;
    send_with_fds(sender, netns.as_os_str().as_bytes(), &[agents_end.as_fd()])?;
    drop(agents_end);
    let mut fds = Vec::new();
    reply
        .async_io(Interest::READABLE, || recv_with_fds(&reply, &mut [0], &mut fds, ResolverSockets::COUNT))
        .await?;
    ResolverSockets::from_received(fds).ok_or_else(|| io::Error::other("the agent has sent no sockets"))
}

/// Queues one datagram for each sandbox. The next version asks the agent for the sockets that do not fit.
pub(super) fn stash<'s>(
    mut sandboxes: impl Iterator<Item = (&'s Path, [BorrowedFd<'s>; ResolverSockets::COUNT])>,
) -> io::Result<OwnedFd> {
    let (sender, receiver) = UnixDatagram::pair()?;
    sender.set_nonblocking(true)?;
    receiver.set_nonblocking(true)?;
    let _may_be_full =
        sandboxes.try_for_each(|(path, fds)| send_with_fds(&sender, path.as_os_str().as_bytes(), &fds));
    Ok(receiver.into())
}

pub(super) fn unstash(stash: &impl AsFd) -> BTreeMap<PathBuf, ResolverSockets> {
    let mut all = BTreeMap::new();
    // Version 0.4.0 passes on its own standard output.
    if sockopt::socket_type(stash) != Ok(SocketType::DGRAM) {
        return all;
    }
    let (mut path, mut fds) = ([0; MAX_PATH_BYTES], Vec::new());
    while let Ok(length @ 1..) = recv_with_fds(stash, &mut path, &mut fds, ResolverSockets::COUNT) {
        if let Some(sockets) = ResolverSockets::from_received(std::mem::take(&mut fds)) {
            all.insert(OsStr::from_bytes(&path[..length]).into(), sockets);
        }
    }
    all
}

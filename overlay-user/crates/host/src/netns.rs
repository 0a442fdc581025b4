//! Container network namespaces: opened by path and passed as two file descriptors.
//!
//! A process that may enter the namespace (the CLI, or `overlay netns-helper`) opens it and creates an rtnetlink socket
//! in it. With that socket the agent configures the namespace without the privilege to enter it.

mod helper;

pub use self::helper::{
    create_via_helper, helper, helper_create, helper_netfilter, helper_no_autoconf, helper_peer,
    helper_resolver, netfilter_via_helper, no_autoconf_via_helper, peer_via_helper, reopen_via_helper,
    resolver_via_helper,
};
use crate::netlink::{
    links::{netns_id, peer_netns},
    socket::{Rtnl, RtnlError, check_route_socket},
};
use overlay_model::tables::Ifindex;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use std::{
    fs, io,
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
    thread,
};

/// The type of the file system that namespaces live in (`NSFS_MAGIC`).
const NSFS_MAGIC: u64 = 0x6e73_6673;

/// The path of the calling thread's network namespace.
pub const OWN: &str = "/proc/thread-self/ns/net";

/// The directory of `ip netns`.
pub const NAMED_DIR: &str = "/run/netns";

/// The paths of the namespaces that runtimes have mounted, and then those of all processes. Many are the same namespace.
pub fn all() -> impl Iterator<Item = PathBuf> {
    let entries = |dir: &str| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let of_processes = entries("/proc").map(|process| process.join("ns/net"));
    [NAMED_DIR, "/run/docker/netns"].into_iter().flat_map(entries).chain(of_processes)
}

/// Finds the namespace that has the peer of one of the host's devices.
pub(crate) fn of_peer(port: Ifindex) -> Result<NamespaceFds, &'static str> {
    let id = peer_netns(port).ok_or("its interface is in no container")?;
    let mut opened = all().filter_map(|path| open(&path).ok());
    opened.find(|found| netns_id(found.netns()) == Some(id)).ok_or("its namespace has no path")
}

/// A container's network namespace, and an rtnetlink socket in it.
#[derive(Debug)]
pub struct NamespaceFds {
    rtnl: OwnedFd,
    netns: OwnedFd,
}

/// Why a network namespace cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NetnsError {
    /// The path does not exist.
    #[error("namespace {0:?} does not exist; create it with `ip netns add` or give /proc/PID/ns/net")]
    Missing(PathBuf),
    /// The path is not a network namespace.
    #[error("{0:?} is not a network namespace; give a path under /run/netns or /proc/PID/ns/net")]
    NotANamespace(PathBuf),
    /// The namespace is the host's.
    #[error("{0} is the host's own network namespace; an endpoint needs a namespace of its own")]
    Own(String),
    /// Opening or entering the namespace is not permitted.
    #[error("no permission to enter namespace {0:?}; run as root (CAP_SYS_ADMIN)")]
    Permission(PathBuf),
    /// Any other failure.
    #[error("cannot open namespace {0:?}: {1}")]
    Failed(PathBuf, io::Error),
    /// The received descriptors have the wrong types.
    #[error(
        "the request must carry an rtnetlink socket and a network namespace, in this order; use `overlay endpoint add`"
    )]
    BadFds,
    /// The helper failed.
    #[error("netns-helper: {0}")]
    Helper(String),
}

impl NamespaceFds {
    /// Validates and wraps descriptors that another process sent.
    pub fn from_received(fds: Vec<OwnedFd>) -> Result<Self, NetnsError> {
        let [rtnl, netns] = <[OwnedFd; 2]>::try_from(fds).map_err(|_| NetnsError::BadFds)?;
        check_route_socket(&rtnl).map_err(|_| NetnsError::BadFds)?;
        if !is_network_namespace(&netns) {
            return Err(NetnsError::BadFds);
        }
        if is_own(&netns) {
            return Err(NetnsError::Own("the namespace sent".to_owned()));
        }
        Ok(Self { rtnl, netns })
    }

    /// This process's own namespace, for a veth pair with both ends on the host, temporarily or permanently.
    pub fn own() -> Result<Self, NetnsError> {
        let path = Path::new(OWN);
        let failed = |errno: Errno| NetnsError::Failed(path.into(), errno.into());
        Ok(Self { rtnl: route_socket().map_err(failed)?, netns: open_path(path)? })
    }

    /// The namespace itself.
    pub fn netns(&self) -> BorrowedFd<'_> {
        self.netns.as_fd()
    }

    /// The rtnetlink socket in it.
    pub(crate) fn rtnl(&self) -> BorrowedFd<'_> {
        self.rtnl.as_fd()
    }

    /// Both descriptors, in the order in which they are sent.
    pub fn as_fds(&self) -> [BorrowedFd<'_>; 2] {
        [self.rtnl.as_fd(), self.netns.as_fd()]
    }

    /// Calls a function in the namespace. Sockets that it opens stay there.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let entered = || {
            move_into_link_name_space(self.netns.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        };
        thread::scope(|scope| scope.spawn(entered).join())
            .map_err(|_| io::Error::other("the thread panicked"))?
    }

    /// Connects to the network configuration of the namespace. One connection at a time.
    pub(crate) fn connect(&self) -> Result<Rtnl, RtnlError> {
        Rtnl::from_fd(self.rtnl.try_clone()?)
    }
}

/// Whether a network namespace is mounted at a path.
pub fn exists(path: &Path) -> bool {
    open_path(path).is_ok()
}

/// Opens the network namespace at `path`, and an rtnetlink socket in it.
pub fn open(path: &Path) -> Result<NamespaceFds, NetnsError> {
    let netns = open_path(path)?;
    if is_own(&netns) {
        return Err(NetnsError::Own(path.display().to_string()));
    }
    // Namespaces are per thread. This thread enters it and exits, so the rest of the process is unaffected.
    let worker = thread::Builder::new().name("netns".into()).spawn(move || -> Result<_, Errno> {
        move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(NamespaceFds { rtnl: route_socket()?, netns })
    });
    let worker = worker.map_err(|error| NetnsError::Failed(path.into(), error))?;
    match worker.join() {
        Ok(Ok(fds)) => Ok(fds),
        Ok(Err(Errno::PERM)) => Err(NetnsError::Permission(path.into())),
        // A namespace of another type.
        Ok(Err(Errno::INVAL)) => Err(NetnsError::NotANamespace(path.into())),
        Ok(Err(errno)) => Err(NetnsError::Failed(path.into(), errno.into())),
        Err(_) => Err(NetnsError::Failed(path.into(), io::Error::other("the thread panicked"))),
    }
}

/// An rtnetlink socket of the namespace that the calling thread is in.
fn route_socket() -> Result<OwnedFd, Errno> {
    // NETLINK_ROUTE is the protocol 0.
    rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, None)
}

fn open_path(path: &Path) -> Result<OwnedFd, NetnsError> {
    // NONBLOCK: opening whatever is at the path, such as a FIFO, must not block.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let fd = rustix::fs::open(path, flags, Mode::empty()).map_err(|errno| match errno {
        Errno::NOENT | Errno::NOTDIR | Errno::SRCH => NetnsError::Missing(path.into()),
        Errno::ACCESS | Errno::PERM => NetnsError::Permission(path.into()),
        errno => NetnsError::Failed(path.into(), errno.into()),
    })?;
    if is_network_namespace(&fd) { Ok(fd) } else { Err(NetnsError::NotANamespace(path.into())) }
}

/// Whether `fd` is an open network namespace.
fn is_network_namespace(fd: &OwnedFd) -> bool {
    use std::os::fd::AsRawFd as _;
    let nsfs = rustix::fs::fstatfs(fd).is_ok_and(|stat| u64::try_from(stat.f_type) == Ok(NSFS_MAGIC));
    let name = fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd()));
    // A bind mount shows its mount point, which does not reveal the namespace type.
    nsfs && name.is_ok_and(|name| {
        let name = name.to_string_lossy();
        name.starts_with("net:") || name.starts_with('/')
    })
}

/// Whether `fd` is the namespace that the calling thread is in.
fn is_own(fd: &OwnedFd) -> bool {
    let own = rustix::fs::stat("/proc/thread-self/ns/net");
    match (own, rustix::fs::fstat(fd)) {
        (Ok(own), Ok(other)) => (own.st_dev, own.st_ino) == (other.st_dev, other.st_ino),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_that_are_not_network_namespaces_are_rejected() {
        let missing = open(Path::new("/run/netns/no-such-namespace"));
        assert!(matches!(missing, Err(NetnsError::Missing(_))));
        assert!(matches!(open(Path::new("/dev/null")), Err(NetnsError::NotANamespace(_))));
        assert!(matches!(open(Path::new("/proc/self/ns/mnt")), Err(NetnsError::NotANamespace(_))));
    }

    #[test]
    fn the_hosts_own_namespace_is_refused() {
        let error = open(Path::new("/proc/self/ns/net")).expect_err("it is our own");
        assert!(matches!(error, NetnsError::Own(_)), "{error}");
    }

    #[test]
    fn descriptors_of_another_kind_are_refused() {
        let null = || OwnedFd::from(fs::File::open("/dev/null").expect("/dev/null"));
        for count in 0..4 {
            let fds = (0..count).map(|_| null()).collect();
            assert!(matches!(NamespaceFds::from_received(fds), Err(NetnsError::BadFds)));
        }
    }
}

//! Connects from every container to every address and port, and finds out where each connection arrives.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_lab::{inside, map_parallel, run, when_released};

use super::{
    containers::{CONTAINERS, Container, PORT},
    setup::Setup,
};

/// The ports on which containers listen.
pub(super) const PORTS: [u16; 2] = [PORT, 81];
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// A running container.
pub(super) struct Running {
    pub(super) container: Container,
    netns: PathBuf,
    pub(super) ips: Vec<IpAddr>,
}

/// A connection that a container has accepted.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) client: &'static str,
    pub(super) from: IpAddr,
    pub(super) to: SocketAddr,
    pub(super) server: &'static str,
    /// The server's own address and port.
    pub(super) at: SocketAddr,
}

/// Whether an address is in the network, and not on an interface of another driver.
pub(super) const fn is_ours(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => matches!(ip.octets(), [10, 1, ..]),
        IpAddr::V6(ip) => matches!(ip.segments(), [0xfd00, 1, ..]),
    }
}

/// The addresses of all interfaces of a namespace, or of those that `ip address` selects by `filter`.
pub(super) fn addresses(netns: &Path, filter: &[&str]) -> Result<Vec<IpAddr>> {
    let text = inside(netns, || {
        run(Command::new("ip").args(["-brief", "address", "show", "scope", "global"]).args(filter))
    })??;
    Ok(text.split_whitespace().filter_map(|word| word.split_once('/')?.0.parse().ok()).collect())
}

pub(super) fn running(setup: &dyn Setup) -> Result<Vec<Running>> {
    let find = |container| {
        let netns = setup.netns(container)?;
        Ok(Running { container, ips: addresses(&netns, &[])?, netns })
    };
    CONTAINERS.into_iter().map(find).collect()
}

pub(super) fn connect_all(containers: &[Running], targets: &[SocketAddr]) -> Result<Vec<Arrival>> {
    let mut listeners = Vec::new();
    for (server, port) in containers.iter().flat_map(|server| PORTS.map(|port| (server, port))) {
        let listener =
            inside(&server.netns, || when_released(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))))??;
        listener.set_nonblocking(true)?;
        listeners.push((server.container.name, listener));
    }
    let paths = containers.iter().flat_map(|client| targets.iter().map(move |to| (client, *to)));
    let paths: Vec<_> = paths.map(|(client, to)| (client, to, crate::connections::token())).collect();
    let sources = map_parallel(&paths, paths.len(), |(client, to, token)| {
        let mut stream =
            inside(&client.netns, || TcpStream::connect_timeout(to, CONNECT_TIMEOUT)).ok()?.ok()?;
        stream.write_all(token).and_then(|()| stream.local_addr()).ok()
    });
    let mut arrivals = Vec::new();
    for (server, listener) in listeners {
        while let Ok((mut stream, _)) = listener.accept() {
            let mut token = [0; 8];
            stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
            // A proxy may still deliver a connection of an earlier attempt.
            if stream.read_exact(&mut token).is_ok()
                && let Some(((client, to, _), from)) =
                    paths.iter().zip(&sources).find(|(path, _)| path.2 == token)
            {
                let (client, from) = (client.container.name, from.context("a client has no address")?.ip());
                arrivals.push(Arrival { client, from, to: *to, server, at: stream.local_addr()? });
            }
        }
    }
    Ok(arrivals)
}

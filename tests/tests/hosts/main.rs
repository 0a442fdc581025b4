//! The `hosts` tier: conditions that occur on real hosts, such as address changes, small MTUs, firewalls and renames.
//!
//! Run by `cargo xtask test hosts`, as root, one test at a time.

mod address_gaps;
mod addresses;
mod allowlists;
mod autoconf;
mod differential;
mod firewalls;
mod forwarding;
mod huge_files;
mod leases;
mod lost_hosts;
mod names;
mod nat;
mod network_managers;
mod nics;
mod only_peer;
mod paths;
mod random;
mod routing;
mod start_order;
mod tokens;

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use overlay_lab::{Container, hang_timeout, inside, uninterrupted, wait_for};
use overlay_tests::fleet::Fleet;

/// Timeout for the nodes to apply a change on one of them.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of a transfer: many full-sized packets.
const BYTES: usize = 4 << 20;
/// Timeout for a transfer to make progress.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends `BYTES` over TCP from one container to another. Returns whether all arrived.
fn transfers(from: &Container, to: &Container) -> bool {
    let ip: IpAddr = to.ip(false).expect("an address");
    let listener = inside(&to.netns.path(), || TcpListener::bind((ip, 0))).expect("inside").expect("bound");
    let address = listener.local_addr().expect("an address");
    let receiver = thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("accepted");
        stream.set_read_timeout(Some(hang_timeout(TRANSFER_TIMEOUT))).expect("set");
        let (mut count, mut buffer) = (0, vec![0; 1 << 16]);
        while let Ok(read) = uninterrupted(|| stream.read(&mut buffer))
            && read > 0
        {
            count += read;
        }
        count
    });
    let sent = inside(&from.netns.path(), || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_write_timeout(Some(hang_timeout(TRANSFER_TIMEOUT)))?;
        stream.write_all(&vec![7; BYTES])
    });
    sent.expect("inside").is_ok() && receiver.join().expect("counted") == BYTES
}

/// The container on the host with this index.
fn container(fleet: &Fleet, host: usize) -> &Container {
    fleet.lab.containers.iter().find(|container| container.host == host).expect("a container on every host")
}

/// Waits until the containers of all hosts reach each other, over IPv4. Returns how long it took.
fn wait_reachable(fleet: &Fleet) -> Duration {
    let start = Instant::now();
    for from in fleet.all() {
        for to in fleet.others(&[from]) {
            let (from, to) = (container(fleet, from), container(fleet, to));
            let ip: IpAddr = to.ip(false).expect("an address");
            wait_for(&format!("{} reaches {}", from.name, to.name), CONVERGE_TIMEOUT, || from.netns.ping(ip));
        }
    }
    start.elapsed()
}

/// The codes of the problems that a host reports.
fn problems(fleet: &Fleet, host: usize) -> Vec<String> {
    fleet.status(host).problems.into_iter().map(|problem| problem.code).collect()
}

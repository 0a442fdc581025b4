//! A real client and its server. The stage at which the client fails is the one that `explain` must name.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    process::Command,
    thread,
    time::Duration,
};

use overlay_lab::{Netns, run};
use overlay_tests::{fleet::Fleet, support::container};
use rustix::net::{Shutdown, shutdown};
use serde_json::Value;

/// The stages, as the JSON of `explain` names them.
pub(super) const NAME: &str = "name";
pub(super) const CONNECT: &str = "connect";
pub(super) const FULL_SIZE: &str = "full_size";

const PATIENCE: Duration = Duration::from_millis(300);
/// The client sends several full-size segments, and gets them back.
const REQUEST: [u8; 6000] = [b'x'; 6000];

/// A TCP echo server, which runs until it is dropped.
pub(super) struct Server(TcpListener);

impl Server {
    pub(super) fn start(netns: &Netns, address: &str) -> Self {
        let listener = netns.listen_tcp(address).expect("bound");
        let server = Self(listener.try_clone().expect("cloned"));
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                stream.set_read_timeout(Some(Duration::from_secs(10))).expect("set");
                thread::spawn(move || io::copy(&mut &stream, &mut &stream));
            }
        });
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ends_the_thread = shutdown(&self.0, Shutdown::Both);
    }
}

/// The stage at which a client with these arguments of `explain` fails.
///
/// A container with a process resolves names as that process does. Any other is given the address.
pub(super) fn failed_stage(fleet: &Fleet, probe: &str) -> Option<&'static str> {
    let words: Vec<&str> = probe.split(' ').collect();
    let (netns, address) = if words[0].parse::<IpAddr>().is_ok() {
        (&fleet.lab.underlay.netns, Some([10, 88, 0, 1].into()))
    } else {
        let netns = &container(&fleet.lab, words[0]).netns;
        (netns, words[1].parse().ok().or_else(|| resolve(fleet, netns, words[1])))
    };
    let Some(address) = address else { return Some(NAME) };
    let Some(port) = words.get(2) else { return (!netns.ping(address)).then_some(CONNECT) };
    netns.enter(|| transfer((address, port.parse().expect("a TCP port")).into())).expect("entered")
}

/// A process of the container.
pub(super) fn process(netns: &Netns) -> Option<String> {
    let pids = run(Command::new("ip").args(["netns", "pids", netns.name()])).expect("listed");
    pids.lines().next().map(str::to_owned)
}

fn resolve(fleet: &Fleet, netns: &Netns, name: &str) -> Option<IpAddr> {
    if let Some(pid) = process(netns) {
        let mut getent = Command::new("nsenter");
        getent.args(["--target", &pid, "--mount", "--net", "getent", "ahostsv4", name]);
        return run(getent.env("RES_OPTIONS", "timeout:1 attempts:1")).ok()?.split(' ').next()?.parse().ok();
    }
    let known = fleet.lab.containers.iter().find(|found| found.name == name).map(|found| found.ips[0]);
    known.or_else(|| {
        fleet.get::<Value>(0, &format!("/v1/services/blue.{name}")).ok()?["vips"][0].as_str()?.parse().ok()
    })
}

fn transfer(to: SocketAddr) -> Option<&'static str> {
    let Ok(mut stream) = TcpStream::connect_timeout(&to, PATIENCE) else { return Some(CONNECT) };
    stream.set_read_timeout(Some(PATIENCE)).expect("set");
    // A reset leaves no retransmissions behind for the next fault.
    rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO)).expect("set");
    let echoed = stream.write_all(&REQUEST).and_then(|()| stream.read_exact(&mut [0; REQUEST.len()]));
    echoed.is_err().then_some(FULL_SIZE)
}

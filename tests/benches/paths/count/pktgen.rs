//! 64-byte UDP packets from pktgen, the in-kernel packet generator.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{inside, run};
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use serde_json::Value;

use crate::modes::{self, Ends};

/// The procfs control directory of pktgen.
const PROC_DIR: &str = "/proc/thread-self/net/pktgen";
/// Packets per window.
pub(super) const COUNT: u64 = 2048;
/// Receive buffer size, large enough for a window.
const BUFFER: usize = 64 << 20;
/// Length of the smallest Ethernet frame, without the 4 bytes of its FCS.
const LENGTH: usize = 60;

/// The settings of pktgen on a namespace's `eth0`.
#[derive(Clone)]
pub(super) struct Pktgen {
    pub(super) netns: PathBuf,
    pub(super) to: SocketAddr,
    /// The MAC address of the next hop.
    pub(super) mac: String,
    pub(super) source_ports: RangeInclusive<u16>,
    /// Packets per notification of the NIC. A veth supports only 1.
    pub(super) burst: u64,
}

impl Pktgen {
    /// Sends `COUNT` packets; returns the nanoseconds per packet.
    pub(super) fn send(&self) -> Result<f64> {
        let output = inside(&self.netns, || self.generate())??;
        let micros = microseconds(&output).with_context(|| format!("pktgen output: {}", result(&output)))?;
        Ok(micros * 1e3 / COUNT as f64)
    }

    /// Runs pktgen and returns its status output.
    fn generate(&self) -> Result<String> {
        let configure = |file: &str, setting: &str| {
            // Some kernels take the last byte for a newline.
            fs::write(Path::new(PROC_DIR).join(file), format!("{setting}\n"))
                .with_context(|| format!("pktgen rejected {setting:?}"))
        };
        configure("kpktgend_0", "rem_device_all")?;
        configure("kpktgend_0", "add_device eth0")?;
        for setting in [
            format!("count {COUNT}"),
            format!("burst {}", self.burst),
            format!("pkt_size {LENGTH}"),
            format!("dst {}", self.to.ip()),
            format!("dst_mac {}", self.mac),
            format!("udp_dst_min {}", self.to.port()),
            format!("udp_dst_max {}", self.to.port()),
            format!("udp_src_min {}", self.source_ports.start()),
            // pktgen excludes the maximum.
            format!("udp_src_max {}", self.source_ports.end() + 1),
        ] {
            configure("eth0", &setting)?;
        }
        configure("pgctrl", "start")?;
        fs::read_to_string(Path::new(PROC_DIR).join("eth0")).context("cannot read the pktgen result")
    }
}

/// A UDP socket that counts what arrives.
pub(super) struct Sink(pub(super) UdpSocket);

impl Sink {
    pub(super) fn bind(netns: &Path, port: u16) -> Result<Self> {
        let socket = inside(netns, || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)))??;
        set_socket_recv_buffer_size_force(&socket, BUFFER).context("cannot enlarge the receive buffer")?;
        Ok(Self(socket))
    }

    /// Fails unless all packets of a window have arrived.
    pub(super) fn drain(&self) -> Result<()> {
        self.0.set_nonblocking(true)?;
        let arrived = std::iter::from_fn(|| self.0.recv(&mut [0; LENGTH]).ok()).count() as u64;
        ensure!(arrived >= COUNT, "{arrived} of {COUNT} packets arrived");
        Ok(())
    }
}

/// One flow from a mode's client to its server, a packet at a time.
pub(super) struct Flow {
    pktgen: Pktgen,
    sink: Sink,
}

impl Flow {
    pub(super) fn new(ends: &Ends) -> Result<Self> {
        let sink = Sink::bind(&ends.server, 0)?;
        let to = SocketAddr::new(ends.to, sink.0.local_addr()?.port());
        let pktgen =
            Pktgen { netns: ends.client.clone(), to, mac: next_hop(ends)?, source_ports: 9..=9, burst: 1 };
        Ok(Self { pktgen, sink })
    }

    /// Nanoseconds per packet, from its generation to the server's socket.
    pub(super) fn window(&self) -> Result<f64> {
        let cost = self.pktgen.send()?;
        self.sink.drain()?;
        Ok(cost)
    }
}

/// The MAC address of the client's next hop. The client must already have sent a packet.
pub(super) fn next_hop(ends: &Ends) -> Result<String> {
    let text = run(modes::inside(&ends.client).args(["ip", "-4", "-json", "neigh", "show", "dev", "eth0"]))?;
    let neighbours: Value = serde_json::from_str(&text).context("`ip` printed no JSON")?;
    let neighbours = || neighbours.as_array().into_iter().flatten();
    // If the server is not a neighbour, the only neighbour is the router.
    let server = neighbours().find(|one| one["dst"].as_str() == Some(ends.to.to_string().as_str()));
    let mac = server.or_else(|| neighbours().next()).and_then(|one| one["lladdr"].as_str());
    mac.map(str::to_owned).context("the client has no neighbour entry")
}

/// The result part of the status output, without the settings.
fn result(output: &str) -> &str {
    output.find("Result: ").map_or(output, |start| &output[start..]).trim()
}

/// Parses the duration from `Result: OK: 123(c100+d23) usec, ...`.
fn microseconds(output: &str) -> Option<f64> {
    let (_, result) = output.split_once("Result: OK: ")?;
    result.split('(').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_parsed_from_the_result() {
        let output = "Current:\n     pkts-sofar: 10  errors: 0\nResult: OK: 1234(c1200+d34) usec, 10 (106byte,0frags)\n";
        assert_eq!(microseconds(output), Some(1234.0));
        assert_eq!(microseconds("Result: Idle"), None);
    }
}

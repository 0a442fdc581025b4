//! Reads the virtual services of IPVS, such as kube-proxy's node ports and keepalived's servers.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    net::{IpAddr, Ipv4Addr},
};

use overlay_model::cluster::{NodePort, Protocol};

/// The file exists only if the kernel has loaded IPVS.
const SERVICES: &str = "/proc/thread-self/net/ip_vs";

/// The address and the port of each TCP and UDP service.
pub(super) fn services() -> Vec<(IpAddr, NodePort)> {
    let lines = File::open(SERVICES).into_iter().flat_map(|file| BufReader::new(file).lines());
    lines.map_while(Result::ok).filter_map(|line| parse(&line)).collect()
}

/// Parses a line of `ip_vs_info_seq_show`.
fn parse(line: &str) -> Option<(IpAddr, NodePort)> {
    let mut words = line.split_ascii_whitespace();
    let protocol = match words.next()? {
        "TCP" => Protocol::Tcp,
        "UDP" => Protocol::Udp,
        _ => return None,
    };
    let (address, port) = words.next()?.rsplit_once(':')?;
    let address = match address.strip_prefix('[') {
        Some(v6) => v6.strip_suffix(']')?.parse().ok()?,
        None => Ipv4Addr::from_bits(u32::from_str_radix(address, 16).ok()?).into(),
    };
    Some((address, NodePort { port: u16::from_str_radix(port, 16).ok()?, protocol }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_services_with_a_port_are_read() {
        let text = "IP Virtual Server version 1.2.1 (size=4096)
Prot LocalAddress:Port Scheduler Flags
  -> RemoteAddress:Port Forward Weight ActiveConn InActConn
TCP  0A4D0001:7580 rr
  -> 0AF40002:0050      Masq    1      0          0
UDP  [fd00:0000:0000:0000:0000:0000:0000:0001]:0035 rr
FWM  00000100 rr";
        let found: Vec<_> = text.lines().filter_map(parse).map(|(ip, at)| format!("{ip} {at}")).collect();
        assert_eq!(found, ["10.77.0.1 30080/tcp", "fd00::1 53/udp"]);
    }
}

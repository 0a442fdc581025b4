//! A swarm with `--data-path-addr` and `--data-path-port`.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use overlay_lab::Capture;

use crate::scenario::{all_reach, lab, plugin, web_and_clients};

/// A port other than the VXLAN default.
const PORT: u16 = 7777;

#[test]
fn traffic_uses_the_swarm_data_path_address_and_port() -> Result<()> {
    let lab = lab("datapath", 2, false)?;
    let addresses = [1, 2].map(|host| Ipv4Addr::new(10, 78, 0, host));
    for (engine, address) in lab.engines.iter().zip(addresses) {
        engine.netns.ip(&format!("address add {address}/24 dev eth0"))?;
    }
    lab.form_swarm_over(&addresses, PORT)?;
    if plugin().is_some() {
        lab.plugin_known(&lab.driver)?;
    }
    // The capture also sees decapsulated anchor probes, whose source port is that of VXLAN.
    let tunnels = format!("udp dst port {PORT} or udp dst port 4789");
    let mut capture = Capture::start(&lab.manager()?.netns, "eth0", &tunnels)?;
    web_and_clients(&lab, 2)?;
    all_reach(&lab)?;
    let seen = capture.fields("", &["ip.src", "ip.dst", "udp.dstport"])?;
    let [first, second] = addresses.map(|address| address.to_string());
    let port = PORT.to_string();
    for (from, to) in [(&first, &second), (&second, &first)] {
        ensure!(seen.contains(&vec![from.clone(), to.clone(), port.clone()]), "{from} sent nothing to {to}");
    }
    let other = seen.iter().find(|frame| frame[2] != port || ![&first, &second].contains(&&frame[0]));
    ensure!(other.is_none(), "container traffic also takes another path: {other:?}");
    Ok(())
}

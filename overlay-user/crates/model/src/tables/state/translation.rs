//! Translation: whether a network has it, and how it has fared on the path to a node.

use super::State;
use crate::{
    cluster::{Network, Node},
    datapath::translation::{Ending, Paths},
    tables::direct::Obstacle,
};

impl State {
    /// Whether any network translates bulk TCP.
    pub fn has_translated(&self) -> bool {
        self.networks().any(Network::is_translated)
    }

    /// The TCP port of host connections, which has the number of the VXLAN port.
    pub const fn translation_port(&self) -> u16 {
        self.udp_port
    }

    /// Whether the last bulk flow to a node was translated, or else why not.
    pub fn translation_to(&self, node: &Node, paths: &Paths) -> Result<(), String> {
        if let Err(obstacle @ (Obstacle::External | Obstacle::NotEthernet)) = self.direct_hop(node) {
            return Err(obstacle.to_string());
        }
        let vtep = self.underlay().and_then(|underlay| self.unencrypted_destination(underlay, node));
        let (ending, port) = (vtep.and_then(|vtep| paths.get(&vtep)), self.translation_port());
        Err(match ending.ok_or("no bulk TCP flow yet")? {
            Ending::Finished => return Ok(()),
            Ending::Comparing => {
                "the path delays or loses packets, and flows try VXLAN for a comparison".to_owned()
            }
            Ending::NotAccepted => "the node does not accept translation".to_owned(),
            Ending::Blocked => format!("the path drops TCP port {port}"),
            Ending::Rejected => {
                format!("the path resets connections to TCP port {port}, or changes their source port")
            }
            Ending::Rewritten => "a middlebox rewrites TCP".to_owned(),
            Ending::Stalled => "a host connection stalled".to_owned(),
            Ending::HalfOpen => format!("the path passes only the SYNs of TCP port {port}"),
            Ending::Lossy => format!("TCP port {port} loses more packets than VXLAN"),
            Ending::Slow => format!("TCP port {port} is slower than VXLAN"),
            Ending::TableFull => "too many host connections".to_owned(),
        })
    }
}

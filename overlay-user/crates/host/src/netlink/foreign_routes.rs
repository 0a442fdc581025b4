//! Lists the destinations of the host's routes.

use std::{io, net::IpAddr};

use ipnet::IpNet;
use netlink_packet_core::{
    DecodeError, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage,
    NlasIterator,
};
use netlink_packet_route::{RouteNetlinkMessage, route::RouteMessage};
use netlink_sys::protocols::NETLINK_ROUTE;
use overlay_model::tables::Ifindex;

use super::{generic, routes::OUR_PROTOCOL};

/// `RT_TABLE_MAIN` and `RTN_UNICAST`.
const MAIN: u8 = 254;
const UNICAST: u8 = 1;
/// `RTA_DST` and `RTA_OIF`.
const DESTINATION: u16 = 1;
const DEVICE: u16 = 4;

/// A route that the agent did not add.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForeignRoute {
    /// Its destination.
    pub to: IpNet,
    /// Its output device; `None` for a multipath route.
    pub device: Option<Ifindex>,
}

/// One message of the dump. It is much smaller than a `RouteMessage`, and a host may have a full BGP table.
#[derive(Debug)]
struct Entry {
    route: Option<ForeignRoute>,
    is_main_unicast: bool,
}

impl NetlinkDeserializable for Entry {
    type Error = DecodeError;

    fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        // `struct rtmsg`
        let [_, length, _, _, table, protocol, _, kind, _, _, _, _, attributes @ ..] = payload else {
            return Ok(Self { route: None, is_main_unicast: false });
        };
        let (mut ip, mut device) = (None, None);
        for attribute in NlasIterator::new(attributes).map_while(Result::ok) {
            let value = attribute.value();
            if attribute.kind() == DESTINATION {
                let v4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
                ip = v4.or_else(|_| <[u8; 16]>::try_from(value).map(IpAddr::from)).ok();
            } else if attribute.kind() == DEVICE {
                device = value.try_into().ok().map(u32::from_ne_bytes).map(Ifindex);
            }
        }
        let to =
            ip.and_then(|ip| IpNet::new(ip, *length).ok()).filter(|_| *protocol != u8::from(OUR_PROTOCOL));
        Ok(Self {
            route: to.map(|to| ForeignRoute { to, device }),
            is_main_unicast: (*table, *kind) == (MAIN, UNICAST),
        })
    }
}

/// The unicast routes of the main table, except ours and the default routes.
pub fn foreign_routes() -> io::Result<Vec<ForeignRoute>> {
    Ok(dump()?.into_iter().filter(|entry| entry.is_main_unicast).filter_map(|entry| entry.route).collect())
}

/// The destinations of such routes of any type and in all tables, where VPNs keep theirs.
pub fn routed_prefixes() -> io::Result<Vec<IpNet>> {
    Ok(dump()?.into_iter().filter_map(|entry| Some(entry.route?.to)).collect())
}

fn dump() -> io::Result<Vec<Entry>> {
    let mut message = NetlinkMessage::from(RouteNetlinkMessage::GetRoute(RouteMessage::default()));
    message.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    message.finalize();
    let mut request = vec![0; message.buffer_len()];
    message.serialize(&mut request);
    generic::exchange(NETLINK_ROUTE, &request)
}

//! The result of an ADD (specification, section 5). Keys that we do not know pass through unchanged.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_host::netlink::veth::host_mac;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::version::Version;
use crate::plugin::{attach::Attached, or_empty};

type Rest = Map<String, Value>;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Success {
    cni_version: String,
    #[serde(deserialize_with = "or_empty")]
    pub(super) interfaces: Vec<Interface>,
    #[serde(deserialize_with = "or_empty")]
    pub(super) ips: Vec<Ip>,
    #[serde(deserialize_with = "or_empty")]
    pub(super) routes: Vec<Route>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) dns: Option<Rest>,
    #[serde(flatten)]
    rest: Rest,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Interface {
    pub(super) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mac: Option<String>,
    /// The container's namespace; empty on the host.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) sandbox: String,
    #[serde(flatten)]
    rest: Rest,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ip {
    pub(super) address: IpNet,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) gateway: Option<IpAddr>,
    /// An index into `interfaces`; old plugins write -1 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) interface: Option<isize>,
    #[serde(flatten)]
    rest: Rest,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Route {
    pub(super) dst: IpNet,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) gw: Option<IpAddr>,
    #[serde(flatten)]
    rest: Rest,
}

impl Success {
    /// Appends both ends of the device pair, and the container's addresses and routes.
    pub(super) fn add(&mut self, attached: &Attached, netns: &str, version: Version) {
        let Attached { endpoint, interface, .. } = attached;
        self.cni_version = version.name().into();
        let mtu = key_if(version >= Version::V1_1_0, "mtu", interface.link.mtu);
        self.interfaces.extend(endpoint.host_ifname.clone().map(|name| Interface {
            name,
            mac: endpoint.id.parse().ok().map(|id| host_mac(&id).to_string()),
            sandbox: String::new(),
            rest: mtu.clone(),
        }));
        let index = self.interfaces.len().cast_signed();
        self.interfaces.push(Interface {
            name: interface.link.name.clone(),
            mac: Some(endpoint.mac.clone()),
            sandbox: netns.to_owned(),
            rest: mtu,
        });
        self.ips.extend(attached.addresses().map(|(address, gateway)| {
            let family = if address.addr().is_ipv4() { "4" } else { "6" };
            Ip {
                address,
                gateway,
                interface: Some(index),
                rest: key_if(version < Version::V1_0_0, "version", family),
            }
        }));
        self.routes.extend(interface.routes.iter().map(|&(dst, gw)| Route {
            dst,
            gw: Some(gw),
            rest: Rest::new(),
        }));
    }
}

/// A key that only some versions have.
fn key_if(has: bool, key: &str, value: impl Into<Value>) -> Rest {
    has.then(|| (key.to_owned(), value.into())).into_iter().collect()
}

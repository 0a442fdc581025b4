//! Resolves the conflicts of a new endpoint with the addresses of existing endpoints.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use overlay_api::types::{EndpointAdd, EndpointInfo};
use overlay_common::{MacAddr, hash::fnv1a};
use overlay_model::names::Named as _;
use tokio::time::timeout;

use super::{
    Driver, DriverError, DriverResult, driver_error,
    engine_state::{LIST_TIMEOUT, START_TIMEOUT},
    missing_is_done,
};
use crate::{agent::AgentApi, store::Endpoint};

/// A locally administered unicast address begins with this byte. Derived addresses begin with 2.
const SUBSTITUTE_PREFIX: u8 = 6;

impl<A: AgentApi> Driver<A> {
    /// Deletes the endpoints that have a requested IP or MAC address but no container, and returns whether there were any. An
    /// engine reuses freed addresses even if it could not notify the driver.
    pub(super) async fn delete_stale(&self, add: &EndpointAdd) -> DriverResult<bool> {
        let mut rivals = self.read(|content| content.endpoints.clone());
        let has_ip = |known: &Endpoint| known.ips.iter().any(|ip| add.ips.contains(ip));
        rivals.retain(|_, known| {
            let has_mac = add.mac.as_ref().is_some_and(|mac| mac.eq_ignore_ascii_case(&known.mac));
            known.is_in(&add.network) && (has_mac || has_ip(known))
        });
        let mut stale = BTreeSet::new();
        for (id, rival) in rivals {
            if has_ip(&rival) && self.has_exited(&id) || self.is_gone(&id, &rival).await? {
                self.agent.delete_endpoint(&rival.id).await.or_else(missing_is_done).map_err(driver_error)?;
                stale.insert(id);
            }
        }
        self.update(|content| content.endpoints.retain(|id, _| !stale.contains(id)))?;
        Ok(!stale.is_empty())
    }

    /// Asks the engine, because the last listing may be older than the start or the exit of the endpoint's container.
    async fn is_gone(&self, id: &str, endpoint: &Endpoint) -> DriverResult<bool> {
        let is_serving = self.snapshot.host_events.current().is_some();
        let limit = if is_serving { LIST_TIMEOUT } else { START_TIMEOUT };
        match timeout(limit, self.engine.endpoints(&endpoint.network)).await {
            Ok(Ok(endpoints)) => Ok(!endpoints.contains(id)),
            _ if !is_serving && self.has_exited(id) => Ok(true),
            Ok(Err(_)) => Ok(false),
            Err(_) => Err(DriverError::Unavailable(format!(
                "endpoint {} has the address, and Docker does not tell whether it is in use; try again",
                endpoint.id
            ))),
        }
    }

    /// Chooses a MAC address if an endpoint with another IP address has the derived MAC address. An updater such as Watchtower
    /// causes that: it recreates a container with its MAC address.
    pub(super) async fn substitute_mac(&self, add: &EndpointAdd) -> DriverResult<Option<String>> {
        let (None, Some(ip)) = (&add.mac, add.ips.first().and_then(|ip| bare(ip))) else { return Ok(None) };
        let derived = derived_mac(ip);
        let is_rival =
            |it: &EndpointInfo| it.network == add.network && it.mac == derived && !it.has_address(ip);
        let is_taken = self.agent.endpoints().await.map_err(driver_error)?.iter().any(is_rival);
        let substitute = MacAddr::from_word(fnv1a(add.ifname.bytes()) << 8 | u64::from(SUBSTITUTE_PREFIX));
        Ok(is_taken.then(|| substitute.to_string()))
    }

    /// Whether a local container has kept the MAC address of an IP address that it no longer has. That container could not
    /// restart once another container had taken both addresses.
    pub(crate) fn is_mac_kept(&self, network: &str, ip: IpAddr) -> bool {
        let derived = derived_mac(ip);
        let keeps = |it: &Endpoint| {
            it.is_in(network) && it.mac == derived && it.ips.iter().all(|own| bare(own) != Some(ip))
        };
        self.read(|content| content.endpoints.values().any(keeps))
    }
}

fn bare(ip: &str) -> Option<IpAddr> {
    Some(ip.parse::<IpNet>().ok()?.addr())
}

/// The MAC address that the agent gives an endpoint with this first address.
fn derived_mac(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => MacAddr::from_ipv4(ip),
        IpAddr::V6(ip) => MacAddr::from_ipv6(ip),
    }
    .to_string()
}

//! CHECK: compares a container with the result of its ADD and with the agent's state if that runs.
//!
//! Containers keep their traffic without an agent, and Nomad ends an allocation whose CHECK fails.

use overlay_api::{
    client::segment,
    types::{AttachmentInfo, EndpointState, LabelledEndpoint},
};
use overlay_host::netlink::{
    container::{Container, Interface},
    shaping::ifb_name,
};

use super::result::Success;
use crate::plugin::{
    Code, Error, Result,
    agent::{Agent, is_unavailable},
    attach::Request,
};

pub(super) async fn check(
    agent: &Agent,
    container: &Container,
    request: &Request,
    result: &Success,
) -> Result<()> {
    let ifname = &request.attachment.ifname;
    let interface =
        container.interface(ifname).await?.ok_or_else(|| altered(&format!("{ifname} is gone")))?;
    let attachments = match agent.attachments().await {
        Err(error) if is_unavailable(&error) => None,
        listed => Some(listed?),
    };
    if let Some(attachments) = &attachments {
        check_endpoint(agent, request, attachments, &interface).await?;
    }
    check_result(result, &interface)?;
    for (limit, device) in [(request.egress, ifname), (request.ingress, &ifb_name(&request.attachment))] {
        if limit.is_some() && !container.is_limited(device).await? {
            return Err(altered(&format!("the bandwidth limit on {device} is gone")));
        }
    }
    if attachments.is_some() {
        agent.ready().await?;
    }
    Ok(())
}

async fn check_endpoint(
    agent: &Agent,
    request: &Request,
    attachments: &[AttachmentInfo],
    Interface { link, .. }: &Interface,
) -> Result<()> {
    let found = attachments.iter().find(|info| info.attachment == request.attachment);
    let id =
        &found.ok_or_else(|| altered(&format!("the agent does not know {}", request.attachment)))?.endpoint;
    let LabelledEndpoint { info, ports, .. } = agent.get(&format!("/v1/endpoints/{}", segment(id))).await?;
    let lost = request.ports.iter().find(|requested| {
        !ports.iter().any(|port| {
            (&port.protocol, port.port, port.target)
                == (&requested.protocol, requested.port, requested.target)
        })
    });
    let fault = if info.state != EndpointState::Ready || !info.local {
        format!(
            "endpoint {id} gets no traffic: {}",
            info.why.as_deref().unwrap_or("another node has its address")
        )
    } else if link.mac.is_none_or(|mac| mac.to_string() != info.mac) {
        let fault = format!("{} has lost its MAC address {}, so its frames are dropped", link.name, info.mac);
        return Err(Code::Altered.error(format!(
            "{fault}; start the container again, and request any other with the capability `mac`"
        )));
    } else if let Some(port) = lost {
        format!("host port {}/{} is not forwarded to the container", port.port, port.protocol)
    } else {
        return Ok(());
    };
    Err(altered(&fault))
}

/// Checks only our own entries that are still listed: later plugins in the chain may have added or removed some.
fn check_result(result: &Success, interface: &Interface) -> Result<()> {
    let name = &interface.link.name;
    let index =
        result.interfaces.iter().position(|listed| listed.name == *name && !listed.sandbox.is_empty());
    let index = index
        .ok_or_else(|| Code::Config.error(format!("prevResult lacks {name}; pass the result of the ADD")))?;
    let (link, listed) = (&interface.link, result.interfaces[index].mac.as_ref());
    if !(link.up && link.operational) {
        return Err(altered(&format!("{name} is down")));
    }
    if let Some(mac) = listed.filter(|mac| mac.parse().ok() != link.mac) {
        return Err(altered(&format!("{name} has lost its MAC address {mac}")));
    }
    for ip in result.ips.iter().filter(|ip| ip.interface == Some(index.cast_signed())) {
        if !interface.addresses.contains(&ip.address) {
            return Err(altered(&format!("{name} has lost its address {}", ip.address)));
        }
        let ours = result.routes.iter().filter(|route| route.gw == ip.gateway);
        let mut ours = ours.filter_map(|route| Some((route.dst, route.gw?)));
        if let Some((destination, gateway)) = ours.find(|route| !interface.routes.contains(route)) {
            return Err(altered(&format!("the route to {destination} via {gateway} is gone")));
        }
    }
    Ok(())
}

fn altered(fault: &str) -> Error {
    Code::Altered.error(format!("{fault}; start the container again"))
}

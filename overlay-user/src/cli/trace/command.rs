//! The command `overlay trace`, which the agent runs for its host and the server's container.

use std::{
    io::{self, BufRead as _, Write as _},
    process,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_api::{
    client::Client,
    types::{EndpointInfo, Retransmitted, TraceReport, TraceStart, TracedPacket},
};
use overlay_bpf::KernelDrops;
use overlay_common::header::protocol;
use overlay_host::{
    netns::NamespaceFds,
    traffic::{is_assigned, loses_segments},
};

use super::{Inspector, MAX_PACKETS, Place, firewall};
use crate::cli::container::{self, Interface};

/// `overlay trace`: prints a report for each line of standard input.
pub(in crate::cli) async fn serve(client: &Client, start: &str) -> Result<String> {
    let start: TraceStart = serde_json::from_str(start).context("invalid trace")?;
    let lifetime = Duration::from_secs(start.seconds);
    // On a busy host, the start and the reports alone may take longer than that.
    let (progress, watchdog) = mpsc::channel();
    thread::spawn(move || {
        loop {
            match watchdog.recv_timeout(lifetime) {
                Ok(()) => {}
                Err(RecvTimeoutError::Timeout) => process::exit(0),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    });
    // This step is slow. Connections that were traced meanwhile would fill the report.
    let mut recording = KernelDrops::start();
    let host = Place { name: start.node.clone().unwrap_or_default(), is_host: true };
    let mut untraced = Vec::new();
    let mut note = |place: &Place, error: &anyhow::Error| untraced.push(format!("{}: {error:#}", place.name));
    let mut own = Inspector::start(host.clone(), &start).map_err(|error| note(&host, &error.into())).ok();
    if let Some(own) = &mut own {
        own.subnets = firewall::client_subnets(client).await.unwrap_or_default();
    }
    let (mut containers, mut missing_ips) = (Vec::new(), Vec::new());
    let endpoints: Vec<EndpointInfo> =
        if start.endpoints.is_empty() { Vec::new() } else { client.get("/v1/endpoints").await? };
    for endpoint in
        endpoints.iter().filter(|endpoint| endpoint.local && start.endpoints.contains(&endpoint.id))
    {
        let place = Place { name: container::name(endpoint).to_owned(), is_host: false };
        match start_in(client, endpoint, &place, &start).await {
            Ok((namespace, inspector)) => {
                let ips = container::addresses(endpoint).filter_map(|ip| ip.parse().ok());
                let lacks = |ip: &_| namespace.enter(|| is_assigned(*ip)).is_ok_and(|has| !has);
                missing_ips.extend(ips.filter(lacks));
                containers.push((namespace, inspector));
            }
            Err(error) => note(&place, &error),
        }
    }
    for _ in io::stdin().lock().lines().map_while(Result::ok) {
        let drops = recording.as_mut().map_or_default(KernelDrops::take);
        let mut packets = own.as_mut().map_or_default(|own| own.packets(&drops));
        for (namespace, inspector) in &mut containers {
            packets.extend(namespace.enter(|| Ok(test_return_path(inspector.packets(&drops), &start)))?);
        }
        packets.truncate(MAX_PACKETS);
        let report = serde_json::to_string(&TraceReport {
            packets,
            untraced: untraced.clone(),
            missing_ips: missing_ips.clone(),
        })?;
        writeln!(io::stdout(), "{report}")?;
        progress.send(())?;
    }
    Ok(String::new())
}

/// Repeats the first echo reply as a TCP segment from the trace's port, because a firewall may drop only large pings.
fn test_return_path(mut packets: Vec<TracedPacket>, start: &TraceStart) -> Vec<TracedPacket> {
    if let (protocol::ICMP, Some(port)) = (start.protocol, start.port)
        && let Some(reply) = packets.iter_mut().find(|packet| packet.is_reply)
        // The identifier of a full-size ping is its length.
        && loses_segments(port, reply.client, reply.client.port()).unwrap_or(false)
    {
        reply.retransmits = Some(Retransmitted::Data);
    }
    packets
}

async fn start_in(
    client: &Client,
    endpoint: &EndpointInfo,
    place: &Place,
    start: &TraceStart,
) -> Result<(NamespaceFds, Inspector)> {
    let Interface { namespace, .. } = Interface::find(client, endpoint).await?;
    let inspector = namespace.enter(|| Inspector::start(place.clone(), start))?;
    Ok((namespace, inspector))
}

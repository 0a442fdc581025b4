//! Arguments of `overlay flows`.

use std::time::Duration;

use clap::Args;

use super::{Output, Remote};

pub(super) const HELP: &str = "\
Drops, and what a policy in audit mode would deny, are always kept. Allowed connections are listed only if they were recorded.
PEER is the name of a container, pod, service or node, an endpoint ID, an address or a prefix.

Example: overlay flows --denied --from web --to db --since 10m
         overlay flows --cluster --follow
         overlay flows --cluster --record 1h
         overlay flows --kubernetes --denied --to shop/db";

#[derive(Clone, Debug, Args)]
pub(in crate::cli) struct Flows {
    /// Show only flows from this peer
    #[arg(long, value_name = "PEER")]
    pub(in crate::cli) from: Option<String>,
    /// Show only flows to this peer
    #[arg(long, value_name = "PEER")]
    pub(in crate::cli) to: Option<String>,
    /// Show only flows to this port; for a service, it is the backend's
    #[arg(long, value_name = "N")]
    pub(in crate::cli) port: Option<u16>,
    /// Show only flows in this network
    #[arg(long, value_name = "NAME")]
    pub(in crate::cli) network: Option<String>,
    /// Show only what was dropped, or would be without audit mode
    #[arg(long)]
    pub(in crate::cli) denied: bool,
    /// Show only flows that were seen within this time, such as 30s or 2h
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(in crate::cli) since: Option<Duration>,
    /// Keep printing flows as they are seen. Without --denied, allowed connections are recorded meanwhile
    #[arg(short, long)]
    pub(in crate::cli) follow: bool,
    /// Ask all nodes, not only this one
    #[arg(long)]
    pub(in crate::cli) cluster: bool,
    /// Record allowed connections for this time, or stop with `off`
    #[arg(long, value_name = "DURATION", value_parser = duration_or_off)]
    #[arg(conflicts_with_all = ["from", "to", "port", "network", "denied", "since", "follow"])]
    pub(in crate::cli) record: Option<Duration>,
    #[command(flatten)]
    pub(in crate::cli) output: Output,
    #[command(flatten)]
    pub(in crate::cli) remote: Remote,
}

fn duration_or_off(text: &str) -> Result<Duration, String> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(Duration::ZERO);
    }
    humantime::parse_duration(text)
        .map_err(|error| format!("{error}; write it like 30m or 24h, or write off"))
}

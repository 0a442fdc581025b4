//! The step of `explain` that runs in a container's network namespace.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::{
    api::{client::Client, types::EndpointInfo},
    cli::{
        agents::Agents,
        args::SendProbe,
        container::{self, Interface},
        kubernetes::NodePod,
    },
    kernel::traffic::{Outcome, Probe, is_assigned},
};

/// For how long a temporary pod may live.
const POD_LIFETIME: Duration = Duration::from_mins(1);

/// What was seen inside the container.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Observation {
    /// Whether its interface is up.
    pub(super) is_up: bool,
    /// Whether it has the destination's address itself.
    pub(super) has_destination: bool,
    pub(super) outcome: Outcome,
}

/// Access to one container's namespace.
pub(super) enum Prober {
    Local(Interface),
    /// A temporary pod on its node, and its address.
    Pod(NodePod, String),
}

impl Prober {
    pub(super) async fn open(agents: &Agents, endpoint: &EndpointInfo) -> Result<Self> {
        Ok(match &agents.kubernetes {
            Some(cluster) => {
                Self::Pod(cluster.node_pod(&endpoint.node, POD_LIFETIME).await?, endpoint.ips[0].clone())
            }
            None => Self::Local(Interface::find(&agents.home, endpoint).await?),
        })
    }

    /// Sends the probe, if there is one.
    pub(super) async fn run(self, probe: Option<(IpAddr, Probe)>) -> Result<Observation> {
        match self {
            Self::Local(Interface { namespace, link }) => {
                let send = |(to, probe): (IpAddr, Probe)| {
                    namespace.enter(|| Ok((is_assigned(to)?, probe.send(to)?)))
                };
                let (has_destination, outcome) =
                    probe.map(send).transpose().context("cannot send the probe")?.unwrap_or_default();
                Ok(Observation { is_up: link.operational, has_destination, outcome })
            }
            Self::Pod(pod, from) => {
                let words = probe.map(|(to, probe)| [to.to_string(), probe.to_string()]);
                let mut arguments = vec!["probe", &from];
                arguments.extend(words.iter().flatten().map(String::as_str));
                let mut output = Vec::new();
                pod.run(&arguments, &mut output).await?;
                serde_json::from_slice(&output).context("the probe was interrupted")
            }
        }
    }

    pub(super) async fn close(self) {
        if let Self::Pod(pod, _) = self {
            pod.delete().await;
        }
    }
}

/// `overlay probe`: the other end of `Prober::Pod`.
pub(in crate::cli) async fn send_probe(client: &Client, args: &SendProbe) -> Result<String> {
    let endpoints: Vec<EndpointInfo> = client.get("/v1/endpoints").await?;
    let interface = Interface::find(client, container::local(&endpoints, &args.from)?[0]).await?;
    Ok(serde_json::to_string(&Prober::Local(interface).run(args.to.map(|to| (to, args.port))).await?)?)
}

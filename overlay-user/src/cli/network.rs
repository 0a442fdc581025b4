//! `overlay network`.

use anyhow::Result;
use overlay_api::{
    client::{Client, TIMEOUT},
    server::EditOptions,
    types::{self, NetworkInfo},
};

use super::{
    args::{Named, Network, NetworkCreate, NetworkUpdate},
    output::{self, render},
    resource::{self, replacement},
};

const NETWORKS: &str = "/v1/networks";

pub(super) async fn run(client: &Client, command: &Network) -> Result<String> {
    match command {
        Network::Create(args) => {
            let path = EditOptions::forwarding(args.publish).append_to(NETWORKS);
            let created: NetworkInfo = client.post(&path, &create(args), &[], TIMEOUT).await?;
            render(args.output, &created, output::network)
        }
        Network::Update(args) => {
            let options = EditOptions::forwarding(args.publish);
            resource::update(client, NETWORKS, &args.named, &update(args), options, output::network).await
        }
        Network::List(output) => resource::list(client, NETWORKS, *output, output::networks).await,
        Network::Show(named) => resource::show(client, NETWORKS, named, output::network).await,
        Network::Delete(Named { name, output }) => resource::delete(client, NETWORKS, name, *output).await,
    }
}

fn create(args: &NetworkCreate) -> types::NetworkCreate {
    types::NetworkCreate {
        name: args.name.clone(),
        vni: args.vni,
        subnets: args.subnets.clone(),
        gateways: args.gateways.iter().map(ToString::to_string).collect(),
        mtu: args.mtu,
        encrypted: args.encrypted,
        routing: args.routing,
        internal: args.internal.unwrap_or_default(),
        host: args.host.unwrap_or_default(),
        egress: args.egress.unwrap_or_default(),
        dns: args.dns.unwrap_or_default(),
        no_multicast: args.no_multicast || args.multicast == Some(false),
        ..types::NetworkCreate::default()
    }
}

fn update(args: &NetworkUpdate) -> types::NetworkUpdate {
    types::NetworkUpdate {
        vni: args.vni,
        subnets: replacement(&args.subnets, false, Clone::clone),
        gateways: replacement(&args.gateways, args.no_gateway, ToString::to_string),
        mtu: args.mtu,
        encrypted: args.encrypted,
        routing: args.routing,
        internal: args.internal,
        host: args.host,
        egress: args.egress,
        dns: args.dns,
        multicast: args.multicast.or(args.no_multicast.then_some(false)),
    }
}

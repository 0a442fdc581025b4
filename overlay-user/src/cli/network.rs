//! `overlay network`.

use anyhow::{Result, ensure};
use overlay_api::{
    client::{Client, TIMEOUT},
    server::EditOptions,
    types::{self, NetworkInfo, NewNetwork, Status},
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
            let path = options(client, args.publish).await?.append_to(NETWORKS);
            let created: NetworkInfo =
                client.post(&path, &NewNetwork::new(create(args), args.routing), &[], TIMEOUT).await?;
            render(args.output, &created, output::network)
        }
        Network::Update(args) => {
            let options = options(client, args.publish).await?;
            resource::update(client, NETWORKS, &args.named, &update(args), options, output::network).await
        }
        Network::List(output) => resource::list(client, NETWORKS, *output, output::networks).await,
        Network::Show(named) => resource::show(client, NETWORKS, named, output::network).await,
        Network::Delete(Named { name, output }) => resource::delete(client, NETWORKS, name, *output).await,
    }
}

/// An agent of an earlier release would ignore `--publish`.
async fn options(client: &Client, publish: Option<bool>) -> Result<EditOptions> {
    if publish == Some(true) {
        let Status { version, .. } = client.get("/v1/status").await?;
        let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
        ensure!(
            numbers.ge([0, 4]),
            "the agent runs version {version}, which has no --publish; restart it with this version"
        );
    }
    Ok(EditOptions::forwarding(publish))
}

fn create(args: &NetworkCreate) -> types::NetworkCreate {
    types::NetworkCreate {
        name: args.name.clone(),
        vni: args.vni,
        subnets: args.subnets.clone(),
        gateways: args.gateways.iter().map(ToString::to_string).collect(),
        mtu: args.mtu,
        encrypted: args.encrypted,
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

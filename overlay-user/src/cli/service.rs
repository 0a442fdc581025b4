//! `overlay service`.

use std::fmt::Write as _;

use anyhow::Result;
use overlay_api::{
    client::{ATTACH_TIMEOUT, Client, segment},
    server::EditOptions,
    types::{self, BackendState, PortInfo, PublishedInfo, ServiceCreate, ServiceInfo},
};
use overlay_model::names::resolve;

use super::{
    args::{Named, Service, ServiceAdd, ServiceUpdate},
    output::{render, text},
    resource::{self, replacement},
    table::{fields, table},
};

pub(super) async fn run(client: &Client, command: &Service) -> Result<String> {
    match command {
        Service::Add(ServiceAdd {
            name,
            network,
            vips,
            ports,
            endpoints,
            label,
            selectors,
            replace,
            output,
        }) => {
            let create = ServiceCreate {
                network: network.clone(),
                name: name.clone(),
                vips: vips.iter().map(ToString::to_string).collect(),
                ports: ports.iter().map(PortInfo::from).collect(),
                endpoints: endpoints.clone(),
                label: label.clone(),
                selectors: selectors.clone(),
                managed: false,
            };
            let path = EditOptions::replace(*replace).append_to("/v1/services");
            // The agent may have to lease an address first.
            let created: ServiceInfo = client.post(&path, &create, &[], ATTACH_TIMEOUT).await?;
            render(*output, &created, service)
        }
        Service::Update(args) => {
            resource::update(
                client,
                "/v1/services",
                &args.named,
                &update(args),
                EditOptions::default(),
                service,
            )
            .await
        }
        Service::List(output) => resource::list(client, "/v1/services", *output, services).await,
        Service::Show(named) => {
            let ids = |all: &[ServiceInfo], name: &str| {
                resolve(all, name).all.iter().map(|service| service.id.clone()).collect()
            };
            resource::show_all(client, "/v1/services", named, ids, service).await
        }
        Service::Delete(named) => delete(client, named).await,
    }
}

fn update(args: &ServiceUpdate) -> types::ServiceUpdate {
    types::ServiceUpdate {
        network: args.network.clone(),
        vips: replacement(&args.vips, false, ToString::to_string),
        ports: replacement(&args.ports, args.all_ports, |port| port.into()),
        add_ports: args.port_add.iter().map(PortInfo::from).collect(),
        remove_ports: args.port_rm.iter().map(PortInfo::from).collect(),
        endpoints: replacement(&args.endpoints, false, Clone::clone),
        add_endpoints: args.endpoint_add.clone(),
        remove_endpoints: args.endpoint_rm.clone(),
        label: args.label.clone(),
        selectors: replacement(&args.selectors, false, Clone::clone)
            .map(|all| all.into_iter().filter(|text| !text.is_empty()).collect()),
    }
}

/// Deletes a service, and prints the published ports that go with it.
async fn delete(client: &Client, Named { name, output }: &Named) -> Result<String> {
    let path = format!("/v1/services/{}", segment(name));
    let service: ServiceInfo = client.get(&path).await?;
    let published: Vec<PublishedInfo> = client.get("/v1/published").await?;
    client.delete(&path).await?;
    let ports: Vec<String> =
        published.into_iter().filter(|port| port.service == service.id).map(|port| port.id).collect();
    render(*output, &serde_json::json!({ "deleted": name, "unpublished": ports }), |_| {
        ports.iter().fold(String::new(), |mut text, port| {
            // Writing to a `String` cannot fail.
            let _infallible = writeln!(text, "unpublished port {port}");
            text
        })
    })
}

pub(super) fn services(services: &[ServiceInfo]) -> String {
    let rows = services.iter().map(|service| {
        let present = service.backends.iter().filter(|backend| backend.state != BackendState::Absent).count();
        let state = match (&service.why, present) {
            (Some(_), _) => "refused",
            (None, 0) => "no backends",
            (None, _) => "ready",
        };
        [
            service.id.clone(),
            service.vips.join(","),
            ports(service).join(","),
            present.to_string(),
            text(service.label.as_ref()),
            state.to_owned(),
        ]
    });
    table(["ID", "VIPS", "PORTS", "BACKENDS", "LABEL", "STATE"], rows, "no services")
}

pub(super) fn service(service: &ServiceInfo) -> String {
    let head = fields([
        ("id", service.id.clone()),
        ("network", service.network.clone()),
        ("name", service.name.clone()),
        ("vips", service.vips.join("\n")),
        ("ports", ports(service).join("\n")),
        ("label", text(service.label.as_ref())),
        ("selectors", service.selectors.join("\n")),
        ("reason", text(service.why.as_ref())),
    ]);
    let backends = service.backends.iter().map(|backend| {
        let state = match backend.state {
            BackendState::Ready => "ready",
            BackendState::Unbound => "unbound",
            BackendState::Remote => "remote",
            BackendState::Absent => "absent",
        };
        [
            backend.ip.clone(),
            text(backend.endpoint.as_ref()),
            text(backend.node.as_ref()),
            state.to_owned(),
            backend.flows.to_string(),
        ]
    });
    format!("{head}\n{}", table(["BACKEND", "ENDPOINT", "NODE", "STATE", "FLOWS"], backends, "no backends"))
}

/// Formats the ports in the syntax of `--port`.
fn ports(service: &ServiceInfo) -> Vec<String> {
    if service.ports.is_empty() {
        return vec!["all".to_owned()];
    }
    let format_port = |PortInfo { protocol, port, target }: &PortInfo| {
        let target = if target == port { String::new() } else { format!(":{target}") };
        let protocol = if protocol == "tcp" { String::new() } else { format!("/{protocol}") };
        format!("{port}{target}{protocol}")
    };
    service.ports.iter().map(format_port).collect()
}

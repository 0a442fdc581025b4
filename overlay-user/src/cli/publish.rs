//! `overlay publish`.

use std::slice;

use anyhow::{Result, ensure};
use overlay_api::{
    client::{ATTACH_TIMEOUT, Client},
    server::EditOptions,
    types::{PublishedCreate, PublishedInfo},
};

use super::{
    args::{Publish, PublishAdd},
    output::{render, text},
    resource,
    table::table,
};

pub(super) async fn run(client: &Client, command: &Publish) -> Result<String> {
    match command {
        Publish::Add(args) => add(client, args).await,
        Publish::List(output) => resource::list(client, "/v1/published", *output, published).await,
        Publish::Delete { port, output } => {
            resource::delete(client, "/v1/published", &port.id(), *output).await
        }
    }
}

async fn add(client: &Client, PublishAdd { port: range, service, output }: &PublishAdd) -> Result<String> {
    let (first, last) = (range.first(), range.last());
    let create = PublishedCreate {
        port: first.port,
        protocol: first.protocol.to_string(),
        service: service.clone(),
        target: Some(first.target),
        managed: false,
        mesh_vni: None,
        foreign_subnets: Vec::new(),
    };
    if first == last {
        let created: PublishedInfo = client.post("/v1/published", &create, &[], ATTACH_TIMEOUT).await?;
        return render(*output, &created, |created| published(slice::from_ref(created)));
    }
    let path = EditOptions::range(last.port, last.target).append_to("/v1/published");
    let created: PublishedInfo = client.post(&path, &create, &[], ATTACH_TIMEOUT).await?;
    let mut ports: Vec<PublishedInfo> = client.get("/v1/published").await?;
    ports
        .retain(|port| port.service == created.service && port.id.parse().is_ok_and(|at| range.contains(at)));
    // An agent before 0.5.0 ignores the query.
    ensure!(
        ports.len() == range.ports().len(),
        "the agent has published only port {}; upgrade the agent to 0.5.0, and repeat the command",
        created.id
    );
    render(*output, &ports, |ports| published(ports))
}

pub(super) fn published(ports: &[PublishedInfo]) -> String {
    let rows = ports.iter().map(|port| {
        let state = if port.why.is_some() { "refused" } else { "ready" };
        [
            port.id.clone(),
            port.service.clone(),
            port.target.to_string(),
            state.to_owned(),
            text(port.why.as_ref()),
        ]
    });
    table(["PORT", "SERVICE", "TARGET", "STATE", "REASON"], rows, "no published ports")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_shows_why_a_port_is_refused() {
        let port = |port: u16, why: Option<&str>| PublishedInfo {
            id: format!("{port}/tcp"),
            port,
            protocol: "tcp".to_owned(),
            service: "blue.web".to_owned(),
            target: 80,
            mesh_vni: None,
            foreign_subnets: Vec::new(),
            restricted: false,
            managed: false,
            why: why.map(str::to_owned),
        };
        assert_eq!(
            published(&[port(8080, None), port(9090, Some("\"sshd\" (pid 7) has it here"))]),
            "PORT      SERVICE   TARGET  STATE    REASON\n\
             8080/tcp  blue.web  80      ready    -\n\
             9090/tcp  blue.web  80      refused  \"sshd\" (pid 7) has it here\n"
        );
        assert_eq!(published(&[]), "no published ports\n");
    }
}

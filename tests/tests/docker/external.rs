//! A swarm's external client.

use std::{net::Ipv4Addr, path::Path};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    Netns,
    docker::{CONVERGE_TIMEOUT, DockerLab},
    until,
};

use crate::{egress::client_address, scenario::swarm, vips::ANSWER};

/// The client's address on the underlay.
pub(crate) const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 99);
/// A command for the image `WEB` that responds with the client's address.
pub(crate) const ECHO_CLIENT: &str = "echo 'user root; daemon off; events {} http { access_log off; server { return 200 $remote_addr; } }' \
    > /nginx.conf; exec nginx -c /nginx.conf";

/// Adds the client to a lab.
pub(crate) fn with_client(mut lab: DockerLab) -> Result<DockerLab> {
    lab.client = Some(lab.add_machine("out", CLIENT)?);
    Ok(lab)
}

/// Two nodes with the client and the image `ANSWER`, whose program a VM lacks.
pub(crate) fn answering_swarm(name: &str) -> Result<DockerLab> {
    let lab = with_client(swarm(name)?)?;
    lab.add_program(Path::new(env!("CARGO_BIN_EXE_answer")), ANSWER)?;
    Ok(lab)
}

pub(crate) const fn external_client(lab: &DockerLab) -> &Netns {
    lab.client.as_ref().expect("the lab has a client")
}

/// Waits until the port is forwarded on every node and the service sees the client's address.
pub(crate) fn wait_published(lab: &DockerLab, port: u16) -> Result<()> {
    until(&format!("port {port} is forwarded to the service"), CONVERGE_TIMEOUT, || {
        for engine in &lab.engines {
            let seen = client_address(external_client(lab), engine.address, port)
                .with_context(|| engine.name.clone())?;
            ensure!(seen == CLIENT.to_string(), "the server sees {CLIENT} as {seen}");
        }
        Ok(())
    })
}

/// Waits until every node refuses connections to a port.
pub(crate) fn wait_refused(lab: &DockerLab, port: u16) -> Result<()> {
    until(&format!("port {port} is unpublished"), CONVERGE_TIMEOUT, || {
        for engine in &lab.engines {
            let error = client_address(external_client(lab), engine.address, port)
                .err()
                .context("the port still responds")?;
            ensure!(format!("{error:#}").contains("refused"), "{}: {error:#}", engine.name);
        }
        Ok(())
    })
}

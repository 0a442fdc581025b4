//! A swarm with an external client.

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

pub(crate) struct Site {
    pub(crate) lab: DockerLab,
    pub(crate) client: Netns,
}

impl Site {
    /// Two nodes with the image `ANSWER`, and Docker's own firewall rules only.
    pub(crate) fn up(name: &str) -> Result<Self> {
        let site = Self::without_answer(name)?;
        site.lab.add_program(Path::new(env!("CARGO_BIN_EXE_answer")), ANSWER)?;
        Ok(site)
    }

    /// For a VM, which lacks that program.
    pub(crate) fn without_answer(name: &str) -> Result<Self> {
        Self::of(swarm(name)?, name)
    }

    /// Adds the client to a lab.
    pub(crate) fn of(lab: DockerLab, name: &str) -> Result<Self> {
        let client = Netns::new(&format!("ovd-{name}-out"))?;
        lab.underlay.attach(&client, "eth0", CLIENT.into(), 24, "out")?;
        Ok(Self { lab, client })
    }

    /// Waits until the port is forwarded on every node and the service sees the client's address.
    pub(crate) fn reached(&self, port: u16) -> Result<()> {
        until(&format!("port {port} is forwarded to the service"), CONVERGE_TIMEOUT, || {
            for engine in &self.lab.engines {
                let seen = client_address(&self.client, engine.address, port)
                    .with_context(|| engine.name.clone())?;
                ensure!(seen == CLIENT.to_string(), "the server sees {CLIENT} as {seen}");
            }
            Ok(())
        })
    }

    /// Waits until every node refuses connections to a port.
    pub(crate) fn refused(&self, port: u16) -> Result<()> {
        until(&format!("port {port} is unpublished"), CONVERGE_TIMEOUT, || {
            for engine in &self.lab.engines {
                let error = client_address(&self.client, engine.address, port)
                    .err()
                    .context("the port still responds")?;
                ensure!(format!("{error:#}").contains("refused"), "{}: {error:#}", engine.name);
            }
            Ok(())
        })
    }
}

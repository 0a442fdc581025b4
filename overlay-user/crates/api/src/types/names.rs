//! The names of listed endpoints and services.

use std::net::IpAddr;

use overlay_model::names::{Named, Names};

use super::{EndpointInfo, ServiceInfo};

impl Named for EndpointInfo {
    fn has_id(&self, id: &str) -> bool {
        self.id == id
    }

    fn has_address(&self, ip: IpAddr) -> bool {
        contains(&self.ips, ip)
    }

    fn names(&self) -> Names<'_> {
        let workload = self.service.as_deref().map(Into::into);
        Names { network: &self.network, name: self.name.as_deref(), workload, aliases: &self.aliases }
    }
}

impl Named for ServiceInfo {
    fn has_id(&self, id: &str) -> bool {
        self.id == id
    }

    fn has_address(&self, ip: IpAddr) -> bool {
        contains(&self.vips, ip)
    }

    fn names(&self) -> Names<'_> {
        // Only Swarm puts a stack before the name.
        let workload = (self.rev > 0).then(|| self.name.as_str().into());
        Names { network: &self.network, name: Some(&self.name), workload, aliases: &[] }
    }
}

fn contains(addresses: &[String], ip: IpAddr) -> bool {
    addresses.iter().filter_map(|own| own.split('/').next()).any(|own| own.parse() == Ok(ip))
}

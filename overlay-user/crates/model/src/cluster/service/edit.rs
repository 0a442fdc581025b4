//! A change to an existing service.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_util::words::quoted;
use serde::{Deserialize, Serialize};

use super::{BackendIdentity, Selector, Service, ServicePort};

/// A change to a service. A list is replaced first, then entries are removed, then added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEdit {
    /// Replaces the VIPs.
    pub vips: Option<Vec<IpAddr>>,
    /// Replaces the ports.
    pub ports: Option<Vec<ServicePort>>,
    /// Ports to remove, whatever their target.
    pub remove_ports: Vec<ServicePort>,
    /// Ports to add, or to give another target.
    pub add_ports: Vec<ServicePort>,
    /// Replaces the listed backends.
    pub endpoints: Option<Vec<IpAddr>>,
    /// Backends to remove, each as the user named it and with the addresses that it may be listed by.
    pub remove_endpoints: Vec<(String, Vec<IpAddr>)>,
    /// Backends to add. An address that is listed already then stands for the endpoint that has it now.
    pub add_endpoints: Vec<IpAddr>,
    /// Replaces the label; an empty one removes it.
    pub label: Option<String>,
    /// Replaces the selectors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selectors: Option<Vec<String>>,
}

/// A `ServiceEdit` whose backends may follow a name. Versions before 0.5.0 read it as the edit alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NamedEdit {
    /// The edit, with the current address of each backend.
    #[serde(flatten)]
    pub edit: ServiceEdit,
    /// The backends that were given by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<IpAddr, BackendIdentity>,
}

impl NamedEdit {
    /// Combines an edit with the backends that were given by name.
    pub const fn new(edit: ServiceEdit, named: BTreeMap<IpAddr, BackendIdentity>) -> Self {
        Self { edit, named }
    }

    /// See `ServiceEdit::apply`.
    pub fn apply(&self, service: Service) -> Result<Service, String> {
        self.edit.apply_named(service, &self.named)
    }
}

impl ServiceEdit {
    /// The changed service. The error message includes the remedy.
    pub fn apply(&self, service: Service) -> Result<Service, String> {
        self.apply_named(service, &BTreeMap::new())
    }

    fn apply_named(
        &self,
        mut service: Service,
        named: &BTreeMap<IpAddr, BackendIdentity>,
    ) -> Result<Service, String> {
        service.vips = self.vips.clone().unwrap_or(service.vips);
        service.ports = self.apply_to_ports(service.ports)?;
        if let Some(label) = &self.label {
            service.label = Some(label.clone()).filter(|label| !label.is_empty());
        }
        if let Some(texts) = &self.selectors {
            service.selectors =
                texts.iter().map(|text| Selector::parse_backends(text)).collect::<Result<_, _>>()?;
        }
        if let Some(endpoints) = &self.endpoints {
            service.endpoints.clone_from(endpoints);
            service.identities.clone_from(named);
        }
        for (name, ips) in &self.remove_endpoints {
            // The endpoint may have been deleted, so that only its identity has the name.
            let is_named = |ip: &IpAddr| service.identities.get(ip).is_some_and(|known| known.is_named(name));
            let count = service.endpoints.len();
            service.endpoints.retain(|ip| !ips.contains(ip) && !is_named(ip));
            if service.endpoints.len() == count {
                return Err(format!(
                    "--endpoint-rm: the service does not list {}; see `overlay service show`",
                    quoted(name)
                ));
            }
        }
        service.identities.retain(|ip, _| service.endpoints.contains(ip));
        for ip in &self.add_endpoints {
            service.list(*ip, named.get(ip).copied());
        }
        Ok(service)
    }

    fn apply_to_ports(&self, before: Vec<ServicePort>) -> Result<Vec<ServicePort>, String> {
        let key = |port: &ServicePort| (port.protocol, port.port);
        if self.ports.is_none() && before.is_empty() && !self.add_ports.is_empty() {
            return Err(
                "--port-add: the service forwards all ports; list those to keep with --port".to_owned()
            );
        }
        let mut ports = self.ports.clone().unwrap_or(before);
        for port in &self.remove_ports {
            let Some(index) = ports.iter().position(|listed| key(listed) == key(port)) else {
                return Err(format!(
                    "--port-rm: the service does not list {port}; see `overlay service show`"
                ));
            };
            ports.remove(index);
        }
        ports.retain(|listed| !self.add_ports.iter().any(|port| key(port) == key(listed)));
        ports.extend(&self.add_ports);
        if ports.is_empty() && !self.remove_ports.is_empty() {
            return Err("--port-rm: a service without ports forwards all of them; to do so, use --all-ports"
                .to_owned());
        }
        Ok(ports)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(texts: &[&str]) -> Vec<ServicePort> {
        texts.iter().map(|text| text.parse().expect("a port")).collect()
    }

    #[test]
    fn ports_change_one_by_one_and_never_open_by_accident() {
        let edit = |before: &[&str], remove: &[&str], add: &[&str]| {
            let edit =
                ServiceEdit { remove_ports: ports(remove), add_ports: ports(add), ..ServiceEdit::default() };
            edit.apply(Service { ports: ports(before), ..Service::default() }).map(|service| service.ports)
        };
        assert_eq!(edit(&["80", "53/udp", "53"], &["53"], &["80:81"]), Ok(ports(&["53/udp", "80:81"])));
        assert!(edit(&["80"], &["80"], &[]).is_err_and(|message| message.contains("--all-ports")));
        assert!(edit(&["80"], &["81"], &[]).is_err_and(|message| message.contains("does not list 81")));
        assert!(edit(&[], &[], &["80"]).is_err_and(|message| message.contains("forwards all ports")));
    }

    #[test]
    fn a_deleted_backend_is_removed_by_its_name_and_the_others_keep_their_identity() {
        let [one, two] = [1, 2].map(|last| IpAddr::from([10, 1, 0, last]));
        let identities = [(one, BackendIdentity::new(1, Some("db"))), (two, BackendIdentity::new(2, None))];
        let service =
            Service { endpoints: vec![one, two], identities: identities.into(), ..Service::default() };
        let edit =
            ServiceEdit { remove_endpoints: vec![("db".to_owned(), Vec::new())], ..ServiceEdit::default() };
        let after = edit.apply(service).expect("it is listed");
        assert_eq!((&after.endpoints, &after.identities), (&vec![two], &[identities[1]].into()));
        assert!(edit.apply(after).is_err());
    }
}

//! The settings of a service, by the names that `Lineage::settings` has. `LIST/ENTRY` is one entry of a list.

use std::net::IpAddr;

use overlay_model::cluster::{NamedEdit, Service, ServicePort};

const VIPS: &str = "vips";
const PORTS: &str = "ports";
const ENDPOINTS: &str = "endpoints";
const LABEL: &str = "label";
const SELECTORS: &str = "selectors";

fn port_entry(port: ServicePort) -> String {
    format!("{PORTS}/{}/{}", port.port, port.protocol)
}

fn endpoint_entry(ip: IpAddr) -> String {
    format!("{ENDPOINTS}/{ip}")
}

/// The part of an edit that changes the settings which `keeps` accepts.
pub(super) fn retain(edit: &NamedEdit, mut keeps: impl FnMut(&str) -> bool) -> NamedEdit {
    let mut part = edit.clone();
    let edit = &mut part.edit;
    edit.vips.take_if(|_| !keeps(VIPS));
    edit.ports.take_if(|_| !keeps(PORTS));
    edit.endpoints.take_if(|_| !keeps(ENDPOINTS));
    edit.label.take_if(|_| !keeps(LABEL));
    edit.selectors.take_if(|_| !keeps(SELECTORS));
    for ports in [&mut edit.add_ports, &mut edit.remove_ports] {
        ports.retain(|port| keeps(&port_entry(*port)));
    }
    edit.add_endpoints.retain(|ip| keeps(&endpoint_entry(*ip)));
    edit.remove_endpoints.retain(|(_, ips)| ips.iter().all(|ip| keeps(&endpoint_entry(*ip))));
    part
}

/// The `current` service with some settings of a lost replica.
pub(super) fn with_settings(current: &Service, lost: &Service, is_lost: &dyn Fn(&str) -> bool) -> Service {
    let source = |setting: &str| if is_lost(setting) { lost } else { current };
    let mut service = Service {
        vips: source(VIPS).vips.clone(),
        label: source(LABEL).label.clone(),
        selectors: source(SELECTORS).selectors.clone(),
        ..Service::default()
    };
    for (side, is_lost_side) in [(current, false), (lost, true)] {
        let counts = |setting: String| is_lost(&setting) == is_lost_side;
        service.ports.extend(side.ports.iter().filter(|port| counts(port_entry(**port))));
        for ip in side.endpoints.iter().filter(|ip| counts(endpoint_entry(**ip))) {
            service.endpoints.push(*ip);
            service.identities.extend(side.identities.get_key_value(ip));
        }
    }
    // Without ports, the service would forward all of them.
    if service.ports.is_empty() {
        service.ports.clone_from(&source(PORTS).ports);
    }
    service
}

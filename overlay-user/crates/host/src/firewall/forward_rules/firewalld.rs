//! firewalld. Like Docker's bridges, our devices join the zone `docker`, in the runtime configuration only. Without Docker,
//! they join `trusted`, as podman's subnets do.

use std::{collections::BTreeSet, io};

use super::programs::run;
use crate::firewall::batch::{self, EXPRESSIONS};

/// firewalld's table.
const TABLE: &str = "firewalld";

/// Binds the devices that are in no zone, and unbinds the `previous` ones that are gone.
pub(super) fn sync(devices: &BTreeSet<String>, previous: &BTreeSet<String>) -> io::Result<()> {
    let rules = batch::rules(TABLE).unwrap_or_default();
    let has_zone = |device: &&String| {
        let name = [device.as_bytes(), &[0]].concat();
        rules.iter().any(|rule| rule.contains(EXPRESSIONS, &name))
    };
    let add = |zone: &str, device| run("firewall-cmd", &[zone, &format!("--add-interface={device}")]);
    for device in devices.iter().filter(|device| !rules.is_empty() && !has_zone(device)) {
        let has_docker =
            run("firewall-cmd", &["--get-zones"])?.split_whitespace().any(|zone| zone == "docker");
        add(if has_docker { "--zone=docker" } else { "--zone=trusted" }, device)?;
    }
    for device in previous.difference(devices).filter(has_zone) {
        run("firewall-cmd", &[&format!("--remove-interface={device}")])?;
    }
    Ok(())
}

//! firewalld. Like Docker's bridges, our devices join the zone `docker`, in the runtime configuration only.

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
    let added = devices.iter().filter(|device| !rules.is_empty() && !has_zone(device));
    let added = added.map(|device| format!("--add-interface={device}"));
    let removed = previous.difference(devices).filter(has_zone);
    let mut options = added.chain(removed.map(|device| format!("--remove-interface={device}")));
    options.try_for_each(|option| run("firewall-cmd", &["--zone=docker", &option]).map(drop))
}

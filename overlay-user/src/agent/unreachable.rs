//! Keeps the unreachable routes of the networks with egress current, and saves the addresses that were routed.

use std::{io, path::Path};

use ipnet::IpNet;
use overlay_model::{
    paths::state::ROUTED,
    tables::state::{RoutedAddresses, State},
};
use overlay_util::state_file::StateFile;

use super::edge::HostNetwork;

pub(super) struct UnreachableRoutes {
    file: StateFile,
    routed: RoutedAddresses,
    is_saved: bool,
    /// The destinations of the host's routes; `None` if they must be read again.
    host_routes: Option<Vec<IpNet>>,
    has_failed: bool,
}

impl UnreachableRoutes {
    /// Loads the saved addresses into the state, so that the first tables of this agent have them.
    pub(super) fn open(state_dir: &Path, state: &mut State) -> Self {
        let file = ROUTED.at(state_dir);
        let saved = file.read(|text| serde_json::from_slice(text).ok());
        let saved = saved.inspect_err(|error| tracing::warn!(%error, "cannot read {}", ROUTED.name));
        let routed: RoutedAddresses = saved.ok().flatten().unwrap_or_default();
        routed.apply(state, Vec::new);
        Self { file, routed, is_saved: true, host_routes: None, has_failed: false }
    }

    pub(super) fn forget_host_routes(&mut self) {
        self.host_routes = None;
    }

    /// Whether the last sync could not list the host's routes or save the file.
    pub(super) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns whether the desired tables have changed.
    pub(super) fn sync(&mut self, state: &mut State, host: &dyn HostNetwork) -> bool {
        let routed = self.routed.updated(state);
        if routed != self.routed || !self.is_saved {
            self.routed = routed;
            self.is_saved = self
                .save()
                .inspect_err(|error| tracing::warn!(%error, "cannot save {}", ROUTED.name))
                .is_ok();
        }
        self.has_failed = !self.is_saved;
        self.routed.apply(state, || {
            if self.host_routes.is_none() {
                let listed = host.routed_prefixes();
                self.host_routes =
                    listed.inspect_err(|error| tracing::warn!(%error, "cannot list the routes")).ok();
            }
            self.has_failed |= self.host_routes.is_none();
            self.host_routes.clone().unwrap_or_default()
        })
    }

    fn save(&self) -> io::Result<()> {
        self.file.write(&serde_json::to_vec(&self.routed)?)
    }
}

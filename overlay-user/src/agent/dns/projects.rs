//! Saves the names of the local Compose projects. The Docker driver lists the stopped containers in a file.

use std::path::Path;

use overlay_model::{
    paths::state::{DOCKER_PROJECTS, PROJECT_NAMES},
    projects::{Projects, merge},
    tables::state::State,
};
use overlay_util::state_file::StateFile;

use super::driver_file::DriverFile;

pub(super) struct SavedProjects {
    file: StateFile,
    dockers: DriverFile<Projects>,
    pub(super) all: Projects,
}

impl SavedProjects {
    pub(super) fn open(state_dir: &Path) -> Self {
        let file = PROJECT_NAMES.at(state_dir);
        let all = file.read(parse).ok().flatten().unwrap_or_default();
        Self { file, dockers: DriverFile::new(DOCKER_PROJECTS.at(state_dir)), all }
    }

    /// Reads the driver's file, and returns whether it has changed.
    pub(super) fn read_dockers(&mut self) -> bool {
        self.dockers.read()
    }

    pub(super) fn update(&mut self, state: &State) {
        let Some(cluster) = state.cluster() else { return };
        let all = merge(self.dockers.content.clone(), cluster, state.node_name(), &self.all);
        if all != self.all
            && let Err(error) = self.file.write(&serde_json::to_vec(&all).unwrap_or_default())
        {
            tracing::warn!(%error, "cannot save the names of the Compose projects");
        }
        self.all = all;
    }
}

fn parse(text: &[u8]) -> Option<Projects> {
    serde_json::from_slice(text).ok()
}

//! Tells the agent the names of each Compose project, including the services that do not run.

use anyhow::Result;
use overlay_model::{paths::state::DOCKER_PROJECTS, projects::Projects};
use overlay_util::state_file::read_bytes;

use crate::{
    agent::AgentApi,
    driver::Driver,
    engine::Container,
    runner::{Job, Next, Turn},
};

#[derive(Default)]
pub(super) struct ListProjects;

impl Job for ListProjects {
    const TASK: &str = "save the Compose projects";
    type View = Vec<Container>;

    async fn run<A: AgentApi>(
        &mut self,
        driver: &Driver<A>,
        turn: &mut Turn<Vec<Container>>,
    ) -> Result<Next> {
        let (images, mut projects) = (driver.read(|content| content.images.clone()), Projects::new());
        for mut container in turn.view.iter().cloned() {
            container.set_inherited(&images.get(&container.image).cloned().unwrap_or_default());
            let Some(compose) = &container.compose else { continue };
            let project = projects.entry(compose.project.clone()).or_default();
            project.containers.insert(container.short_id());
            let services = container.dependencies().chain([compose.service.as_str()]);
            project.names.extend(services.map(str::to_ascii_lowercase));
        }
        let (file, text) = (DOCKER_PROJECTS.at(&driver.state_dir()), serde_json::to_vec(&projects)?);
        if read_bytes(file.path())?.map_or(!projects.is_empty(), |saved| saved != text) {
            file.write(&text)?;
        }
        Ok(Next::OnChange)
    }
}

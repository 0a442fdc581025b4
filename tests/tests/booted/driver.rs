//! What the Docker driver must read from inside its unit's sandbox.

use anyhow::{Result, ensure};

use crate::site::{BootedLab, DB};

/// Only a Compose file in a user's private home directory names the alias of the peer's endpoint.
pub(crate) fn links(site: &mut BootedLab) -> Result<()> {
    const DIR: &str = "/home/shop";
    // The guest has no Compose, so the container gets the labels that Compose would set.
    let labels = [
        "project=shop",
        "service=linked",
        "depends_on=db:service_started:true",
        &format!("project.working_dir={DIR}"),
        &format!("project.config_files={DIR}/compose.yaml"),
    ]
    .map(|label| format!("-l com.docker.compose.{label}"))
    .join(" ");
    site.guest.sh(&format!(
        "umask 077; mkdir {DIR}
         echo 'services: {{ linked: {{ links: [\"db:mysql\"] }} }}' > {DIR}/compose.yaml
         chown -R nobody: {DIR}
         docker run -d --name linked --network red --dns 10.2.0.1 {labels} server /bin/httpd -f"
    ))?;
    let resolved = site.wait(|site| {
        let output = site.guest.sh("docker exec linked nslookup -type=a mysql.")?;
        ensure!(output.contains(DB), "{output}");
        Ok(())
    });
    site.guest.sh(&format!("docker rm -f linked; rm -r {DIR}"))?;
    resolved
}

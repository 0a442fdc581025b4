//! The driver makes up for the calls that it has missed.

use anyhow::{Result, ensure};
use overlay_lab::{docker::CONVERGE_TIMEOUT, until};

use super::{ComposeLab, example, run_cases};

#[test]
fn the_next_comparison_repairs_a_missed_call() -> Result<()> {
    run_cases("outages", &[("restart", restart), ("default_route", default_route)])
}

fn restart(site: &ComposeLab) -> Result<()> {
    site.write_compose(&example().replace("    image", "    restart: always\n    image"))?;
    site.sh(0, "docker compose up -d; docker stop -t 0 shop-db-1")?;
    site.hosts.stop_agent(0)?;
    site.sh(0, "kill -KILL $(docker inspect -f '{{.State.Pid}}' shop-web-1)")?;
    let states = "docker inspect -f '{{.State.Status}}' shop-web-1 shop-db-1 | xargs";
    site.prints(0, states, "exited exited")?;
    site.hosts.start_agent(0)?;
    site.prints(0, states, "running exited")?;
    until("its port is open", CONVERGE_TIMEOUT, || site.fetch(0, 8080)).map(drop)
}

/// The container leaves the network of its ports while no driver runs.
fn default_route(site: &ComposeLab) -> Result<()> {
    for (name, subnet) in [("a", "10.61.0.0/24"), ("b", "10.62.0.0/24")] {
        site.hosts.network_create(0, name, subnet, &["-o", "publish"])?;
    }
    site.sh(0, "docker run -d --name web --network a -p 8080:80 nginx; docker network connect b web")?;
    until("control: the port is open", CONVERGE_TIMEOUT, || site.fetch(0, 8080))?;
    site.hosts.stop_driver(0)?;
    site.sh(0, "docker network disconnect a web")?;
    ensure!(site.fetch(0, 8080).is_err(), "the port has moved without a driver");
    site.hosts.start_driver(0)?;
    until("the port is open again", 2 * CONVERGE_TIMEOUT, || site.fetch(0, 8080)).map(drop)
}

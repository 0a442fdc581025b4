//! The driver makes up for the calls that it has missed.

use std::{thread::sleep, time::Duration};

use anyhow::{Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, StopSignal},
    until,
};

use super::{ComposeLab, example, run_cases};

#[test]
fn the_next_comparison_repairs_a_missed_call() -> Result<()> {
    run_cases(
        "outages",
        &[
            ("restart", restart),
            ("default_route", default_route),
            ("manual_start", manual_start),
            ("boot", boot),
        ],
    )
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

/// A container's port is taken when its user starts it, and free when the driver starts.
fn manual_start(site: &ComposeLab) -> Result<()> {
    site.hosts.network_create(0, "a", "10.61.0.0/24", &["-o", "publish"])?;
    let run = "docker run -d --network a -p 8080:80";
    site.sh(
        0,
        &format!("{run} --name web --restart always nginx; docker stop -t 0 web; {run} --name rival nginx"),
    )?;
    ensure!(site.sh(0, "docker start web").is_err(), "two containers have one port");
    site.sh(0, "docker rm -f rival")?;
    site.hosts.stop_driver(0).and_then(|()| site.hosts.start_driver(0))?;
    sleep(Duration::from_secs(3));
    let state = site.sh(0, "docker inspect -f '{{.State.Status}}' web")?;
    ensure!(state.trim() == "exited", "the container is {state}");
    site.sh(0, "docker start web").map(drop)
}

/// A container looks a name up at its start, while a slow container keeps the engine from serving its API.
fn boot(site: &ComposeLab) -> Result<()> {
    let runtime = r#"printf '#!/bin/sh\ncase "$*" in *" create "*) while [ -e /run/work/hold ]; do sleep 0.1; done; esac\nexec runc "$@"\n'"#;
    let flags = ["--add-runtime=slow=/run/work/slow"];
    site.sh(0, &format!("{runtime} > slow; chmod +x slow"))?;
    site.restart_engine(0, &flags)?;
    site.write_compose(&example())?;
    let run = "docker run -d --restart always --network shop_default --dns 10.60.0.1";
    let client = "-v /run/work:/work nginx sh -c 'getent hosts www.example.test > /work/found; exec web'";
    site.sh(0, &format!("docker compose up -d db; {run} --runtime slow nginx; {run} {client}"))?;
    site.prints(0, "cat found", "192.0.2.80")?;
    let engine = site.engine(0)?;
    engine.stop(StopSignal::Term)?;
    site.sh(0, "rm found; touch hold")?;
    engine.start_with(&flags)?;
    let found = site.prints(0, "cat found", "192.0.2.80");
    let is_booting = site.sh(0, "timeout 1 docker ps").is_err();
    site.sh(0, "rm hold")?;
    engine.wait()?;
    ensure!(is_booting, "control: the engine has served its API");
    found
}

//! A container keeps its address, and never gets that of another service.

use anyhow::{Result, ensure};

use super::{ComposeLab, example, run_cases};

#[test]
fn a_container_returns_at_its_address() -> Result<()> {
    run_cases("addresses", &[("alone", alone), ("together", together), ("remote client", remote_client)])
}

/// Starts the README's project on the first host. Its containers stop at once.
fn up(site: &ComposeLab, flags: &str) -> Result<()> {
    site.write_compose(
        &example().replace("    image", "    restart: always\n    stop_signal: SIGKILL\n    image"),
    )?;
    site.sh(0, &format!("docker compose up -d {flags}"))?;
    wait_named(site)
}

fn wait_named(site: &ComposeLab) -> Result<()> {
    let show = "for name in $(docker ps -a --format '{{.Names}}'); do overlay endpoint show $name; done";
    site.prints(0, show, "shop-db-1")
}

/// The sorted addresses of a service's containers.
fn addresses(site: &ComposeLab, service: &str) -> Result<Vec<String>> {
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let listed =
        site.sh(0, &format!("docker inspect -f '{format}' $(docker ps -qf name=shop-{service}) | sort"))?;
    Ok(listed.lines().map(str::to_owned).collect())
}

fn alone(site: &ComposeLab) -> Result<()> {
    up(site, "")?;
    let both = || anyhow::Ok([addresses(site, "web")?, addresses(site, "db")?]);
    let before = both()?;
    for script in [
        "docker compose restart db",
        "docker compose up -d --force-recreate db",
        "docker compose stop; docker run --rm --network shop_default nginx busybox true; docker start shop-db-1; docker start shop-web-1",
        "docker compose stop; docker start shop-web-1; docker start shop-db-1",
        "docker network disconnect shop_default shop-db-1; docker network connect shop_default shop-db-1",
        "kill -KILL $(docker inspect -f '{{.State.Pid}}' shop-db-1)
         until docker inspect -f '{{.RestartCount}} {{.State.Status}}' shop-db-1 | grep '1 running'; do sleep 0.1; done",
    ] {
        site.sh(0, script)?;
        ensure!(both()? == before, "after `{script}`: {:?}, and not {before:?}", both()?);
    }
    Ok(())
}

fn together(site: &ComposeLab) -> Result<()> {
    up(site, "--scale db=3")?;
    let mut db = addresses(site, "db")?;
    site.sh(0, "docker compose restart db")?;
    ensure!(addresses(site, "db")? == db, "the replicas had {db:?}, and have {:?}", addresses(site, "db")?);
    for reboots in [false, true] {
        let web = addresses(site, "web")?;
        if reboots {
            site.restart_engine(0, &[])?;
        } else {
            site.sh(0, "docker compose restart")?;
        }
        wait_named(site)?;
        ensure!(!db.contains(&addresses(site, "web")?[0]), "web has an address of db");
        db = addresses(site, "db")?;
        ensure!(!db.contains(&web[0]), "db has the address of web");
    }
    Ok(())
}

/// A booting Docker engine before version 29 does not tell the driver which container it starts.
fn remote_client(site: &ComposeLab) -> Result<()> {
    up(site, "")?;
    let before = addresses(site, "db")?;
    site.sh(1, "docker compose up -d --no-deps web")?;
    let connect = format!("docker exec shop-web-1 busybox nc -w 1 {} 6379 && echo db is reached", before[0]);
    site.prints(1, &connect, "db is reached")?;
    site.restart_engine(0, &[])?;
    wait_named(site)?;
    let after = addresses(site, "db")?;
    let expected = if after == before {
        "db is reached".to_owned()
    } else {
        format!("has moved from {} to {}", before[0], after[0])
    };
    site.prints(1, &format!("{connect} || overlay status -o json"), &expected)
}

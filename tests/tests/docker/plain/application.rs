//! nginx and Redis under Docker Compose on one host and podman on the other.

use std::{
    net::UdpSocket,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{Receive as _, docker::CONVERGE_TIMEOUT, figure, inside, until};
use overlay_tests::dns::{is_answer, query};

use super::{ComposeLab, example, podman};
use crate::cli::{is_ours, refused, wait_reported};

/// A script that prints PONG if it reaches Redis.
const PING: &str = r#"sh -c 'printf "PING\r\nQUIT\r\n" | timeout 2 nc db 6379'"#;
const FETCH: &str = "timeout 2 wget -qO-";

#[test]
fn compose_and_podman_find_each_other_by_name() -> Result<()> {
    if !is_ours("plain::application::compose_and_podman_find_each_other_by_name") {
        return Ok(());
    }
    let site = ComposeLab::up("byname")?;
    site.write_compose(&example())?;
    site.sh(0, "docker compose up -d web")?;
    site.prints(1, "overlay network list", "shop")?;
    site.sh(1, "podman network create -d overlay shop")?;
    site.podman_run("--network shop --name shop-db-1 --network-alias db", "db")?;
    figure(
        "byname",
        "a new container of podman resolves on the other host after",
        resolves_after(&site, "db")?,
    );
    for script in ["true", "docker compose down; docker compose up -d web"] {
        site.sh(0, script)?;
        site.prints(0, &format!("docker compose exec web {PING}"), "PONG")?;
        site.prints(1, &format!("podman exec shop-db-1 {FETCH} http://web"), " 10.60.0.")?;
    }
    site.sh(1, "docker compose run -d --name late web")?;
    figure(
        "byname",
        "a new container of Docker resolves on the other host after",
        resolves_after(&site, "late")?,
    );
    site.sh(0, "overlay service add site --network shop --select compose:shop/web")?;
    backends_are(&site, "h1")?;
    // The two services change places.
    site.sh(1, "podman rm -f -t 0 shop-db-1")?;
    site.sh(0, "docker compose rm -sf web; docker compose up -d db")?;
    site.podman_run(
        "--network shop --name shop_web_1 --network-alias web --hostname moved -p 8080:80",
        "web",
    )?;
    site.prints(1, &format!("podman exec shop_web_1 {PING}"), "PONG")?;
    for name in ["web", "site"] {
        site.prints(0, &format!("docker compose exec db {FETCH} http://{name}"), "moved")?;
    }
    site.prints(1, "timeout 2 busybox wget -qO- http://127.0.0.1:8080", "moved")?;
    backends_are(&site, "h2")?;
    site.sh(1, "docker rm -f late")?;
    another_project(&site).context("another project")?;
    health_and_labels(&site).context("health and labels")?;
    faulty_labels(&site).context("faulty labels")?;
    podman::several_networks(&site).context("several networks of podman")
}

/// The time until the first host's server knows a name.
fn resolves_after(site: &ComposeLab, name: &str) -> Result<String> {
    let start = Instant::now();
    let key = site.sh(0, "docker inspect -f '{{.NetworkSettings.SandboxKey}}' shop-web-1")?;
    let socket = inside(&site.engine(0)?.path(key), || UdpSocket::bind("0.0.0.0:0"))??;
    socket.set_read_timeout(Some(Duration::from_secs(3)))?;
    until("the name resolves", CONVERGE_TIMEOUT, || {
        let mut response = [0; 512];
        socket.send_to(&query(1, &format!("{name}.shop.internal")), "10.60.0.1:53")?;
        socket.receive(&mut response)?;
        ensure!(is_answer(1, &response), "it is unknown");
        Ok(format!("{} ms", start.elapsed().as_millis()))
    })
}

/// Waits until the service `site` has a backend on each of these nodes.
fn backends_are(site: &ComposeLab, nodes: &str) -> Result<()> {
    let list = "echo \"<$(overlay service show site | awk '$2 ~ /^shop.0/ { print $3 }' | sort | xargs)>\"";
    [0, 1].into_iter().try_for_each(|host| site.prints(host, list, &format!("<{nodes}>")))
}

/// Its services have the same names, and the label of the first project's database does not admit them.
fn another_project(site: &ComposeLab) -> Result<()> {
    site.sh(0, "docker compose -p blog up -d web")?;
    let stranger = format!("docker compose -p blog exec web {PING}");
    site.sh(0, &stranger).err().context("another project reaches the database")?;
    let explained = site.sh(0, "overlay explain blog/web shop/db 6379");
    let remedy = "create shop/db again with the label 'overlay.allow-from=compose:shop/web 6379, compose:blog/web 6379/tcp'";
    refused(explained, &[remedy])?;
    site.prints(0, "overlay flows --denied --from blog/web", "shop/db")?;
    site.prints(1, "overlay policy show shop/db", "compose:shop/web 6379")?;
    site.sh(1, "docker compose -p blog up -d db")?;
    wait_reported(site.engine(0)?, "notes", &["to shop/db on this host", "use db.shop.internal"])?;
    site.prints(0, "docker compose -p blog exec web getent hosts blog-db-1.blog_default", "10.60.0.")?;
    site.prints(0, &stranger, "PONG")?;
    let explained = site.sh(0, "overlay explain blog/web db 6379 2>&1")?;
    ensure!(explained.contains("to each of blog/db, shop/db"), "{explained}");
    // A container's very first query already has its project.
    let own =
        site.sh(1, "docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' blog-db-1")?;
    let found = site.sh(
        0,
        "docker compose -p blog run --rm web getent ahostsv4 db.shop.internal | cut -d' ' -f1 | uniq",
    )?;
    ensure!(found == own, "it gets {found}, not {own}");
    [0, 1].into_iter().try_for_each(|host| site.sh(host, "docker compose -p blog down -t 0").map(drop))
}

fn health_and_labels(site: &ComposeLab) -> Result<()> {
    site.sh(0, "overlay service update site --select container-label:tier=front")?;
    let image = "tar -C /var/lib/app -c . | docker import --change 'CMD [\"web\"]' --change 'LABEL tier=front overlay.publish=8090:80 \
        overlay.allow-from=none com.docker.compose.project=shop com.docker.compose.service=web com.docker.compose.config-hash=1' - sly";
    site.sh(1, &format!("{image}; docker run -d --name sly --network shop_default --dns 10.60.0.1 sly"))?;
    wait_reported(site.engine(1)?, "notes", &["overlay.publish", "comes from the image"])?;
    let run = "docker run -d --name front --network shop_default --label tier=front --label overlay.publish=8091:80 --hostname front";
    site.sh(
        0,
        &format!("{run} --health-cmd 'test ! -e /sick' --health-interval 200ms --health-retries 1 nginx"),
    )?;
    backends_are(site, "h1")?;
    site.prints(0, &format!("docker exec front {FETCH} http://$(overlay endpoint show sly | awk '$1 == \"ips\" {{ print $2 }}')"), "10.60.")?;
    site.sh(1, &format!("docker exec sly {PING}"))
        .err()
        .context("an image's labels let it reach the database")?;
    let published = "timeout 2 busybox wget -qO- http://10.77.0.2:8091";
    site.prints(0, published, "front 10.77.0.1")?;
    ensure!(!site.sh(0, "overlay publish list")?.contains("8090"), "an image publishes a port");
    for (change, nodes) in
        [("exec front sh -c ': > /sick'", ""), ("exec front busybox rm /sick", "h1"), ("pause front", "")]
    {
        site.sh(0, &format!("docker {change}"))?;
        backends_are(site, nodes).context(change)?;
    }
    site.sh(0, "docker rm -f front")?;
    site.sh(1, &format!("docker rm -f sly; {run} nginx"))?;
    backends_are(site, "h2")?;
    site.prints(0, published, "front 10.77.0.1")?;
    site.sh(1, "docker rm -f front")?;
    site.prints(0, "overlay publish list", "no published")
}

fn faulty_labels(site: &ComposeLab) -> Result<()> {
    let run = "docker run -d --network shop_default --dns 10.60.0.1";
    site.sh(0, &format!("{run} --name typo --label overlay.alow-from=web nginx; {run} --name odd --network-alias a..b nginx"))?;
    wait_reported(site.engine(0)?, "problems", &["typo", "is isolated", "did you mean"])?;
    wait_reported(site.engine(0)?, "notes", &["DNS cannot carry the name"])?;
    site.prints(1, &format!("podman exec shop_web_1 {FETCH} http://odd"), "10.60.")?;
    site.sh(1, &format!("podman exec shop_web_1 {FETCH} http://typo")).err().context("it is open")?;
    site.sh(0, "docker rm -f typo odd")?;
    site.hosts.lab.engines.iter().try_for_each(|engine| wait_reported(engine, "problems", &[]))
}

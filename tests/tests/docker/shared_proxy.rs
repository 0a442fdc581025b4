//! Stacks that share the network of a proxy, and their daily operation.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use overlay_lab::{
    docker::{CONVERGE_TIMEOUT, Container, WEB},
    until,
};

use crate::{
    cli::{binary, is_ours, overlay, rows, text, wait_reported},
    site::Site,
};

const EDGE: &str = r#"
version: "3.7"
services:
  proxy:
    image: web:test
    ports: ["8080:80"]
    stop_grace_period: 1s
    networks: [net]
    deploy: { placement: { constraints: [node.hostname == h1] } }
networks:
  net: { driver: "ours:test", driver_opts: { publish: "true", proxy: proxy } }
"#;
/// A replica of `app` is unhealthy once it has the file, and then ignores its stop signal.
const APP: &str = r#"
version: "3.7"
services:
  app:
    image: web:test
    stop_grace_period: GRACE
    stop_signal: SIGWINCH
    healthcheck: { test: "test ! -e /sick", interval: 1s, retries: 1 }
    networks: [edge, own]
    deploy: { replicas: 2 }
  job:
    image: web:test
    stop_grace_period: 1s
    networks: [edge, own]
    deploy: { placement: { constraints: [node.hostname == h1] } }
networks:
  edge: { external: true, name: edge_net }
  own: { driver: "ours:test", driver_opts: { vni: "VNI" } }
"#;

#[test]
fn stacks_reach_only_themselves_and_the_proxy() -> Result<()> {
    if !is_ours("shared_proxy::stacks_reach_only_themselves_and_the_proxy") {
        return Ok(());
    }
    let site = Site::up("proxy")?;
    let manager = site.lab.manager()?;
    let blog = APP.replace("VNI", "70").replace("GRACE", "3s");
    manager.stack_deploy("edge", EDGE)?;
    let proxy = task(&site, "edge_proxy", 1)?;
    manager.stack_deploy("blog", &blog)?;
    manager.stack_deploy("shop", &APP.replace("VNI", "71").replace("GRACE", "60s"))?;
    let job = task(&site, "shop_job", 1)?;
    for (from, to) in [(&proxy, "shop_app"), (&proxy, "blog_app"), (&job, "shop_app"), (&job, "edge_proxy")] {
        until(&format!("{to} responds"), 2 * CONVERGE_TIMEOUT, || page(&site, from, to))?;
    }
    ensure!(page(&site, &job, "blog_app").is_err(), "a stack reaches another");
    remedy(&site, &job, &proxy).context("explain")?;
    names(&site, &job).context("names")?;
    long_names(&site).context("long names")?;
    suggestion(&site).context("policy suggest")?;
    site.lab.engines.iter().try_for_each(|engine| wait_reported(engine, "problems", &[]))?;
    manager.docker(&["stack", "rm", "blog"])?;
    // Docker refuses this until it has removed the stack's network.
    until("the stack is deployed again", CONVERGE_TIMEOUT, || manager.stack_deploy("blog", &blog))?;
    unhealthy_replica(&site, &proxy).context("an unhealthy replica")?;
    task(&site, "blog_app", 2).context("the same VNI after `stack rm`")?;
    until("the new stack responds", 2 * CONVERGE_TIMEOUT, || page(&site, &proxy, "blog_app")).map(drop)
}

fn task(site: &Site, service: &str, count: usize) -> Result<Container> {
    site.lab.wait_tasks(service, count)?.pop().context("there is no task")
}

/// The host name of the task that responds.
fn page(site: &Site, from: &Container, to: &str) -> Result<String> {
    site.lab.engine(from.host)?.exec(&from.id, &["timeout", "2", "wget", "-qO-", &format!("http://{to}/")])
}

/// `explain` follows a published port, and its remedy keeps the proxy's access.
fn remedy(site: &Site, job: &Container, proxy: &Container) -> Result<()> {
    let (manager, node) = (site.lab.manager()?, site.lab.engine(1)?.address.to_string());
    site.lab.service_update("blog_app", &["--label-add", "overlay.publish=9001:80"])?;
    let script = "\"$0\" explain \"$@\" 2>&1 || true";
    let explain = |port| manager.run(&["sh", "-c", script, &binary()?, &job.id[..12], &node, port]);
    let remedy = until("it names the policy", CONVERGE_TIMEOUT, || {
        let printed = explain("9001")?;
        Ok(printed.split_once("run: docker ").context(printed.clone())?.1.to_owned())
    })?;
    manager.run(&["sh", "-c", &format!("docker {remedy} --detach")])?;
    until("the remedy works", CONVERGE_TIMEOUT, || page(site, job, "blog_app"))?;
    page(site, proxy, "blog_app")?;
    site.lab.service_create(
        "idle",
        "edge_net",
        &["--endpoint-mode=vip", "--replicas=0", "--publish=9002:80"],
        &[WEB],
    )?;
    until("it names the service", CONVERGE_TIMEOUT, || {
        let printed = explain("9002")?;
        ensure!(printed.contains("docker service ps --no-trunc idle"), "{printed}");
        Ok(())
    })
}

/// The name of a global service's task exceeds the 63 characters that the agent keeps.
fn long_names(site: &Site) -> Result<()> {
    let (options, name) = (["--mode", "global", "--constraint", "node.hostname==h1"], "a-long-service");
    site.lab.service_create(name, "edge_net", &options, &[WEB])?;
    let long = task(site, name, 1)?;
    for name in [&long.id[..12], &long.name, long.name.rsplit('.').next().unwrap_or_default()] {
        until(name, CONVERGE_TIMEOUT, || overlay(site.lab.manager()?, &["endpoint", "show", name]))?;
    }
    Ok(())
}

fn names(site: &Site, job: &Container) -> Result<()> {
    let manager = site.lab.manager()?;
    for (from, to) in [("shop_job", "app"), (&job.id[..12], "tasks.app"), (&job.id[..12], "tasks.shop_app")] {
        let explained = overlay(manager, &["explain", from, to, "80"])?;
        ensure!(text(&explained, "to").starts_with("shop_app"), "{explained}");
    }
    let explain = manager.run(&["sh", "-c", "\"$0\" explain shop_job app 80 2>&1", &binary()?])?;
    ensure!(explain.contains("each of blog_app, shop_app"), "{explain}");
    for (object, name) in [("service", "shop_app"), ("endpoint", &job.id[..12])] {
        let shown = rows(manager, &[object, "show", name])?;
        ensure!(shown.len() == 2, "{shown:?}");
    }
    site.lab.service_update("shop_job", &["--label-add", "overlay.allow-from=app"])?;
    until("it has a policy in both networks", CONVERGE_TIMEOUT, || {
        rows(manager, &["policy", "show", "shop_job"])
    })?;
    let capture = "\"$0\" capture shop_job --duration 100ms -w /dev/null 2>&1";
    let printed = manager.run(&["sh", "-c", capture, &binary()?])?;
    ensure!(printed.matches("capturing on").count() == 2, "{printed}");
    Ok(())
}

fn suggestion(site: &Site) -> Result<()> {
    let manager = site.lab.manager()?;
    overlay(manager, &["flows", "--cluster", "--record", "1h"])?;
    until("visitors are outside", CONVERGE_TIMEOUT, || {
        crate::egress::client_address(&site.client, manager.address, 8080)?;
        let suggested = manager.run(&[&binary()?, "policy", "suggest", "--for", "edge_proxy"])?;
        ensure!(suggested.contains("outside 80"), "{suggested}");
        Ok(())
    })
}

fn unhealthy_replica(site: &Site, proxy: &Container) -> Result<()> {
    let responders = || (0..12).map(|_| page(site, proxy, "shop_app")).collect::<Result<BTreeSet<_>>>();
    let sick = task(site, "shop_app", 2)?;
    let engine = site.lab.engine(sick.host)?;
    until("control: it gets connections", CONVERGE_TIMEOUT, || {
        responders()?.take(&sick.hostname).context("it does not")
    })?;
    engine.exec(&sick.id, &["sh", "-c", ": > /sick"])?;
    until("it gets no connection", CONVERGE_TIMEOUT, || {
        let found = responders()?;
        ensure!(!found.contains(&sick.hostname), "it does");
        Ok(())
    })?;
    let address = sick.ip("edge_net", false)?.to_string();
    page(site, proxy, &address).map(drop).context("control: it still runs")
}

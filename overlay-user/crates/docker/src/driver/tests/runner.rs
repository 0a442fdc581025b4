//! Tests the runner with a job that does what its view says.

use std::sync::Arc;

use anyhow::{Result, bail};
use overlay_api::types::Problem;
use tokio::time::sleep;

use super::*;
use crate::{
    runner::{Job, LEADER_GRACE, MAX_FAILURE, Next, RETRY_INTERVAL, Turn, spawn},
    snapshot::Listing,
};

const MOMENT: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Scripted;

impl Job for Scripted {
    const TASK: &str = "work";
    type View = &'static str;

    async fn run<A: AgentApi>(&mut self, driver: &Driver<A>, turn: &mut Turn<&'static str>) -> Result<Next> {
        match *turn.view {
            "fail" => bail!("an injected error"),
            "panic" => panic!("an injected bug"),
            "ask" => _ = driver.agent().nodes().await?,
            _ if !turn.is_late => return Ok(Next::LeftToLeader),
            _ => turn.report([Problem::new("written", String::new(), "")]),
        }
        Ok(Next::OnChange)
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_failure_is_reported_and_the_leader_goes_first() {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver) = driver(dir.path(), Scope::Swarm);
    let (driver, part) = (Arc::new(driver), Part::default());
    let codes = || driver.problems().into_iter().map(|problem| problem.code).collect::<String>();
    spawn::<Scripted>(&driver, &part, None);
    fake.state().is_unavailable = true;
    for (view, limit, code) in [
        ("fail", MAX_FAILURE, "task_failed"),
        ("ask", MAX_FAILURE, ""),
        ("panic", MAX_FAILURE, "task_failed"),
        ("write", LEADER_GRACE, "written"),
    ] {
        part.set(view);
        sleep(limit.saturating_sub(MOMENT)).await;
        assert_eq!(codes(), "", "{view}");
        sleep(RETRY_INTERVAL).await;
        assert_eq!(codes(), code, "{view}");
    }
    for (listing, code) in [(Listing::Unknown, "written"), (Listing::NoManager, "")] {
        part.0.send_replace(listing);
        sleep(MOMENT).await;
        assert_eq!(codes(), code);
    }
}

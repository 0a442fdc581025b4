//! Runs `e2e.test`, one process per test, and reads its log.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_lab::run as output;
use overlay_tests::kubernetes::{Lab, path_from_env};
use serde_json::Value;

use crate::images::REGISTRIES;

const FLAGS: [&str; 6] = [
    "-provider=skeleton",
    "-disable-log-dump",
    "-dump-logs-on-failure=false",
    "-ginkgo.v",
    "-ginkgo.noColor",
    // Longer than the timeouts within the tests.
    "-test.timeout=40m",
];
/// This test ignores the results of its steps from a node, so they are checked in its log.
const UNCHECKED: &str = "should function for service endpoints using hostNetwork";
/// The number of those steps: TCP and UDP, to the ClusterIP and to the NodePort.
const UNCHECKED_STEPS: usize = 4;
/// The maximum length of a failure message, in characters.
const MESSAGE_LENGTH: usize = 400;

/// A file that xtask built from upstream's source.
pub(crate) fn built(file: &str) -> Result<PathBuf> {
    Ok(path_from_env("OVERLAY_E2E_DIR")?.join(file))
}

/// The names of all tests, sorted.
pub(crate) fn names() -> Result<Vec<String>> {
    let mut command = Command::new("unshare");
    command.arg("--net").arg(built("e2e.test")?);
    let log = output(command.args(["-kubeconfig=/dev/null", "-ginkgo.dryRun", "-ginkgo.focus=sig-"]))?;
    let mut names: Vec<String> = reported(&log, "PASSED ").collect();
    names.sort();
    Ok(names)
}

/// Runs a test on the host outside the cluster, which is also its external client.
pub(crate) fn run(lab: &Lab, name: &str) -> Result<()> {
    let words: Vec<&str> =
        name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let path = lab.logs.join("outside").join(words.join("-")).with_extension("log");
    let log = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let mut command = lab.outside.command()?;
    command.env("KUBE_TEST_REPO_LIST", REGISTRIES).arg(built("e2e.test")?).args(FLAGS);
    command.arg(format!("-ginkgo.focus={}$", escape(name)));
    let status = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status()?;
    let log = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
    check(name, &log, status.success()).with_context(|| format!("see {}", path.display()))
}

fn check(name: &str, log: &str, is_success: bool) -> Result<()> {
    if !is_success {
        bail!("{}", failure(log).as_deref().unwrap_or("e2e.test failed without a result"));
    }
    ensure!(reported(log, "PASSED ").any(|passed| passed == name), "the test skipped itself");
    if name.contains(UNCHECKED) {
        let title = |step: &str| step.lines().next().unwrap_or_default().to_owned();
        let steps: Vec<&str> =
            log.split("STEP: ").filter(|step| title(step).contains("(node) -->")).collect();
        ensure!(steps.len() == UNCHECKED_STEPS, "the log has {} steps from a node", steps.len());
        for step in steps {
            ensure!(
                step.contains("Found all 3 expected endpoints"),
                "a backend did not reply: {}",
                title(step)
            );
        }
    }
    Ok(())
}

/// The tests that have this result in the log's progress reports, which are lines of JSON.
fn reported(log: &str, result: &str) -> impl Iterator<Item = String> {
    log.lines().filter_map(move |line| {
        let report: Value = serde_json::from_str(&line[line.find("{\"msg\":")?..]).ok()?;
        report["msg"].as_str()?.strip_prefix(result).map(str::to_owned)
    })
}

/// The first failure message in the log, on one line.
fn failure(log: &str) -> Option<String> {
    let message = log.split_once(": FAIL: ")?.1.split("Full Stack Trace").next()?;
    Some(message.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MESSAGE_LENGTH).collect())
}

/// Quotes text for a regular expression.
fn escape(text: &str) -> String {
    text.chars().flat_map(|c| c.is_ascii_punctuation().then_some('\\').into_iter().chain([c])).collect()
}

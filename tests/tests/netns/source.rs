//! Edits of cluster.toml while agents run.

use std::time::Duration;

use overlay_lab::{Host, Lab, output_within, wait_for};
use overlay_tests::{
    LabBuilder,
    support::{BLUE, addresses, assert_connected, container, dump, endpoint, links, pair},
};
use serde_json::Value;

/// Timeout for an agent to detect an edit.
const LIMIT: Duration = Duration::from_secs(2);

/// The exit code and the JSON of `overlay status`.
fn status(host: &Host) -> (Option<i32>, Value) {
    let output =
        output_within(host.overlay().args(["status", "-o", "json"]), Duration::from_secs(5)).expect("ran");
    (output.status.code(), serde_json::from_slice(&output.stdout).expect("JSON"))
}

fn wait_source(lab: &Lab, ok: bool) {
    for host in &lab.hosts {
        wait_for("the edit noticed", LIMIT, || status(host).1["source"]["ok"] == ok);
    }
}

#[test]
fn broken_edit_is_reported_and_keeps_the_last_good_state() {
    let lab = pair("broken");
    let (a, b) = (container(&lab, "a"), container(&lab, "b"));
    let good = lab.cluster.to_toml();
    let edits = [
        (format!("{good}[[endpoint]\n"), good.lines().count() + 1, None, "TOML"),
        (good.replacen("vni = 42", "vni = 0", 1), line_of(&good, "vni = 42"), Some(7), "network.vni"),
        (
            good.replacen("subnets", "subnet", 1),
            line_of(&good, "subnets"),
            Some(1),
            "did you mean \"subnets\"?",
        ),
    ];
    let host = &lab.hosts[0];
    for (text, line, column, words) in edits {
        lab.write_cluster_text(&text).expect("written");
        wait_source(&lab, false);
        let (code, status) = status(host);
        let source = &status["source"];
        assert_eq!(
            (code, &status["state"], &source["line"]),
            (Some(1), &"degraded".into(), &line.into()),
            "{status}"
        );
        assert!(column.is_none_or(|column| source["column"] == column), "{status}");
        assert!(source["column"].as_u64().is_some_and(|column| column > 0), "{status}");
        assert!(source["error"].as_str().is_some_and(|error| error.contains(words)), "{status}");
        assert_eq!(status["problems"][0]["code"], "source_failed");
        assert_connected(a, b);
        lab.write_cluster().expect("fixed");
        wait_source(&lab, true);
    }
    std::fs::remove_file(lab.cluster_file()).expect("removed");
    wait_source(&lab, false);
    assert_connected(a, b);
    lab.write_cluster().expect("back");
    wait_source(&lab, true);
    assert_eq!(status(host).0, Some(0));
}

/// The number of the first line that contains `text`.
fn line_of(file: &str, text: &str) -> usize {
    1 + file.lines().position(|line| line.contains(text)).expect("it is there")
}

#[test]
fn agent_started_on_a_broken_file_reports_it_and_recovers() {
    let mut lab = LabBuilder::pair("badstart").build();
    lab.write_cluster_text("[[node]]\nname = 7\n").expect("written");
    lab.start_agents().expect("agents");
    let (code, status) = status(&lab.hosts[0]);
    let source = &status["source"];
    assert_eq!((code, &source["line"], &source["column"]), (Some(1), &2.into(), &8.into()), "{status}");
    lab.write_cluster().expect("fixed");
    wait_source(&lab, true);
    lab.bind_all().expect("bound");
    assert_connected(container(&lab, "a"), container(&lab, "b"));
}

#[test]
fn an_endpoint_moves_by_an_edit() {
    let mut lab = LabBuilder::new("moves", 2)
        .containers(&[("a", 0)])
        .container(0, BLUE, "m", &addresses(3))
        .container(1, BLUE, "b", &addresses(2))
        .start();
    assert_connected(container(&lab, "a"), container(&lab, "m"));
    lab.cluster.endpoints[1].node = "h2".to_owned();
    lab.write_cluster().expect("written");
    wait_for("its interface removed", LIMIT, || !links(&container(&lab, "m").netns).contains_key("eth0"));
    wait_for("its new node known", LIMIT, || endpoint(&lab.hosts[1], "m")["state"] == "unbound");
    lab.containers[1].host = 1;
    lab.bind(&lab.containers[1]).expect("bound on its new host");
    let remote = |row: &&Value| row["to"] == "remote" && row["vtep"] == "10.88.0.2";
    assert_eq!(dump(&lab.hosts[0], "fdb").iter().filter(remote).count(), 2);
    for other in ["a", "b"] {
        assert_connected(container(&lab, other), container(&lab, "m"));
    }
}

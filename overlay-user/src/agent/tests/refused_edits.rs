//! Invalid edits of cluster.toml: `overlay status` shows the line, column, field and remedy, and the last good state
//! stays.

use std::fs;

use overlay_model::tables::event::Event;

use super::{
    cluster::Choices,
    node::{Node, Step},
};
use crate::{
    agent::{fixture::CLUSTER, wiring::part::PARTS},
    cluster::FileSource,
};

/// Snippets of a cluster file, the invalid line in each, and fragments of the error.
const EDITS: &[(&str, usize, &[&str])] = &[
    (
        "[[network]]\nname = \"new\"\nvni = 0\nsubnets = [\"10.5.0.0/24\"]\n",
        3,
        &["network.vni", "1..16777215"],
    ),
    (
        "[[network]]\nname = \"new\"\nvni = 16777216\nsubnets = [\"10.5.0.0/24\"]\n",
        3,
        &["network.vni", "1..16777215"],
    ),
    (
        "[[network]]\nname = \"new\"\nvni = 1\nsubnets = [\"10.5.0.0/24\"]\n",
        3,
        &["network.vni", "1 is already taken"],
    ),
    (
        "[[network]]\nname = \"blue\"\nvni = 50\nsubnets = [\"10.5.0.0/24\"]\n",
        2,
        &["network.name", "already taken"],
    ),
    (
        "[[network]]\nname = \"new\"\nvni = 50\nsubnet = [\"10.5.0.0/24\"]\n",
        4,
        &["\"subnet\"", "did you mean \"subnets\"?"],
    ),
    (
        "[[endpoint]]\nnetwork = \"blue\"\nnode = \"h1\"\nips = [\"10.1.0.1\"]\n",
        4,
        &["endpoint.ips", "10.1.0.1 is already taken"],
    ),
    (
        "[[endpoint]]\nnetwork = \"blue\"\nnode = \"h1\"\nips = [\"10.2.0.9\"]\n",
        4,
        &["endpoint.ips", "10.2.0.9", "10.1.0.0/24"],
    ),
    (
        "[[endpoint]]\nnetwork = \"blue\"\nnode = \"h1\"\nips = [\"10.1.0.9\"]\nmac = \"02:42:0a:01:00:01\"\n",
        5,
        &["endpoint.mac", "already taken"],
    ),
    (
        "[[endpoint]]\nnetwork = \"bleu\"\nnode = \"h1\"\nips = [\"10.1.0.9\"]\n",
        2,
        &["endpoint.network", "did you mean \"blue\"?"],
    ),
    (
        "[[endpoint]]\nnetwork = \"blue\"\nnode = \"h9\"\nips = [\"10.1.0.9\"]\n",
        3,
        &["endpoint.node", "\"h9\""],
    ),
    ("[[node]]\nname = \"h9\"\nvtep = \"10.88.0.1\"\n", 3, &["node.vtep", "10.88.0.1 is already taken"]),
];

#[tokio::test]
async fn an_invalid_or_emptied_file_is_reported_and_changes_nothing() {
    let mut node = Node::new(Choices::default(), true, &PARTS).await;
    node.run(&[Step::Attach(0)]).await;
    let (before, path) = (node.installed(), node.dir.path().join("cluster.toml"));
    assert!(node.problems().await.is_empty());
    let mut report = async |text: &str| {
        fs::write(&path, text).expect("written");
        node.send(Event::SourceFailed(FileSource::new(path.clone()).next().await.expect_err(text))).await;
        node.run(&[Step::Audit]).await;
        assert_eq!(node.problems().await, ["source_failed"]);
        assert_eq!(node.installed(), before);
        node.status().await.source
    };
    for (block, line, words) in EDITS {
        let source = report(&format!("{CLUSTER}{block}")).await;
        assert!(source.line == Some(CLUSTER.lines().count() + line) && source.column > Some(0), "{source:?}");
        assert!(
            words.iter().all(|word| source.error.as_ref().is_some_and(|error| error.contains(word))),
            "{source:?}"
        );
    }
    for text in ["", "# nothing left\n"] {
        assert!(!report(text).await.ok);
    }
}

//! Tests the reports, and compares the table with the manual.

use std::{fs, sync::Arc};

use serde_json::json;
use tokio::time::Instant;

use super::{table::COMPOSE, *};
use crate::engine::{Container, DaemonConfig};

/// The codes for a network with one option, which this version or an earlier one has created.
fn codes(key: &str, value: &str, is_new: bool, scope: Scope) -> Vec<ProblemCode> {
    let spec = NetworkSpec { given: [(key.to_owned(), value.to_owned())].into(), ..NetworkSpec::default() };
    let mut network = Network::default();
    if is_new {
        network.honoured = honoured(&[(GENERIC.to_owned(), json!({ key: value }))].into(), true, true);
    }
    let networks = [("n1".to_owned(), spec)].into();
    let view = &HostView {
        listed: Instant::now(),
        networks,
        containers: [].into(),
        running: Vec::new(),
        daemon: DaemonConfig::default(),
    };
    let stored = &Content { networks: [("n1".to_owned(), network)].into(), ..Content::default() };
    Reviewed { view, stored, ours: &[], scope, spoofing: &[].into(), failed_lookups: [].into() }
        .findings(&[])
        .into_iter()
        .map(|problem| problem.code)
        .collect()
}

#[test]
fn a_restriction_applies_in_a_new_network_and_is_reported_in_any_other() {
    for (key, value) in [(HOST_BINDING, "127.0.0.1"), (ICC, "false"), (ICC, "0")] {
        assert_eq!(codes(key, value, true, Scope::Cluster), []);
        assert_eq!(codes(key, value, false, Scope::Cluster), [ProblemCode::RestrictionIgnored]);
        assert_eq!(codes(key, value, false, Scope::Swarm), [ProblemCode::OptionIgnored]);
        assert_eq!(codes(key, "no", true, Scope::Cluster), [ProblemCode::RestrictionIgnored]);
    }
}

#[test]
fn only_an_option_of_dockers_that_changes_something_is_reported() {
    let codes = |key, value| codes(key, value, false, Scope::Cluster);
    for row in NETWORK {
        if let Treatment::Reported(code, defaults) | Treatment::HonouredIfNew(code, defaults) = row.treatment
        {
            assert_eq!(codes(row.key, "other"), [code]);
            assert!(defaults.iter().all(|value| codes(row.key, value).is_empty()), "{}", row.key);
        }
    }
    assert_eq!(codes("com.docker.network.bridge.future", "1"), [ProblemCode::OptionIgnored]);
    assert_eq!([codes("org.example.owner", "1"), codes(ICC, "True")], [[]; 2]);
}

#[tokio::test]
async fn a_container_whose_endpoint_is_already_deleted_is_no_outsider() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = "{ services: { web: {}, db: { scale: 0 } }, networks: { default: { driver: overlay-ebpf } } }";
    fs::write(&file, text).expect("written");
    let path = file.path().to_string_lossy();
    let labels =
        [("project", "shop"), ("service", "web"), ("depends_on", "db"), ("project.config_files", &path)]
            .map(|(key, value)| (format!("com.docker.compose.{key}"), value.to_owned()));
    let stored = &Content { networks: [("n1".to_owned(), Network::default())].into(), ..Content::default() };
    for (network, notes) in [("bridge", 1), ("shop_default", 0)] {
        let networks = [("e1".to_owned(), network.to_owned())].into();
        let container = Container { networks, all_labels: labels.clone().into(), ..Container::default() };
        let spec = NetworkSpec { name: "shop_default".to_owned(), ..NetworkSpec::default() };
        let view = &HostView {
            listed: Instant::now(),
            networks: [("n1".to_owned(), spec)].into(),
            containers: [].into(),
            running: vec![Arc::new(container)],
            daemon: DaemonConfig::default(),
        };
        let (scope, spoofing) = (Scope::Cluster, &[].into());
        let reviewed = Reviewed { view, stored, ours: &[], scope, spoofing, failed_lookups: [].into() };
        assert_eq!(reviewed.outsiders().await.len(), notes, "{network}");
    }
}

#[test]
fn the_manual_has_the_table() {
    for (name, table) in
        [("compose", COMPOSE), ("network", NETWORK), ("endpoint", table::ENDPOINT), ("daemon", DAEMON)]
    {
        let rows = table.iter().map(|Row { key, treatment, text }| {
            let treatment = match treatment {
                Treatment::Honoured => "honoured",
                Treatment::HonouredIfNew(..) => "honoured in new networks",
                Treatment::Refused => "refused",
                Treatment::Reported(..) => "reported",
            };
            format!("| `{}` | {treatment} | {text} |\n", key.strip_prefix(DOCKERS).unwrap_or(key))
        });
        let table =
            format!("| Key | Treatment | Effect or remedy |\n|---|---|---|\n{}", rows.collect::<String>());
        overlay_manual::check_generated("docs/reference/docker-options.md", name, &table);
    }
}

//! Tests the planning of changes.

use overlay_api::types::{BackendInfo, BackendState};

use super::*;

fn served(tasks: &[&str]) -> SwarmService {
    SwarmService { vip: "10.0.1.2".into(), tasks: tasks.iter().map(|task| (*task).to_owned()).collect() }
}

fn known(id: &str, rev: u64, tasks: &[&str]) -> ServiceInfo {
    let task = |ip: &&str| BackendInfo {
        ip: (*ip).to_owned(),
        endpoint: None,
        node: None,
        state: BackendState::Absent,
        flows: 0,
    };
    ServiceInfo {
        id: id.into(),
        network: "n1".into(),
        name: "web".into(),
        vips: vec!["10.0.1.2".into()],
        ports: Vec::new(),
        label: None,
        backends: tasks.iter().map(task).collect(),
        rev,
        why: None,
        selectors: Vec::new(),
    }
}

#[test]
fn only_changed_services_are_synced() {
    let existing = [known("n1.web", 7, &["10.0.1.3"]), known("n1.own", 0, &[]), known("n1.gone", 2, &[])];
    let existing: BTreeMap<&str, &ServiceInfo> =
        existing.iter().map(|info| (info.id.as_str(), info)).collect();
    let networks = BTreeSet::from(["n1"]);
    let same = BTreeMap::from([("n1.web".to_owned(), served(&["10.0.1.3"]))]);
    assert_eq!(steps(&same, &existing, &networks), [Step::Delete("n1.gone".into())]);
    let other = BTreeMap::from([
        ("n1.gone".to_owned(), served(&[])),
        ("n1.web".to_owned(), served(&["10.0.1.4"])),
        ("n2.web".to_owned(), served(&["10.0.2.4"])),
    ]);
    let steps = steps(&other, &existing, &networks);
    let [Step::Put(id, put)] = steps.as_slice() else { panic!("{steps:?}") };
    assert_eq!(id, "n1.web");
    assert_eq!((put.rev, &put.endpoints), (8, &vec!["10.0.1.4".to_owned()]));
}

#[test]
fn task_changes_alone_need_no_full_sync() {
    let with_tasks = |tasks: &[&str]| BTreeMap::from([("n1.web".to_owned(), served(tasks))]);
    let (before, after) = (with_tasks(&["10.0.1.3"]), with_tasks(&["10.0.1.4"]));
    assert_eq!(changes(&before, &after), Some(vec![put("n1.web", &served(&["10.0.1.4"]), 0)]));
    assert_eq!(changes(&BTreeMap::new(), &after), None);
    assert_eq!(changes(&after, &BTreeMap::new()), None);
}

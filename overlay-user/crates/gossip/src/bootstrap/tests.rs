//! Tests of creating and joining a cluster.

use super::*;

fn seed(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

#[test]
fn init_runs_once_and_join_is_idempotent() {
    let (one, two) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    assert!(matches!(token(one.path()), Err(BootstrapError::None)));
    let created = init(one.path(), seed("10.88.0.1:7950")).expect("created");
    assert!(matches!(init(one.path(), seed("10.88.0.1:7950")), Err(BootstrapError::AlreadyJoined { .. })));
    assert_eq!(token(one.path()).expect("kept").to_string(), created.to_string());
    accept(two.path(), &created).expect("joined");
    accept(two.path(), &created).expect("again");
    assert_eq!(seeds(two.path()).expect("kept"), [seed("10.88.0.1:7950")]);
    assert!(!seeds_are_local(two.path()).expect("kept"));
    let other = tempfile::tempdir().expect("a directory");
    let other = init(other.path(), seed("10.88.0.9:7950")).expect("created");
    assert!(matches!(accept(two.path(), &other), Err(BootstrapError::OtherCluster { .. })));
    assert_eq!(token(two.path()).expect("kept").to_string(), created.to_string(), "as it was");
}

#[test]
fn seeds_include_members_but_not_departed_nodes() {
    let dir = tempfile::tempdir().expect("a directory");
    let [one, two, three] = ["10.88.0.1:7950", "10.88.0.2:7950", "10.88.0.3:7950"].map(seed);
    init(dir.path(), one).expect("created");
    update_seeds(dir.path(), &[one, two], &BTreeSet::new()).expect("kept");
    update_seeds(dir.path(), &[one, three], &BTreeSet::new()).expect("kept");
    assert_eq!(seeds(dir.path()).expect("kept"), [one, three, two], "a silent peer may return");
    assert_eq!(token(dir.path()).expect("kept").seeds(), [one, three, two]);
    update_seeds(dir.path(), &[one, three], &[two].into()).expect("kept");
    assert_eq!(seeds(dir.path()).expect("kept"), [one, three]);
}

#[test]
fn token_with_only_local_seeds_is_flagged_until_a_peer_is_seen() {
    let (one, two) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let created = init(one.path(), seed("127.0.0.1:7950")).expect("created");
    accept(one.path(), &created).expect("its own");
    assert!(!seeds_are_local(one.path()).expect("kept"), "control: this host created the cluster");
    let first = tempfile::tempdir().expect("a directory");
    accept_swarm_token(first.path(), &created).expect("joined");
    assert!(!seeds_are_local(first.path()).expect("kept"), "the first host of a swarm");
    accept(two.path(), &created).expect("joined");
    assert!(seeds_are_local(two.path()).expect("kept"));
    let members = ["127.0.0.1:7950", "10.88.0.1:7950"].map(seed);
    update_seeds(two.path(), &members, &BTreeSet::new()).expect("kept");
    assert!(!seeds_are_local(two.path()).expect("kept"));
}

#[test]
fn corrupt_seeds_are_restored_from_the_backup_or_a_token() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, own) = (dir.path().join(SEEDS.name), seed("10.88.0.1:7950"));
    let created = init(dir.path(), own).expect("created");
    fs::write(&path, "").expect("written");
    assert_eq!(seeds(dir.path()).expect("restored"), [own]);
    fs::write(&path, "").expect("written");
    fs::remove_file(overlay_util::state_file::backup_path(&path)).expect("it is there");
    let message = seeds(dir.path()).expect_err("there is no backup").to_string();
    assert!(
        message.contains("join.json is empty or corrupt") && message.contains("cluster join"),
        "{message}"
    );
    accept(dir.path(), &created).expect("joined again");
    assert_eq!(seeds(dir.path()).expect("restored"), [own]);
}

#[test]
fn a_lost_ring_is_restored_but_not_into_another_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, own) = (ring_path(dir.path()), seed("10.88.0.1:7950"));
    let key = || open_ring(dir.path()).map(|ring| ring.in_use().expect("a key").id());
    init(dir.path(), own).expect("created");
    let first = key().expect("opened");
    fs::remove_file(&path).expect("it is there");
    assert_eq!(key().expect("restored"), first);
    fs::remove_file(&path).expect("it is there");
    init(dir.path(), own).expect("another cluster");
    fs::remove_file(&path).expect("it is there");
    assert!(matches!(key(), Err(BootstrapError::LostRing { .. })));
}

#[test]
fn loopback_is_reached_from_loopback() {
    assert_eq!(own_address(&[seed("127.0.0.1:7950")]).expect("a route").to_string(), "127.0.0.1");
    assert!(matches!(own_address(&[]), Err(BootstrapError::None)));
}

//! Fixed histories of absent nodes, reused names and addresses, and keys.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::world::{DAY, SETTLE, World};
use crate::{
    JoinError, bootstrap,
    membership::liveness::{Alive, EXPIRY, RECLAIM, SILENCE},
    retry::FIRST_SYNC_TIMEOUT,
};

/// Three hosts, and the name of a container on the last.
async fn cluster() -> (World, String) {
    let mut world = World::new(3, None).await;
    let container = world.add_container(2, "blue", None).await.expect("added");
    world.run(SETTLE).await;
    assert!(world.containers(0).await.contains_key(&container), "control");
    (world, container)
}

#[tokio::test(start_paused = true)]
async fn the_containers_of_a_stopped_agent_stay_for_every_node() {
    let (mut world, container) = cluster().await;
    world.kill(2).await;
    world.pass(90 * DAY).await;
    let new = world.join(0).await;
    world.run(SETTLE).await;
    for host in [0, 1] {
        assert!(world.containers(host).await.contains_key(&container));
        world.power_off(host).await;
    }
    world.pass(90 * DAY).await;
    let newer = world.join(new).await;
    world.run(SETTLE).await;
    let ip = world.containers(newer).await[&container];
    assert!(world.add_container(newer, "blue", Some(ip)).await.is_err(), "its address is taken");
}

#[tokio::test(start_paused = true)]
async fn a_reused_address_does_not_revive_a_dead_node() {
    for (is_member, is_restarted) in [(true, false), (false, false), (true, true), (false, true)] {
        let (mut world, _) = cluster().await;
        world.power_off(2).await;
        world.run(SETTLE).await;
        let new = world.install(None, Some(world.nodes[2].ip));
        world.kernel(new, |_| ());
        if is_restarted {
            world.power_off(1).await;
            world.stop(0).await;
            world.start(0).await.expect("starts");
            assert!(world.containers(0).await.is_empty(), "not even for a moment");
        }
        if is_member {
            world.accept(new, &world.token(0));
            world.start(new).await.expect("joins");
        }
        world.run(SETTLE).await;
        assert_eq!(world.state(0, 2).await, Some(Alive::Dead));
        world.pass(EXPIRY).await;
        assert_eq!(world.state(0, 2).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_give_up_a_dead_one_at_the_same_time() {
    let (mut world, _) = cluster().await;
    let minute = Duration::from_mins(1);
    world.power_off(2).await;
    world.pass(RECLAIM / 3).await;
    let new = world.join(0).await;
    world.stop(1).await;
    world.start(1).await.expect("starts");
    let states = async || [world.state(0, 2).await, world.state(1, 2).await, world.state(new, 2).await];
    world.pass(9 * minute).await;
    assert_eq!(states().await, [Some(Alive::Dead); 3]);
    world.run(2 * minute).await;
    assert_eq!(states().await, [Some(Alive::Gone); 3]);
    world.pass(43 * minute).await;
    assert_eq!(states().await[..2], [Some(Alive::Gone); 2]);
    world.run(2 * minute).await;
    assert_eq!(states().await, [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_clean_shutdown_is_noticed_as_soon_as_a_power_cut() {
    let (mut world, _) = cluster().await;
    world.stop(2).await;
    sleep(SETTLE).await;
    assert_eq!(world.state(0, 2).await, Some(Alive::Upgrading), "control");
    world.power_off(2).await;
    sleep(SILENCE + SILENCE / 8).await;
    assert!(world.containers(0).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_does_not_bring_back_a_removed_one() {
    for leaves in [false, true] {
        let (mut world, _) = cluster().await;
        world.stop(1).await;
        if leaves {
            world.agent(2).leave().await;
        }
        world.kill(2).await;
        world.run(SETTLE).await;
        if !leaves {
            world.agent(0).remove_node("h2").await.expect("it is silent");
        }
        let new = world.join(0).await;
        world.pass(DAY).await;
        world.power_off(0).await;
        world.pass(DAY).await;
        world.start(1).await.expect("starts");
        world.run(4 * SETTLE).await;
        assert_eq!(world.state(new, 1).await, Some(Alive::Up), "control");
        assert_eq!([world.state(1, 2).await, world.state(new, 2).await], [None; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_whose_agent_is_down_keeps_its_name_and_its_clone_takes_nothing() {
    let (mut world, container) = cluster().await;
    world.kill(2).await;
    world.pass(DAY).await;
    let clone = world.install(None, None);
    world.restore(clone, &world.back_up(2));
    world.start(clone).await.expect("joins");
    let namesake = world.install(Some("h2".to_owned()), None);
    world.accept(namesake, &world.token(0));
    assert!(matches!(world.start(namesake).await, Err(JoinError::NameTaken { .. })));
    assert!(matches!(world.start(namesake).await, Err(JoinError::NameTaken { .. })), "again");
    world.run(SETTLE).await;
    assert!(world.containers(0).await.contains_key(&container));
    world.power_off(2).await;
    world.start(namesake).await.expect("control: the name is free");
}

#[tokio::test(start_paused = true)]
async fn lost_endpoints_are_recovered_after_a_long_outage() {
    let (mut world, container) = cluster().await;
    world.kill(2).await;
    world.pass(DAY).await;
    let mut files = world.back_up(2);
    files.retain(|name, _| !name.to_string_lossy().starts_with("gossip"));
    world.restore(2, &files);
    world.start(2).await.expect("starts");
    assert!(world.containers(2).await.contains_key(&container));
}

#[tokio::test(start_paused = true)]
async fn only_a_node_that_has_never_reached_its_cluster_refuses_edits() {
    let mut world = World::new(1, None).await;
    assert!(world.agent(0).knows_cluster().await, "the founder");
    world.move_to_side(0, 1);
    let new = world.join(0).await;
    world.run(SETTLE).await;
    world.stop(new).await;
    world.start(new).await.expect("starts");
    let began = Instant::now();
    assert!(!world.agent(new).knows_cluster().await);
    assert_eq!(began.elapsed().as_secs(), FIRST_SYNC_TIMEOUT.as_secs());
    world.move_to_side(0, 0);
    assert!(world.agent(new).knows_cluster().await, "the edit waits for the sync");
    world.power_off(0).await;
    world.pass(DAY).await;
    world.stop(new).await;
    world.start(new).await.expect("starts");
    assert!(world.agent(new).knows_cluster().await, "it has stored state");
}

#[tokio::test(start_paused = true)]
async fn both_remedies_bring_back_a_node_that_has_missed_a_key_rotation() {
    for by_token in [true, false] {
        let (mut world, _) = cluster().await;
        let old = world.token(0);
        world.power_off(2).await;
        world.pass(DAY).await;
        world.rotate_key(&[0, 1]).await.expect("rotated");
        world.start(2).await.expect("starts");
        world.run(SETTLE).await;
        assert_eq!(world.state(0, 2).await, None, "control");
        let new = world.token(0);
        if by_token {
            world.accept(2, &new);
        } else {
            world.agent(2).install_key(new.key().clone()).await.expect("installed");
            world.agent(2).use_key(new.key().id()).await.expect("in use");
        }
        world.run(SETTLE).await;
        assert_eq!(world.state(0, 2).await, Some(Alive::Up));
        for host in [0, 2] {
            world.accept(host, &old);
            assert_eq!(world.token(host).key(), new.key(), "an old token changes nothing");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_key_setting_applies_and_an_unchanged_one_restores_nothing() {
    let (world, other) = (World::new(1, None).await, World::new(1, None).await.token(0));
    let (dir, first) = (&world.nodes[0].dir, world.token(0));
    world.rotate_key(&[0]).await.expect("rotated");
    for start in ["the upgrade", "a restart"] {
        bootstrap::follow_configured_key(dir, Some(&first)).expect("recorded");
        assert!(bootstrap::lacks_key(dir, &first), "{start}");
    }
    bootstrap::follow_configured_key(dir, Some(&other)).expect("applied");
    assert_eq!(world.token(0).key(), other.key());
}

#[tokio::test(start_paused = true)]
async fn a_restored_backup_does_not_rename_the_container_that_has_an_address_now() {
    let (mut world, first) = cluster().await;
    let (backup, ip) = (world.back_up(2), world.containers(2).await[&first]);
    world.remove_container(2).await;
    let second = world.add_container(2, "blue", Some(ip)).await.expect("added");
    world.stop(2).await;
    world.restore(2, &backup);
    world.start(2).await.expect("starts");
    assert_eq!(world.containers(2).await, [(second, ip)].into());
}

#[tokio::test(start_paused = true)]
async fn nodes_that_have_removed_each_other_meet_again() {
    let (world, container) = cluster().await;
    world.move_to_side(2, 1);
    world.run(SETTLE).await;
    for (host, name) in [(0, "h2"), (2, "h0"), (2, "h1")] {
        world.agent(host).remove_node(name).await.expect("it is silent");
    }
    world.pass(DAY).await;
    world.heal().await;
    assert!(world.containers(1).await.contains_key(&container));
    assert_eq!(world.state(2, 1).await, Some(Alive::Up));
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_has_left_gets_no_more_gossip() {
    for leaves in [false, true] {
        let mut world = World::new(2, None).await;
        if leaves {
            world.agent(0).leave().await;
        }
        world.power_off(0).await;
        world.pass(DAY).await;
        let before = world.net.lock().sent_bytes;
        world.run(SETTLE).await;
        assert_eq!(world.net.lock().sent_bytes == before, leaves);
    }
}

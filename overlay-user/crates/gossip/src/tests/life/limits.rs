//! Fixed histories that exceed the limits on what a node remembers.

use std::collections::VecDeque;

use super::{
    is_full,
    objects::{self, Object},
    world::{DAY, SETTLE, World},
};
use crate::membership::{
    machine::{lost::MAX_REPORTS, replay::MAX_EDITS},
    replicate::MAX_REMOVALS,
};

/// The bytes of a node's records in memory, those of its state files, and those that the cluster sends while idle.
async fn usage(world: &World, host: usize) -> [usize; 3] {
    let memory = world.agent(host).engine.lock().await.size().await;
    let sent = world.net.lock().sent_bytes;
    world.run(SETTLE).await;
    [memory, world.back_up(host).values().map(Vec::len).sum(), world.net.lock().sent_bytes - sent]
}

#[tokio::test(start_paused = true)]
async fn replacing_nodes_and_containers_levels_off() {
    // Only the traffic levels off before the limits are reached.
    let (period, first_level) = if is_full() { (MAX_REMOVALS / 2, 0) } else { (1, 2) };
    let (mut world, mut hosts, mut samples) = (World::new(3, None).await, VecDeque::from([1, 2]), Vec::new());
    for replaced in 1..=6 * period {
        let (old, new) = (hosts.pop_front().expect("two hosts"), world.join(hosts[0]).await);
        hosts.push_back(new);
        for _ in 0..25 {
            world.add_container(new, "blue", None).await.expect("added");
            world.remove_container(new).await;
        }
        let edited = world.agent(new).change(|machine| {
            Object::Policy.set(machine, 1)?;
            objects::churn(machine, &format!("churn{new}"), 4)
        });
        edited.await.expect("accepted");
        if replaced % 4 > 0 {
            world.agent(old).leave().await;
        }
        world.power_off(old).await;
        world.pass(DAY).await;
        if replaced % period == 0 {
            samples.push(usage(&world, 0).await);
            println!("{replaced} nodes: memory, state files, traffic: {:?} bytes", samples.last());
        }
    }
    for (index, last) in samples[5].into_iter().enumerate().skip(first_level) {
        assert!(last <= samples[2][index].max(samples[3][index]) * 5 / 4, "{samples:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_latest_of_too_many_lost_edits_are_reported() {
    let world = World::new(2, None).await;
    let put_all = async |host: usize, port| {
        let put = world.agent(host).change(|machine| {
            (0..=MAX_EDITS as u16).try_for_each(|_| Object::Label.set(machine, port))?;
            (0..MAX_REPORTS).try_for_each(|number| {
                objects::put_policy(
                    machine,
                    &format!("p{number}"),
                    ["blue", "green", "red"][number % 3],
                    port,
                )
            })
        });
        put.await.expect("accepted");
        world.run(SETTLE).await;
    };
    put_all(0, 1).await;
    world.move_to_side(1, 1);
    put_all(0, 2).await;
    put_all(1, 3).await;
    world.heal().await;
    assert_eq!(world.agent(1).lost_edits().await.len(), MAX_REPORTS);
    assert_eq!(world.agent(0).change(|machine| Object::Label.get(machine)).await, 3);
}

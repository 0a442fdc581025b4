//! Fixed histories that exceed the limits on the size of a cluster.

use ipnet::IpNet;
use overlay_model::cluster::error::MembershipError;

use super::world::{DAY, SETTLE, World};
use crate::{
    definition,
    membership::{
        blocks::MAX_BLOCKS,
        known::{Learned, MAX_NODES, MAX_RECORDS},
        record::{Key, Record},
    },
};

#[tokio::test(start_paused = true)]
async fn a_node_beyond_the_limit_is_reported_and_counts_once_there_is_room() {
    let mut world = World::new(3, None).await;
    // One side of a partition has had as many nodes as it may, and the other gains one.
    world.move_to_side(2, 1);
    let last = world.join(0).await;
    let container = world.add_container(last, "blue", None).await.expect("added");
    let filled = world.agent(2).change(|machine| {
        let record = Record::Node(machine.known().node("h0").expect("known").clone()).text();
        let learned =
            (0..MAX_NODES).map(|number| machine.learn(&format!("n{number}"), 1, "node", Some(&record)));
        learned.filter(|learned| *learned == Learned::OverLimit).count()
    });
    assert_eq!(filled.await, 3);
    world.net.lock().sides.clear();
    world.run(SETTLE / 4).await;
    let is_reported = async || world.agent(2).ignored().await.into_iter().any(|(_, it)| it.over_limit > 0);
    assert!(is_reported().await && world.containers(2).await.is_empty());
    world
        .agent(2)
        .change(|machine| (0..MAX_NODES).for_each(|number| machine.forget(&format!("n{number}"))))
        .await;
    world.run(SETTLE).await;
    assert!(world.containers(2).await.contains_key(&container) && !is_reported().await);
}

#[tokio::test(start_paused = true)]
async fn a_record_beyond_the_limit_is_reported_and_counts_once_there_is_room() {
    let mut world = World::new(2, None).await;
    let fill = async |world: &World, value: Option<&str>| {
        let filled = world.agent(0).change(|machine| {
            let generation = machine.known_generation("h1").expect("known");
            for key in (0..MAX_RECORDS).map(|number| Key::Hold(format!("n{number}"))) {
                machine.learn("h1", generation, &key.to_string(), value);
            }
        });
        filled.await;
    };
    fill(&world, Some("{}")).await;
    world.add_container(1, "blue", Some([10, 1, 0, 1].into())).await.expect("added");
    world.run(SETTLE / 4).await;
    assert!(world.agent(0).ignored().await.into_iter().any(|(_, it)| it.over_limit > 0));
    assert!(world.containers(0).await.is_empty());
    fill(&world, None).await;
    world.run(SETTLE / 4).await;
    assert_eq!(world.containers(0).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_huge_subnet_is_leased_from_its_first_blocks_or_from_a_range() {
    let mut world = World::new(2, None).await;
    let prefix = |text: &str| text.parse::<IpNet>().expect("a prefix");
    let (subnet, first) = (prefix("100.64.0.0/10"), prefix("100.64.0.0/14"));
    assert_eq!(first.subnets(26).expect("blocks").count(), MAX_BLOCKS);
    let huge = definition(vec![subnet], Vec::new(), None);
    world.agent(0).change(|machine| machine.create_network("huge", None, huge)).await.expect("created");
    let name = world.add_container(0, "huge", None).await.expect("added");
    assert!(first.contains(&world.containers(0).await[&name]));
    world.remove_container(0).await;
    world.agent(0).change(|machine| machine.reserve("huge", first)).await.expect("unused");
    world.pass(DAY).await;
    let refused = world.add_container(1, "huge", None).await;
    assert_eq!(refused, Err(MembershipError::Exhausted("huge".to_owned())));
    let last = prefix("100.127.255.0/24");
    assert!(last.contains(&world.agent(1).allocate_address("huge", last).await.expect("leased")));
}

//! The pause between two notifications of the agent.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::World;
use crate::{GossipSource, membership::record::Definition};

#[tokio::test(start_paused = true)]
async fn the_pause_grows_with_the_last_change_up_to_a_second() {
    let world = World::new();
    let node = world.start(1).await;
    let mut source = GossipSource::new(node.clone());
    let create = async |number: u8| {
        let subnets = vec![format!("10.{number}.0.0/24").parse().expect("a subnet")];
        let (name, network) = (format!("n{number}"), Definition { subnets, ..Definition::default() });
        node.change(|machine| machine.create_network(&name, None, network)).await.expect("created");
    };
    source.next().await;
    create(0).await;
    source.next().await;
    for (number, (took_ms, pause_ms)) in (1..).zip([(1, 20), (200, 800), (300, 1000), (15_000, 1000)]) {
        sleep(Duration::from_millis(took_ms)).await;
        create(number).await;
        let start = Instant::now();
        source.next().await;
        assert_eq!(start.elapsed(), Duration::from_millis(pause_ms), "after {took_ms} ms");
    }
}

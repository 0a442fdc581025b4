//! Configures and starts chitchat.

use std::time::Duration;

use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};

use super::{DEAD_NODE_TTL, ListenConfig};
use crate::pace;

/// Interval of chitchat's own garbage collection and gossip rounds. `Pace` schedules the rounds in between.
const HOUSEKEEPING: Duration = Duration::from_secs(10);
/// Lifetime of chitchat's tombstones. A peer that was away for longer gets a full resync.
const TOMBSTONE_TTL: Duration = Duration::from_mins(10);

pub(crate) async fn spawn(
    name: &str,
    generation: u64,
    listen: &ListenConfig<'_>,
) -> anyhow::Result<ChitchatHandle> {
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(name, generation, listen.address),
        cluster_id: "overlay".to_owned(),
        gossip_interval: HOUSEKEEPING,
        listen_addr: listen.address,
        // `heartbeat` contacts the seeds, and stops when one has left.
        seed_nodes: Vec::new(),
        failure_detector_config: FailureDetectorConfig {
            dead_node_grace_period: DEAD_NODE_TTL,
            initial_interval: pace::MAX_INTERVAL * 2,
            ..FailureDetectorConfig::default()
        },
        marked_for_deletion_grace_period: TOMBSTONE_TTL,
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    spawn_chitchat(config, Vec::new(), listen.transport).await
}

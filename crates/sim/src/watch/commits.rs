//! Checks that each member of an ISR has all committed records on its disk.
//!
//! This is the rule that makes an election safe. Clients notice a broken rule only if the wrong replica is elected at the wrong
//! moment. This check notices it in the millisecond in which it breaks.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, ensure};
use dlog_broker_context::BrokerState;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_storage::FlushPolicy;
use uuid::Uuid;

/// The id of a topic, and the index of a partition.
pub type PartitionKey = (Uuid, i32);

/// The committed records of all partitions.
#[derive(Debug, Default)]
pub struct Commits {
    /// The highest high watermark that any leader of a partition has had.
    ends: BTreeMap<PartitionKey, i64>,
}

impl Commits {
    /// Records before this offset are committed.
    pub fn end(&self, partition: PartitionKey) -> i64 {
        self.ends.get(&partition).copied().unwrap_or(0)
    }

    /// Reads the high watermarks of a leader, which may be deposed. Returns the partitions with new committed records.
    pub fn update(&mut self, newest: &MetadataImage, server: &BrokerState) -> Vec<PartitionKey> {
        let mut advanced = Vec::new();
        let hosted = |topic: &Arc<TopicImage>| server.partitions.topic_by_id(topic.id);
        for topic in newest.topics().filter_map(hosted) {
            for partition in topic.partitions().iter().filter(|one| one.leads()) {
                let high_watermark = partition.log().map_or(0, |log| log.high_watermark());
                if high_watermark > self.end(partition.key()) {
                    self.ends.insert(partition.key(), high_watermark);
                    advanced.push(partition.key());
                }
            }
        }
        advanced
    }

    /// All partitions with committed records.
    pub fn partitions(&self) -> Vec<PartitionKey> {
        self.ends.keys().copied().collect()
    }

    /// Checks the members of a partition's ISR that serve. `newest` must be at least as new as the metadata of each server. A
    /// server registers before it serves, so `newest` then shows whether its disk was replaced. A `damaged` node cannot always
    /// know of its loss, so it is checked only while it is verified.
    ///
    /// # Errors
    /// A member that lacks committed records.
    pub fn check(
        &self,
        (id, index): PartitionKey,
        newest: &MetadataImage,
        servers: &[Arc<BrokerState>],
        damaged: &[i32],
    ) -> Result<()> {
        let topic = newest.topic_by_id(id);
        let Some((topic, state)) = topic.and_then(|it| Some((it, it.partition(index)?))) else {
            return Ok(());
        };
        let committed_end = self.end((id, index));
        let is_member = |server: &&Arc<BrokerState>| state.isr.contains(&server.node_id());
        for member in servers.iter().filter(is_member) {
            let node = member.node_id();
            if damaged.contains(&node)
                && ReplicaFlags::of(newest).has(Flag::Unverified, node, (id, index))
            {
                continue;
            }
            let Some(durable_end) = durable_end(member, (id, index)) else {
                continue;
            };
            ensure!(
                durable_end >= committed_end,
                "an in-sync replica lacks committed records: {}-{index} is committed before offset {committed_end}, but the \
                 disk of node {} has it only before {durable_end}; {state:?}",
                topic.name,
                member.node_id()
            );
        }
        Ok(())
    }
}

/// Records before this offset are on the disk of a server. `None` if it has no open log of the partition, or if the topic commits
/// records before they are flushed.
fn durable_end(server: &BrokerState, (id, index): PartitionKey) -> Option<i64> {
    let topic = server.partitions.topic_by_id(id)?;
    let log = topic.partition(index)?.log().ok()?;
    (log.config().flush == FlushPolicy::Always).then(|| log.durable_end())
}

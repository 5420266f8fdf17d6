//! Checks that each member of an ISR has all committed records on its disk. If the partition commits by quorum, a majority must
//! have them, and so must the leader.
//!
//! This is the rule that makes an election safe. Clients notice a broken rule only if the wrong replica is elected at the wrong
//! moment. This check notices it in the millisecond in which it breaks.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, ensure};
use dlog_broker_context::BrokerState;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{MetadataImage, TopicImage, commit_rules};
use dlog_replication::quorum::majority;
use dlog_storage::{FlushPolicy, Log};
use uuid::Uuid;

/// The id of a topic, and the index of a partition.
pub type PartitionKey = (Uuid, i32);

/// The committed records of all partitions.
#[derive(Debug, Default)]
pub struct Commits {
    /// The highest high watermark that any leader of a partition has had.
    ends: BTreeMap<PartitionKey, Commit>,
}

/// The newest commit of a partition.
#[derive(Clone, Copy, Debug, Default)]
struct Commit {
    end: i64,
    /// The leader epoch of the last committed record, if the leader had that record.
    record_epoch: Option<i32>,
}

impl Commits {
    /// Records before this offset are committed.
    pub fn end(&self, partition: PartitionKey) -> i64 {
        self.ends.get(&partition).map_or(0, |it| it.end)
    }

    /// Reads the high watermarks of a leader, which may be deposed. Returns the partitions with new committed records.
    pub fn update(&mut self, newest: &MetadataImage, server: &BrokerState) -> Vec<PartitionKey> {
        let mut advanced = Vec::new();
        let hosted = |topic: &Arc<TopicImage>| server.partitions.topic_by_id(topic.id);
        for topic in newest.topics().filter_map(hosted) {
            for partition in topic.partitions().iter().filter(|one| one.leads()) {
                let Ok(log) = partition.log() else { continue };
                let end = log.high_watermark();
                if end > self.end(partition.key()) {
                    let record_epoch = log.epoch_at(end - 1);
                    let commit = Commit { end, record_epoch };
                    self.ends.insert(partition.key(), commit);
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
        let key = (id, index);
        let commit = self.ends.get(&key).copied().unwrap_or_default();
        let (flags, mut lacking) = (ReplicaFlags::of(newest), Vec::new());
        let needs_votes = commit_rules::of(newest, key).needs_votes(state);
        let mut may_lack = 0;
        if needs_votes {
            may_lack = state.isr.len() - majority(state.isr.len());
        }
        let is_member = |server: &&Arc<BrokerState>| state.isr.contains(&server.node_id());
        for member in servers.iter().filter(is_member) {
            let node = member.node_id();
            let is_suspect = damaged.contains(&node) && flags.has(Flag::Unverified, node, key);
            if is_suspect || flags.has(Flag::LostLog, node, key) {
                continue;
            }
            let Some(log) = flushed_log(member, key) else {
                continue;
            };
            // Only a member of a quorum can have other records at committed offsets.
            let epochs = log.epoch_at(commit.end - 1).zip(commit.record_epoch);
            let has_diverged =
                needs_votes && epochs.is_some_and(|(own, committed)| own != committed);
            ensure!(
                state.leader != Some(node) || (log.log_end_offset() >= commit.end && !has_diverged),
                "a leader lacks committed records: {}-{index} is committed before offset {}; {state:?}",
                topic.name,
                commit.end
            );
            if log.durable_end() < commit.end || has_diverged {
                lacking.push((node, log.durable_end()));
            }
        }
        ensure!(
            lacking.len() <= may_lack,
            "an in-sync replica lacks committed records: {}-{index} is committed before offset {}, but these nodes have it on disk \
             only before these offsets, or have diverged: {lacking:?}; {state:?}",
            topic.name,
            commit.end
        );
        Ok(())
    }
}

/// The log of a partition on a server. `None` if it is not open, or if the topic commits records before they are flushed.
fn flushed_log(server: &BrokerState, key: PartitionKey) -> Option<Arc<Log>> {
    let log = server.partitions.by_key(key)?.log().ok()?.clone();
    (log.config().flush == FlushPolicy::Always).then_some(log)
}

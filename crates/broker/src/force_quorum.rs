//! `dlog cluster force-quorum`: after most controllers are lost for good, one remaining node founds a new quorum with its metadata.
//!
//! Only an operator can decide on this. The lost controllers may have committed changes that this node never received,
//! and if they return with their old folders, there are two clusters. *The node's partitions are not changed. A replica
//! that was in sync has all acknowledged records, unless the partition commits by quorum.* A node that stopped in order left the in-sync replicas at that
//! moment. It still leads partitions whose later in-sync replicas are all lost.
//!
//! Lost nodes that return after all, or that were restored from backups, find out that their quorum was replaced, and
//! join this node with their logs (`dlog_broker_cluster::outdated`).

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use dlog_broker_cluster::moves::Changes;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::identity;
use dlog_broker_node::partitions::{PartitionKey, state_in};
use dlog_controller::{MetadataState, StoredMetadata, VoterId};
use dlog_env::Env;
use dlog_metadata::record::PartitionState;
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{BrokerLife, MetadataImage, MetadataRecord, commit_rules};
use dlog_replication::quorum::votes_needed;
use dlog_storage::lock_dir;

use crate::startup;

/// The remaining node, and the lost ones, as the metadata have them.
struct Survivor {
    node: i32,
    /// The other voters, which are lost.
    lost: BTreeSet<i32>,
    /// The metadata before the node reported its stop, if it stopped in order and has not started since.
    before_stop: Option<Arc<MetadataImage>>,
}

impl Survivor {
    /// Whether the node was in sync until it stopped in order, and all later in-sync replicas are lost. Records that
    /// they acknowledged after the stop are lost with them, and no other node has more records than this one.
    fn has_newest_records(&self, key: PartitionKey, now: &PartitionState) -> bool {
        let before = self.before_stop.as_ref().and_then(|it| state_in(it, key));
        let was_in_sync = before.is_some_and(|(_, before)| before.isr.contains(&self.node));
        was_in_sync && now.replicas.contains(&self.node) && now.isr.is_subset(&self.lost)
    }

    /// The state of a partition in the new quorum.
    fn next_state(
        &self,
        image: &MetadataImage,
        key: PartitionKey,
        now: &PartitionState,
    ) -> PartitionState {
        let own = self.node;
        if self.has_newest_records(key, now) {
            return now.elect_unclean(|node| node == own);
        }
        if commit_rules::of(image, key).needs_votes(now) {
            let has_log = |node: i32| !ReplicaFlags::of(image).has(Flag::LostLog, node, key);
            let voters = now.isr.difference(&self.lost).filter(|it| has_log(**it));
            // If enough members remain, their votes find all acknowledged records.
            if voters.count() >= votes_needed(now.isr.len())
                || !has_log(own)
                || !now.isr.contains(&own)
            {
                return now.elect(|_| false);
            }
        }
        if !now.isr.contains(&own) {
            return now.clone();
        }
        let others = now.isr.iter().copied().filter(|node| *node != own);
        others.fold(now.clone(), |state, lost| {
            state.registered(lost, true, |node| node == own).0
        })
    }
}

/// The records that fence the lost nodes and change the partitions.
fn fence_lost_nodes(image: &MetadataImage, survivor: &Survivor) -> Vec<MetadataRecord> {
    let own = survivor.node;
    let others = image.brokers().filter(|broker| broker.node_id != own);
    let fenced = others.map(|broker| MetadataRecord::BrokerLifeChanged {
        node_id: broker.node_id,
        epoch: broker.epoch,
        life: BrokerLife::Fenced,
    });
    let (mut changes, mut flags) = (Changes::default(), ReplicaFlags::of(image).clone());
    for topic in image.topics() {
        for (index, now) in (0..).zip(topic.partitions.iter()) {
            let key = (topic.id, index);
            let next = survivor.next_state(image, key, now);
            if commit_rules::of(image, key).needs_votes(now) {
                // If they return with acknowledged records that this node lacks, they save them.
                for node in now.isr.difference(&next.isr) {
                    flags.set(Flag::MissedElection, *node, key);
                }
            }
            changes.add(topic, index, now, next);
        }
    }
    let changes = changes.into_records();
    fenced.chain(changes).chain(flags.records(image)).collect()
}

/// The result of a recovery: the node, and the partitions of its new quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The node.
    pub node_id: i32,
    /// Number of partitions in which this node is in sync: it has all acknowledged records.
    pub whole: usize,
    /// Partitions in which this node was in sync when it was stopped, and only lost nodes were after that. Also those in which the
    /// lost nodes could commit records by quorum without it.
    pub until_stop: Vec<String>,
    /// Partitions that other nodes have, or in which this node was behind. They have no leader until their in-sync
    /// replicas return, or an operator elects another replica.
    pub waiting: Vec<String>,
}

/// The peer addresses of the other nodes in the newest snapshot of a data folder's metadata; none before there is one.
/// Changes nothing, and the server may run. Blocks on the disk.
///
/// # Errors
/// When the snapshot cannot be read.
pub fn peers(env: &Env, data_dir: &Path) -> Result<Vec<String>> {
    let folder = data_dir.join(dlog_controller::FOLDER);
    let Some(own) = identity::read(&*env.disk, data_dir).filter(|_| folder.is_dir()) else {
        return Ok(Vec::new());
    };
    let image = dlog_controller::newest_snapshot(&env.for_logs(1), &folder)?;
    let others = image
        .brokers()
        .filter(|broker| broker.node_id != own.node_id);
    Ok(others
        .filter_map(|broker| dlog_broker_cluster::address_in(&image, broker.node_id))
        .collect())
}

/// Makes the node of a data folder the only controller of its cluster. The server must not run. Blocks on the disk.
///
/// # Errors
/// When the folder is not that of a controller, is in use, or cannot be read or written. Unless `newer_is_lost`, also when
/// the node knows of another one with newer metadata.
pub fn force_quorum(env: &Env, data_dir: &Path, newer_is_lost: bool) -> Result<Recovered> {
    let logs = env.for_logs(1);
    let _lock = lock_dir(&*logs.disk, data_dir)?;
    let raft = data_dir.join(dlog_controller::FOLDER);
    let Some(before) = dlog_controller::voter_of(&logs, &raft)? else {
        return Err(BrokerError::Identity {
            path: raft,
            reason: "this data directory contains no cluster metadata: choose the data directory of a node that ran in the cluster".to_owned(),
        });
    };
    let mut before_stop = None;
    let look = |state: &MetadataState, records: &[MetadataRecord]| {
        for record in records {
            match record {
                MetadataRecord::BrokerLifeChanged {
                    node_id,
                    life: BrokerLife::Stopping,
                    ..
                } if *node_id == before.node => before_stop = Some(state.image.clone()),
                MetadataRecord::BrokerRegistered { node_id, .. } if *node_id == before.node => {
                    before_stop = None;
                }
                _ => {}
            }
        }
    };
    let stored = StoredMetadata::read(&logs, &raft, before, look)?;
    let newer = startup::newer_metadata(&*logs.disk, data_dir);
    if let Some(newer) = newer.filter(|newer| newer.end > stored.end() && !newer_is_lost) {
        return Err(BrokerError::Split {
            reason: format!(
                "node {node} has newer metadata than {dir}. Nothing was changed. Run this command with the data directory of node \
                 {node}. Only if that directory is permanently lost, add --newer-is-lost: changes and records that exist only on that \
                 node are then lost",
                node = newer.node,
                dir = data_dir.display(),
            ),
        });
    }
    let state = stored.newest;
    // The node no longer joins the others: they join this one. This comes first, or a crash would leave both.
    startup::finish_rejoining(&*logs.disk, data_dir)?;
    let voters = state.membership.membership().voter_ids();
    let survivor = Survivor {
        node: before.node,
        lost: voters
            .map(|voter| voter.node)
            .filter(|node| *node != before.node)
            .collect(),
        before_stop,
    };
    // With a new id, requests of the old quorum are not for this controller, should that quorum return.
    let voter = VoterId {
        node: before.node,
        directory: env.random.uuid(),
    };
    let mut image = (*state.image).clone();
    let address = dlog_broker_cluster::address_in(&image, voter.node).unwrap_or_default();
    if let Some(own) = image.broker(voter.node).cloned() {
        // Otherwise its next registration would be taken for that of an empty disk.
        image.apply(&MetadataRecord::BrokerRegistered {
            node_id: own.node_id,
            endpoints: own.endpoints,
            rack: own.rack,
            directory_id: Some(voter.directory),
            epoch: image.last_broker_epoch() + 1,
            reads: own.reads,
            run: own.run,
        })?;
    }
    for record in fence_lost_nodes(&image, &survivor) {
        image.apply(&record)?;
    }
    let paused: Vec<_> = image
        .mirrors()
        .map(|(name, mirror)| mirror.paused().into_record(name))
        .collect();
    let stale = dlog_broker_node::tiering::mark_all_stale(&image);
    (paused.iter().chain(&stale)).try_for_each(|record| image.apply(record))?;
    dlog_controller::found_quorum(&logs, &raft, voter, &address, &image, Some(&state))?;
    identity::adopt(&*logs.disk, data_dir, voter)?;
    let mut recovered = Recovered {
        node_id: voter.node,
        whole: 0,
        until_stop: Vec::new(),
        waiting: Vec::new(),
    };
    for topic in image.topics() {
        for (index, now) in (0..).zip(topic.partitions.iter()) {
            let (name, key) = (|| format!("{}-{index}", topic.name), (topic.id, index));
            let rule = commit_rules::of(&image, key);
            let had_all =
                |it: &PartitionState| it.isr.contains(&voter.node) && !rule.needs_votes(it);
            if !now.isr.contains(&voter.node) || rule.needs_votes(now) {
                recovered.waiting.push(name());
            } else if state_in(&state.image, key).is_some_and(|(_, before)| had_all(before)) {
                recovered.whole += 1;
            } else {
                recovered.until_stop.push(name());
            }
        }
    }
    Ok(recovered)
}

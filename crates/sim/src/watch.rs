//! Checks the internal state of the servers, which clients cannot see.
//!
//! * `observe` runs all the time. Nodes that have applied the same entry must have the same metadata, and a partition must have
//!   one leader in each leader epoch. A voter must keep its disk, and in-sync replicas the committed records (`commits`).
//!   Replicas must leave their leader epoch before they vote (`fencing`).
//! * `find_problem` runs after the last fault. All nodes must be active and free to lead, and all replicas in sync.
//! * `compare` runs at the end. Replicas must have the same record at every offset that both have.

mod commits;
mod fencing;
mod report;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dlog_broker_context::BrokerState;
use dlog_controller::{MetadataState, VoterId};
use dlog_metadata::commit_rules::{self, CommitRule};
use dlog_metadata::replica_flags::{Flag, ReplicaFlags};
use dlog_metadata::{MetadataImage, verdicts};
use dlog_storage::record::{Batch, Record};
use dlog_storage::{Log, ReadLimit};
use uuid::Uuid;

use self::commits::Commits;
pub use self::commits::PartitionKey;
pub use self::report::report;
use crate::machine::Machine;
use crate::run::{ARCHIVE, CHANGING, LARGE_CLUSTER, MOVED, PULSED};

/// Number of metadata states that are kept, to check nodes that apply their entries later.
const MAX_STATES: usize = 5_000;

/// Number of replicas of each partition, and of voters, if there are enough nodes.
const REPLICAS: usize = 3;

/// The states of all servers so far.
#[derive(Debug, Default)]
pub struct Watch {
    /// Metadata states by their last applied entry.
    by_entry: BTreeMap<u64, Arc<MetadataState>>,
    /// Leaders by topic, partition and leader epoch.
    leaders: BTreeMap<(Uuid, usize, i32), i32>,
    /// The last known state of each machine.
    last: Vec<Option<Arc<MetadataState>>>,
    /// The machine of each member of the metadata quorum, and the number of its disk there.
    disks: BTreeMap<VoterId, (IpAddr, u32)>,
    commits: Commits,
    /// Whether the faults exceed the fault model, so that an ISR may lack committed records.
    pub may_lose_records: bool,
}

impl Watch {
    /// Records and checks new metadata states and new committed records.
    ///
    /// # Errors
    /// A state that contradicts an earlier one.
    pub fn observe(&mut self, machines: &[Machine]) -> Result<()> {
        let before = self.newest().cloned();
        let has_new_metadata = self.observe_metadata(machines)?;
        let Some(newest) = self.newest().cloned() else {
            return Ok(());
        };
        let servers: Vec<_> = machines.iter().filter_map(Machine::server).collect();
        let mut changed = Vec::new();
        for server in &servers {
            changed.extend(self.commits.update(&newest, server));
        }
        if has_new_metadata {
            changed = self.commits.partitions();
            if let Some(before) = before {
                fencing::check(&before, &newest, &servers)?;
            }
        }
        if self.may_lose_records {
            return Ok(());
        }
        let damaged = machines.iter().filter(|machine| machine.is_damaged);
        let damaged: Vec<_> = damaged
            .filter_map(|it| Some(it.server()?.node_id()))
            .collect();
        let check = |partition| self.commits.check(partition, &newest, &servers, &damaged);
        changed.into_iter().try_for_each(check)
    }

    /// The newest metadata that any server has had.
    pub fn newest(&self) -> Option<&Arc<MetadataImage>> {
        let (_, state) = self.by_entry.last_key_value()?;
        Some(&state.image)
    }

    /// Records before this offset are committed.
    pub fn committed_end(&self, partition: PartitionKey) -> i64 {
        self.commits.end(partition)
    }

    /// Returns whether a server has new metadata, or has started.
    fn observe_metadata(&mut self, machines: &[Machine]) -> Result<bool> {
        self.last.resize(machines.len(), None);
        let mut has_changed = false;
        for (at, machine) in machines.iter().enumerate() {
            // A server that shuts down still completes commands, such as the start of a restore.
            let Some(server) = machine.server_until_its_end() else {
                continue;
            };
            let state = server.cluster.controller.state();
            let before = self.last[at].replace(state.clone());
            if before.is_none_or(|before| !Arc::ptr_eq(&before, &state)) {
                has_changed = true;
                self.note_disk(server.cluster.controller.voter(), machine)?;
                let seen = self.note(&state);
                seen.with_context(|| format!("the metadata of server {}", at + 1))?;
            }
        }
        Ok(has_changed)
    }

    /// Raft is safe only if a voter remembers its votes and entries. So a node with an empty disk must be a new voter.
    fn note_disk(&mut self, voter: VoterId, machine: &Machine) -> Result<()> {
        let disk = (machine.ip, machine.disk_number());
        let first = *self.disks.entry(voter).or_insert(disk);
        ensure!(
            first == disk,
            "a voter has lost its votes: {voter} has returned with an empty disk"
        );
        Ok(())
    }

    fn note(&mut self, state: &Arc<MetadataState>) -> Result<()> {
        let Some(last) = state.last_applied else {
            return Ok(());
        };
        if let Some(known) = self.by_entry.get(&last.index) {
            ensure!(
                known.last_applied == state.last_applied && known.image == state.image,
                "two nodes have different metadata after entry {}",
                last.index
            );
            return Ok(());
        }
        self.by_entry.insert(last.index, state.clone());
        if self.by_entry.len() > MAX_STATES {
            self.by_entry.pop_first();
        }
        for topic in state.image.topics() {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let Some(leader) = partition.leader else {
                    continue;
                };
                let epoch = (topic.id, index, partition.leader_epoch);
                let known = *self.leaders.entry(epoch).or_insert(leader);
                ensure!(
                    known == leader,
                    "nodes {known} and {leader} lead {}-{index} in leader epoch {}",
                    topic.name,
                    partition.leader_epoch
                );
            }
        }
        Ok(())
    }

    /// The first reason why the cluster is not healthy, or `None`.
    pub fn find_problem(&self, machines: &[Machine]) -> Option<String> {
        let newest = self.by_entry.last_key_value().map(|(entry, _)| *entry);
        let nodes = machines.iter().filter(|machine| machine.is_in_use).count();
        let all = machines.iter().enumerate();
        for (at, machine) in all.filter(|(_, machine)| machine.is_in_use) {
            let Some(server) = machine.server() else {
                return Some(format!("server {} does not serve", at + 1));
            };
            let state = server.cluster.controller.state();
            let applied = state.last_applied.map(|last| last.index);
            if applied < newest {
                return Some(format!("server {} has old metadata", at + 1));
            }
            if let Some(missing) = problem_in(&state.image, nodes) {
                return Some(format!("according to server {}, {missing}", at + 1));
            }
            let voters = server.cluster.controller.voters().len();
            let wanted = if nodes >= LARGE_CLUSTER {
                LARGE_CLUSTER
            } else {
                nodes.min(REPLICAS)
            };
            if voters < wanted {
                return Some(format!(
                    "according to server {}, only {voters} nodes vote",
                    at + 1
                ));
            }
        }
        None
    }
}

/// The nodes that are degraded or recovering.
pub fn judged_nodes(image: &MetadataImage) -> Vec<i32> {
    let nodes = image.brokers().map(|broker| broker.node_id);
    nodes
        .filter(|node| verdicts::avoids_leading(image, *node))
        .collect()
}

fn problem_in(image: &MetadataImage, nodes: usize) -> Option<String> {
    let active = image
        .brokers()
        .filter(|broker| image.is_active(broker.node_id));
    let active = active.count();
    if active != nodes || image.brokers().count() != nodes {
        return Some(format!("{active} of {nodes} brokers are active"));
    }
    if let Some(node) = judged_nodes(image).first() {
        let verdict = verdicts::verdict(image, *node);
        return Some(format!("node {node} has the verdict {verdict:?}"));
    }
    if let Some((topic, _)) = image.restores().next() {
        return Some(format!("{} is being restored", topic.name));
    }
    for topic in image.topics() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            if partition.leader.is_none() {
                return Some(format!(
                    "{}-{index} has no leader: {partition:?}",
                    topic.name
                ));
            }
            if partition.is_moving() {
                return Some(format!("{}-{index} is being reassigned", topic.name));
            }
            let key = (topic.id, index as i32);
            let flags = ReplicaFlags::of(image);
            if commit_rules::of(image, key) == CommitRule::Switching
                || !flags.requests(key, partition).is_empty()
                || partition
                    .isr
                    .iter()
                    .any(|it| flags.has(Flag::LostLog, *it, key))
            {
                return Some(format!(
                    "a change of {}-{index} waits for its leader: {:?} in {partition:?}",
                    topic.name,
                    flags.requests(key, partition)
                ));
            }
            let wanted = if *topic.name == *ARCHIVE || CHANGING.contains(&&*topic.name) {
                partition.replicas.len().max(2)
            } else if *topic.name == *MOVED || PULSED.contains(&&*topic.name) {
                partition.replicas.len()
            } else {
                REPLICAS
            };
            if partition.isr.len() < nodes.min(wanted.max(partition.replicas.len())) {
                return Some(format!(
                    "{}-{index} has only {:?} in sync of {:?}, led by {:?}",
                    topic.name, partition.isr, partition.replicas, partition.leader
                ));
            }
        }
    }
    None
}

/// Compares the records of all replicas.
///
/// # Errors
/// The first difference.
pub fn compare(machines: &[Machine]) -> Result<()> {
    compare_replicas(machines, false)
}

/// As [`compare`], but a replica may lack the newest records, as a member of a quorum does.
///
/// # Errors
/// The first difference.
pub fn compare_common_offsets(machines: &[Machine]) -> Result<()> {
    compare_replicas(machines, true)
}

fn compare_replicas(machines: &[Machine], may_trail: bool) -> Result<()> {
    let servers = machines.iter().filter_map(Machine::server);
    let servers: Vec<_> = servers.collect();
    let Some(image) = servers.first().map(|server| server.image()) else {
        return Ok(());
    };
    for topic in image.topics() {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            let name = format!("{}-{index}", topic.name);
            let holders = servers.iter();
            let mut holders = holders.filter(|one| partition.replicas.contains(&one.node_id()));
            let first = holders.next().with_context(|| name.clone())?;
            let one = records(first, &topic.name, index).with_context(|| name.clone())?;
            for other in holders {
                let two = records(other, &topic.name, index).with_context(|| name.clone())?;
                // Compare only common offsets, because each replica compacts and offloads on its own.
                let mut both = one.iter().filter_map(|(at, one)| Some((one, two.get(at)?)));
                let differs = both.find(|(one, two)| one != two);
                ensure!(
                    differs.is_none(),
                    "replicas of {name} have different records: {differs:?}"
                );
                let is_whole = topic.configs.contains_key("cleanup.policy")
                    || topic.name.starts_with("__")
                    || topic.is_tiered()
                    || CHANGING.contains(&&*topic.name)
                    || one.len() == two.len();
                ensure!(
                    is_whole || may_trail,
                    "replicas of {name} have {} and {} records",
                    one.len(),
                    two.len()
                );
            }
        }
    }
    Ok(())
}

/// The committed records on the disk, by offset.
pub fn records(server: &BrokerState, topic: &str, index: i32) -> Result<BTreeMap<i64, Record>> {
    let partition = server.partitions.partition(topic, index);
    let partition = partition.context("the partition does not exist")?;
    let log = partition.online_log()?;
    if PULSED.contains(&topic) {
        check_epochs(log, partition.leader_epoch())?;
    }
    let records = log.read(log.local_start_offset())?;
    let records = records.map(|record| record.map(|record| (record.offset, record)));
    Ok(records.collect::<Result<_, _>>()?)
}

/// Checks that the leader epochs of the batches never fall, and do not exceed the `current` one.
fn check_epochs(log: &Log, current: i32) -> Result<()> {
    let (mut offset, mut previous) = (log.local_start_offset(), 0);
    while offset < log.log_end_offset() {
        let mut rest = log
            .read_range(offset, 1 << 20, ReadLimit::End)?
            .to_bytes()?;
        let start = offset;
        while let Some(batch) = Batch::split_first(&mut rest)? {
            let epoch = batch.header().partition_leader_epoch;
            ensure!(
                (previous..=current).contains(&epoch),
                "the batch at offset {offset} has a damaged leader epoch"
            );
            (offset, previous) = (batch.header().next_offset(), epoch);
        }
        ensure!(offset > start, "offset {start} cannot be read");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use dlog_env::SimNet;

    use super::*;
    use crate::machine::SimTime;

    #[test]
    fn the_metadata_of_a_stopping_server_is_observed() {
        let (net, now) = (SimNet::new(1), SimTime::default());
        let mut machine = Machine::new([10, 0, 0, 1].into(), &[], &net, &now, 1);
        machine.start().unwrap();
        while machine.is_starting() {
            machine.run_until(now.fetch_add(1, Ordering::Relaxed) + 1);
        }
        machine.stop();
        let mut watch = Watch::default();
        watch.observe(&[machine]).unwrap();
        assert!(watch.newest().is_some());
    }
}

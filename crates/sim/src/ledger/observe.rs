//! Fills the ledger from the servers, and checks the log start of each replica.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dlog_backup::recovered_metadata::{is_internal, is_recovered};
use dlog_broker_context::BrokerState;
use dlog_metadata::commit_rules::{self, TopicRule};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_remote::PartitionId;
use dlog_storage::Log;

use super::{Answer, Committed, Entries, Entry, Ledger, Policy, Read, Topic, read};
use crate::Feature;
use crate::faults::MAX_CLOCK_ERROR_MS;
use crate::machine::Machine;

/// Time between two updates of the allowed log starts, in ms.
const UPDATE_INTERVAL_MS: i64 = 100;

/// Time for which a server may apply settings that its metadata no longer have, in ms.
const OLD_POLICY_MS: i64 = 500;

/// The bytes that a log may have besides its records: empty batches, and the error of estimates.
const SIZE_MARGIN_BYTES: i64 = 2_000;

/// The most by which a timestamp that a server has set may differ from the time of its commit, in ms.
const MAX_STAMP_ERROR_MS: i64 = 2 * MAX_CLOCK_ERROR_MS;

/// A server that serves or shuts down.
struct Server {
    state: Arc<BrokerState>,
    image: Arc<MetadataImage>,
    is_source: bool,
    is_damaged: bool,
}

impl Server {
    /// See [`Ledger::may_expire_restored`]. The default pause is longer than any run.
    fn may_expire_restored(&self) -> bool {
        let settings = &self.state.settings().remote;
        settings.dlog_remote_restore_retention_pause_ms == 0
            || self.state.guard.level().needs_space()
    }
}

/// The open logs of a partition.
fn logs(servers: &[Server], id: PartitionId) -> Vec<Arc<Log>> {
    let log = |server: &Server| {
        let topic = server.state.partitions.topic_by_id(id.topic)?;
        topic.partition(id.partition)?.online_log().ok().cloned()
    };
    servers.iter().filter_map(log).collect()
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Observer {
    /// The metadata of the servers in the last step.
    images: Vec<Arc<MetadataImage>>,
    /// The most by which a clock has been ahead, in ms.
    clock_ahead_ms: i64,
}

impl Observer {
    /// Time after which each answer that has arrived is checked, in ms.
    pub const DELAY_MS: u64 = UPDATE_INTERVAL_MS as u64;

    /// Adds the changes of one step to the ledger.
    ///
    /// # Errors
    /// A log that begins too late or cannot be read, or a wrong answer to a client.
    pub fn observe(
        &mut self,
        ledger: &mut Ledger,
        machines: &[Machine],
        source: Option<&Machine>,
    ) -> Result<()> {
        let all = || source.into_iter().chain(machines);
        let server = |machine: &Machine| {
            machine.server_until_its_end().map(|state| Server {
                image: state.image(),
                state,
                is_source: source.is_some_and(|it| it.ip == machine.ip),
                is_damaged: machine.is_damaged,
            })
        };
        let servers: Vec<_> = all().filter_map(server).collect();
        let errors_ms = all().map(Machine::clock_error_ms);
        let errors_ms = errors_ms.filter(|it| it.abs() <= MAX_CLOCK_ERROR_MS);
        self.clock_ahead_ms = errors_ms.clone().fold(self.clock_ahead_ms, i64::max);
        let behind_ms = errors_ms.fold(ledger.clock_errors_ms.0, i64::min);
        ledger.clock_errors_ms = (behind_ms, self.clock_ahead_ms);
        let is_due = ledger.now_ms % UPDATE_INTERVAL_MS == 0;
        let mut starts = Vec::new();
        for server in &servers {
            if is_due || !self.images.iter().any(|it| Arc::ptr_eq(it, &server.image)) {
                ledger.note_metadata(server)?;
            }
            ledger.may_expire_restored |= server.may_expire_restored();
            ledger.note_logs(server, &mut starts)?;
        }
        self.images = servers.iter().map(|it| it.image.clone()).collect();
        if !is_due && starts.is_empty() {
            return Ok(());
        }
        ledger.apply_policies(&servers, ledger.now_ms + self.clock_ahead_ms);
        starts.iter().try_for_each(|it| ledger.check_start(it))?;
        // A server that starts may already delete records, and the ledger cannot see it.
        if is_due && !all().any(Machine::is_starting) {
            ledger.check_answers()?;
            if all().all(|it| !it.is_in_use || (it.server().is_some() && !it.is_damaged)) {
                ledger.note_erased(&servers)?;
            }
            ledger.drop_old_policies(&servers);
        }
        Ok(())
    }
}

/// The log start of a replica.
struct Start {
    id: PartitionId,
    node: i32,
    offset: i64,
}

impl Ledger {
    fn note_metadata(&mut self, server: &Server) -> Result<()> {
        if !server.is_source {
            self.cluster.clone_from(&server.state.identity.cluster_id);
        }
        for image in server.image.topics().filter(|it| is_recovered(&it.name)) {
            let policy = Policy::of(&server.image, image);
            ensure!(
                !(policy.compacts && image.is_tiered()),
                "{} is both compacted and tiered",
                image.name
            );
            let of_source = policy.source.and_then(|id| Some(self.topics.get(&id)?.met));
            let topic = self.topics.entry(image.id).or_insert_with(|| Topic {
                name: image.name.to_string(),
                is_at_source: server.is_source,
                ..Topic::default()
            });
            if let Some(met) = of_source {
                topic.met.extend(met.iter().chain([Feature::Mirror]));
            }
            if commit_rules::of_topic(&server.image, image.id) == Some(&TopicRule::Quorum) {
                topic.met.extend([Feature::Quorum]);
            }
            topic.note_partitions(image);
            topic.policies.retain(|(known, _)| *known != policy);
            topic.policies.push((policy, self.now_ms));
        }
        Ok(())
    }

    /// Adds the new committed records of a server, and collects its log starts that are not known to be allowed.
    fn note_logs(&mut self, server: &Server, starts: &mut Vec<Start>) -> Result<()> {
        for (id, topic) in &mut self.topics {
            let Some(hosted) = server.state.partitions.topic_by_id(*id) else {
                continue;
            };
            for partition in hosted.partitions().iter() {
                let Ok(log) = partition.log() else { continue };
                let (id, index) = (PartitionId::from(partition.key()), partition.index);
                let known = topic.partitions.entry(index).or_default();
                let node = server.state.node_id();
                if partition.leads() {
                    known.last_led_ms.insert(node, self.now_ms);
                    known.appended_end = known.appended_end.max(log.log_end_offset());
                }
                // A leader may commit records in the step in which it learns that it was replaced.
                if log.high_watermark() > known.end
                    && known.last_led_ms.get(&node) >= Some(&(self.now_ms - 1))
                {
                    let (from, new) = match known.read_new(log) {
                        // The records are read after the repair, or from the next leader.
                        Err(_) if server.is_damaged => continue,
                        read => read.with_context(|| format!("cannot read {}", topic.name))?,
                    };
                    if let Some(mirrored) = server.image.mirrored(id.topic)
                        && mirrored.state.is_fetching()
                    {
                        let answer = copied(&new, from..log.high_watermark());
                        self.answers
                            .push(((mirrored.source_id, index).into(), answer));
                    }
                    if new.values().any(Entry::is_marker) {
                        topic.met.extend([Feature::Transactions]);
                    }
                    let image = server.image.topic_by_id(id.topic);
                    check_stamps(&new, image.map(Arc::as_ref), self.now_ms)
                        .with_context(|| format!("{}-{index}", topic.name))?;
                    known.append(new, log.high_watermark(), self.now_ms);
                    if is_internal(&topic.name) && log.config().cleanup.compact {
                        known.compactable_end = known.end;
                    }
                }
                if log.has_offloaded() {
                    known.local_start = known.local_start.max(log.local_start_offset());
                    topic.met.extend([Feature::Tiering]);
                }
                let offset = log.log_start_offset();
                if offset > known.allowed_start && offset <= known.end {
                    starts.push(Start { id, node, offset });
                }
            }
        }
        Ok(())
    }

    /// Allows the deletions of all policies that may be in force. `latest_ms` is the time of the fastest clock.
    fn apply_policies(&mut self, servers: &[Server], latest_ms: i64) {
        let mut ids: Vec<_> = self
            .topics
            .iter()
            .map(|(id, it)| (!it.is_at_source, *id))
            .collect();
        // A mirror follows its source, so the source comes first.
        ids.sort_unstable();
        for (_, topic_id) in ids {
            let Some(mut topic) = self.topics.remove(&topic_id) else {
                continue;
            };
            let is_paused = topic.is_restored && !self.may_expire_restored;
            for (index, known) in &mut topic.partitions {
                let id = (topic_id, *index).into();
                for (policy, _) in &topic.policies {
                    let source = policy
                        .source
                        .and_then(|it| self.partition((it, *index).into()));
                    known.allow_start(source.map_or(0, |it| it.allowed_start));
                    let policy = Policy {
                        retention_ms: policy.retention_ms.filter(|_| !is_paused),
                        ..*policy
                    };
                    if known.apply(&policy, || logs(servers, id), latest_ms) {
                        topic.met.extend([Feature::Retention]);
                    }
                }
            }
            self.topics.insert(topic_id, topic);
        }
    }

    fn check_start(&mut self, &Start { id, node, offset }: &Start) -> Result<()> {
        let topic = self.topics.get_mut(&id.topic).context("no topic")?;
        let (name, index) = (&topic.name, id.partition);
        let known = topic.partitions.entry(index).or_default();
        // Coordinators delete the records that they no longer need.
        if is_internal(name) || self.deletions.contains(&(name.clone(), index, offset)) {
            known.allow_start(offset);
            topic.met.extend([Feature::DeleteRecords]);
        }
        let lost = known.required(0).next().map(|it| it.record.offset);
        if let Some(lost) = lost.filter(|lost| *lost < offset) {
            anyhow::bail!(
                "a record is deleted too early: {name}-{index} begins at offset {offset} on node {node}, but {:?} must keep {lost}",
                topic.policies
            );
        }
        known.allow_start(offset);
        Ok(())
    }

    /// Notes the records that compaction has removed from all replicas. All servers must run.
    fn note_erased(&mut self, servers: &[Server]) -> Result<()> {
        let topics = self.topics.iter_mut();
        for (id, topic) in topics.filter(|(_, it)| !is_internal(&it.name)) {
            if topic.is_deleted || !topic.policies.iter().all(|(it, _)| it.compacts) {
                continue;
            }
            for (index, known) in &mut topic.partitions {
                let replicas = |server: &Server| {
                    Some(
                        server
                            .image
                            .topic_by_id(*id)?
                            .partition(*index)?
                            .replicas
                            .len(),
                    )
                };
                let logs = logs(servers, (*id, *index).into());
                if servers
                    .iter()
                    .filter_map(replicas)
                    .all(|it| it <= logs.len())
                {
                    known.note_erased(&logs, self.now_ms)?;
                }
                if !known.erased.is_empty() {
                    topic.met.extend([Feature::Compaction]);
                }
            }
        }
        Ok(())
    }

    /// Drops the policies that other ones have replaced on all running servers.
    fn drop_old_policies(&mut self, servers: &[Server]) {
        for (id, topic) in &mut self.topics {
            if servers.iter().any(|it| it.image.topic_by_id(*id).is_some()) {
                topic
                    .policies
                    .retain(|(_, seen_ms)| seen_ms + OLD_POLICY_MS > self.now_ms);
            }
        }
    }
}

/// Checks the timestamps that servers set: those of markers, and those of all records in a topic with `LogAppendTime`.
fn check_stamps(new: &Entries, topic: Option<&TopicImage>, now_ms: i64) -> Result<()> {
    let timestamp_type = topic.and_then(|it| it.configs.get("message.timestamp.type"));
    let stamps_all = timestamp_type.is_some_and(|it| it == "LogAppendTime");
    for (offset, entry) in new.iter().filter(|(_, it)| stamps_all || it.is_marker()) {
        let error_ms = entry.record.timestamp_ms - now_ms;
        ensure!(
            error_ms.abs() <= MAX_STAMP_ERROR_MS,
            "a record is stamped by a wrong clock: the timestamp of offset {offset} is off by {} h",
            error_ms / 3_600_000
        );
    }
    Ok(())
}

/// The records that a mirror has copied, as the answer to a reader of its source.
fn copied(entries: &Entries, offsets: std::ops::Range<i64>) -> Answer {
    let records = entries.iter().filter(|(_, entry)| !entry.is_marker());
    Answer::Read(Read {
        offsets,
        records: records.map(|(at, it)| (*at, it.record.clone())).collect(),
        leader_epoch: -1,
        ..Read::default()
    })
}

impl Topic {
    fn note_partitions(&mut self, image: &TopicImage) {
        if (1..image.partitions.len()).contains(&self.partitions.len()) {
            self.met.extend([Feature::Growth]);
        }
        for (index, state) in (0..).zip(image.partitions.iter()) {
            self.partitions.entry(index).or_default();
            self.met.extend(state.is_moving().then_some(Feature::Moves));
        }
    }
}

impl Committed {
    /// Reads the new committed entries of a leader. Also returns the offset from which on none can be missing.
    fn read_new(&mut self, log: &Log) -> Result<(i64, Entries)> {
        let intact = log.local_start_offset().max(log.compacted_before());
        let intact = intact.min(log.high_watermark());
        if intact > self.end {
            tracing::info!(log = ?log.dir(), from = self.end, to = intact, "the ledger has missed records");
            (self.unseen_before, self.allowed_start) = (intact, intact);
        }
        Ok((intact.max(self.end), read(log, self.end)?))
    }

    /// Allows the deletions of a policy. Returns whether its retention allows new ones.
    fn apply(&mut self, policy: &Policy, logs: impl Fn() -> Vec<Arc<Log>>, latest_ms: i64) -> bool {
        if policy.compacts {
            self.compactable_end = self.end;
        }
        if policy.deletes_offloaded {
            self.allow_start(self.local_start);
        }
        let before = self.allowed_start;
        if let Some(retention_ms) = policy.retention_ms {
            self.allow_start(self.start_by_age(latest_ms - retention_ms));
        }
        if let Some(retention_bytes) = policy.retention_bytes {
            // Retention also counts the records that are not committed yet.
            let uncommitted = |log: &Arc<Log>| log.size_from(log.high_watermark()).ok();
            let uncommitted = logs().iter().filter_map(uncommitted).max().unwrap_or(0);
            let size_bytes = retention_bytes - uncommitted as i64 - SIZE_MARGIN_BYTES;
            self.allow_start(self.start_by_size(size_bytes));
        }
        self.allowed_start > before
    }

    fn note_erased(&mut self, logs: &[Arc<Log>], now_ms: i64) -> Result<()> {
        let ends = logs
            .iter()
            .map(|it| it.compacted_before().min(it.high_watermark()));
        let start = logs.iter().map(|it| it.local_start_offset()).max();
        let offsets = start.unwrap_or(0)..ends.clone().min().unwrap_or(0);
        let sum = ends.sum();
        if offsets.is_empty() || std::mem::replace(&mut self.erased_at_sum, sum) == sum {
            return Ok(());
        }
        let mut kept = BTreeSet::new();
        for log in logs {
            kept.extend(read(log, offsets.start)?.into_keys());
        }
        for (offset, _) in self.entries.range(offsets) {
            if !kept.contains(offset) {
                self.erased.entry(*offset).or_insert(now_ms);
            }
        }
        Ok(())
    }
}

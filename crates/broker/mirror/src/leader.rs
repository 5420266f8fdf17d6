//! What a leader reports of its mirrored partitions, and its steps of a cut-over. All of it may wait for the disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_cluster::message::mirror::{Findings, NodeReport, Progress};
use dlog_broker_node::partitions::filler::Filler;
use dlog_broker_node::partitions::{Partition, PartitionKey, TopicSettings};
use dlog_metadata::mirror::{MirrorState, Mirrored};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::record::patch_base_offset_and_epoch;
use dlog_storage::{AppendMode, Log, LogConfig, StorageError};
use parking_lot::Mutex;
use uuid::Uuid;

use super::Mirrors;

/// What this node knows of a mirrored partition. *Each change of the log by the mirror holds its lock.*
#[derive(Debug, Default)]
pub(super) struct Slot {
    /// The time when this node began to watch it, Unix ms.
    since_ms: i64,
    /// The cut-over for which the partition takes no more records.
    sealed_for: Option<Uuid>,
    /// The leader epoch in which the log was found to continue at the source, with no doubt since.
    pub agrees_in: Option<i32>,
    source_end: Option<i64>,
    pub complete_ms: Option<i64>,
    pub problem: Option<String>,
    grown_ms: Option<i64>,
    pub missed: Option<(i64, i64)>,
}

impl Slot {
    /// Notes the high watermark in the answer to a fetch that was sent at `sent_ms`.
    pub(super) fn note_source_end(&mut self, end: i64, sent_ms: i64) {
        if self
            .source_end
            .replace(end)
            .is_some_and(|before| before < end)
        {
            self.grown_ms = Some(sent_ms);
        }
    }

    /// Whether records of the source may be appended.
    pub(super) fn may_append(&self, image: &MetadataImage, topic: Uuid) -> bool {
        match image.mirrored(topic).map(|it| it.state) {
            Some(MirrorState::Copying) => true,
            Some(MirrorState::Draining { attempt }) => self.sealed_for != Some(attempt),
            _ => is_planted(Fault::AppendAfterCutover),
        }
    }
}

/// The reports of all nodes that have answered.
pub(super) struct Reports {
    pub partitions: BTreeMap<PartitionKey, Progress>,
    pub findings: Option<Findings>,
}

impl Reports {
    /// Returns the stored and the reported offsets that the source has deleted before their copy, by partition.
    pub(super) fn missed(
        &self,
        topic: &TopicImage,
        mirrored: &Mirrored,
    ) -> BTreeMap<i32, (i64, i64)> {
        let mut seen = mirrored.seen.clone();
        for (index, offsets) in self
            .of(topic)
            .filter_map(|it| Some((it?.key.1, it?.missed?)))
        {
            seen.add_missed(index, offsets);
        }
        seen.missed
    }

    /// Returns the progress of each partition of a topic; `None` for one whose leader has not answered.
    pub(super) fn of<'a>(
        &'a self,
        topic: &'a TopicImage,
    ) -> impl Iterator<Item = Option<&'a Progress>> + Clone {
        (0..)
            .take(topic.partitions.len())
            .map(|index| self.partitions.get(&(topic.id, index)))
    }
}

/// Appends batches without records as the mirror of a leader epoch.
pub(super) fn filling(
    log: &Log,
    leader_epoch: i32,
    now_ms: i64,
    fill: impl FnOnce(&Filler<'_>) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let append = |batch: &[u8], base_offset| {
        let mut batch = batch.to_vec();
        if let Some(header) = batch.first_chunk_mut() {
            patch_base_offset_and_epoch(header, base_offset, leader_epoch);
        }
        log.append_batches(batch.into(), AppendMode::Mirror { leader_epoch })
            .map(drop)
    };
    fill(&Filler::new(log, &append, now_ms)?)
}

impl Mirrors {
    pub(super) fn slot(&self, key: PartitionKey) -> Arc<Mutex<Slot>> {
        let new = || {
            Arc::new(Mutex::new(Slot {
                since_ms: self.state.now_ms(),
                ..Slot::default()
            }))
        };
        self.slots.lock().entry(key).or_insert_with(new).clone()
    }

    /// Returns a partition that this node leads, with its log and leader epoch.
    fn led(&self, (topic, index): PartitionKey) -> Option<(Arc<Partition>, Arc<Log>, i32)> {
        let partition = self
            .state
            .partitions
            .topic_by_id(topic)?
            .partition(index)?
            .clone();
        let (log, epoch) = (partition.log().ok()?.clone(), partition.leader_epoch());
        partition.check_leader(epoch).ok()?;
        Some((partition, log, epoch))
    }

    pub(super) fn report(&self, name: &str) -> NodeReport {
        let image = self.state.image();
        let topics = image
            .topics_of_mirror(name)
            .filter(|(_, it)| !it.state.is_done());
        let keys = topics.flat_map(|(topic, _)| {
            (0..)
                .take(topic.partitions.len())
                .map(|index| (topic.id, index))
        });
        NodeReport {
            partitions: keys.filter_map(|key| self.progress(&image, key)).collect(),
            findings: image
                .mirror(name)
                .and_then(|mirror| self.findings.lock().get(&mirror.id).cloned()),
        }
    }

    /// `image` was read before the lock is taken. So no append follows a report that says `is_closing`.
    fn progress(&self, image: &MetadataImage, key: PartitionKey) -> Option<Progress> {
        // A new leader may not know its high watermark yet.
        let (_, log, _) = self
            .led(key)
            .filter(|(partition, ..)| partition.is_settled())?;
        let slot = self.slot(key);
        let slot = slot.lock();
        Some(Progress {
            key,
            start: log.log_start_offset(),
            committed: log.high_watermark(),
            end: log.log_end_offset(),
            source_end: slot.source_end,
            complete_ms: slot.complete_ms,
            watched_ms: slot.since_ms,
            open_transactions: log.open_transactions().len(),
            is_closing: image.mirrored(key.0)?.state == MirrorState::Closing,
            problem: slot.problem.clone(),
            grown_ms: slot.grown_ms,
            missed: slot.missed,
        })
    }

    /// Estimates the offsets of each topic that its own retention would delete.
    pub(super) fn expired(&self, topics: &[Uuid]) -> Vec<(Uuid, i64)> {
        let (image, now_ms) = (self.state.image(), self.state.now_ms());
        let count = |topic: &Arc<TopicImage>| {
            // The open log has no retention until the cut-over.
            let (node, settings) = (self.state.node_id(), self.state.settings());
            let config = TopicSettings::resolve(&topic.configs, &image, node, &settings).log;
            let led = (0..)
                .take(topic.partitions.len())
                .filter_map(|index| self.led((topic.id, index)));
            (
                topic.id,
                led.map(|(_, log, _)| expired_in(&log, &config, now_ms))
                    .sum(),
            )
        };
        topics
            .iter()
            .filter_map(|id| image.topic_by_id(*id))
            .map(count)
            .collect()
    }

    /// Seals the partitions that have exactly the records of the source. Returns those that are ready, with their leader epochs.
    pub(super) fn seal(
        &self,
        attempt: Uuid,
        ends: &[(PartitionKey, i64)],
    ) -> Vec<(PartitionKey, i32)> {
        let seal = |&(key, end): &(PartitionKey, i64)| {
            let ((_, log, epoch), slot) = (self.led(key)?, self.slot(key));
            let mut slot = slot.lock();
            // With older metadata the seal would not hold.
            let is_known =
                self.state.image().mirrored(key.0)?.state == MirrorState::Draining { attempt };
            if !is_known
                || slot.agrees_in != Some(epoch)
                || log.log_end_offset() != end
                || !log.open_transactions().is_empty()
            {
                return None;
            }
            slot.sealed_for = Some(attempt);
            (is_safe(&log) || is_planted(Fault::CutoverBeforeCommit)).then_some((key, epoch))
        };
        ends.iter().filter_map(seal).collect()
    }

    /// Ends the logs of partitions whose source is lost. Returns those that are ready, with their leader epochs.
    pub(super) fn close(&self, keys: &[PartitionKey]) -> Vec<(PartitionKey, i32)> {
        let close = |&key: &PartitionKey| {
            let ((_, log, epoch), slot, image) =
                (self.led(key)?, self.slot(key), self.state.image());
            let mut slot = slot.lock();
            let mirrored = image
                .mirrored(key.0)
                .filter(|it| it.state == MirrorState::Closing)?;
            let known = *mirrored.ends.get(usize::try_from(key.1).ok()?)?;
            let ended = filling(&log, epoch, self.state.now_ms(), |filler| {
                filler.end_log(known, Some(known))
            });
            slot.problem = ended.as_ref().err().map(ToString::to_string);
            (ended.is_ok() && is_safe(&log)).then_some((key, epoch))
        };
        keys.iter().filter_map(close).collect()
    }
}

/// The estimate by size takes all offsets for equally large.
fn expired_in(log: &Log, config: &LogConfig, now_ms: i64) -> i64 {
    let (start, size) = (log.local_start_offset(), log.size_bytes());
    let by_time = config
        .retention_ms
        .and_then(|ms| log.about_offset_at(now_ms.saturating_sub(ms).max(0)).ok());
    let surplus = config
        .retention_bytes
        .map_or(0, |most| size.saturating_sub(most));
    let by_size = (log.log_end_offset() - start) as f64 * surplus as f64 / size.max(1) as f64;
    match config.cleanup.delete {
        true => (by_time.unwrap_or(start) - start).max(by_size as i64),
        false => 0,
    }
}

/// Whether all records of a log are committed and flushed. Otherwise it asks for a flush.
fn is_safe(log: &Log) -> bool {
    let end = log.log_end_offset();
    if log.durable_end() < end {
        log.request_flush();
        return false;
    }
    log.high_watermark() == end
}

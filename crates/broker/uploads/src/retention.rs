//! Retention and sizes of logs with offloaded records, which the leader takes from the manifest. Nothing here waits for the store.

use std::ops::Range;
use std::sync::Arc;

use dlog_broker_cluster::message::uploads::TieredPartition;
use dlog_broker_node::partitions::{HostedTopic, Partition, Tiering};
use dlog_broker_node::queue_backlog::STATE_TOPIC;
use dlog_remote::Manifest;
use dlog_storage::{
    Log, OffloadedSegment, Overdue, RetentionHold, RetentionReport, Role, StorageError,
};
use dlog_view::figures::TopicFigures;
use uuid::Uuid;

use super::Remote;
use super::led::Led;

/// Time between two looks at an idle partition that keeps its last segment for a mirror, in ms.
const CUTOVER_LOOK_MS: i64 = 60_000;

/// The offloaded records of a log, as its manifest describes them.
pub(super) struct Offloaded {
    manifest: Arc<Manifest>,
    offsets: Range<i64>,
}

impl Offloaded {
    pub(super) fn new(manifest: Arc<Manifest>, log: &Log) -> Self {
        let local_start = log.local_start_offset();
        Self {
            manifest,
            offsets: log.log_start_offset()..local_start,
        }
    }

    /// The segments with these records.
    pub(super) fn segments(&self) -> impl Iterator<Item = OffloadedSegment> {
        let released = self.manifest.released_from(self.offsets.start);
        let released = released.take_while(|it| it.segment.name.base_offset < self.offsets.end);
        released.map(|it| OffloadedSegment {
            base_offset: it.segment.name.base_offset,
            end_offset: it.segment.end_offset,
            size_bytes: it.counted_bytes(),
            max_timestamp_ms: it.summary().max_timestamp_ms,
        })
    }

    /// Their size. That of a part of a segment is an estimate.
    pub(super) fn size_bytes(&self) -> u64 {
        let Range { start, end } = self.offsets;
        self.segments().map(|it| it.bytes_of(start, end)).sum()
    }

    /// The number of offsets from this one on that lie in the gaps of recoveries.
    pub(super) fn offsets_in_gaps(&self, from: i64) -> i64 {
        self.manifest.offsets_in_gaps(&(from..self.offsets.end))
    }

    /// Estimates the timestamp of a record, in Unix ms.
    pub(super) fn about_time_at(&self, offset: i64) -> Option<i64> {
        self.manifest.about_time_at(offset)
    }

    /// Estimates the first offset with at least this timestamp, if it is offloaded.
    pub(super) fn about_offset_at(&self, time_ms: i64) -> Option<i64> {
        let offset = self
            .manifest
            .about_offset_at(time_ms)?
            .max(self.offsets.start);
        (offset < self.offsets.end).then_some(offset)
    }
}

impl Remote {
    pub(super) fn led(&self, partition: &Partition) -> Option<Arc<Led>> {
        self.session()?.led(partition.key())
    }

    /// The offloaded records of a led partition. `None` if it has none, or its manifest was not read yet.
    pub(super) fn offloaded(&self, partition: &Partition) -> Option<Offloaded> {
        let log = partition.log().ok().filter(|log| log.has_offloaded())?;
        Some(Offloaded::new(self.led(partition)?.manifest()?, log))
    }

    /// Adds the offloaded records and the problems of a led partition to the figures of its topic.
    pub fn add_to_figures(
        &self,
        topic: &HostedTopic,
        partition: &Partition,
        figures: &mut TopicFigures,
    ) {
        if !topic.settings.load().tiering.is_tiered() {
            return;
        }
        figures.led_bytes += self.offloaded(partition).map_or(0, |it| it.size_bytes());
        if let Some(led) = self.led(partition) {
            let known = led.state.lock();
            figures.halted += u32::from(known.is_halted);
            figures.with_losses += u32::from(!led.lost(&known).is_empty());
        }
    }

    /// The number of led partitions with offloaded records.
    pub(super) fn led_with_offloaded(&self) -> usize {
        let topics = self.partitions.topics();
        let led = topics
            .iter()
            .flat_map(|topic| topic.partitions())
            .filter(|it| it.leads());
        led.filter(|it| it.log().is_ok_and(|log| log.has_offloaded()))
            .count()
    }

    /// The sizes of the partitions of a topic that this node leads.
    pub fn sizes(&self, topic: Uuid) -> Vec<TieredPartition> {
        let hosted = self.partitions.topic_by_id(topic);
        let partitions = hosted.iter().flat_map(|topic| topic.partitions());
        let sizes = partitions.filter(|it| it.leads()).filter_map(|partition| {
            let log = partition.log().ok()?;
            Some(TieredPartition {
                partition: partition.index,
                local_start: log.local_start_offset(),
                local_bytes: log.size_bytes(),
                offloaded_bytes: match log.has_offloaded() {
                    true => self.offloaded(partition).map(|it| it.size_bytes()),
                    false => Some(0),
                },
            })
        });
        sizes.collect()
    }

    /// The tiering that the settings of a partition's topic ask for now.
    fn tiering(&self, partition: &Partition) -> Tiering {
        let topic = self.partitions.topic_by_id(partition.topic_id);
        topic.map_or(Tiering::Off, |topic| topic.settings.load().tiering)
    }

    /// The local segments of a led partition that should leave the disk. Waits for the disk.
    pub(super) fn overdue(
        &self,
        partition: &Partition,
        log: &Log,
        now_ms: i64,
    ) -> Result<Overdue, StorageError> {
        let retention = self.tiering(partition).local_retention();
        let Some(retention) = retention.filter(|_| partition.leads()) else {
            return Ok(Overdue::default());
        };
        let mut overdue = log.overdue(retention, now_ms)?;
        let image = self.cluster.image();
        let is_mirrored = image
            .mirrored(partition.topic_id)
            .is_some_and(|it| !it.state.is_done());
        // A mirror compares its last batch with the source.
        if is_mirrored && overdue.end >= log.log_end_offset() {
            overdue.end = log.offloadable_end(log.log_end_offset() - 1);
            overdue.bytes = overdue.bytes.saturating_sub(log.size_from(overdue.end)?);
            overdue.next_ms = Some(now_ms.saturating_add(CUTOVER_LOOK_MS));
        }
        Ok(overdue)
    }

    /// The records of a partition that share groups have not finished, unless the disk needs their space.
    fn queue_hold(&self, partition: &Partition, log: &Log) -> Option<RetentionHold> {
        let extension_ms = self
            .node
            .settings()
            .upkeep
            .dlog_share_retention_extension_ms;
        let has_groups = self.cluster.image().topic(STATE_TOPIC).is_some();
        if !has_groups || extension_ms == 0 || self.node.guard.level().needs_space() {
            return None;
        }
        let from_offset = self.node.queue_backlog.first_unfinished(partition.key())?;
        let expires = log.config().retention_ms.is_some();
        expires.then_some(RetentionHold {
            from_offset,
            extension_ms,
        })
    }

    /// Applies the total retention to a log. On the leader of a tiered partition it also finds the segments that are past the local
    /// retention; the next change of the manifest offloads them. Waits for the disk.
    pub fn apply_retention(
        &self,
        partition: &Partition,
        log: &Log,
        now_ms: i64,
    ) -> Result<RetentionReport, StorageError> {
        if self.tiering(partition) == Tiering::Deleting {
            delete_offloaded(partition, log)?;
        }
        let offloaded = self.offloaded(partition);
        let mut segments: Vec<_> = offloaded.iter().flat_map(Offloaded::segments).collect();
        let is_paused = self.is_retention_paused(partition, log, now_ms);
        // No record is too old at time 0, and the limit of the size still applies.
        let expiry_ms = if is_paused { 0 } else { now_ms };
        let lacks_age =
            (self.led(partition).zip(offloaded.as_ref())).is_some_and(|(led, offloaded)| {
                self.correct_ages(&led, &offloaded.manifest, &mut segments, expiry_ms)
            });
        let hold = self.queue_hold(partition, log);
        let mut report = log.apply_retention_with(&segments, hold, expiry_ms)?;
        let is_held = hold.is_some_and(|it| it.from_offset < log.log_end_offset());
        let overdue = self.overdue(partition, log, now_ms)?;
        if let Some(led) = self.led(partition) {
            led.state.lock().overdue = overdue;
        }
        let lacks_manifest = partition.leads() && log.has_offloaded() && offloaded.is_none();
        let again_ms = (overdue.bytes > 0 || lacks_manifest || lacks_age || is_paused || is_held)
            .then_some(now_ms);
        report.next_ms = [report.next_ms, overdue.next_ms, again_ms]
            .into_iter()
            .flatten()
            .min();
        Ok(report)
    }
}

/// Raises the log start of a leader to its local start, because tiering was switched off.
fn delete_offloaded(partition: &Partition, log: &Log) -> Result<(), StorageError> {
    let (Role::Leader { epoch }, true) = (log.role(), log.has_offloaded()) else {
        return Ok(());
    };
    let from = log.log_start_offset();
    let delete = |log: &Log| log.delete_records_before(log.local_start_offset());
    if let Some(to) = partition.while_leading(epoch, delete)? {
        tracing::warn!(event = "offloaded_records_deleted", topic = %partition.topic, partition = partition.index, from, to, "tiered storage was switched off, so the offloaded records are deleted");
    }
    Ok(())
}

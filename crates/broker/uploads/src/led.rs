//! The copies of one partition that this node leads, in one leader epoch.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use dlog_backup::OpenManifest;
use dlog_broker_cluster::message::uploads::{CopyState, NodeCopies, NotedEnd};
use dlog_broker_node::partitions::{Partition, Tiering};
use dlog_remote::{
    Decided, Limits, Manifest, Observed, PartitionCopy, PartitionId, Progress, SegmentName,
    TailEnd, TopicFacts,
};
use dlog_storage::{Log, Overdue, Role};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use super::compacted::Comparison;
use super::reader::RecordTimes;
use super::retention::Offloaded;
use super::{Failed, Remote, Session, around, periods};

/// A led partition.
pub(super) struct Led {
    pub(super) partition: Arc<Partition>,
    pub(super) log: Arc<Log>,
    pub(super) epoch: i32,
    /// Offsets before this may have been missing when this leadership began. An earlier leader may have compacted them, whatever
    /// the policy is now, and this replica may have copied the result.
    pub(super) inherited_holes_before: i64,
    /// Whether its topic is copied. Otherwise earlier copies become garbage.
    pub(super) is_copied: bool,
    /// Whether its topic was deleted. Then nothing else uses the log.
    pub(super) is_deleted: bool,
    /// Held by a change, and by the task of an operator.
    pub(super) changing: tokio::sync::Mutex<()>,
    pub(super) state: Mutex<LedState>,
    pub(super) record_times: Mutex<RecordTimes>,
}

/// Times are those of the monotonic clock.
pub(super) struct LedState {
    pub(super) progress: Progress,
    pub(super) topic: Arc<TopicFacts>,
    /// The manifest for the next change. A change takes it, and a failed one does not return it.
    pub(super) open: Option<OpenManifest>,
    /// The last manifest that is known to agree with the log.
    pub(super) listed: Option<Listed>,
    /// The change that is under way.
    pub(super) change: Option<AbortHandle>,
    /// No change begins before this time.
    pub(super) not_before_ms: i64,
    /// The time at which the manifest is read again.
    pub(super) round_ms: i64,
    /// No garbage is deleted before this time, because that has failed.
    pub(super) deletion_ms: i64,
    pub(super) flushed_ms: i64,
    /// The segments cannot be continued, or some are missing.
    pub(super) needs_whole_copy: bool,
    /// The last comparison of the listed segments with the log, if that was compacted.
    pub(super) comparison: Option<Comparison>,
    /// A backup has found objects missing. The next change compares the store with the manifest.
    pub(super) needs_inspection: bool,
    /// The number of changes that have failed in a row, and the last reason.
    pub(super) failure: Option<(u32, String)>,
    pub(super) tiering: Tiering,
    /// Whether the partition cannot trust its manifest. `failure` has the reason.
    pub(super) is_halted: bool,
    /// The local segments that are past the local retention, as of the last look.
    pub(super) overdue: Overdue,
    /// The last released end that this leader has seen. It stays when the log start passes it.
    pub(super) released_end: Option<i64>,
    /// The offsets for which a segment with an open transaction waits.
    pub(super) decided: Decided,
    /// The listed segments that are missing or damaged, once some are released.
    pub(super) broken: BTreeSet<SegmentName>,
}

/// A manifest with the figures that are asked for often.
pub(super) struct Listed {
    pub(super) manifest: Arc<Manifest>,
    size_bytes: u64,
    garbage_bytes: u64,
    pub(super) borrowed_bytes: u64,
    /// The end of the last segment whose records were given up.
    pub(super) forgotten_end: i64,
    oldest_garbage_ms: Option<i64>,
}

impl Listed {
    pub(super) fn new(manifest: &Manifest) -> Self {
        let (forgotten, needed): (Vec<_>, Vec<_>) =
            manifest.released().partition(|it| it.release.is_forgotten);
        let borrowed = needed.iter().filter(|it| it.release.lender.is_some());
        Self {
            borrowed_bytes: borrowed.map(|it| it.segment.content.size_bytes).sum(),
            forgotten_end: forgotten.last().map_or(0, |last| last.segment.end_offset),
            size_bytes: manifest.size_bytes(),
            garbage_bytes: manifest.garbage_bytes(),
            oldest_garbage_ms: manifest.oldest_garbage_ms(),
            manifest: Arc::new(manifest.clone()),
        }
    }
}

impl Led {
    /// `None` if this node does not lead the partition, or has no log of it.
    pub(super) fn new(
        remote: &Remote,
        partition: &Arc<Partition>,
        topic: Arc<TopicFacts>,
        (is_copied, tiering): (bool, Tiering),
    ) -> Option<Self> {
        let log = partition.log().ok()?.clone();
        let Role::Leader { epoch } = log.role() else {
            return None;
        };
        let now_ms = remote.node.monotonic_ms();
        let led = LedState {
            progress: Progress::new(epoch, log.log_end_offset(), now_ms),
            topic,
            open: None,
            listed: None,
            change: None,
            not_before_ms: now_ms,
            round_ms: now_ms + around(&remote.node, periods(&remote.node).day_ms()),
            deletion_ms: now_ms,
            flushed_ms: now_ms,
            needs_whole_copy: false,
            comparison: None,
            needs_inspection: false,
            failure: None,
            tiering,
            is_halted: false,
            overdue: Overdue::default(),
            released_end: None,
            decided: Decided::default(),
            broken: BTreeSet::new(),
        };
        Some(Self {
            inherited_holes_before: log.holes_before().min(log.log_end_offset()),
            partition: partition.clone(),
            log,
            epoch,
            is_copied,
            is_deleted: false,
            changing: tokio::sync::Mutex::default(),
            state: Mutex::new(led),
            record_times: Mutex::default(),
        })
    }

    pub(super) fn id(&self) -> PartitionId {
        self.partition.key().into()
    }

    /// Checks that the log is still that of this leader. Call it after a read: a follower may have truncated the log meanwhile.
    pub(super) fn check_leads(&self) -> Result<(), Failed> {
        let leads = self.is_deleted || self.partition.leads();
        if leads && self.log.role() == (Role::Leader { epoch: self.epoch }) {
            Ok(())
        } else {
            Err(Failed::Changed)
        }
    }

    /// The last manifest that is known to agree with the log.
    pub(super) fn manifest(&self) -> Option<Arc<Manifest>> {
        Some(self.state.lock().listed.as_ref()?.manifest.clone())
    }

    /// That manifest, if its segments contain the log from its start to `end`.
    pub(super) fn manifest_until(&self, known: &LedState, end: i64) -> Option<Arc<Manifest>> {
        let manifest = &known.listed.as_ref()?.manifest;
        let is_complete = manifest.remote_end() >= end
            && manifest.log_start() <= self.log.log_start_offset()
            && !known.needs_whole_copy
            && !known.needs_inspection
            && !self.may_have_erased_copies(known, manifest);
        is_complete.then(|| manifest.clone())
    }

    pub(super) fn tiering(&self) -> Tiering {
        self.state.lock().tiering
    }

    /// Gives the state of the log to the progress, and returns it.
    pub(super) fn observe(&self, now_ms: i64) -> Observed {
        let committed = self.log.high_watermark();
        let log = Observed {
            start: self.log.log_start_offset(),
            committed,
            end: committed.min(self.log.durable_end()),
            appended_bytes: self.log.appended_bytes(),
        };
        if self.is_copied {
            self.state.lock().progress.observe(log, now_ms);
        }
        log
    }

    /// Whether a change should begin. `store_ms` is the time of the store, if garbage may be deleted.
    pub(super) fn is_due(&self, limits: &Limits, now_ms: i64, store_ms: Option<i64>) -> bool {
        let led = self.state.lock();
        if led.change.is_some() || now_ms < led.not_before_ms {
            return false;
        }
        let Some(listed) = led.listed.as_ref().filter(|_| led.failure.is_none()) else {
            return true;
        };
        // Other changes delete due garbage on their way. So it has a change of its own only after a further hour.
        let delay_ms = limits.periods.delete_delay_ms + limits.periods.max_age_ms;
        let garbage = listed
            .oldest_garbage_ms
            .zip(store_ms)
            .filter(|_| now_ms >= led.deletion_ms);
        let has_other_topic = listed.manifest.exists() && listed.manifest.origin.topic != led.topic;
        now_ms >= led.round_ms
            || led.needs_inspection
            || self.has_work_for_tiering(&led, listed)
            || garbage.is_some_and(|(since_ms, store_ms)| store_ms - since_ms >= delay_ms)
            || (self.is_copied
                && (led.needs_whole_copy
                    || self.may_have_erased_copies(&led, &listed.manifest)
                    || has_other_topic
                    || led.progress.is_due(limits, now_ms)))
    }

    /// The tail end, if tails may continue the segments. The second value says whether it lies beyond the segments.
    fn tail_end(&self) -> Option<(TailEnd, bool)> {
        let marks = self.state.lock().progress.marks()?;
        let end = TailEnd {
            id: self.id(),
            lineage: Some(marks.lineage).filter(|lineage| *lineage != 0)?,
            epoch: self.log.epoch_at(marks.tail_end - 1)?,
            offset: marks.tail_end,
        };
        // A follower may have truncated the log since the marks were noted.
        self.check_leads().ok()?;
        Some((end, marks.tail_end > marks.remote_end))
    }

    /// The offloaded offsets whose segments are missing or damaged.
    pub(super) fn lost(&self, known: &LedState) -> Vec<Range<i64>> {
        let Some(listed) = known.listed.as_ref().filter(|_| !known.broken.is_empty()) else {
            return Vec::new();
        };
        let (start, local_start) = (self.log.log_start_offset(), self.log.local_start_offset());
        let broken = listed.manifest.released().map(|it| it.segment);
        let broken = broken.filter(|it| known.broken.contains(&it.name));
        let offsets =
            broken.map(|it| it.name.base_offset.max(start)..it.end_offset.min(local_start));
        offsets.filter(|offsets| !offsets.is_empty()).collect()
    }

    pub(super) fn add_to(&self, status: &mut NodeCopies, now_ms: i64) {
        let led = self.state.lock();
        status.partitions += usize::from(self.is_copied);
        status.lag_ms = status.lag_ms.max(led.progress.lag_ms(now_ms));
        if let Some(listed) = &led.listed {
            status.size_bytes += listed.size_bytes;
            status.garbage_bytes += listed.garbage_bytes;
        }
        let Some(tiered) = &mut status.tiered else {
            return;
        };
        tiered.overdue_bytes += led.overdue.bytes;
        tiered.halted_partitions += usize::from(led.is_halted);
        if let Some(listed) = &led.listed {
            let offloaded = Offloaded::new(listed.manifest.clone(), &self.log);
            tiered.offloaded_bytes += offloaded.size_bytes();
            tiered.borrowed_bytes += listed.borrowed_bytes;
            tiered.lost_segments += self.lost(&led).len();
            tiered.held_segments += listed.manifest.held().len();
        }
    }
}

impl Session {
    /// The tail ends of the led partitions.
    pub fn tail_ends(&self) -> Vec<TailEnd> {
        let all_led = self.all_led();
        all_led
            .iter()
            .filter_map(|led| Some(led.tail_end()?.0))
            .collect()
    }

    /// The tail ends that no manifest states.
    pub(super) fn tail_ends_beyond_segments(&self) -> Vec<TailEnd> {
        let all_led = self.all_led();
        let ends = all_led.iter().filter_map(|led| led.tail_end());
        ends.filter_map(|(end, is_beyond)| is_beyond.then_some(end))
            .collect()
    }

    /// Compares the store with the manifests of those of these partitions that this node leads, and copies again what is missing.
    pub fn repair(&self, ids: &[PartitionId]) {
        let all_led = self.led.lock();
        for led in ids
            .iter()
            .filter_map(|id| all_led.get(&(id.topic, id.partition)))
        {
            led.state.lock().needs_inspection = true;
        }
    }

    /// The copy of a partition up to the end that a backup has noted. The missing segments are requested.
    pub fn copy_until(&self, noted: &NotedEnd) -> CopyState {
        let led = self.led((noted.id.topic, noted.id.partition));
        // A halted partition must not stop the backups of all others.
        let Some(led) = led.filter(|led| !led.state.lock().is_halted) else {
            return CopyState::NotLed;
        };
        let (log, start) = (&led.log, led.log.log_start_offset());
        if noted.is_required && !led.is_copied {
            // This node has not applied the backup's metadata yet, or has newer metadata.
            return CopyState::NotLed;
        }
        if !led.is_copied || noted.end <= start {
            let end = noted.end.max(start);
            let empty =
                PartitionCopy::of_manifest(&self.archive.names, noted.id, &Manifest::default());
            return CopyState::Done(PartitionCopy {
                offsets: end..end,
                used_end: end,
                leader_epoch: led.epoch,
                ..empty
            });
        }
        if log.log_end_offset() < noted.end || log.epoch_at(noted.end - 1) != noted.last_epoch {
            return CopyState::Gone;
        }
        let mut known = led.state.lock();
        known.progress.need(noted.end);
        let manifest = led.manifest_until(&known, noted.end);
        let failure = known.failure.clone();
        drop(known);
        match (manifest, failure) {
            (Some(manifest), _) if manifest.origin.compacted_before > noted.end => CopyState::Gone,
            (Some(manifest), _) => {
                let mut copy = PartitionCopy::of_manifest(&self.archive.names, noted.id, &manifest);
                // Records that were deleted a moment ago stay deleted.
                copy.skip_before(start);
                copy.cut(noted.end);
                CopyState::Done(copy)
            }
            (None, Some((_, reason))) => CopyState::Fails(reason),
            (None, None) => CopyState::Waits,
        }
    }
}

//! The figures of the share-partitions that this node has loaded, for metrics and operators.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use dlog_share::{Delay, Events, ShareKey, SharePartition, Unfinished, WindowCounts};
use parking_lot::Mutex;

use super::dead_letters::{Original, Originals};
use super::decode::delay_of;
use super::partition::Now;
use super::settings::QueueSettings;
use super::{ShareGroups, SharePart, TopicPartition, warnings};
use crate::state::CoordinatorState;

/// The most keys that one call of [`ShareGroups::statuses`] reads from the log.
const MAX_KEYS: usize = 8;

/// The most groups with counters, and the most warnings that are remembered as logged.
const MAX_REMEMBERED: usize = 1_000;

/// The length of a period of [`RecentEvents`], in ms.
const PERIOD_MS: i64 = 150_000;

/// The totals of all share groups on this node.
#[derive(Debug, Default)]
pub struct QueueCounters {
    pub letters: AtomicU64,
    /// Letters without the copy that their group asks for.
    pub letters_without_copy: AtomicU64,
    /// Records that waited for a letter when their group lost its dead letter topic.
    pub letters_given_up: AtomicU64,
    pub deleted_records: AtomicU64,
    /// They outlive the share-partitions, so that they do not decrease.
    by_group: Mutex<BTreeMap<Arc<str>, Events>>,
    recent: Mutex<HashMap<ShareKey, RecentEvents>>,
    /// Groups with the texts of their warnings.
    logged_warnings: Mutex<BTreeSet<(Arc<str>, String)>>,
}

impl QueueCounters {
    fn add(&self, group: &Arc<str>, events: Events) {
        self.deleted_records
            .fetch_add(events.deleted.unsigned_abs(), Ordering::Relaxed);
        let mut groups = self.by_group.lock();
        if groups.len() >= MAX_REMEMBERED && !groups.contains_key(group) {
            groups.pop_first();
        }
        *groups.entry(group.clone()).or_default() += events;
    }

    /// The events of a share-partition in the last five minutes at most.
    pub(super) fn recent(&self, key: &ShareKey, now_ms: i64) -> Events {
        let mut recent = self.recent.lock();
        recent
            .get_mut(key)
            .map(|it| it.sum(now_ms))
            .unwrap_or_default()
    }

    pub(super) fn has_recent(&self, key: &ShareKey) -> bool {
        self.recent.lock().contains_key(key)
    }

    pub(super) fn remove_old_events(&self, now_ms: i64) {
        let mut recent = self.recent.lock();
        recent.retain(|_, it| it.sum(now_ms) != Events::default());
    }

    /// The events of each group since this node started.
    pub fn by_group(&self) -> BTreeMap<Arc<str>, Events> {
        self.by_group.lock().clone()
    }
}

/// The events of a share-partition in the current period and the one before.
#[derive(Debug, Default)]
struct RecentEvents {
    period: i64,
    current: Events,
    previous: Events,
}

impl RecentEvents {
    fn current(&mut self, now_ms: i64) -> &mut Events {
        let passed = now_ms / PERIOD_MS - self.period;
        for _ in 0..passed.min(2) {
            self.previous = std::mem::take(&mut self.current);
        }
        self.period += passed;
        &mut self.current
    }

    fn sum(&mut self, now_ms: i64) -> Events {
        let mut sum = *self.current(now_ms);
        sum += self.previous;
        sum
    }
}

/// The state of one share-partition.
#[derive(Clone, Debug)]
pub struct PartStatus {
    pub key: ShareKey,
    pub counts: WindowCounts,
    /// Number of records that members could fetch now.
    pub ready: i64,
    /// The size of the window. The budget of the node may lower it.
    pub window: i64,
    /// The record for which most others wait, or else the oldest one.
    pub blocker: Option<Unfinished>,
    /// Its key, if other records wait for it and it could be read.
    pub blocker_key: Option<Bytes>,
    /// The reason why the last attempt to write dead letters has failed.
    pub letter_error: Option<String>,
    /// An unfinished offset whose last read has failed.
    pub unreadable_offset: Option<i64>,
    pub recent_events: Events,
}

/// The effect of backoffs and delays on the lag of a share-partition.
#[derive(Clone, Copy, Debug)]
pub struct DueStatus {
    /// Number of records whose backoff or delay has not ended.
    pub not_due: i64,
    /// The first unfinished offset besides them.
    pub first_due: i64,
    /// When the delay of that record ended, Unix ms.
    pub delay_end_ms: Option<i64>,
}

/// The sums of a group's share-partitions on this node.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupSums {
    pub unfinished: i64,
    pub ready: i64,
    pub locked: i64,
    pub not_due: i64,
    pub full_windows: i64,
    /// Letters in share-partitions whose last attempt has failed.
    pub failing_letters: i64,
}

impl ShareGroups {
    /// The states of a group's share-partitions. This may wait for the disk.
    pub fn statuses(&self, state: &Arc<CoordinatorState>, group: &str) -> Vec<PartStatus> {
        let parts = self.parts(Some(group)).into_iter();
        let mut all = Vec::from_iter(parts.filter_map(|part| Some((part.status(state)?, part))));
        let behind = |it: &PartStatus| it.blocker.as_ref().map_or(0, |it| it.behind);
        all.sort_unstable_by_key(|(it, _)| (-behind(it), it.key.topic_id, it.key.partition));
        for (status, part) in all.iter_mut().take(MAX_KEYS) {
            let blocker = status.blocker.as_ref().filter(|it| it.behind > 0);
            let found = blocker.map(|it| Originals::new(state, part, false).at(it.offset));
            if let Some(Ok(Some(Original::Record(record)))) = found {
                status.blocker_key = record.key.as_deref().map(Bytes::copy_from_slice);
            }
        }
        all.into_iter().map(|(status, _)| status).collect()
    }

    /// `None` if the share-partition is not loaded, or has neither a delay header nor a running backoff. This may wait for the disk.
    pub fn due(
        &self,
        state: &Arc<CoordinatorState>,
        group: &str,
        of: TopicPartition,
    ) -> Option<DueStatus> {
        let part = self.groups.lock().get(group)?.get(&of)?.clone();
        let (not_due, first_due, header, now_ms) = part.step(state, |core, now| {
            let header = now.settings.delay_header().map(<[u8]>::to_vec);
            (
                core.counts(&now.rules).not_due,
                core.first_due(),
                header,
                now.time.wall_ms,
            )
        })?;
        (not_due > 0 || header.is_some()).then(|| {
            let delay_end_ms = header.and_then(|name| part.delay_end_ms(state, first_due, &name));
            DueStatus {
                not_due,
                first_due,
                // A later time is either invalid, or belongs to a record that a full window keeps waiting.
                delay_end_ms: delay_end_ms.filter(|at_ms| *at_ms <= now_ms),
            }
        })
    }

    /// The sums of each group, from memory.
    pub fn sums(&self, state: &Arc<CoordinatorState>) -> BTreeMap<Arc<str>, GroupSums> {
        let mut groups = BTreeMap::<_, GroupSums>::new();
        for part in self.parts(None) {
            let counts = part.step(state, |core, now| {
                (core.counts(&now.rules), part.ready_records(core, now))
            });
            let Some((counts, ready)) = counts else {
                continue;
            };
            let sums = groups.entry(part.key().group.clone()).or_default();
            sums.unfinished += counts.unfinished;
            sums.ready += ready;
            sums.locked += counts.locked;
            sums.not_due += counts.not_due;
            sums.full_windows += i64::from(counts.is_full);
            sums.failing_letters += part.letter_error().map_or(0, |_| counts.letters);
        }
        groups
    }

    /// The size of the decoded records in the cache.
    pub fn cached_bytes(&self) -> usize {
        self.memory.get().map_or(0, |memory| memory.cached_bytes())
    }
}

impl SharePart {
    fn status(self: &Arc<Self>, state: &Arc<CoordinatorState>) -> Option<PartStatus> {
        let letter_error = self.letter_error();
        let failed = self.failed_read.offset();
        self.step(state, |core, now| PartStatus {
            key: self.key().clone(),
            counts: core.counts(&now.rules),
            ready: self.ready_records(core, now),
            window: now.rules.window,
            blocker: core.blocker(now.time),
            blocker_key: None,
            letter_error,
            unreadable_offset: failed.filter(|&it| core.has_unfinished(it, it)),
            recent_events: state
                .share
                .counters
                .recent(self.key(), now.time.monotonic_ms),
        })
    }

    /// The time in the delay header of a record, if the record can be read.
    fn delay_end_ms(&self, state: &CoordinatorState, offset: i64, header: &[u8]) -> Option<i64> {
        let Original::Record(record) = Originals::new(state, self, false).at(offset).ok()?? else {
            return None;
        };
        let found = record.headers.iter().rfind(|it| it.key == header)?;
        let Delay::Until(at_ms) = delay_of(found.value.as_deref()) else {
            return None;
        };
        Some(at_ms)
    }

    /// Number of records that members could fetch now.
    pub(super) fn ready_records(&self, core: &SharePartition, now: &Now<'_>) -> i64 {
        let log_end = match self.partition().log() {
            Ok(log) if now.settings.is_committed_only => log.last_stable_offset(),
            Ok(log) => log.high_watermark(),
            Err(_) => return 0,
        };
        core.ready_records(&now.rules, log_end)
    }

    /// Counts the events of a step, and logs the first of each loss in each period.
    pub(super) fn record_events(&self, state: &CoordinatorState, events: Events, now_ms: i64) {
        if events == Events::default() {
            return;
        }
        let (group, partition) = (&self.key().group, self.partition());
        state.share.counters.add(group, events);
        let mut recent = state.share.counters.recent.lock();
        let current = recent
            .entry(self.key().clone())
            .or_default()
            .current(now_ms);
        if events.deleted > 0 && current.deleted == 0 {
            tracing::warn!(event = "queue_records_deleted", %group, topic = %partition.topic, partition = partition.index, records = events.deleted, "records were deleted before a share group had finished them: raise the retention of the topic, or start more workers");
        }
        if events.discarded > 0 && current.discarded == 0 {
            tracing::warn!(event = "queue_records_discarded", %group, topic = %partition.topic, partition = partition.index, records = events.discarded, "a share group discarded failed records, because it has no dead-letter topic for them");
        }
        if events.dead_letters > 0 && current.dead_letters == 0 {
            tracing::info!(event = "queue_records_dead_lettered", %group, topic = %partition.topic, partition = partition.index, records = events.dead_letters, "a share group moved failed records to a dead-letter topic");
        }
        *current += events;
    }

    /// Logs the warnings about the group's settings that this node has not logged yet.
    pub(super) fn log_warnings(&self, state: &CoordinatorState, settings: &QueueSettings) {
        let group = &self.key().group;
        for warning in warnings::find(state, settings, [&*self.partition().topic]) {
            let mut logged = state.share.counters.logged_warnings.lock();
            if logged.len() >= MAX_REMEMBERED {
                logged.clear();
            }
            if logged.insert((group.clone(), warning.to_string())) {
                tracing::warn!(event = "queue_misconfigured", %group, %warning, "the settings of a share group put its records at risk");
            }
        }
    }
}

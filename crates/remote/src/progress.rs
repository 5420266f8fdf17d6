//! Decides what the leader of a partition copies next: remote segments, a tail entry, or nothing.
//!
//! Invariant: *the store has all records from the log start to the tail end.* The tail end moves only after the store has confirmed
//! a write. Times are those of a monotonic clock.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::manifest::Manifest;
use crate::periods::Periods;

/// Largest number of arrivals that are kept apart. Later records count as having arrived with the last one.
const MAX_ARRIVALS: usize = 32;

/// A manifest is written once for at least so many times its size in segments.
const SEGMENT_BYTES_PER_MANIFEST_BYTE: u64 = 20;

/// Number of segments above the least that one change may add. The remote end of a backlog moves in such steps.
const FURTHER_SEGMENTS: u64 = 8;

/// The progress of the copies, as a leader reports it to its followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// The leader epoch in the manifest.
    pub manifest_epoch: i32,
    /// The lineage of the tails that reach the tail end; 0 if that is unknown.
    pub lineage: u32,
    /// The remote end.
    pub remote_end: i64,
    /// The tail end.
    pub tail_end: i64,
    /// In a report to a follower: the leader's monotonic time, in ms. Releases before 0.5.0 do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reported_ms: Option<i64>,
}

/// The settings of copying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The intervals.
    pub periods: Periods,
    /// Largest size of the batches of a remote segment, unless one batch is larger.
    pub segment_bytes: u64,
}

/// The state of a log at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// Its log start.
    pub start: i64,
    /// Its high watermark.
    pub committed: i64,
    /// The offset up to which it may be copied: records before it are committed and flushed.
    pub end: i64,
    /// A count of all bytes that were appended.
    pub appended_bytes: u64,
}

/// The remote segments that a change should add.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Their largest number.
    pub most: u64,
    /// Whether the last one may be small.
    pub takes_rest: bool,
}

/// The manifest, as far as the decisions need it.
#[derive(Clone, Copy, Debug)]
struct Stored {
    marks: Marks,
    log_start: i64,
    manifest_bytes: u64,
    /// The count of appended bytes, less the bytes behind the remote end. It is negative for a backlog from before the count.
    appended_at_end: i64,
}

/// The copies of one partition in one leader epoch.
#[derive(Clone, Debug)]
pub struct Progress {
    leader_epoch: i32,
    /// The log end when this leader began. Tails of earlier leaders have no records of this log behind it.
    began_at: i64,
    seen: Observed,
    seen_ms: i64,
    stored: Option<Stored>,
    /// The records behind the tail end: their end offsets, and the earliest times at which they can have been committed.
    arrivals: VecDeque<(i64, i64)>,
    /// Since when records wait for a remote segment.
    waiting_since_ms: Option<i64>,
    /// The time of the last full segment.
    filled_ms: Option<i64>,
    /// A backup needs the records before this offset in segments.
    needed_end: i64,
}

impl Progress {
    /// A leader that has not read the manifest yet.
    pub fn new(leader_epoch: i32, log_end: i64, now_ms: i64) -> Self {
        Self {
            leader_epoch,
            began_at: log_end,
            seen: Observed::default(),
            seen_ms: now_ms,
            stored: None,
            arrivals: VecDeque::new(),
            waiting_since_ms: None,
            filled_ms: None,
            needed_end: 0,
        }
    }

    /// Takes the current state of the log.
    pub fn observe(&mut self, log: Observed, now_ms: i64) {
        if log.committed > self.seen.committed {
            self.waiting_since_ms.get_or_insert(self.seen_ms);
            let is_full = self.arrivals.len() == MAX_ARRIVALS;
            let last = is_full.then(|| self.arrivals.pop_back()).flatten();
            self.arrivals.push_back((
                log.committed,
                last.map_or(self.seen_ms, |(_, since_ms)| since_ms),
            ));
        }
        (self.seen, self.seen_ms) = (log, now_ms);
        self.forget_copied();
    }

    /// Takes a manifest that was read or written.
    ///
    /// `tail_end` is `None` if it is unknown how far the tails of its lineage reach. `appended_at_end` is the count of appended
    /// bytes, less the bytes behind the remote end.
    pub fn note_manifest(
        &mut self,
        manifest: &Manifest,
        manifest_bytes: u64,
        tail_end: Option<i64>,
        appended_at_end: i64,
    ) {
        let (remote_end, lineage) = (manifest.remote_end(), manifest.origin.lineage);
        let before = self.marks();
        // A tail may have been written meanwhile.
        let own = before
            .filter(|before| before.lineage == lineage)
            .map(|before| before.tail_end);
        let marks = Marks {
            manifest_epoch: manifest.leader_epoch(),
            lineage: tail_end.map_or(0, |_| lineage),
            remote_end,
            tail_end: tail_end.map_or(remote_end, |end| end.max(own.unwrap_or(0)).max(remote_end)),
            reported_ms: None,
        };
        self.stored = Some(Stored {
            marks,
            log_start: manifest.log_start(),
            manifest_bytes,
            appended_at_end,
        });
        if marks.tail_end < self.seen.committed && self.arrivals.is_empty() {
            self.arrivals.push_back((self.seen.committed, self.seen_ms));
        }
        self.waiting_since_ms.get_or_insert(self.seen_ms);
        self.forget_copied();
    }

    /// Notes that a change has listed segments. It read the log at `began_ms`, and ended as it was `wanted`, or at a backlog.
    pub fn note_segments(&mut self, has_full_one: bool, has_backlog: bool, began_ms: i64) {
        if has_full_one {
            self.filled_ms = Some(self.seen_ms);
        }
        if !has_backlog {
            self.waiting_since_ms = self.waiting_since_ms.map(|_| began_ms);
        }
    }

    /// Notes that the store has confirmed a tail entry.
    pub fn note_tail(&mut self, lineage: u32, offsets: &Range<i64>) {
        if let Some(Stored { marks, .. }) = &mut self.stored
            && marks.lineage == lineage
            && offsets.contains(&marks.tail_end)
        {
            marks.tail_end = offsets.end;
        }
        self.forget_copied();
    }

    /// Asks for segments up to an offset, also if they are small.
    pub fn need(&mut self, end: i64) {
        self.needed_end = self.needed_end.max(end);
    }

    fn forget_copied(&mut self) {
        let marks = self.marks();
        debug_assert!(
            marks.is_none_or(|it| it.remote_end <= it.tail_end),
            "tails continue the segments: {marks:?}"
        );
        debug_assert!(self.arrivals.len() <= MAX_ARRIVALS);
        let copied = marks.map_or(0, |marks| marks.tail_end).max(self.seen.start);
        self.arrivals.retain(|(end, _)| *end > copied);
        if self.seen.committed
            <= marks
                .map_or(0, |marks| marks.remote_end)
                .max(self.seen.start)
        {
            self.waiting_since_ms = None;
        }
    }

    /// The progress; `None` until the manifest was read.
    pub fn marks(&self) -> Option<Marks> {
        self.stored.map(|stored| stored.marks)
    }

    /// The log end when this leader began. The age of the records before it is unknown.
    pub fn began_at(&self) -> i64 {
        self.began_at
    }

    /// The age of the oldest committed record that is not in the store, in ms.
    pub fn lag_ms(&self, now_ms: i64) -> i64 {
        self.arrivals
            .front()
            .map_or(0, |(_, since_ms)| now_ms - since_ms)
    }

    /// The bytes that wait for a remote segment.
    pub fn waiting_bytes(&self) -> u64 {
        let at_end = self.stored.map_or(0, |stored| stored.appended_at_end);
        self.seen.appended_bytes.saturating_add_signed(-at_end)
    }

    /// Whether a manifest with this remote end may begin a new lineage: the tails of earlier leaders add nothing to it.
    pub fn may_begin_lineage(&self, remote_end: i64) -> bool {
        remote_end >= self.began_at
    }

    /// The lineage, if this leader may write tails: the manifest has its leader epochs.
    fn own_lineage(&self) -> Option<u32> {
        let marks = self
            .marks()
            .filter(|marks| marks.manifest_epoch == self.leader_epoch)?;
        (marks.lineage != 0).then_some(marks.lineage)
    }

    /// The number of full segments for which the manifest is written.
    fn least_segments(&self, limits: &Limits) -> u64 {
        let manifest_bytes = self.stored.map_or(0, |stored| stored.manifest_bytes);
        (manifest_bytes * SEGMENT_BYTES_PER_MANIFEST_BYTE)
            .div_ceil(limits.segment_bytes)
            .max(1)
    }

    /// The segments that are due.
    pub fn wanted_segments(&self, limits: &Limits, now_ms: i64) -> Option<Wanted> {
        let marks = self.marks()?;
        let from = marks.remote_end.max(self.seen.start);
        let is_old = self
            .waiting_since_ms
            .is_some_and(|since_ms| now_ms - since_ms >= limits.periods.max_age_ms);
        let lacks_tails = marks.lineage == 0 && !self.may_begin_lineage(from);
        let takes_rest = is_old || lacks_tails || self.needed_end > from;
        let least = self.least_segments(limits);
        let is_full = self.waiting_bytes() >= least * limits.segment_bytes;
        (from < self.seen.end && (takes_rest || is_full)).then_some(Wanted {
            most: least + FURTHER_SEGMENTS,
            takes_rest,
        })
    }

    /// Whether the manifest must be written before the waiting records can go into a tail.
    pub fn needs_claim(&self) -> bool {
        self.own_lineage().is_none()
            && self
                .marks()
                .is_some_and(|marks| marks.tail_end.max(self.seen.start) < self.seen.end)
    }

    /// Whether the manifest should be read or changed now.
    pub fn is_due(&self, limits: &Limits, now_ms: i64) -> bool {
        let has_start = self
            .stored
            .is_some_and(|stored| stored.log_start >= self.seen.start);
        !has_start || self.needs_claim() || self.wanted_segments(limits, now_ms).is_some()
    }

    /// The lineage and the offsets of the next tail entry.
    pub fn next_tail(&self, limits: &Limits, now_ms: i64) -> Option<(u32, Range<i64>)> {
        let (lineage, tail_end) = (self.own_lineage()?, self.marks()?.tail_end);
        let periods = &limits.periods;
        // The records will be in a segment before the next tail is written.
        let is_busy = self
            .filled_ms
            .is_some_and(|ms| now_ms - ms < periods.busy_wait_ms())
            && self.lag_ms(now_ms) < periods.busy_wait_ms();
        let has_backlog =
            self.waiting_bytes() > (self.least_segments(limits) + 1) * limits.segment_bytes;
        let waits = (self.seen.start..self.seen.end).contains(&tail_end);
        (waits && !is_busy && !has_backlog).then_some((lineage, tail_end..self.seen.end))
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{Content, ManifestWriter};

    const LIMITS: Limits = Limits {
        periods: Periods {
            tail_ms: 10_000,
            max_age_ms: 3_600_000,
            delete_delay_ms: i64::MAX,
        },
        segment_bytes: 1000,
    };

    /// Each record has one byte.
    fn log(end: i64) -> Observed {
        Observed {
            start: 0,
            committed: end,
            end,
            appended_bytes: end as u64,
        }
    }

    fn manifest(leader_epoch: i32, remote_end: i64) -> Manifest {
        let mut writer = ManifestWriter::new(leader_epoch, Manifest::default()).unwrap();
        let manifest = writer.begin(Uuid::max());
        manifest.append(0..remote_end, Content::default()).unwrap();
        manifest.origin.lineage = 7;
        manifest.clone()
    }

    /// The leader of epoch 2, which began at offset 100.
    fn leader(manifest: &Manifest, tail_end: Option<i64>) -> Progress {
        let mut progress = Progress::new(2, 100, 0);
        progress.observe(log(100), 0);
        assert!(progress.is_due(&LIMITS, 0));
        progress.note_manifest(manifest, 0, tail_end, manifest.remote_end());
        progress
    }

    #[test]
    fn an_idle_partition_needs_no_write() {
        let progress = leader(&manifest(1, 100), None);
        assert!(!progress.is_due(&LIMITS, i64::MAX));
        assert_eq!(
            (progress.next_tail(&LIMITS, 9), progress.lag_ms(9)),
            (None, 0)
        );
    }

    #[test]
    fn a_new_leader_writes_the_manifest_before_it_continues_the_tails() {
        let mut progress = leader(&manifest(1, 50), Some(80));
        assert!(progress.needs_claim());
        assert_eq!(
            (
                progress.wanted_segments(&LIMITS, 0),
                progress.next_tail(&LIMITS, 0)
            ),
            (None, None)
        );
        progress.note_manifest(&manifest(2, 50), 0, Some(80), 50);
        assert_eq!(progress.next_tail(&LIMITS, 0), Some((7, 80..100)));
    }

    #[test]
    fn without_a_tail_end_the_waiting_records_go_into_a_segment() {
        let progress = leader(&manifest(2, 50), None);
        assert!(progress.wanted_segments(&LIMITS, 0).unwrap().takes_rest);
        assert_eq!(progress.next_tail(&LIMITS, 0), None);
    }

    #[test]
    fn the_tail_end_moves_only_over_confirmed_entries() {
        let mut progress = leader(&manifest(2, 100), Some(100));
        progress.observe(log(110), 1000);
        progress.observe(log(120), 2000);
        progress.note_tail(7, &(110..120));
        progress.note_tail(8, &(100..110));
        assert_eq!(
            (progress.next_tail(&LIMITS, 5000), progress.lag_ms(5000)),
            (Some((7, 100..120)), 5000)
        );
        progress.note_tail(7, &(100..110));
        assert_eq!(progress.lag_ms(5000), 4000);
        assert!(!progress.is_due(&LIMITS, 3_599_999) && progress.is_due(&LIMITS, 3_600_000));
    }

    #[test]
    fn busy_partitions_and_backlogs_stay_out_of_tails() {
        let mut progress = leader(&manifest(2, 100), Some(100));
        progress.observe(log(2101), 1000);
        assert_eq!(
            progress.wanted_segments(&LIMITS, 1000),
            Some(Wanted {
                most: 9,
                takes_rest: false
            })
        );
        assert_eq!(progress.next_tail(&LIMITS, 9000), None);
        progress.note_manifest(&manifest(2, 2100), 0, Some(2100), 2100);
        progress.note_segments(true, false, 1000);
        assert_eq!(progress.next_tail(&LIMITS, 3999), None);
        assert_eq!(progress.next_tail(&LIMITS, 4000), Some((7, 2100..2101)));
    }

    #[test]
    fn a_large_manifest_waits_for_more_segments() {
        let mut progress = leader(&manifest(2, 100), Some(100));
        progress.note_manifest(&manifest(2, 100), 150, Some(100), 100);
        progress.observe(log(3099), 1);
        assert!(!progress.is_due(&LIMITS, 1));
        progress.observe(log(3100), 2);
        assert!(progress.is_due(&LIMITS, 2));
    }
}

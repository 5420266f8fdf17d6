//! Delivers whole batches: a member gets a lock on their available offsets.

use std::sync::Arc;

use super::SharePartition;
use super::release::needs_isolation;
use super::rules::{Rules, ShareLimits};
use super::runs::{Lock, Run, RunState};

/// The offsets of a record batch that was read from the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// Its first offset.
    pub base_offset: i64,
    /// Its last offset.
    pub last_offset: i64,
}

/// How the number of records is limited (KIP-1206).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcquireMode {
    /// Only whole record batches, so possibly more records than requested.
    BatchOptimized,
    /// Never more records than requested.
    RecordLimit,
}

/// A member's request, and the batches that were read for it.
#[derive(Debug, Clone, Copy)]
pub struct Acquire<'a> {
    /// The member.
    pub member: &'a Arc<str>,
    /// How the number is limited.
    pub mode: AcquireMode,
    /// Largest number of records.
    pub max_records: i64,
    /// Acquired ranges are split at batch boundaries when they have this many records.
    pub batch_size: i64,
    /// Where the read began: the result of [`SharePartition::next_fetch_offset`] before it.
    pub fetch_offset: i64,
    /// The batches that were read from there on, ascending and complete: offsets between them do not exist.
    pub spans: &'a [Span],
    /// Offset ranges of aborted transactions among them, inclusive, ascending. They are finished, not
    /// delivered.
    pub aborted: &'a [(i64, i64)],
}

/// A range of acquired records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acquired {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// Delivery count, including this delivery.
    pub delivery_count: u16,
}

/// The state of one call of [`SharePartition::acquire`].
struct Acquisition<'a> {
    request: Acquire<'a>,
    lock: Lock,
    left: i64,
    taken: Vec<Acquired>,
}

impl Acquisition<'_> {
    fn add(&mut self, first: i64, last: i64, delivery_count: u16) {
        self.left -= last - first + 1;
        add_range(&mut self.taken, first, last, delivery_count);
    }

    /// Last offset to acquire, for about `count` records from `first` on, at most `last`.
    fn stop(&self, first: i64, last: i64, count: i64) -> i64 {
        let exact = first.saturating_add(count - 1);
        if exact >= last {
            return last;
        }
        match self.request.mode {
            AcquireMode::RecordLimit => exact,
            AcquireMode::BatchOptimized => end_of_batch(self.request.spans, exact).min(last),
        }
    }
}

/// Appends a range. It is joined with the previous one if that is adjacent and has the same count.
pub(super) fn add_range(taken: &mut Vec<Acquired>, first: i64, last: i64, delivery_count: u16) {
    match taken.last_mut() {
        Some(before) if before.last + 1 == first && before.delivery_count == delivery_count => {
            before.last = last;
        }
        _ => taken.push(Acquired {
            first,
            last,
            delivery_count,
        }),
    }
}

/// Last offset of the batch that contains `offset`, or `offset` if no batch does.
fn end_of_batch(spans: &[Span], offset: i64) -> i64 {
    let at = spans.partition_point(|span| span.base_offset <= offset);
    let before = at.checked_sub(1).and_then(|at| spans.get(at));
    before.map_or(offset, |span| span.last_offset.max(offset))
}

/// The most records in the next delivery of a run, if it has failed often. Such records are delivered in ever smaller groups, and not
/// together with others. So a record that no consumer can process reaches the delivery limit alone.
pub(super) fn careful_group(run: &Run, limits: &ShareLimits) -> Option<i64> {
    if needs_isolation(run, limits) {
        return Some(1);
    }
    if run.deliveries < limits.max_deliveries.div_ceil(2).max(2) {
        return None;
    }
    let is_last_try =
        limits.max_deliveries > 2 && run.deliveries.saturating_add(1) >= limits.max_deliveries;
    Some(if is_last_try {
        1
    } else {
        i64::from(run.cohort / 2).max(1)
    })
}

impl SharePartition {
    /// The offset from which to read batches; `None` while no batch can be acquired. With an index, only an unreadable batch is
    /// delivered whole.
    pub fn next_fetch_offset(&mut self, rules: &Rules) -> Option<i64> {
        if self.free_locks(rules) <= 0 {
            return None;
        }
        let last = self.last_in_batches()?;
        let available = self.first_available();
        if self.index.is_some() {
            return available.filter(|offset| *offset <= last);
        }
        available.or((self.unfinished() < rules.window).then_some(self.next))
    }

    /// The last offset that may be delivered in a whole batch, if any may.
    fn last_in_batches(&self) -> Option<i64> {
        let Some(index) = &self.index else {
            return Some(i64::MAX);
        };
        let (first, last) = index.unreadable?;
        (self.start >= first).then_some(last)
    }

    fn first_available(&mut self) -> Option<i64> {
        if self.runs.tally().available == 0 {
            self.search_from = self.next;
            return None;
        }
        let from = self.search_from.max(self.start);
        let mut runs = self.runs.touching(from, self.next - 1);
        let (first, _) = runs.find(|(_, run)| run.state == RunState::Available)?;
        self.search_from = first.max(from);
        Some(self.search_from)
    }

    /// Acquires available records among those that were read. If the result is empty although records were
    /// read, compare [`Self::next_fetch_offset`] with the request: other records may be available.
    pub fn acquire(&mut self, request: Acquire<'_>, rules: &Rules, now_ms: i64) -> Vec<Acquired> {
        let (Some(first), Some(last), Some(limit)) = (
            request.spans.first(),
            request.spans.last(),
            self.last_in_batches(),
        ) else {
            return Vec::new();
        };
        // The state was reset since the read began if the read is behind `next`, or completely before
        // `start`.
        let is_of_now = request.fetch_offset <= self.next && last.last_offset >= self.start;
        let left = request.max_records.min(self.free_locks(rules));
        if left <= 0 || !is_of_now || last.last_offset == i64::MAX {
            return Vec::new();
        }
        let (base, end) = (first.base_offset, last.last_offset.min(limit));
        self.drop_deleted(request.fetch_offset, base.min(self.next) - 1);
        let lock = Lock {
            member: request.member.clone(),
            until_ms: now_ms.saturating_add(rules.limits.lock_ms),
        };
        let mut acquisition = Acquisition {
            request,
            lock,
            left,
            taken: Vec::new(),
        };
        let goes_on = self.take_available(&mut acquisition, base, end, &rules.limits);
        if goes_on && acquisition.left > 0 && self.index.is_none() {
            self.take_new(&mut acquisition, base, end, rules);
        }
        let taken = self.leave_out(acquisition.taken, request.aborted);
        self.advance();
        cut_at_batches(taken, request.spans, request.batch_size)
    }

    /// Acquires available records of the window: released ones, or ones whose state was lost.
    /// Returns whether new records may be acquired with them.
    fn take_available(
        &mut self,
        acquisition: &mut Acquisition<'_>,
        base: i64,
        last: i64,
        limits: &ShareLimits,
    ) -> bool {
        let last = last.min(self.next - 1);
        let (mut from, first_available) = (base.max(self.start), self.first_available());
        while acquisition.left > 0 && from <= last {
            let found = self
                .runs
                .touching(from, last)
                .find(|(_, run)| run.state == RunState::Available);
            let Some((first, run)) = found else { break };
            let (first, end) = (first.max(from), run.last.min(last));
            let careful = careful_group(run, limits);
            // An earlier record has become available during the read, so `next_isolated` has not announced this one.
            let is_unannounced = needs_isolation(run, limits) && first_available != Some(first);
            if is_unannounced || (careful.is_some() && !acquisition.taken.is_empty()) {
                return false;
            }
            let stop = match careful {
                Some(group) => first + group.min(acquisition.left).min(end - first + 1) - 1,
                None => acquisition.stop(first, end, acquisition.left),
            };
            let deliveries = run.deliveries.saturating_add(1);
            self.hand_out(acquisition, first, stop, deliveries);
            if careful.is_some() {
                return false;
            }
            from = stop + 1;
        }
        true
    }

    /// Acquires records that were never delivered.
    fn take_new(&mut self, acquisition: &mut Acquisition<'_>, base: i64, last: i64, rules: &Rules) {
        self.extend(base - 1, RunState::Done);
        // A small fetch would otherwise pass an aborted batch in many steps.
        for &(first, end) in acquisition.request.aborted {
            if first <= self.next {
                self.extend(end.min(last), RunState::Done);
            }
        }
        let room = rules.window - self.unfinished();
        let (first, count) = (self.next, acquisition.left.min(room));
        if first > last || count <= 0 {
            return;
        }
        let stop = acquisition.stop(first, last, count);
        self.extend(stop, RunState::Available);
        self.hand_out(acquisition, first, stop, 1);
    }

    fn hand_out(
        &mut self,
        acquisition: &mut Acquisition<'_>,
        first: i64,
        last: i64,
        deliveries: u16,
    ) {
        let cohort = u32::try_from(last - first + 1).unwrap_or(u32::MAX);
        self.change(first, last, |run| {
            run.state = RunState::Acquired(acquisition.lock.clone());
            run.deliveries = deliveries;
            run.cohort = cohort;
        });
        self.count_delivery(first, last, deliveries);
        acquisition.add(first, last, deliveries);
    }

    /// Finishes records of aborted transactions, and removes them from the acquired ranges.
    fn leave_out(&mut self, taken: Vec<Acquired>, aborted: &[(i64, i64)]) -> Vec<Acquired> {
        if aborted.is_empty() {
            return taken;
        }
        let mut kept = Vec::with_capacity(taken.len());
        for range in taken {
            let mut from = range.first;
            for &(first, last) in aborted {
                let (first, last) = (first.max(from), last.min(range.last));
                if first > last {
                    continue;
                }
                self.change(first, last, Run::finish);
                if from < first {
                    kept.push(Acquired {
                        first: from,
                        last: first - 1,
                        ..range
                    });
                }
                from = last + 1;
            }
            if from <= range.last {
                kept.push(Acquired {
                    first: from,
                    ..range
                });
            }
        }
        kept
    }
}

/// Splits ranges at batch boundaries as soon as they have `batch_size` records, so that a consumer can
/// acknowledge batch by batch.
fn cut_at_batches(taken: Vec<Acquired>, spans: &[Span], batch_size: i64) -> Vec<Acquired> {
    let size = batch_size.max(1);
    let mut cut = Vec::with_capacity(taken.len());
    for range in taken {
        let mut from = range.first;
        let at = spans.partition_point(|span| span.base_offset <= range.first);
        for span in &spans[at..] {
            if span.base_offset > range.last {
                break;
            }
            if span.base_offset - from >= size {
                cut.push(Acquired {
                    first: from,
                    last: span.base_offset - 1,
                    ..range
                });
                from = span.base_offset;
            }
        }
        cut.push(Acquired {
            first: from,
            ..range
        });
    }
    cut
}

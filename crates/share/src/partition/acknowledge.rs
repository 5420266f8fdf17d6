//! Acknowledgements of acquired records.
//!
//! All acknowledgements of one request for a partition take effect, or none of them. While their result is being
//! stored, the records are delivered to no member.

use dlog_coordination::Time;
use dlog_disk::planted::{Fault, is_planted};
use thiserror::Error;

use super::release::{after_release, given_up};
use super::rules::{Rules, ShareLimits};
use super::runs::{Outcome, Run, RunState};
use super::{SharePartition, StateWrite};
use crate::state::Cause;

/// The acknowledge type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeKind {
    /// There is no record at this offset.
    Gap,
    /// It was processed.
    Accept,
    /// It was not processed. It is delivered again, up to the limit.
    Release,
    /// It cannot be processed, and is not delivered again.
    Reject,
    /// Its processing takes longer, so the lock is renewed (KIP-1222).
    Renew,
}

impl AcknowledgeKind {
    /// The kind with this number on the wire.
    pub fn from_id(id: i8) -> Option<Self> {
        Some(match id {
            0 => Self::Gap,
            1 => Self::Accept,
            2 => Self::Release,
            3 => Self::Reject,
            4 => Self::Renew,
            _ => return None,
        })
    }
}

/// Acknowledgements of consecutive offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// One type for all offsets, or one for each.
    pub kinds: Vec<i8>,
}

/// Why acknowledgements are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum AcknowledgeError {
    /// The request contradicts itself, or has offsets that were never delivered.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// The member has no lock on the records (any more).
    #[error("{0}")]
    InvalidRecordState(&'static str),
}

const NOT_FOUND: &str =
    "Batch record not found. The request batch offsets are not found in the cache.";
const FIRST_PAST: &str =
    "Batch record not found. The first offset in request is past acquired records.";
const LAST_PAST: &str =
    "Batch record not found. The last offset in request is past acquired records.";
const NOT_ACQUIRED: &str =
    "The batch cannot be acknowledged. The batch is not in the acquired state.";
const UNDER_WAY: &str =
    "The record state is invalid. The acknowledgement of delivery could not be completed.";
const NOT_OWNER: &str = "Member is not the owner of batch record";
const NO_RENEWAL: &str = "Renewing acquisition locks is not enabled for the group.";

/// Checks a request as far as that is possible without the state of the partition. `may_renew` says that
/// the request announces renewals.
///
/// # Errors
/// [`AcknowledgeError::InvalidRequest`].
pub fn check_acknowledgements(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<(), AcknowledgeError> {
    let wrong = |why| Err(AcknowledgeError::InvalidRequest(why));
    let mut previous_last = -1;
    for batch in batches {
        if batch.first > batch.last {
            return wrong("The first offset of a batch is behind its last.");
        }
        if batch.first < previous_last {
            return wrong("The batches are not in the order of their offsets.");
        }
        let offsets = i128::from(batch.last) - i128::from(batch.first) + 1;
        let kinds = batch.kinds.len();
        if kinds == 0 || (kinds > 1 && kinds as i128 != offsets) {
            return wrong("A batch needs one acknowledge type, or one for each offset.");
        }
        for &kind in &batch.kinds {
            match AcknowledgeKind::from_id(kind) {
                None => return wrong("Unknown acknowledge type."),
                Some(AcknowledgeKind::Renew) if !may_renew => {
                    return wrong("Renew acknowledgements need a request that announces them.");
                }
                Some(_) => {}
            }
        }
        previous_last = batch.last;
    }
    Ok(())
}

/// Consecutive offsets with the same type.
#[derive(Debug, Clone, Copy)]
struct AcknowledgedRange {
    first: i64,
    last: i64,
    kind: AcknowledgeKind,
}

impl SharePartition {
    /// Handles the acknowledgements of `member`. Returns the write with its number, if there is a change to store. The records
    /// change their state when the caller reports its result to [`persisted`](Self::persisted).
    ///
    /// # Errors
    /// [`AcknowledgeError`], with nothing changed.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[AcknowledgementBatch],
        rules: &Rules,
        time: Time,
    ) -> Result<Option<(u64, StateWrite)>, AcknowledgeError> {
        let mut ranges = Vec::new();
        for batch in batches {
            self.check(member, batch, &rules.limits, &mut ranges)?;
        }
        // Two batches may share an offset, which would be acknowledged twice.
        if ranges.windows(2).any(|pair| pair[1].first <= pair[0].last) {
            return Err(AcknowledgeError::InvalidRecordState(NOT_ACQUIRED));
        }
        for range in &ranges {
            self.change(range.first, range.last, |run| {
                apply(range.kind, run, rules, time);
            });
        }
        Ok(self.begin_write(ranges.iter().map(|it| (it.first, it.last)).collect()))
    }

    /// Checks that the member has a lock on all offsets of a batch, and splits it by type.
    fn check(
        &self,
        member: &str,
        batch: &AcknowledgementBatch,
        limits: &ShareLimits,
        ranges: &mut Vec<AcknowledgedRange>,
    ) -> Result<(), AcknowledgeError> {
        use AcknowledgeError::{InvalidRecordState, InvalidRequest};
        if batch.last < self.start {
            // All are finished already.
            return Ok(());
        }
        if self.runs.is_empty() {
            return Err(InvalidRecordState(NOT_FOUND));
        }
        if batch.first >= self.next {
            return Err(InvalidRequest(FIRST_PAST));
        }
        if batch.last >= self.next {
            return Err(InvalidRequest(LAST_PAST));
        }
        let first = batch.first.max(self.start);
        for (_, run) in self.runs.touching(first, batch.last) {
            match &run.state {
                RunState::Acquired(lock) if *lock.member == *member => {}
                RunState::Acquired(_) if is_planted(Fault::ZombieAcknowledgement) => {}
                RunState::Acquired(_) => return Err(InvalidRecordState(NOT_OWNER)),
                RunState::Changing(_) => return Err(InvalidRecordState(UNDER_WAY)),
                _ => return Err(InvalidRecordState(NOT_ACQUIRED)),
            }
        }
        let known = ranges.len();
        take_apart(batch, first, ranges)?;
        let renews = |range: &AcknowledgedRange| range.kind == AcknowledgeKind::Renew;
        if !limits.may_renew && ranges[known..].iter().any(renews) {
            return Err(InvalidRecordState(NO_RENEWAL));
        }
        Ok(())
    }
}

fn apply(kind: AcknowledgeKind, run: &mut Run, rules: &Rules, time: Time) {
    let RunState::Acquired(lock) = &run.state else {
        return;
    };
    let mut lock = lock.clone();
    let outcome = match kind {
        AcknowledgeKind::Accept | AcknowledgeKind::Gap => Outcome::Done,
        AcknowledgeKind::Release => {
            run.is_suspect = false;
            after_release(run, rules, Some(time))
        }
        AcknowledgeKind::Reject => given_up(Cause::Rejected, rules),
        AcknowledgeKind::Renew => {
            lock.until_ms = time.monotonic_ms.saturating_add(rules.limits.lock_ms);
            run.state = RunState::Acquired(lock);
            return;
        }
    };
    run.state = RunState::changing(outcome, Some(lock));
}

/// Splits a batch by type, from offset `from` on.
fn take_apart(
    batch: &AcknowledgementBatch,
    from: i64,
    ranges: &mut Vec<AcknowledgedRange>,
) -> Result<(), AcknowledgeError> {
    let kind_of = |id: i8| {
        AcknowledgeKind::from_id(id).ok_or(AcknowledgeError::InvalidRequest(
            "Unknown acknowledge type.",
        ))
    };
    if let [kind] = batch.kinds.as_slice() {
        ranges.push(AcknowledgedRange {
            first: from,
            last: batch.last,
            kind: kind_of(*kind)?,
        });
        return Ok(());
    }
    let mut at = batch.first;
    for same in batch.kinds.chunk_by(|a, b| a == b) {
        let behind = at + same.len() as i64;
        if behind > from {
            ranges.push(AcknowledgedRange {
                first: at.max(from),
                last: behind - 1,
                kind: kind_of(same[0])?,
            });
        }
        at = behind;
    }
    Ok(())
}

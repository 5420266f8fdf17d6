//! Acquires records of a share-partition in whole batches: reads the next batches, and locks the available records in them.
//!
//! Records are not decoded: the headers of their batches have the offsets. Queues with order or delays are the exception;
//! `acquire_records` serves them.

use std::sync::Arc;

use dlog_share::{Acquire, AcquireMode, Acquired, Span};
use dlog_storage::{Log, SliceBytes};

use super::read::{ReadBatches, ReadLimits, read_error, span_of};
use super::workers::{Allowance, FetchLimit, Permission};
use super::{SharePart, ShareRefusal};
use crate::state::CoordinatorState;

/// Maximum number of consecutive reads that find only finished records, before other tasks get their turn.
const MAX_TRIES: usize = 32;

/// Distance from the end of the log, in records, beyond which its index may not be in memory.
const FAR_BEHIND: i64 = 50_000;

/// A member's request for records.
#[derive(Clone, Debug)]
pub struct RecordRequest {
    /// The member.
    pub member: Arc<str>,
    /// How the number of records is limited.
    pub mode: AcquireMode,
    /// Maximum number of records.
    pub max_records: i64,
    /// Number of records after which an acquired range is cut at the next batch.
    pub batch_size: i64,
    /// Maximum number of bytes to read, except that one batch is always read.
    pub max_bytes: usize,
    /// Whether records of open and aborted transactions are left out.
    pub committed_only: bool,
}

/// The records that a member has acquired.
#[derive(Clone, Debug)]
pub struct AcquiredRecords {
    /// The acquired ranges.
    pub acquired: Vec<Acquired>,
    /// The batches with these records. They may contain others as well.
    pub records: SliceBytes,
}

/// The result of an attempt to acquire records.
#[derive(Clone, Debug)]
pub enum AcquireResult {
    /// Records.
    Records(AcquiredRecords),
    /// Nothing that can be acquired now.
    Nothing,
    /// The state has changed meanwhile: try again.
    Again,
}

impl SharePart {
    /// Whether the next read may have to wait for a disk.
    pub fn is_far_behind(self: &Arc<Self>, state: &Arc<CoordinatorState>) -> bool {
        let next = self.step(state, |core, now| core.next_fetch_offset(&now.rules));
        let both = next.flatten().zip(self.partition().log().ok());
        both.is_some_and(|(next, log)| {
            let behind = log.high_watermark() - next;
            behind > FAR_BEHIND || (behind > 0 && !log.is_recent(next))
        })
    }

    /// Bytes that could be read now, up to `max_bytes`.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn readable_bytes(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        take: &RecordRequest,
    ) -> Result<usize, ShareRefusal> {
        let log = self.partition().log()?;
        // More bytes may depend on the end of these records.
        if self.step(state, |core, _| core.ready(0).next().is_some()) == Some(true) {
            return Ok(take.max_bytes);
        }
        let Some(from) = self.next_offset(state, log) else {
            return Ok(0);
        };
        match log.locate_range(from, take.max_bytes, limits_of(take).end) {
            Ok(slice) => Ok(slice.len()),
            Err(error) if error.is_offloaded() => Ok(take.max_bytes),
            Err(error) => Err(read_error(self.partition(), from, &error)),
        }
    }

    /// Acquires records.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn take(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        take: &RecordRequest,
    ) -> Result<AcquireResult, ShareRefusal> {
        let allowance = |permission| Allowance {
            permission,
            limit: FetchLimit::NONE,
        };
        match self.take_within(state, take, allowance(Permission::Isolated))? {
            AcquireResult::Nothing => {
                self.take_within(state, take, allowance(Permission::Ordinary))
            }
            result => Ok(result),
        }
    }

    /// Acquires records, as far as the member's allowance permits.
    pub fn take_within(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        take: &RecordRequest,
        allowance: Allowance,
    ) -> Result<AcquireResult, ShareRefusal> {
        let log = self.partition().log()?;
        let is_isolated = allowance.permission == Permission::Isolated;
        let take = &RecordRequest {
            max_records: take.max_records.min(allowance.limit.preferred),
            ..take.clone()
        };
        if let Some(picked) = self.pick(state, take, is_isolated)? {
            return Ok(AcquireResult::Records(picked));
        }
        for _ in 0..MAX_TRIES {
            let Some(from) = self.next_offset(state, log) else {
                return Ok(AcquireResult::Nothing);
            };
            let Some(read) = self.read(&state.remote, from, limits_of(take))? else {
                return Ok(AcquireResult::Nothing);
            };
            let spans: Vec<Span> = read.spans.iter().map(span_of).collect();
            let fits = |last: &Span| last.last_offset - from < allowance.limit.max;
            let mode = if spans.last().is_none_or(fits) {
                take.mode
            } else {
                AcquireMode::RecordLimit
            };
            let acquired = self.step(state, |core, now| {
                if core.next_isolated(&now.rules).is_some() != is_isolated {
                    return Vec::new();
                }
                let request = Acquire {
                    member: &take.member,
                    mode,
                    max_records: take.max_records,
                    batch_size: take.batch_size,
                    fetch_offset: from,
                    spans: &spans,
                    aborted: &read.aborted,
                };
                core.acquire(request, &now.rules, now.time.monotonic_ms)
            });
            let Some(acquired) = acquired else {
                return Ok(AcquireResult::Again);
            };
            if !acquired.is_empty() {
                let records = records_of(&read, &acquired);
                return Ok(AcquireResult::Records(AcquiredRecords {
                    acquired,
                    records,
                }));
            }
            if self.next_offset(state, log) == Some(from) {
                return Ok(AcquireResult::Nothing);
            }
        }
        Ok(AcquireResult::Again)
    }

    /// The offset to read from; `None` when no record may be acquired now.
    fn next_offset(self: &Arc<Self>, state: &Arc<CoordinatorState>, log: &Log) -> Option<i64> {
        let log_start = log.log_start_offset();
        let next = self.step(state, |core, now| {
            core.raise_start(log_start);
            core.next_fetch_offset(&now.rules)
        });
        next.flatten()
    }
}

fn limits_of(take: &RecordRequest) -> ReadLimits {
    ReadLimits::new(take.max_records, take.max_bytes, take.committed_only)
}

/// The part of the read bytes that holds the acquired records.
fn records_of(read: &ReadBatches, acquired: &[Acquired]) -> SliceBytes {
    let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else {
        return SliceBytes::Empty;
    };
    let begins = read
        .spans
        .partition_point(|span| span.header.last_offset() < first.first);
    let ends = read
        .spans
        .partition_point(|span| span.header.base_offset <= last.last);
    match (read.spans.get(begins), read.spans[..ends].last()) {
        (Some(begin), Some(end)) if end.end() > begin.position => {
            read.slice.part(begin.position, end.end() - begin.position)
        }
        _ => SliceBytes::Empty,
    }
}

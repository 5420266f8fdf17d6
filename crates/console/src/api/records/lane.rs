//! The reading of one partition during one request: the next fetch, and the matches that wait for their turn.

use std::collections::{BTreeMap, VecDeque};

use dlog_client::{FetchAt, Fetched};
use dlog_schemas::Budget;
use dlog_storage::record::{Batch, Fault, RecordError, RecordReader};
use serde::{Deserialize, Serialize};

use super::MAX_BATCH_BYTES;
use super::cursor::Range;
use super::decoding::{Decoder, Lazy};
use super::filter::Matcher;
use super::shown::{Record, Uncommitted};
use crate::api::wire::Long;

/// Size limit of the fetch of a partition. A single batch may be larger.
pub(super) const MAX_FETCH_BYTES: usize = 4 << 20;

/// Writing a byte of JSON takes about as long as searching this many bytes.
const DECODING_COST: usize = 2;

/// The window of a fetch backwards grows at most by this factor at a time.
const MAX_GROWTH: i64 = 8;

/// The order of the records. Partitions are merged by timestamp, but the likely partitions of a key come before the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum Order {
    #[default]
    Newest,
    Oldest,
    /// New records as they arrive. The query never ends.
    Live,
}

/// Offsets that a query could not read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Gap {
    pub(super) partition: i32,
    pub(super) reason: GapReason,
    /// The first offset; null with `unavailable`.
    pub(super) from: Option<Long>,
    /// The offset after the last one; null with `unavailable`.
    pub(super) to: Option<Long>,
    pub(super) message: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) enum GapReason {
    /// The records were deleted during the query.
    Deleted,
    /// A batch has more than 32 MiB after unpacking.
    TooLarge,
    /// A batch cannot be decoded.
    Unreadable,
    /// Records between these offsets name a schema and were not decoded. A search has seen only their bytes.
    Undecoded,
    /// The records follow a transaction that is still open.
    OpenTransaction,
    /// The partition cannot be read now. The cursor still has it.
    Unavailable,
}

impl Gap {
    pub(super) fn of(partition: i32, reason: GapReason, from: i64, to: i64) -> Self {
        Self {
            partition,
            reason,
            from: Some(Long(from)),
            to: Some(Long(to)),
            message: None,
        }
    }

    /// An answer has one such gap for each partition, with the first reason.
    fn note_undecoded(gaps: &mut Vec<Self>, partition: i32, offset: i64, reason: String) {
        match gaps
            .iter_mut()
            .rfind(|it| it.partition == partition && it.reason == GapReason::Undecoded)
        {
            Some(gap) => {
                gap.from = gap.from.map(|it| Long(it.0.min(offset)));
                gap.to = gap.to.map(|it| Long(it.0.max(offset + 1)));
            }
            None => gaps.push(Self {
                message: Some(reason),
                ..Self::of(partition, GapReason::Undecoded, offset, offset + 1)
            }),
        }
    }

    pub(super) fn unavailable(partition: i32, message: String) -> Self {
        Self {
            partition,
            reason: GapReason::Unavailable,
            from: None,
            to: None,
            message: Some(message),
        }
    }
}

/// The answer to the fetch of a partition.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    /// Whole batches, without those of aborted transactions if the query leaves them out.
    pub(super) batches: Vec<Batch>,
    /// The offset after all fetched batches. The fetch offset if there were none.
    pub(super) next: i64,
    /// The offset up to which the query can read now.
    pub(super) end: i64,
    pub(super) high_watermark: i64,
    /// The batches that readers of committed records do not get, by their first offset.
    pub(super) uncommitted: BTreeMap<i64, Uncommitted>,
}

impl Piece {
    /// The first offsets of the batches with records of transactions.
    pub(super) fn transactional(&self) -> impl Iterator<Item = i64> {
        let headers = self.batches.iter().map(Batch::header);
        let of_transactions = headers.filter(|it| it.is_transactional() && !it.is_control());
        of_transactions.map(|it| it.base_offset)
    }

    /// Compares the batches with the answer to the same fetch for committed records. That answer may end earlier, because offloaded
    /// records come in blocks. The piece then ends there, too.
    pub(super) fn compare(&mut self, committed: &Fetched) {
        if committed.has_moved() && committed.next_offset() < committed.end.min(self.next) {
            self.next = committed.next_offset();
            self.batches
                .retain(|it| it.header().base_offset < self.next);
        }
        let state = |offset: i64| {
            // An answer without batches ends at its fetch offset, which may lie inside an open batch.
            if !committed.has_moved() || offset >= committed.next_offset() {
                return Some(Uncommitted::Undecided);
            }
            let found = committed
                .batches
                .binary_search_by_key(&offset, |it| it.header().base_offset);
            found.is_err().then_some(Uncommitted::Aborted)
        };
        let states = self.transactional().filter_map(|at| Some((at, state(at)?)));
        self.uncommitted = states.collect();
    }
}

/// The response to a search for a key in a partition.
#[derive(Clone, Debug)]
pub(super) struct KeyMatches {
    /// Has a batch for each record of the key, in the order of the query.
    pub(super) piece: Piece,
    /// The offsets that the leader has not searched.
    pub(super) rest: std::ops::Range<i64>,
    pub(super) log_start: i64,
    /// The timestamp at which the leader has stopped scanning.
    pub(super) reached_ms: Option<i64>,
    /// The bytes that the leader has read.
    pub(super) read_bytes: usize,
}

/// The state that the lanes of one round share while they take their pieces.
pub(super) struct Round<'a> {
    pub(super) matcher: &'a Matcher,
    pub(super) decoder: &'a mut Decoder,
    /// Limit of the matches of a lane.
    pub(super) max_matches: usize,
    /// Bytes that may still be unpacked. The batch that exceeds them is the last.
    pub(super) room_bytes: usize,
    /// Whether an earlier fetch of the round has returned a batch. Otherwise an empty piece is no result of the size limits.
    pub(super) has_batches: bool,
    pub(super) gaps: &'a mut Vec<Gap>,
}

#[derive(Debug)]
pub(super) struct Lane {
    /// The offsets that were not scanned yet.
    pub(super) range: Range,
    /// Scanned matches, in the order of their delivery.
    pub(super) matches: VecDeque<Record>,
    /// Whether this request fetches no more from it.
    pub(super) is_paused: bool,
    /// The least size limit of its next fetch. It grows while batches do not fit.
    least_bytes: usize,
    order: Order,
}

impl Lane {
    pub(super) fn new(range: Range, order: Order) -> Self {
        Self {
            range,
            matches: VecDeque::new(),
            is_paused: false,
            least_bytes: 0,
            order,
        }
    }

    /// Whether it needs a fetch before it can deliver.
    pub(super) fn is_hungry(&self) -> bool {
        self.matches.is_empty()
            && !self.is_paused
            && (self.order == Order::Live || self.range.len() > 0)
    }

    pub(super) fn next_fetch(&self, share_bytes: usize) -> FetchAt {
        let Range {
            partition,
            from,
            to,
            window,
            ..
        } = self.range;
        FetchAt {
            partition,
            offset: match self.order {
                Order::Newest => to.saturating_sub(window).max(from),
                Order::Oldest | Order::Live => from,
            },
            max_bytes: share_bytes.max(self.least_bytes).min(MAX_FETCH_BYTES) as i32,
        }
    }

    /// The offsets that were not delivered yet: those that were not scanned, and those from the first waiting match on.
    pub(super) fn rest(&self) -> Range {
        let Some(first) = self.matches.front() else {
            return self.range;
        };
        let range = Range {
            reached_ms: Some(first.timestamp_ms.0),
            ..self.range
        };
        match self.order {
            Order::Newest => Range {
                to: first.offset.0 + 1,
                ..range
            },
            Order::Oldest | Order::Live => Range {
                from: first.offset.0,
                ..range
            },
        }
    }

    /// Limits the range to the offsets that the log has, after a fetch was out of range.
    pub(super) fn fit(&mut self, start: i64, end: i64, gaps: &mut Vec<Gap>) {
        let Range {
            partition,
            from,
            to,
            ..
        } = self.range;
        if from < start {
            let lost_to = if self.order == Order::Live {
                start
            } else {
                start.min(to)
            };
            gaps.push(Gap::of(partition, GapReason::Deleted, from, lost_to));
            (self.range.from, self.range.to) = (start, to.max(start));
        } else if end < to {
            // An unclean election has truncated the log.
            gaps.push(Gap::of(partition, GapReason::Deleted, end.max(from), to));
            (self.range.from, self.range.to) = (from.min(end), end);
        } else {
            self.is_paused = true;
        }
    }

    /// Takes the answer to a fetch.
    pub(super) fn take(&mut self, asked: FetchAt, piece: &Piece, round: &mut Round<'_>) {
        self.follow_end(piece, round.gaps);
        if piece.next > asked.offset {
            return match self.order {
                Order::Newest => self.take_backward(asked, piece, round),
                Order::Oldest | Order::Live => self.take_forward(piece, round),
            };
        }
        if self.range.len() == 0 || piece.end < self.range.to {
            // A live tail has all records, or a new leader does not know its high watermark yet.
            self.is_paused = self.order == Order::Live || self.range.len() > 0;
        } else if round.has_batches {
            self.least_bytes = asked.max_bytes as usize * 4;
        } else if self.order == Order::Newest {
            // Compaction has removed the last records.
            self.range.to = asked.offset.min(self.range.to);
            self.range.window = self.range.window.saturating_mul(MAX_GROWTH);
        } else {
            self.range.from = self.range.to;
        }
    }

    /// Takes the response to a search of its whole range.
    pub(super) fn take_matches(&mut self, found: &KeyMatches, round: &mut Round<'_>) {
        self.follow_end(&found.piece, round.gaps);
        for batch in &found.piece.batches {
            if !self.has_room(round) || !self.scan(batch, &found.piece, round) {
                return;
            }
            match self.order {
                Order::Newest => self.range.to = batch.header().base_offset,
                Order::Oldest | Order::Live => self.range.from = batch.header().next_offset(),
            }
        }
        if found.piece.batches.is_empty() {
            self.range.reached_ms = found.reached_ms.or(self.range.reached_ms);
        }
        if self.range.from < found.log_start && self.range.len() > 0 {
            self.fit(found.log_start, i64::MAX, round.gaps);
        }
        let Range { from, to, .. } = self.range;
        match self.order {
            Order::Newest if found.rest.is_empty() => self.range.to = from,
            Order::Newest => self.range.to = found.rest.end.min(to).max(from),
            Order::Oldest | Order::Live if found.rest.is_empty() => self.range.from = to,
            Order::Oldest | Order::Live => self.range.from = found.rest.start.max(from).min(to),
        }
    }

    fn follow_end(&mut self, piece: &Piece, gaps: &mut Vec<Gap>) {
        let Range {
            partition,
            from,
            to,
            ..
        } = self.range;
        if self.order == Order::Live {
            self.range.to = piece.end.max(from);
            if piece.end < piece.high_watermark {
                gaps.push(Gap::of(
                    partition,
                    GapReason::OpenTransaction,
                    piece.end,
                    piece.high_watermark,
                ));
            }
        } else if piece.end < to && to <= piece.high_watermark {
            self.range.to = piece.end.max(from);
            gaps.push(Gap::of(
                partition,
                GapReason::OpenTransaction,
                self.range.to,
                to,
            ));
        }
    }

    fn take_forward(&mut self, piece: &Piece, round: &mut Round<'_>) {
        for batch in &piece.batches {
            if batch.header().base_offset >= self.range.to {
                break;
            }
            if !self.has_room(round) || !self.scan(batch, piece, round) {
                return;
            }
            self.range.from = batch.header().next_offset().min(self.range.to);
        }
        self.range.from = piece.next.min(self.range.to);
        self.is_paused = self.order == Order::Live && self.range.len() == 0;
    }

    fn take_backward(&mut self, asked: FetchAt, piece: &Piece, round: &mut Round<'_>) {
        let (start, to) = (asked.offset, self.range.to);
        if piece.next < to {
            // The newest records of the window did not fit. The next fetch begins later.
            let fitting = (piece.next - start) / 4 * 3;
            self.range.window = fitting.clamp(1, to - piece.next);
            self.least_bytes = asked.max_bytes as usize * 2;
            return;
        }
        let inside = || {
            piece
                .batches
                .iter()
                .filter(|it| it.header().base_offset < to)
        };
        let bytes: usize = inside().map(|it| it.bytes().len()).sum();
        let fitting = (to - start) as f64 * f64::from(asked.max_bytes) * 0.75 / bytes.max(1) as f64;
        self.range.window = (fitting as i64).clamp(1, self.range.window.saturating_mul(MAX_GROWTH));
        for batch in inside().rev() {
            if !self.has_room(round) || !self.scan(batch, piece, round) {
                return;
            }
            self.range.to = batch.header().base_offset.max(self.range.from);
        }
        self.range.to = self.range.to.min(start).max(self.range.from);
    }

    fn has_room(&self, round: &Round<'_>) -> bool {
        round.room_bytes > 0 && self.matches.len() < round.max_matches
    }

    /// Adds the matches of a batch. Returns `false` if they did not all fit; the range then ends at the last one that did.
    fn scan(&mut self, batch: &Batch, piece: &Piece, round: &mut Round<'_>) -> bool {
        let header = batch.header();
        if header.is_control() {
            return true;
        }
        let scanned = batch.reader(MAX_BATCH_BYTES).and_then(|mut reader| {
            let bytes = reader.validate()?;
            let mut budgets = [(); 2].map(|()| Budget::for_batch(bytes));
            let uncommitted = piece.uncommitted.get(&header.base_offset).copied();
            let kept = self.keep(&mut reader, uncommitted, round, &mut budgets);
            let work = (bytes + budgets[0].spent() * DECODING_COST) * round.matcher.passes()
                + budgets[1].spent();
            round.room_bytes = round.room_bytes.saturating_sub(work);
            kept
        });
        scanned.unwrap_or_else(|error| {
            let reason = match error.fault() {
                Fault::TooLarge => GapReason::TooLarge,
                _ => GapReason::Unreadable,
            };
            // The attempt may have unpacked as much as the limit.
            round.room_bytes = round.room_bytes.saturating_sub(MAX_BATCH_BYTES);
            round.gaps.push(Gap {
                message: Some(error.to_string()),
                ..Gap::of(
                    self.range.partition,
                    reason,
                    header.base_offset,
                    header.next_offset(),
                )
            });
            true
        })
    }

    fn keep(
        &mut self,
        reader: &mut RecordReader<'_>,
        uncommitted: Option<Uncommitted>,
        round: &mut Round<'_>,
        [for_matching, for_showing]: &mut [Budget; 2],
    ) -> Result<bool, RecordError> {
        let (room, is_backward) = (
            round.max_matches - self.matches.len(),
            self.order == Order::Newest,
        );
        let (mut kept, mut is_all, mut reached_ms) = (VecDeque::new(), true, None);
        reader.skip_before(self.range.from)?;
        while let Some(record) = reader.next_record()?.filter(|it| it.offset < self.range.to) {
            if reached_ms.is_none() || !is_backward {
                reached_ms = Some(record.timestamp_ms);
            }
            let mut lazy = Lazy::new(&record, round.decoder, for_matching);
            if !round.matcher.matches(&mut lazy) {
                if let Some(reason) = lazy.into_failure() {
                    Gap::note_undecoded(round.gaps, self.range.partition, record.offset, reason);
                }
                continue;
            }
            if kept.len() == room {
                is_all = false;
                if !is_backward {
                    break;
                }
                kept.pop_front();
            }
            kept.push_back((record.offset, record.timestamp_ms));
        }
        self.range.reached_ms = reached_ms.or(self.range.reached_ms);
        let last = if is_backward {
            kept.front()
        } else {
            kept.back()
        };
        if let Some(&(offset, timestamp_ms)) = last.filter(|_| !is_all) {
            self.range.reached_ms = Some(timestamp_ms);
            if is_backward {
                self.range.to = offset;
            } else {
                self.range.from = offset + 1;
            }
        }
        let mut shown = Vec::with_capacity(kept.len());
        reader.rewind();
        for (offset, _) in kept {
            reader.skip_before(offset)?;
            if let Some(record) = reader.next_record()? {
                let mut lazy = Lazy::new(&record, round.decoder, for_showing);
                shown.push(Record::new(self.range.partition, &mut lazy, uncommitted));
            }
        }
        if is_backward {
            shown.reverse();
        }
        self.matches.extend(shown);
        Ok(is_all)
    }
}

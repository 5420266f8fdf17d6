//! The state of one producer, in few bytes, because a log may have hundreds of thousands.
//!
//! Most producers have sent one batch, or have ended their last transaction, and are idle since. They take
//! 40 bytes. Only a producer with several batches in its current epoch has a box with the older ones.
//!
//! Invariants: at most [`WINDOW`] batches, newest last, with ascending offsets; older batches exist only
//! beside a newest one.

use super::WINDOW;
use crate::record::{BatchHeader, add_to_sequence};

/// A batch that a retry may repeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentBatch {
    pub(crate) last_sequence: i32,
    /// Difference between the offsets (and sequence numbers) of the first and the last record.
    pub(crate) offset_delta: i32,
    pub(crate) last_offset: i64,
    pub(crate) timestamp_ms: i64,
}

impl SentBatch {
    pub(crate) fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            offset_delta: header.last_offset_delta,
            last_offset: header.last_offset(),
            timestamp_ms: header.max_timestamp,
        }
    }

    /// Sequence number of the first record. Sequence numbers wrap from `i32::MAX` to 0.
    pub(crate) fn first_sequence(&self) -> i32 {
        add_to_sequence(self.last_sequence, self.offset_delta.saturating_neg())
    }

    pub(crate) fn base_offset(&self) -> i64 {
        self.last_offset
            .saturating_sub(i64::from(self.offset_delta))
    }

    fn is_repeated_by(&self, header: &BatchHeader) -> bool {
        self.first_sequence() == header.base_sequence
            && self.last_sequence == header.last_sequence()
    }
}

/// The batches before the newest one, oldest first.
#[derive(Clone, Debug, Default)]
struct Older {
    count: u8,
    batches: [SentBatch; WINDOW - 1],
    /// All sequence numbers from this one on were seen, also those of batches that are forgotten by now.
    seen_from: i32,
}

/// A state that was read from a snapshot knows nothing of what was seen before it, and is the same otherwise.
impl PartialEq for Older {
    fn eq(&self, other: &Self) -> bool {
        (self.count, self.batches) == (other.count, other.batches)
    }
}

impl Eq for Older {}

/// How far a sequence number is behind another one; huge when it is ahead.
fn distance(from: i32, to: i32) -> u32 {
    to.wrapping_sub(from) as u32 & i32::MAX as u32
}

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProducerState {
    /// Last offset of the newest batch, or of the last end marker if there is no batch.
    last_offset: i64,
    /// Timestamp of the newest batch or of a later marker, Unix ms.
    last_timestamp_ms: i64,
    older: Option<Box<Older>>,
    /// Last sequence number in this epoch, -1 when none is known.
    last_sequence: i32,
    offset_delta: i32,
    coordinator_epoch: i32,
    epoch: i16,
    /// Number of checks for idle producers since the last write.
    idle_checks: u8,
}

impl ProducerState {
    pub(crate) fn new(epoch: i16) -> Self {
        Self {
            last_offset: -1,
            last_timestamp_ms: -1,
            older: None,
            last_sequence: -1,
            offset_delta: 0,
            coordinator_epoch: -1,
            epoch,
            idle_checks: 0,
        }
    }

    pub(super) fn idle_checks(&self) -> u8 {
        self.idle_checks
    }

    pub(super) fn count_idle_check(&mut self) {
        self.idle_checks = self.idle_checks.saturating_add(1);
    }

    pub(super) fn reset_idle_checks(&mut self) {
        self.idle_checks = 0;
    }

    pub(crate) fn epoch(&self) -> i16 {
        self.epoch
    }

    /// Epoch of the coordinator that wrote the last end marker, -1 when none did.
    pub(crate) fn coordinator_epoch(&self) -> i32 {
        self.coordinator_epoch
    }

    /// Last sequence number in this epoch, -1 when none is known.
    pub(crate) fn last_sequence(&self) -> i32 {
        self.last_sequence
    }

    pub(crate) fn last_timestamp_ms(&self) -> i64 {
        self.last_timestamp_ms
    }

    /// The producer's last known offset. Eviction removes producers in this order.
    pub(crate) fn last_offset(&self) -> i64 {
        self.last_offset
    }

    pub(crate) fn newest(&self) -> Option<SentBatch> {
        (self.last_sequence >= 0).then_some(SentBatch {
            last_sequence: self.last_sequence,
            offset_delta: self.offset_delta,
            last_offset: self.last_offset,
            timestamp_ms: self.last_timestamp_ms,
        })
    }

    /// The batches before the newest one, oldest first.
    pub(crate) fn older(&self) -> &[SentBatch] {
        match &self.older {
            Some(older) => &older.batches[..usize::from(older.count)],
            None => &[],
        }
    }

    /// The batch that a retry repeats.
    pub(crate) fn find(&self, header: &BatchHeader) -> Option<SentBatch> {
        let newest = self.newest()?;
        if newest.is_repeated_by(header) {
            return Some(newest);
        }
        let mut older = self.older().iter();
        older.find(|sent| sent.is_repeated_by(header)).copied()
    }

    /// The remembered batch that contains a sequence number.
    pub(crate) fn containing(&self, sequence: i32) -> Option<SentBatch> {
        let mut batches = self.older().iter().copied().chain(self.newest());
        batches
            .find(|sent| distance(sequence, sent.last_sequence) <= sent.offset_delta.unsigned_abs())
    }

    /// Keeps [`Self::find_forgotten`] from recognising batches before the open transaction. Call it after each of its batches.
    pub(crate) fn forget_before(&mut self, transaction_start: i64) {
        if let Some(older) = &mut self.older
            && older.batches[0].base_offset() <= transaction_start
        {
            older.seen_from = older.batches[0].first_sequence();
        }
    }

    /// Whether a batch was surely appended, and so long ago that its offsets are forgotten. Returns an offset behind it.
    pub(crate) fn find_forgotten(&self, header: &BatchHeader) -> Option<i64> {
        /// Because sequence numbers wrap around, a batch that is further behind than this may be ahead instead.
        const FAR: u32 = 1 << 30;
        let older = self.older.as_ref()?;
        let oldest = older.batches.first()?;
        let behind = distance(header.last_sequence(), oldest.first_sequence());
        let since = distance(older.seen_from, header.base_sequence);
        let is_behind = (1..FAR).contains(&behind) && since < FAR;
        is_behind.then(|| oldest.base_offset())
    }

    /// Sets the epoch if it is higher, and then forgets the batches of the old one.
    pub(crate) fn raise_epoch(&mut self, epoch: i16) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.last_sequence = -1;
            self.offset_delta = 0;
            self.older = None;
        }
    }

    /// Notes the newest batch.
    pub(crate) fn push(&mut self, batch: SentBatch) {
        if let Some(before) = self.newest() {
            self.push_older(before);
        }
        self.last_offset = batch.last_offset;
        self.last_timestamp_ms = batch.timestamp_ms;
        self.last_sequence = batch.last_sequence;
        self.offset_delta = batch.offset_delta;
    }

    /// Adds a batch to the older ones, and drops the oldest if there are too many.
    pub(crate) fn push_older(&mut self, batch: SentBatch) {
        let older = self.older.get_or_insert_with(|| {
            let seen_from = batch.first_sequence();
            Box::new(Older {
                seen_from,
                ..Older::default()
            })
        });
        if usize::from(older.count) == older.batches.len() {
            older.batches.rotate_left(1);
            older.count -= 1;
        }
        older.batches[usize::from(older.count)] = batch;
        older.count += 1;
    }

    /// Notes a batch without sequence numbers, for which no retry can be recognised.
    pub(crate) fn note_unsequenced(&mut self, last_offset: i64, timestamp_ms: i64) {
        if self.last_sequence < 0 {
            self.last_offset = last_offset;
        }
        self.last_timestamp_ms = timestamp_ms;
    }

    /// Notes an end marker under the current epoch.
    pub(crate) fn note_marker(&mut self, offset: i64, timestamp_ms: i64, coordinator_epoch: i32) {
        if self.last_sequence < 0 {
            self.last_offset = offset;
        }
        self.last_timestamp_ms = timestamp_ms;
        self.coordinator_epoch = self.coordinator_epoch.max(coordinator_epoch);
    }

    /// Sets the values that a snapshot has besides the batches.
    pub(super) fn restore(&mut self, last_timestamp_ms: i64, coordinator_epoch: i32) {
        self.last_timestamp_ms = last_timestamp_ms;
        self.coordinator_epoch = coordinator_epoch;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_producer_is_small() {
        assert_eq!(size_of::<ProducerState>(), 40);
        assert!(size_of::<Older>() <= 104);
    }

    #[test]
    fn the_window_keeps_the_newest_five() {
        let mut state = ProducerState::new(0);
        for i in 0..9 {
            state.push(SentBatch {
                last_sequence: i,
                last_offset: i64::from(i) * 10,
                ..SentBatch::default()
            });
        }
        let sequences: Vec<_> = state
            .older()
            .iter()
            .map(|sent| sent.last_sequence)
            .collect();
        assert_eq!(sequences, [4, 5, 6, 7]);
        assert_eq!(state.last_sequence(), 8);
        state.raise_epoch(1);
        assert_eq!((state.newest(), state.older().len()), (None, 0));
    }
}

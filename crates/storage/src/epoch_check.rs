//! Finds a flipped bit in the leader epoch of a batch that recovery scans.
//!
//! No checksum covers that field, and the stored epochs end at the recovery point. But the epochs of a replica never fall, and never
//! exceed the epoch of its partition.

use std::io::IoSlice;
use std::path::Path;

use crate::disk::{Disk, OpenMode};
use crate::error::{IoContext, Result};
use crate::planted::{Fault, is_planted};
use crate::segment::log_file_name;
use crate::walk::Frame;

/// Position of the leader epoch in a batch, after the base offset and the length.
const EPOCH_POSITION: u64 = 12;

/// The leader epoch of one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochField {
    /// Base offset of the segment.
    segment: i64,
    /// Position of the field in the segment.
    position: u64,
    epoch: i32,
}

impl EpochField {
    /// Overwrites the field in the log in `dir`, durably.
    pub(crate) fn write(self, disk: &dyn Disk, dir: &Path) -> Result<()> {
        let (path, bytes) = (
            dir.join(log_file_name(self.segment)),
            self.epoch.to_be_bytes(),
        );
        tracing::warn!(event = "log_rebuilt", path = %path.display(), position = self.position, "correcting the damaged leader epoch of a batch");
        let file = disk
            .open(&path, OpenMode::ReadWrite)
            .context("open", &path)?;
        file.write_all_at(&mut [IoSlice::new(&bytes)], self.position)
            .context("write", &path)?;
        file.sync_data().context("sync", &path)
    }
}

/// Compares the epoch of each batch with those of its neighbours.
pub(crate) struct EpochCheck {
    before_last: Option<i32>,
    last: Option<EpochField>,
    correction: Option<EpochField>,
}

impl EpochCheck {
    /// `stored` is the epoch at the recovery point.
    pub(crate) fn new(stored: Option<i32>) -> Self {
        Self {
            before_last: stored,
            last: None,
            correction: None,
        }
    }

    /// Adds the next batch.
    pub(crate) fn add(&mut self, segment: i64, frame: &Frame) {
        if let Some(header) = &frame.batch {
            let (position, epoch) = (
                frame.position + EPOCH_POSITION,
                header.partition_leader_epoch,
            );
            self.check_last(epoch);
            self.last = Some(EpochField {
                segment,
                position,
                epoch,
            });
        }
    }

    /// The first damaged field, with its correct value. `max_epoch` is the current epoch of the partition.
    pub(crate) fn finish(mut self, max_epoch: i32) -> Option<EpochField> {
        self.check_last(max_epoch);
        self.correction
    }

    fn check_last(&mut self, next: i32) {
        let Some(last) = self.last else { return };
        let previous = self.before_last.replace(last.epoch).unwrap_or(0);
        if self.correction.is_none() && !is_planted(Fault::UncheckedEpochs) {
            self.correction =
                corrected(previous, last.epoch, next).map(|epoch| EpochField { epoch, ..last });
        }
    }
}

/// If `epoch` is out of order, the value that restores the order by changing one bit.
fn corrected(previous: i32, epoch: i32, next: i32) -> Option<i32> {
    if (previous..=next).contains(&epoch) {
        return None;
    }
    let flipped = (0..i32::BITS).map(|bit| epoch ^ (1 << bit));
    let ordered = flipped.filter(|it| (previous..=next).contains(it));
    // Most epochs have more than one batch.
    ordered.max_by_key(|it| (*it == next, *it == previous))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_batch_with_the_flipped_bit_is_corrected() {
        for bit in 0..i32::BITS {
            let damaged = 5 ^ (1 << bit);
            assert_eq!(corrected(5, 5, damaged), None);
            assert_eq!(corrected(5, damaged, 5), Some(5));
        }
        assert_eq!(corrected(2, 6, 9), None);
        assert_eq!(corrected(-1, -1, 0), None);
    }
}

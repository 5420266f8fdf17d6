//! The start offset of each leader epoch (KIP-101), in Kafka's file `leader-epoch-checkpoint`: a line `0`
//! for the version, the number of entries, then lines `epoch start-offset`. A last line `crc` contains the CRC32C of all
//! other lines. Releases up to 0.3.0 neither write nor read that line.
//!
//! Pure apart from reading and writing that file. Invariant: epochs and start offsets both ascend.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, read_file, replace_file_named};
use crate::error::{IoContext, Result};
use crate::record::crc32c;

const FILE_NAME: &str = "leader-epoch-checkpoint";

/// One epoch and the first offset that its leader wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// Leader epoch.
    pub epoch: i32,
    /// First offset of that epoch.
    pub start_offset: i64,
}

/// The epochs of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeaderEpochs {
    starts: Vec<EpochStart>,
}

impl LeaderEpochs {
    /// Notes that a batch of `epoch` begins at `offset`; true when the epoch is new.
    pub(crate) fn note(&mut self, epoch: i32, offset: i64) -> bool {
        if epoch < 0 || self.starts.last().is_some_and(|last| last.epoch >= epoch) {
            return false;
        }
        // An epoch that began at the same offset has no records.
        self.starts.retain(|start| start.start_offset < offset);
        self.starts.push(EpochStart {
            epoch,
            start_offset: offset,
        });
        true
    }

    pub(crate) fn latest(&self) -> Option<EpochStart> {
        self.starts.last().copied()
    }

    /// The start offsets of all epochs after epoch 0. That includes the first epoch of this log, because another replica may still
    /// have uncommitted records of an earlier one.
    pub(crate) fn later_starts(&self) -> HashSet<i64> {
        let later = self.starts.iter().filter(|start| start.epoch > 0);
        later.map(|start| start.start_offset).collect()
    }

    /// Each epoch with its first offset.
    pub(crate) fn all(&self) -> impl Iterator<Item = (i32, i64)> {
        self.starts
            .iter()
            .map(|start| (start.epoch, start.start_offset))
    }

    /// First offset of an epoch.
    pub(crate) fn start_of(&self, epoch: i32) -> Option<i64> {
        let found = self.starts.iter().rfind(|start| start.epoch == epoch);
        found.map(|start| start.start_offset)
    }

    /// Epoch of the record at `offset`.
    pub(crate) fn epoch_at(&self, offset: i64) -> Option<i32> {
        let after = self
            .starts
            .partition_point(|start| start.start_offset <= offset);
        after.checked_sub(1).map(|i| self.starts[i].epoch)
    }

    /// The largest epoch at or below `epoch`, with its end offset (KIP-101, KIP-279). An epoch older than
    /// all known ones ends where the first of them starts. `None` for an epoch newer than all known ones:
    /// this log has no records of it yet.
    pub(crate) fn end_offset(&self, epoch: i32, log_end: i64) -> Option<(i32, i64)> {
        if epoch < 0 {
            return None;
        }
        let after = self.starts.partition_point(|start| start.epoch <= epoch);
        let found = after.checked_sub(1).map(|at| self.starts[at].epoch);
        match self.starts.get(after) {
            Some(next) => Some((found.unwrap_or(epoch), next.start_offset)),
            None if found == Some(epoch) => Some((epoch, log_end)),
            None => None,
        }
    }

    /// Forgets epochs that begin at or after `offset`; true when there were some.
    pub(crate) fn truncate_from_end(&mut self, offset: i64) -> bool {
        let before = self.starts.len();
        self.starts.retain(|start| start.start_offset < offset);
        self.starts.len() < before
    }

    /// Forgets epochs that ended before `offset`. The epoch of `offset` starts there from now on.
    pub(crate) fn truncate_from_start(&mut self, offset: i64) {
        let ended = self
            .starts
            .partition_point(|start| start.start_offset <= offset);
        if let Some(kept) = ended.checked_sub(1) {
            self.starts.drain(..kept);
            self.starts[0].start_offset = offset;
        }
    }

    /// Reads the file; `None` when it is missing or damaged.
    pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>> {
        let path = path(dir);
        match read_file(disk, &path, 64 << 20) {
            Ok(bytes) => Ok(Self::decode(&bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) if error.kind() == std::io::ErrorKind::FileTooLarge => Ok(None),
            Err(error) => Err(error).context("read", &path),
        }
    }

    pub(crate) fn store(&self, disk: &dyn Disk, dir: &Path) -> Result<()> {
        replace_file_named(disk, &path(dir), self.encode().as_bytes())
    }

    fn encode(&self) -> String {
        let lines: String = self
            .starts
            .iter()
            .map(|s| format!("{} {}\n", s.epoch, s.start_offset))
            .collect();
        let text = format!("0\n{}\n{lines}", self.starts.len());
        format!("{text}crc {:08x}\n", crc32c(text.as_bytes()))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.lines();
        if lines.next()? != "0" {
            return None;
        }
        let count: usize = lines.next()?.parse().ok()?;
        let mut epochs = Self::default();
        for line in lines.by_ref().take(count) {
            let (epoch, offset) = line.split_once(' ')?;
            let start = EpochStart {
                epoch: epoch.parse().ok()?,
                start_offset: offset.parse().ok()?,
            };
            let ascends = epochs.latest().is_none_or(|last| {
                last.epoch < start.epoch && last.start_offset < start.start_offset
            });
            if !ascends {
                return None;
            }
            epochs.starts.push(start);
        }
        let is_intact = match lines.next() {
            Some(_) => epochs.encode().as_bytes() == bytes,
            None => bytes.ends_with(b"\n"),
        };
        (is_intact && epochs.starts.len() == count).then_some(epochs)
    }
}

/// Path of a partition's epochs.
pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_where_an_epoch_ended() {
        let mut epochs = LeaderEpochs::default();
        assert!(epochs.note(0, 0));
        assert!(!epochs.note(0, 5));
        assert!(epochs.note(2, 10));
        assert!(epochs.note(5, 20));
        assert_eq!(epochs.end_offset(0, 30), Some((0, 10)));
        assert_eq!(epochs.end_offset(3, 30), Some((2, 20)));
        assert_eq!(epochs.end_offset(5, 30), Some((5, 30)));
        assert_eq!(epochs.end_offset(9, 30), None);
        assert_eq!(epochs.end_offset(-1, 30), None);
        assert_eq!(epochs.epoch_at(19), Some(2));
        assert_eq!(
            LeaderEpochs::decode(epochs.encode().as_bytes()),
            Some(epochs.clone())
        );
        epochs.truncate_from_end(20);
        assert_eq!(epochs.latest().map(|start| start.epoch), Some(2));
        epochs.truncate_from_start(12);
        assert_eq!(epochs.end_offset(2, 30), Some((2, 30)));
        assert_eq!(epochs.end_offset(1, 30), Some((1, 12)));
        assert_eq!(epochs.epoch_at(11), None);
    }
}

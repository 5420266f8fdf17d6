//! Loading the state of a log as of the recovery point: producers, their transactions, and the index of the
//! segment where recovery starts reading.
//!
//! Invariant: a file is used only if its checksum or the log itself confirms it; all of it can be rebuilt
//! from the segments.

use std::ops::Range;
use std::sync::Arc;

use super::open::Recovery;
use super::snapshots;
use crate::checkpoint::Checkpoint;
use crate::config::Format;
use crate::error::{IoContext, Result};
use crate::index::{IndexPaths, SegmentIndex};
use crate::leader_epoch::LeaderEpochs;
use crate::producer_state::{ProducerStates, Snapshot};
use crate::replay;
use crate::segment::{IndexBuilder, Segment, SegmentList};
use crate::walk::Step;

impl Recovery<'_> {
    /// Producer state at the point where scanning begins. Also tells the segments up to there what their
    /// aborted transactions are.
    pub(super) fn producers_at(
        &self,
        segments: &[Arc<Segment>],
        scan_from: usize,
        scan_position: u64,
        stored: Option<Checkpoint>,
    ) -> Result<ProducerStates> {
        match stored.map(|checkpoint| checkpoint.snapshot) {
            Some(None) => return Ok(ProducerStates::default()),
            Some(Some(offset)) => {
                if let Some(states) = self.snapshot_at(&segments[..=scan_from], offset) {
                    return Ok(states);
                }
            }
            None => {}
        }
        let all = SegmentList::new(segments[..=scan_from].to_vec());
        let rebuilt = replay::rebuild(&all, scan_from, scan_position)?;
        for segment in &segments[..=scan_from] {
            segment.set_aborted(rebuilt.aborted_in(segment));
        }
        Ok(rebuilt.producers)
    }

    /// Loads the leader epochs of the offsets in `known`, which end at byte `end` of the last segment. If their file
    /// is missing or damaged, they are read from the batch headers: without them a follower could not find the
    /// offset where its log diverged from its leader's. Also returns whether the file contains epochs that start after `known`.
    pub(super) fn epochs_at(
        &self,
        segments: &[Arc<Segment>],
        end: u64,
        known: Range<i64>,
    ) -> Result<(LeaderEpochs, bool)> {
        let found = LeaderEpochs::load(&**self.disk, self.dir)?;
        if found.is_some() || known.is_empty() {
            let mut epochs = found.unwrap_or_default();
            let is_file_stale = epochs.truncate_from_end(known.end);
            return Ok((epochs, is_file_stale));
        }
        tracing::warn!(event = "log_rebuilt", dir = %self.dir.display(), "reading the log for its leader epochs: their file is lost or damaged");
        let mut epochs = LeaderEpochs::default();
        for (at, segment) in (1..).zip(segments) {
            let is_last = at == segments.len();
            let end = if is_last { end } else { segment.size() };
            let mut walker = segment.walker(0)?;
            while walker.position() < end {
                match walker.step().context("read", segment.path())? {
                    Step::Frame(frame) => {
                        if let Some(epoch) = frame.leader_epoch() {
                            epochs.note(epoch, frame.base_offset);
                        }
                    }
                    Step::End => break,
                    Step::Bad { reason } => return Err(segment.damaged(walker.position(), reason)),
                }
            }
        }
        match epochs.store(&**self.disk, self.dir) {
            // The next open reads them from the log again.
            Err(error) if error.is_disk_full() => {}
            stored => stored?,
        }
        Ok((epochs, false))
    }

    /// Loads a producer snapshot; `None` when it cannot be used. The aborted transactions of the last
    /// segment are loaded at once, since appends will add to them; those of the others when a reader needs
    /// them.
    fn snapshot_at(&self, segments: &[Arc<Segment>], offset: i64) -> Option<ProducerStates> {
        let found = snapshots::read_snapshot(&**self.disk, self.dir, offset);
        let Some(Snapshot { states, aborted }) = found else {
            let path = self.dir.join(snapshots::file_name(offset));
            tracing::warn!(event = "log_rebuilt", path = %path.display(), "rebuilding producer state from the log");
            return None;
        };
        for segment in segments {
            if let Some(facts) = aborted.get(&segment.base_offset()) {
                segment.expect_aborted(*facts);
            }
        }
        let last = segments.last()?;
        if !last.load_aborted(true).unwrap_or(false) {
            tracing::warn!(event = "log_rebuilt", path = %last.path().display(), "rebuilding the index of aborted transactions");
            return None;
        }
        Some(states)
    }

    /// The index of the first segment to scan, up to the scan position.
    pub(super) fn index_up_to(
        &self,
        segment: &Segment,
        position: u64,
        offset: i64,
    ) -> Result<IndexBuilder> {
        let interval = self.config.index_interval_bytes;
        if position == 0 {
            return Ok(IndexBuilder::new(segment.base_offset(), interval));
        }
        if let Some(builder) = self.loaded_index(segment, position, offset) {
            return Ok(builder);
        }
        let mut builder = IndexBuilder::new(segment.base_offset(), interval);
        let mut walker = segment.walker(0)?;
        while walker.position() < position {
            match walker.step().context("read", segment.path())? {
                Step::Frame(frame) => builder.add(&frame),
                Step::End => {
                    let reason = format!("zeros, but there were records up to byte {position}");
                    return Err(segment.damaged(walker.position(), reason));
                }
                Step::Bad { reason } => return Err(segment.damaged(walker.position(), reason)),
            }
        }
        Ok(builder)
    }

    /// The same from the index files; `None` when they do not match the log.
    fn loaded_index(&self, segment: &Segment, position: u64, offset: i64) -> Option<IndexBuilder> {
        // A v1 message does not contain its offset, so a wrong index entry could not be noticed.
        if segment.format() == Format::V1 {
            return None;
        }
        let paths = IndexPaths::of(segment.path());
        let mut index =
            SegmentIndex::load(&**self.disk, &paths, segment.base_offset(), true).ok()?;
        let stored = index.entries();
        index.truncate(offset, position);
        if !index.is_sane(position) || !segment.vouches_for(&index) {
            return None;
        }
        let from = index.uncovered_from();
        let mut builder = IndexBuilder::resume(index, self.config.index_interval_bytes);
        let mut walker = segment.walker(from).ok()?;
        while walker.position() < position {
            match walker.step().ok()? {
                Step::Frame(frame) => builder.add_again(&frame),
                Step::End | Step::Bad { .. } => return None,
            }
        }
        if builder.entries() == stored {
            segment.note_stored(stored);
        }
        Some(builder)
    }
}

//! The writer of a log: the active segment, the next offset, the producers, the leader epochs and the role.
//!
//! One thread at a time holds the `writer` lock. Fetches do not take it: they use a published copy of the role and the newest epoch.
//!
//! Invariants, whenever the lock is free:
//! - The next offset equals the published log end, and the active segment is the last one in the segment list.
//! - The published role and newest epoch equal the writer's.
//! - The segments that wait for a checkpoint are sealed, and no segment that waits for a flush begins after the active one.

mod append;
mod frames;
mod pending;
mod role;
mod zeros;

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};

pub(super) use pending::Unstored;
pub use role::Role;

use super::compacted::Compacted;
use super::context::LogContext;
use super::offsets::PublishedOffsets;
use super::segments::Segments;
use super::snapshots;
use crate::index::TimeEntry;
use crate::leader_epoch::LeaderEpochs;
use crate::position::LogPosition;
use crate::producer_state::{ProducerStates, VerificationGuard};
use crate::replay::Replay;
use crate::segment::{IndexBuilder, IndexPace, Segment, SegmentList};
use role::Leadership;

/// The other parts of a log that a write uses.
#[derive(Clone, Copy)]
pub(super) struct WriteParts<'a> {
    pub(super) context: &'a LogContext,
    pub(super) segments: &'a Segments,
    pub(super) offsets: &'a PublishedOffsets,
    pub(super) compacted: &'a Compacted,
}

/// [`WriterState`] with its lock, and the values that are readable without the lock.
pub(super) struct Writer {
    /// It changes only while `state` is locked.
    leadership: ArcSwap<Leadership>,
    appended_bytes: AtomicU64,
    state: Mutex<WriterState>,
}

impl Writer {
    pub(super) fn new(state: WriterState) -> Self {
        Self {
            leadership: ArcSwap::from_pointee(Leadership::of(&state)),
            appended_bytes: AtomicU64::new(0),
            state: Mutex::new(state),
        }
    }

    /// Takes the `writer` lock.
    pub(super) fn lock(&self) -> WriterGuard<'_> {
        WriterGuard {
            writer: self,
            state: self.state.lock(),
        }
    }

    /// Bytes appended since the log was opened.
    pub(super) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }
}

/// The locked writer. Changes that readers must see are methods of this type, which publishes them.
pub(super) struct WriterGuard<'a> {
    writer: &'a Writer,
    state: MutexGuard<'a, WriterState>,
}

impl Deref for WriterGuard<'_> {
    type Target = WriterState;

    fn deref(&self) -> &WriterState {
        &self.state
    }
}

impl DerefMut for WriterGuard<'_> {
    fn deref_mut(&mut self) -> &mut WriterState {
        &mut self.state
    }
}

impl Drop for WriterGuard<'_> {
    fn drop(&mut self) {
        if cfg!(debug_assertions) && !std::thread::panicking() {
            let published = **self.writer.leadership.load();
            assert_eq!(
                published,
                Leadership::of(self),
                "a change of the role or the epochs was not published"
            );
            self.assert_pending_segments();
        }
    }
}

impl WriterGuard<'_> {
    /// Continues at `end` after a truncation, which has made `active` the last segment.
    pub(super) fn resume_after_truncation(
        &mut self,
        end: LogPosition,
        active: Arc<Segment>,
        pace: IndexPace,
        producers: ProducerStates,
    ) {
        self.epochs.truncate_from_end(end.offset);
        self.move_to(end, active, pace, producers);
        self.publish_leadership();
    }

    /// Continues at `end` after a reset, in an empty segment. `earlier` describes the offloaded records before it.
    pub(super) fn resume_after_reset(
        &mut self,
        end: LogPosition,
        active: Arc<Segment>,
        pace: IndexPace,
        earlier: Replay,
    ) {
        self.epochs = earlier.epochs;
        self.move_to(end, active, pace, earlier.producers);
        self.publish_leadership();
    }
}

/// State of the writer, guarded by the `writer` lock.
pub(super) struct WriterState {
    /// The segment that takes the appends.
    active: Arc<Segment>,
    next_offset: i64,
    /// Determines which appends are accepted.
    role: Role,
    /// Whether only a mirror appends while this log leads.
    is_mirrored: bool,
    producers: ProducerStates,
    epochs: LeaderEpochs,
    pace: IndexPace,
    /// File position up to which zeros were written behind the last frame of the active segment.
    written_ahead: u64,
    /// Size of the last direct flush that had records.
    last_flush_bytes: u64,
    /// Whether the journal could take the last append. The next one then goes to the write buffer.
    is_journaled: bool,
    /// Sealed segments that the next flush must sync.
    unsynced: Vec<Arc<Segment>>,
    /// Sealed segments whose indexes the next checkpoint writes.
    unstored: Vec<Arc<Segment>>,
    /// Whether the next flush must sync the directory.
    dir_changed: bool,
    bytes_since_checkpoint: u64,
    checkpoint_queued: bool,
    /// Whether the next checkpoint must write the leader epochs.
    epochs_changed: bool,
}

impl WriterState {
    /// The state of a writer that appends to `active`, which has `size` bytes and the index `index`.
    pub(super) fn new(
        active: Arc<Segment>,
        index: IndexBuilder,
        next_offset: i64,
        size: u64,
        replay: Replay,
    ) -> Self {
        let (index, pace) = index.into_parts();
        active.reopen_for_append(index);
        if let Ok(Some(first_ms)) = active.first_timestamp() {
            // The nearest thing to the time of the first append.
            active.note_first_append(first_ms, first_ms);
        }
        Self {
            role: Role::Alone,
            is_mirrored: false,
            active,
            next_offset,
            producers: replay.producers,
            epochs: replay.epochs,
            pace,
            written_ahead: size,
            last_flush_bytes: 0,
            is_journaled: false,
            unsynced: Vec::new(),
            unstored: Vec::new(),
            dir_changed: false,
            bytes_since_checkpoint: 0,
            checkpoint_queued: false,
            epochs_changed: false,
        }
    }

    pub(super) fn active(&self) -> &Arc<Segment> {
        &self.active
    }

    /// The offset that the next record gets.
    pub(super) fn next_offset(&self) -> i64 {
        self.next_offset
    }

    pub(super) fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    pub(super) fn epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// The largest timestamp in the active segment, with its offset.
    pub(super) fn youngest(&self) -> Option<TimeEntry> {
        self.pace.youngest()
    }

    /// Finds the positions of the open transactions after recovery.
    pub(super) fn locate_open_transactions(&mut self, segments: &SegmentList) {
        snapshots::locate_open_transactions(segments, &mut self.producers);
    }

    /// See [`crate::LogCore::begin_verification`].
    pub(super) fn begin_verification(
        &mut self,
        producer_id: i64,
        producer_epoch: i16,
        first_sequence: i32,
        epoch_bumps: bool,
    ) -> Option<VerificationGuard> {
        self.producers
            .begin_verification(producer_id, producer_epoch, first_sequence, epoch_bumps)
    }

    /// See [`crate::LogCore::expire_idle_producers`].
    pub(super) fn expire_idle_producers(&mut self, now_ms: i64, expiration_ms: i64) -> Option<i64> {
        self.producers.expire_idle(now_ms, expiration_ms)
    }

    /// See [`crate::LogCore::expire_producers`].
    pub(super) fn expire_producers(&mut self, before_ms: i64) -> usize {
        self.producers.expire(before_ms)
    }

    /// Makes the next append go to `end`, in `segment`.
    fn move_to(
        &mut self,
        end: LogPosition,
        segment: Arc<Segment>,
        pace: IndexPace,
        producers: ProducerStates,
    ) {
        // The truncation has synced and listed the segments that stay. If they were left for the next flush and checkpoint,
        // retention could remove them before, and compaction replace them: the manifest would then list files
        // that are no longer there, and the log could not be opened.
        self.unsynced.clear();
        self.unstored.clear();
        self.active = segment;
        self.next_offset = end.offset;
        self.producers = producers;
        self.epochs_changed = true;
        self.pace = pace;
        self.written_ahead = end.position;
    }
}

#[cfg(test)]
mod tests {
    use super::Role;
    use crate::log::fixture::{Fixture, base_offsets};

    #[test]
    fn the_segments_of_a_failed_flush_precede_those_sealed_meanwhile() {
        let log = Fixture::new();
        log.append_and_roll();
        let failed = log.writer.lock().take_unsynced();
        log.append_and_roll();
        let mut writer = log.writer.lock();
        writer.restore_unsynced(failed);
        let retried = writer.take_unsynced();
        assert_eq!(base_offsets(&retried.segments), [0, 1, 2]);
        writer.restore_unsynced(retried);
        assert!(writer.take_unsynced().sync_dir);
        assert!(!writer.take_unsynced().sync_dir);
    }

    #[test]
    fn the_next_checkpoint_writes_the_state_of_a_failed_one() {
        let log = Fixture::new();
        log.append_and_roll();
        let failed = log.writer.lock().take_unstored();
        log.append_and_roll();
        let mut writer = log.writer.lock();
        writer.restore_unstored(failed);
        let retried = writer.take_unstored();
        assert_eq!(base_offsets(&retried.sealed), [0, 1]);
        assert!(retried.epochs.is_some());
        assert!(writer.take_unstored().epochs.is_none());
    }

    #[test]
    fn readers_see_a_new_role_only_after_the_callback() {
        let writer = Fixture::new().writer;
        let check_unpublished = |before| assert_eq!(writer.role(), before);
        writer.lock().lead(3, check_unpublished).unwrap();
        assert_eq!(writer.role(), Role::Leader { epoch: 3 });
        writer.lock().follow(4, check_unpublished).unwrap();
        assert_eq!(writer.role(), Role::Follower { epoch: 4 });
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "was not published")]
    fn hidden_epochs_must_be_published_before_the_lock_is_released() {
        let log = Fixture::new();
        log.append();
        log.writer.lock().hide_epochs();
    }
}

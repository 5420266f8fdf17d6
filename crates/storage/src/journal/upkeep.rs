//! The background work on the files of a journal: creating, reusing and deleting them. It also starts the write-back of segments.
//!
//! Invariants: a file is filled with zeros and has a durable name before the state lists it; its salt is durable before its
//! first frame; the guard is written after an empty state, and before the state lists a file.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::files::{Need, Plan};
use super::state::{self, Listed};
use super::{JournalCore, JournaledLog, Mode, State, WriteGuard};
use crate::disk::{self, OpenMode, write_zeros};
use crate::error::{IoContext, Result};
use crate::journal_faults::{JournalFault, is_planted};

use crate::segment::remove_if_there;

/// A new file is synced after this many zeros, so that no sync of the writer waits behind all of them.
const ZEROS_PER_SYNC: u64 = 1 << 20;

/// Limit of the pause between two such steps. Other changes of the files wait for it.
const MAX_ZEROS_PAUSE: Duration = Duration::from_millis(60);

/// What is known of the journal's folder. Its lock is held while the state or the set of files changes.
pub(super) struct FolderState {
    /// Whether a readable state is on the disk.
    pub(super) has_state: bool,
    /// Whether the last preparation has failed. Only the first failure in a row is logged.
    pub(super) is_failing: bool,
    /// Writes the guard; `None` once this run has written it.
    pub(super) write_guard: Option<WriteGuard>,
}

impl FolderState {
    fn write_guard(&mut self) -> Result<()> {
        if let Some(write) = &self.write_guard {
            write()?;
            self.write_guard = None;
        }
        Ok(())
    }
}

/// A range of a segment whose write-back is to begin.
pub(super) struct WriteBack {
    log: Weak<dyn JournaledLog>,
    segment: i64,
    range: Range<u64>,
}

impl JournalCore {
    /// Counts a small direct flush.
    pub(crate) fn note_small_flush(&self) {
        if self.sizes.max_files == 0 {
            return;
        }
        let mut state = self.state.lock();
        state.counts.bypassed_flushes += u64::from(self.mode() == Mode::Full);
        if state.demand.count(1, self.env.threads.now()) {
            self.jobs.prepare.request();
        }
    }

    /// Brings the files and the state in line with the need, and wakes the writer.
    pub(super) fn prepare(&self) {
        let mut folder = self.folder_state.lock();
        if self.state.lock().is_stopped {
            return;
        }
        let prepared = self.apply_plans(&mut folder);
        if let Some(error) = prepared
            .as_ref()
            .err()
            .filter(|error| error.is_failed_sync())
        {
            self.fail(error);
        }
        let was_failing = std::mem::replace(&mut folder.is_failing, prepared.is_err());
        if let Some(error) = prepared
            .err()
            .filter(|error| !was_failing && !error.is_failed_sync())
        {
            tracing::warn!(event = "journal_not_prepared", %error, "a file of the journal cannot be prepared or freed: the next pass tries again");
        }
        let need = self.need(&self.state.lock());
        match need {
            Need::Room if folder.has_state => self.hold_reserve(),
            _ => self.release_reserve(),
        }
        self.refresh(&mut self.state.lock());
    }

    /// Sets the mode after a change of the files, and starts the work that follows from it.
    fn refresh(&self, state: &mut State) {
        let is_wanted = self.need(state) != Need::Nothing;
        let has_files = !state.files.is_empty();
        self.set_mode(match (is_wanted && has_files, state.files.has_room()) {
            (true, true) => Mode::Open,
            (true, false) => Mode::Full,
            (false, _) => Mode::Off,
        });
        if self.mode() == Mode::Full && state.files.has_closed() {
            self.jobs.pass.request();
        }
        if (is_wanted || has_files) && state.tick_at.is_none() {
            state.tick_at = Some(self.env.threads.now() + self.options.pass_interval);
            self.jobs.tick.request_after(self.options.pass_interval);
        }
        if let Some(ticket) = state.writer_wait.take() {
            self.env.flusher.waits().end(ticket);
            self.wake_writer();
        }
    }

    fn need(&self, state: &State) -> Need {
        let is_over = state.is_stopped || state.failure.is_some();
        if is_over || !state.demand.is_wanted(self.env.threads.now()) {
            Need::Nothing
        } else if self.env.shared.saves_space.load(Ordering::Relaxed) {
            Need::RoomWithoutGrowth
        } else {
            Need::Room
        }
    }

    /// Carries out plans until there is nothing left to do.
    pub(super) fn apply_plans(&self, folder: &mut FolderState) -> Result<()> {
        loop {
            let plan = {
                let mut state = self.state.lock();
                let need = self.need(&state);
                state.files.plan(need, self.env.threads.now())
            };
            let Some(mut plan) = plan else { return Ok(()) };
            if let Err(error) = self.apply(&mut plan, folder) {
                let files = plan.next.into_iter().chain(plan.deleted);
                self.state.lock().files.put_back(files);
                return Err(error);
            }
        }
    }

    /// Carries out a plan, and takes the files that it has finished out of it.
    fn apply(&self, plan: &mut Plan, folder: &mut FolderState) -> Result<()> {
        let disk = &*self.env.disk;
        let next = plan.next.map(|file| Listed {
            number: file.number,
            salt: self.new_salt(file.number),
            size: self.sizes.file_bytes,
            synced_bytes: 0,
        });
        if let Some(next) = next {
            self.create_state(folder)?;
            if !is_planted(JournalFault::LateGuard) {
                folder.write_guard()?;
            }
            if plan.creates {
                // The file was never listed. On a full disk, its part would take the room of the next state.
                let path = state::file_path(&self.folder, next.number);
                self.create_file(next)
                    .inspect_err(|_| drop(disk.remove_file(&path)))?;
            }
        }
        debug_assert!(
            next.is_none() || folder.write_guard.is_none() || is_planted(JournalFault::LateGuard),
            "the state lists a file before the guard is written"
        );
        plan.listed.extend(next);
        state::write(disk, &self.folder, &plan.listed)?;
        folder.has_state = true;
        if let Some((listed, file)) = next.zip(plan.next.take()) {
            if is_planted(JournalFault::LateGuard) {
                folder.write_guard()?;
            }
            let mut state = self.state.lock();
            state.files.add_ready(listed, file);
            self.refresh(&mut state);
        }
        while let Some(file) = plan.deleted.last() {
            debug_assert!(
                plan.listed.iter().all(|it| it.number != file.number),
                "the durable state lists the deleted {file:?}"
            );
            remove_if_there(disk, &state::file_path(&self.folder, file.number))?;
            plan.deleted.pop();
        }
        Ok(())
    }

    fn new_salt(&self, number: u64) -> u64 {
        if is_planted(JournalFault::ReusedSalt) {
            return number + 1;
        }
        self.random_id()
    }

    /// Creates the folder and an empty state, unless there is a state.
    pub(super) fn create_state(&self, folder: &mut FolderState) -> Result<()> {
        if !folder.has_state {
            let disk = &*self.env.disk;
            disk.create_dir_all(&self.folder)
                .context("create", &self.folder)?;
            // An earlier process may have created the folder and ended before its name was durable.
            disk::sync_dir(disk, &self.data_dir)?;
            state::write(disk, &self.folder, &[])?;
            folder.has_state = true;
        }
        Ok(())
    }

    /// Writes zeros, because `fallocate` leaves work on the file's metadata to the first write of each block.
    fn create_file(&self, listed: Listed) -> Result<()> {
        let path = state::file_path(&self.folder, listed.number);
        let file = self.env.disk.open(&path, OpenMode::Create);
        let file = file.context("create", &path)?;
        for start in (0..listed.size).step_by(ZEROS_PER_SYNC as usize) {
            let end = listed.size.min(start + ZEROS_PER_SYNC);
            write_zeros(&*file, start, end).context("write", &path)?;
            file.sync_data().context("sync", &path)?;
            let pacer = self.env.flusher.pacer();
            pacer.spend(end - start);
            if end < listed.size && self.may_pause_creation(end) {
                self.env.threads.sleep(pacer.pause().min(MAX_ZEROS_PAUSE));
            }
        }
        disk::sync_dir(&*self.env.disk, &self.folder)
    }

    /// Whether the creation of a file may pause after `created_bytes`. The writer must not need that file soon: the current one fills
    /// up slowly, and the next tick, which closes it, is far away or finds another one ready.
    fn may_pause_creation(&self, created_bytes: u64) -> bool {
        let mut state = self.state.lock();
        let steps = (self.sizes.file_bytes / ZEROS_PER_SYNC) as u32;
        let ends_by = self.env.threads.now() + 2 * steps * MAX_ZEROS_PAUSE;
        let is_slow = |used_bytes| used_bytes * 2 < created_bytes;
        self.mode() == Mode::Open
            && state.files.current_bytes().is_some_and(is_slow)
            && (state.tick_at > Some(ends_by) || state.files.next_ready().is_some())
    }

    /// Has the write-back of a range begin in the background, so that the next pass causes no burst.
    pub(super) fn write_back(&self, log: &Arc<dyn JournaledLog>, segment: i64, range: Range<u64>) {
        self.write_backs.lock().push(WriteBack {
            log: Arc::downgrade(log),
            segment,
            range,
        });
        self.jobs.write_back.request();
    }

    pub(super) fn start_write_backs(&self) {
        let wanted = std::mem::take(&mut *self.write_backs.lock());
        for WriteBack {
            log,
            segment,
            range,
        } in wanted
        {
            if let Some(log) = log.upgrade() {
                log.start_write_back(segment, range);
            }
        }
    }
}

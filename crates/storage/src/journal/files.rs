//! The files of a journal: which one is written, and which are freed, used again, created and deleted. Does no I/O.
//!
//! A listed file goes through the phases ready, current, closed, and then syncing and held until it is free.
//!
//! Invariants: files get frames in the order of the list; a file is free only when no stream needs it; a free file is written
//! or deleted only after a state without its old line is durable.

use std::sync::Arc;
use std::time::Duration;

use super::state::Listed;
use super::stream::Stream;

/// A free file of this age is deleted, so that deleted records leave the journal, too.
const MAX_FILE_AGE: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It has no frame yet.
    Ready,
    /// The writer appends frames.
    Current,
    /// It waits for a pass.
    Closed,
    /// A pass syncs its logs.
    Syncing,
    /// A log could not be synced or replayed. Each pass tries again.
    Held,
}

/// A file that the state lists.
#[derive(Debug)]
struct File {
    listed: Listed,
    phase: Phase,
    /// Whether the running pass covers it.
    is_in_pass: bool,
    /// The streams that may have unsynced entries in it.
    streams: Vec<Arc<Stream>>,
    expires_at: Duration,
}

/// A file that no stream needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FreeFile {
    pub(super) number: u64,
    expires_at: Duration,
}

/// What the owner of the files wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// Files for more frames.
    Room,
    /// Files for more frames, but the disk is nearly full: none is created, and spare ones are deleted.
    RoomWithoutGrowth,
    /// No more frames are written.
    Nothing,
}

/// One change of the state, and the changes of files around it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// The files that stay listed.
    pub(super) listed: Vec<Listed>,
    /// The file that is listed behind them.
    pub(super) next: Option<FreeFile>,
    /// Whether `next` has to be created first.
    pub(super) creates: bool,
    /// The files that are deleted afterwards.
    pub(super) deleted: Vec<FreeFile>,
}

/// All files of a journal.
#[derive(Debug)]
pub(super) struct Files {
    max_files: usize,
    listed: Vec<File>,
    free: Vec<FreeFile>,
    next_number: u64,
    /// Whether the state on the disk lists a free file, or lacks the end of a closed one.
    is_state_outdated: bool,
}

impl Files {
    pub(super) fn new(max_files: usize, next_number: u64) -> Self {
        Self {
            max_files,
            listed: Vec::new(),
            free: Vec::new(),
            next_number,
            is_state_outdated: false,
        }
    }

    /// Adds a listed file of an earlier run, with the streams that could not be replayed. It gets no more frames.
    pub(super) fn add_replayed(&mut self, listed: Listed, streams: Vec<Arc<Stream>>) {
        self.listed.push(File {
            listed,
            phase: Phase::Held,
            is_in_pass: false,
            streams,
            expires_at: Duration::ZERO,
        });
    }

    /// Adds a file of an earlier run that the state does not list. The next plan deletes it.
    pub(super) fn add_leftover(&mut self, number: u64) {
        let expires_at = Duration::ZERO;
        self.free.push(FreeFile { number, expires_at });
    }

    /// Forgets all files.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.max_files, self.next_number);
    }

    /// Asserts the invariants of the list, in tests and simulations.
    fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let order = self.listed.iter().map(|file| match file.phase {
            Phase::Closed | Phase::Syncing | Phase::Held => 0,
            Phase::Current => 1,
            Phase::Ready => 2,
        });
        assert!(
            order.is_sorted() && self.count(Phase::Current) <= 1,
            "files get frames out of the order of the list: {self:?}"
        );
        let is_listed =
            |free: &FreeFile| self.listed.iter().any(|it| it.listed.number == free.number);
        assert!(
            !self.free.iter().any(is_listed),
            "a listed file is free: {self:?}"
        );
    }

    fn count(&self, phase: Phase) -> usize {
        self.listed
            .iter()
            .filter(|file| file.phase == phase)
            .count()
    }

    fn first_mut(&mut self, phase: Phase) -> Option<&mut File> {
        self.listed.iter_mut().find(|file| file.phase == phase)
    }

    /// Whether there is no file, listed or free.
    pub(super) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.free.is_empty()
    }

    /// Whether the state on the disk may list a file.
    pub(super) fn may_be_listed(&self) -> bool {
        !self.listed.is_empty() || self.is_state_outdated
    }

    /// Whether the writer has a file, or can begin one.
    pub(super) fn has_room(&self) -> bool {
        self.count(Phase::Ready) + self.count(Phase::Current) > 0
    }

    /// Bytes of all files, and bytes of frames that are not freed yet. Free files have `file_bytes` each.
    pub(super) fn bytes(&self, file_bytes: u64) -> (u64, u64) {
        let listed = self.listed.iter().map(|file| file.listed);
        let size: u64 = listed.clone().map(|file| file.size).sum();
        let live = listed.map(|file| file.synced_bytes).sum();
        (size + self.free.len() as u64 * file_bytes, live)
    }

    /// Number of files that stay live because a log could not be synced or replayed.
    pub(super) fn held_count(&self) -> usize {
        let is_held = |file: &&File| {
            file.phase == Phase::Held && file.streams.iter().any(|stream| !stream.is_released())
        };
        self.listed.iter().filter(is_held).count()
    }

    /// The files in which one of the chosen streams may have unsynced entries. The current one ends with its last synced frame,
    /// because the writer may be changing the rest.
    pub(super) fn with_stream(&self, is_chosen: impl Fn(&Stream) -> bool) -> Vec<Listed> {
        let has = |file: &&File| file.streams.iter().any(|stream| is_chosen(stream));
        let files = self.listed.iter().filter(has);
        let finished = |file: &File| match file.phase {
            Phase::Current => Listed {
                size: file.listed.synced_bytes,
                ..file.listed
            },
            _ => file.listed,
        };
        files.map(finished).collect()
    }

    /// The file that the writer begins next.
    pub(super) fn next_ready(&mut self) -> Option<Listed> {
        self.first_mut(Phase::Ready).map(|file| file.listed)
    }

    /// Makes the first ready file the current one.
    pub(super) fn begin_next(&mut self) {
        if let Some(file) = self.first_mut(Phase::Ready) {
            file.phase = Phase::Current;
        }
        self.assert_invariants();
    }

    /// Notes a frame in the current file, which is synced up to `synced_bytes`.
    pub(super) fn note_frame<'a>(
        &mut self,
        streams: impl Iterator<Item = &'a Arc<Stream>>,
        synced_bytes: u64,
    ) {
        if let Some(file) = self.first_mut(Phase::Current) {
            debug_assert!(
                (file.listed.synced_bytes..=file.listed.size).contains(&synced_bytes),
                "a frame ends at {synced_bytes}, outside the free part of {file:?}"
            );
            let salt = file.listed.salt;
            file.streams
                .extend(streams.filter(|stream| stream.enter(salt)).cloned());
            file.listed.synced_bytes = synced_bytes;
        }
    }

    pub(super) fn close_current(&mut self) {
        if let Some(file) = self.first_mut(Phase::Current) {
            file.phase = Phase::Closed;
            self.is_state_outdated = true;
        }
    }

    /// Whether a file waits for a pass.
    pub(super) fn has_closed(&self) -> bool {
        self.count(Phase::Closed) > 0
    }

    /// Whether half of the files that are not held wait for a pass.
    pub(super) fn needs_pass(&self) -> bool {
        let closed = self.count(Phase::Closed);
        closed > 0 && closed * 2 + self.count(Phase::Held) >= self.max_files
    }

    /// A fraction that falls from 1 to 0 as files fill up. It is 0 when half of the files that are not held are full.
    pub(super) fn headroom(&self) -> f64 {
        let full = self.count(Phase::Closed) + self.count(Phase::Syncing);
        let left = self
            .max_files
            .saturating_sub(full * 2 + self.count(Phase::Held));
        left as f64 / self.max_files.max(1) as f64
    }

    /// The bytes of the frames in the current file.
    pub(super) fn current_bytes(&self) -> Option<u64> {
        let current = self.listed.iter().find(|file| file.phase == Phase::Current);
        current.map(|file| file.listed.synced_bytes)
    }

    /// Begins a pass over the closed and the held files. Returns their streams, each once.
    pub(super) fn begin_pass(&mut self) -> Vec<Arc<Stream>> {
        let mut streams = Vec::new();
        for file in &mut self.listed {
            debug_assert!(!file.is_in_pass, "two passes cover {file:?}");
            if file.phase == Phase::Closed {
                file.phase = Phase::Syncing;
            }
            if matches!(file.phase, Phase::Syncing | Phase::Held) {
                file.is_in_pass = true;
                streams.extend(file.streams.iter().cloned());
            }
        }
        streams.sort_unstable_by(|a, b| (&a.folder, a.id).cmp(&(&b.folder, b.id)));
        streams.dedup_by(|a, b| Arc::ptr_eq(a, b));
        streams
    }

    /// Ends a pass, and frees its files except those with a stream for which `has_failed` is true.
    pub(super) fn end_pass(&mut self, has_failed: impl Fn(&Arc<Stream>) -> bool) {
        for file in &mut self.listed {
            if std::mem::take(&mut file.is_in_pass) {
                file.phase = Phase::Held;
                file.streams.retain(&has_failed);
            }
        }
        self.free_if(|file| file.phase == Phase::Held && file.streams.is_empty());
    }

    fn free_if(&mut self, is_free: impl Fn(&File) -> bool) {
        for file in self.listed.extract_if(.., |file| is_free(file)) {
            debug_assert!(file.streams.is_empty(), "a stream needs the freed {file:?}");
            self.is_state_outdated = true;
            self.free.push(FreeFile {
                number: file.listed.number,
                expires_at: file.expires_at,
            });
        }
        self.assert_invariants();
    }

    /// Plans the next change of the state; `None` if there is nothing to do. The plan owns the free files that it names, until
    /// [`Self::add_ready`] or [`Self::put_back`].
    pub(super) fn plan(&mut self, need: Need, now: Duration) -> Option<Plan> {
        let is_useless = |expires_at| need == Need::Nothing || expires_at <= now;
        self.free_if(|file| file.phase == Phase::Ready && is_useless(file.expires_at));
        let useless = self.free.extract_if(.., |file| is_useless(file.expires_at));
        let mut deleted: Vec<_> = useless.collect();
        // A second ready file is worth its space only while files fill up.
        let is_filling = self.has_closed() || self.count(Phase::Syncing) > 0;
        let wanted = if is_filling { 2 } else { 1 };
        let is_short = need != Need::Nothing && self.count(Phase::Ready) < wanted;
        let mut next = if is_short { self.free.pop() } else { None };
        if need == Need::RoomWithoutGrowth {
            deleted.append(&mut self.free);
        }
        let may_grow = need == Need::Room && self.listed.len() + deleted.len() < self.max_files;
        let creates = is_short && next.is_none() && may_grow;
        if creates {
            next = Some(FreeFile {
                number: self.next_number,
                expires_at: now + MAX_FILE_AGE,
            });
            self.next_number += 1;
        }
        let is_outdated = std::mem::take(&mut self.is_state_outdated);
        (is_outdated || next.is_some() || !deleted.is_empty()).then(|| Plan {
            listed: self.listed.iter().map(|file| file.listed).collect(),
            next,
            creates,
            deleted,
        })
    }

    /// Adds the file that a plan has listed.
    pub(super) fn add_ready(&mut self, listed: Listed, file: FreeFile) {
        self.listed.push(File {
            listed,
            phase: Phase::Ready,
            is_in_pass: false,
            streams: Vec::new(),
            expires_at: file.expires_at,
        });
        self.assert_invariants();
    }

    /// Takes back the files of a plan that failed. The next plan deletes them: the state may list them, and a new one may be
    /// incomplete.
    pub(super) fn put_back(&mut self, files: impl Iterator<Item = FreeFile>) {
        files.for_each(|file| self.add_leftover(file.number));
        self.is_state_outdated = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Carries out all plans. Returns the numbers of the created and of the deleted files.
    fn settle(files: &mut Files, need: Need, now: Duration) -> (Vec<u64>, Vec<u64>) {
        let (mut created, mut deleted) = (Vec::new(), Vec::new());
        while let Some(plan) = files.plan(need, now) {
            deleted.extend(plan.deleted.iter().map(|file| file.number));
            let Some(next) = plan.next else { continue };
            created.extend(plan.creates.then_some(next.number));
            let listed = Listed {
                number: next.number,
                salt: rand::random(),
                size: 1,
                synced_bytes: 0,
            };
            files.add_ready(listed, next);
        }
        (created, deleted)
    }

    fn fill(files: &mut Files, stream: &Arc<Stream>) {
        assert!(files.next_ready().is_some());
        files.begin_next();
        files.note_frame([stream].into_iter(), 1);
        files.close_current();
    }

    #[test]
    fn files_are_created_when_needed_used_again_and_deleted_after_an_hour() {
        let (mut files, now) = (Files::new(4, 0), Duration::from_secs(1));
        let stream = Stream::new(1, "t-0".to_owned(), None);
        assert_eq!(settle(&mut files, Need::Nothing, now), (vec![], vec![]));
        assert_eq!(settle(&mut files, Need::Room, now).0, [0]);
        fill(&mut files, &stream);
        assert!(!files.needs_pass());
        assert_eq!(settle(&mut files, Need::Room, now).0, [1, 2]);
        fill(&mut files, &stream);
        assert!(files.needs_pass());
        assert_eq!(settle(&mut files, Need::Room, now).0, [3]);
        fill(&mut files, &stream);
        fill(&mut files, &stream);
        assert_eq!(settle(&mut files, Need::Room, now), (vec![], vec![]));
        assert!(!files.has_room());
        assert_eq!(files.begin_pass().len(), 1);
        files.end_pass(|_| false);
        assert_eq!(settle(&mut files, Need::Room, now), (vec![], vec![]));
        assert!(files.has_room());
        let (created, mut deleted) = settle(&mut files, Need::Room, now + MAX_FILE_AGE);
        deleted.sort_unstable();
        assert_eq!((created, deleted), (vec![4], vec![0, 1, 2, 3]));
    }

    #[test]
    fn a_log_that_cannot_be_synced_holds_only_its_own_files() {
        let (mut files, now) = (Files::new(4, 0), Duration::ZERO);
        let [bad, good] = [1, 2].map(|id| Stream::new(id, format!("t-{id}"), None));
        for stream in [&bad, &good] {
            settle(&mut files, Need::Room, now);
            fill(&mut files, stream);
        }
        files.begin_pass();
        files.end_pass(|stream| stream.id == bad.id);
        assert_eq!(settle(&mut files, Need::Nothing, now).1, [1, 2]);
        assert_eq!(
            (files.held_count(), files.with_stream(|_| true).len()),
            (1, 1)
        );
    }
}

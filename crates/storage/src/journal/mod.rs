//! A journal that the logs of a data folder share, so that one sync makes small appends to many logs durable.
//!
//! Appends go to segments, at once or through write buffers. A *direct* flush syncs the segment, and is always allowed. A *journaled*
//! flush writes the new bytes of many logs as one frame of the journal, and syncs that. A *pass* later syncs the segments, and
//! frees the journal's files. After a crash, *replay* writes the journaled bytes back before a log is recovered.
//!
//! **Invariant:** each byte before a log's durable end is synced in its segment, or is in a live entry whose stream id is in the
//! log's checkpoint.
//!
//! The files beside this one: `frame` and `state` (formats), `commit` (the writer), `files`, `upkeep` and `pass` (preparing and
//! freeing files), `drain` and `reserve` (write buffers), `open`, `replay`, `orphans` and `salvage` (after a crash), `preview` (for tools
//! that only read). `journaled_log` is the interface to a log, which enrolls in `log/durability/enrollment.rs`.
//!
//! A log starts to use the journal after a flush of at most 32 KiB, and stops after one of more than 64 KiB. Both
//! thresholds are lower in a journal below 4 MiB. The journal starts with two files of up to 32 MiB, and deletes its
//! files after an hour with few flushes. The file `reserve` holds disk space for the contents of the write buffers.
//!
//! # Locks
//!
//! A thread that holds one takes only locks below it.
//!
//! | lock | what it protects | held during disk I/O |
//! |---|---|---|
//! | `orphan_replay` | one replay of orphans at a time | yes |
//! | `passing` | the running pass; a step takes the locks of logs | yes |
//! | `folder_state` | the state file and the set of files | yes |
//! | `writer` | the current file and the frame; it takes `reporting` and `ends` of logs, and calls their listeners | yes |
//! | `state`, `queue`, `unreported`, `write_backs` | themselves | no |

mod commit;
mod demand;
mod drain;

mod files;
mod frame;
mod job;
mod journaled_log;
mod open;
mod options;
mod orphans;
mod pass;
mod preview;
mod replay;
mod reserve;
mod salvage;
mod state;
mod stream;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::VecDeque;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

pub use commit::DeferredCommit;
pub use open::{LastUse, ReplayReport};
pub use options::JournalOptions;
pub use preview::JournalProblem;

pub(crate) use frame::{Entry, FrameBuilder};
pub(crate) use journaled_log::{JournaledLog, TakenEntry};
pub(crate) use preview::{Preview, Previewer};
pub(crate) use stream::Stream;

use crate::budget::{Budget, Share};
use crate::disk::{DirLock, Disk};
use crate::env::LogEnv;
use crate::error::{Result, StorageError};

use crate::waits::Ticket;
use commit::{Pending, Writer};
use demand::Demand;
use drain::Buffers;
use files::Files;
use job::Job;
use options::Sizes;
use orphans::{OrphanReplay, Orphans};
use pass::Passing;
use reserve::Reserve;
use upkeep::{FolderState, WriteBack};

/// Name of the journal's folder in the data folder.
const FOLDER: &str = "journal";

/// Limit of the bytes that all logs buffer for the journal.
const MAX_BUFFERED_BYTES: usize = 64 << 20;

/// Writes the guard durably; see [`Journal::open_guarded`].
pub type WriteGuard = Box<dyn Fn() -> Result<()> + Send + Sync>;

/// The journal of the logs in the subfolders of one folder.
///
/// ```
/// use dlog_storage::{History, Journal, JournalOptions, LogConfig, LogEnv};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let data = tempfile::tempdir()?;
/// # let data = data.path();
/// let (journal, report) = Journal::open(&LogEnv::real(), data, JournalOptions::default())?;
/// assert_eq!(report.damage, None);
/// let (log, _) = journal.open_log(&data.join("events"), LogConfig::default(), &History::Unknown)?;
/// log.append(None, Some(b"hello"))?; // durable when this returns
/// log.close()?;
/// journal.close()?;
/// # Ok(()) }
/// ```
///
/// Dropping it without [`Journal::close`] leaves its folder as a crash would. Its logs then flush directly.
pub struct Journal {
    core: Arc<JournalCore>,
    _lock: Option<Box<dyn DirLock>>,
}

/// Figures of a journal, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalFigures {
    /// Bytes of all files.
    pub file_bytes: u64,
    /// Bytes of frames that a replay would read.
    pub live_bytes: u64,
    /// Memory of the write buffers, with the copies that fetches hold.
    pub buffer_bytes: u64,
    /// Frames that were written. Each took one sync.
    pub frames: u64,
    /// Entries that were written. Each took the place of a direct flush.
    pub entries: u64,
    /// Bytes of the frames that were written.
    pub written_bytes: u64,
    /// Small flushes that were direct because the journal was full.
    pub bypassed_flushes: u64,
    /// Files that stay live because a log could not be synced or replayed.
    pub held_files: usize,
    /// Whether a write has failed. All flushes are direct until the journal is opened again.
    pub has_failed: bool,
    /// Whether the journal was damaged when it was opened.
    pub was_damaged: bool,
}

/// Whether a journal takes entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// It is not in use: disabled, not wanted, failed or closed.
    Off,
    /// It is in use, and has no room until a pass has ended.
    Full,
    /// It takes entries.
    Open,
}

/// The journal itself. [`Journal`], its logs and its threads share it.
pub(crate) struct JournalCore {
    env: LogEnv,
    data_dir: PathBuf,
    folder: PathBuf,
    options: JournalOptions,
    pub(crate) sizes: Sizes,
    /// A [`Mode`]. It changes only while `state` is locked.
    mode: AtomicU8,
    buffered_bytes: Arc<Budget>,
    /// A segment with unsynced bytes cannot be closed, so this limits the descriptors that journaled logs hold.
    unsynced_logs: Arc<Budget>,
    /// The key of stream ids and salts.
    random: RandomState,
    counter: AtomicU64,
    orphan_replay: Mutex<OrphanReplay>,
    passing: Mutex<Passing>,
    folder_state: Mutex<FolderState>,
    writer: Mutex<Writer>,
    state: Mutex<State>,
    /// Logs that have asked for an entry since the writer last took them.
    queue: Mutex<VecDeque<Arc<Stream>>>,
    /// Acknowledged entries whose logs have not reported them.
    unreported: Mutex<Vec<Pending>>,
    write_backs: Mutex<Vec<WriteBack>>,
    buffers: Buffers,
    reserve: Reserve,
    jobs: Jobs,
}

struct State {
    files: Files,
    demand: Demand,
    /// The streams of logs that are not open, by folder.
    orphans: Orphans,
    /// The damage that opening has found, until the owner accepts the loss.
    damage: Option<String>,
    was_damaged: bool,
    /// The first write or sync that failed.
    failure: Option<String>,
    is_stopped: bool,
    /// The time at which the timer of the next pass expires, if it runs.
    tick_at: Option<Duration>,
    /// The writer's wait for the end of a preparation.
    writer_wait: Option<Ticket>,
    counts: JournalFigures,
}

impl State {
    fn new(
        files: Files,
        orphans: Orphans,
        damage: Option<String>,
        options: &JournalOptions,
    ) -> Self {
        Self {
            files,
            demand: Demand::new(options.min_flushes_per_second),
            orphans,
            damage,
            was_damaged: false,
            failure: None,
            is_stopped: false,
            tick_at: None,
            writer_wait: None,
            counts: JournalFigures::default(),
        }
    }
}

struct Jobs {
    commit: Arc<Job>,
    report: Arc<Job>,
    prepare: Arc<Job>,
    tick: Arc<Job>,
    pass: Arc<Job>,
    pass_step: Arc<Job>,
    write_back: Arc<Job>,
    sweep: Arc<Job>,
    sweep_idle: Arc<Job>,
}

impl Jobs {
    /// The pools start their threads with the first work.
    fn new(journal: &Weak<JournalCore>, env: &LogEnv) -> Self {
        let pool =
            |name, threads| Arc::new(env.flusher.sibling(name, env.threads.clone(), threads));
        let (writer, upkeep) = (pool("dlog-journal", 1), pool("dlog-keep", 3));
        let (reports, drains) = (pool("dlog-report", 1), pool("dlog-drain", 1));
        Self {
            commit: Job::new(journal, &writer, JournalCore::commit),
            report: Job::new(journal, &reports, JournalCore::report_handed_over),
            prepare: Job::new(journal, &upkeep, JournalCore::prepare),
            tick: Job::new(journal, &upkeep, JournalCore::tick),
            pass: Job::new(journal, &upkeep, JournalCore::pass),
            pass_step: Job::new(journal, &upkeep, JournalCore::continue_pass),
            write_back: Job::new(journal, &upkeep, JournalCore::start_write_backs),
            sweep: Job::new(journal, &drains, JournalCore::sweep),
            sweep_idle: Job::new(journal, &drains, JournalCore::sweep_idle),
        }
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal")
            .field("folder", &self.core.folder)
            .finish_non_exhaustive()
    }
}

impl Journal {
    pub(crate) fn core(&self) -> &Arc<JournalCore> {
        &self.core
    }

    /// Lets the appends that this thread makes before it drops the result share one frame.
    pub fn defer_commit(&self) -> DeferredCommit<'_> {
        DeferredCommit::new(&self.core)
    }

    /// Whether the state lists a file. The guard must stay while it does.
    pub fn lists_files(&self) -> bool {
        self.core.state.lock().files.may_be_listed()
    }

    /// Whether the journal in a data folder may have entries that the segments lack. Takes no lock.
    ///
    /// # Errors
    /// An I/O error, also for the journal of a newer version.
    pub fn is_in_use(disk: &dyn Disk, data_dir: &Path) -> Result<bool> {
        Ok(match state::read(disk, &data_dir.join(FOLDER))? {
            state::Found::Whole(listed) => !listed.is_empty(),
            state::Found::Missing => false,
            state::Found::Unreadable => true,
        })
    }

    /// The current figures.
    pub fn figures(&self) -> JournalFigures {
        let state = self.core.state.lock();
        let (file_bytes, live_bytes) = state.files.bytes(self.core.sizes.file_bytes);
        JournalFigures {
            file_bytes,
            live_bytes,
            buffer_bytes: self.core.buffers.used_bytes() as u64,
            held_files: state.files.held_count(),
            has_failed: state.failure.is_some(),
            was_damaged: state.was_damaged,
            ..state.counts
        }
    }

    /// Takes no more entries, syncs the logs that are still open, and deletes the files. Returns `false` if files stay, because a
    /// log could not be synced or replayed.
    ///
    /// # Errors
    /// An I/O error, or damage that is not accepted. The next open replays the files.
    pub fn close(&self) -> Result<bool> {
        let core = &self.core;
        core.stop();
        core.release_reserve();
        core.check_undamaged()?;
        core.sync_logs();
        core.apply_plans(&mut core.folder_state.lock())?;
        Ok(!self.lists_files())
    }
}

impl Drop for Journal {
    /// Nothing is written to the journal's folder when this returns.
    fn drop(&mut self) {
        self.core.stop();
    }
}

impl JournalCore {
    fn new(
        env: &LogEnv,
        data_dir: &Path,
        (options, sizes): (JournalOptions, Sizes),
        state: State,
        folder_state: FolderState,
    ) -> Arc<Self> {
        // Half of all descriptors, until `release_descriptors` lowers it.
        let max_unsynced = env.disk.kept().map_or(usize::MAX, |kept| kept.files.most());
        Arc::new_cyclic(|this| Self {
            env: env.clone(),
            data_dir: data_dir.to_path_buf(),
            folder: data_dir.join(FOLDER),
            options,
            sizes,
            mode: AtomicU8::new(Mode::Off as u8),
            buffered_bytes: Budget::new(MAX_BUFFERED_BYTES),
            unsynced_logs: Budget::new(max_unsynced),
            random: RandomState::new(),
            counter: AtomicU64::new(0),
            orphan_replay: Mutex::default(),
            passing: Mutex::default(),
            folder_state: Mutex::new(folder_state),
            writer: Mutex::default(),
            state: Mutex::new(state),
            queue: Mutex::default(),
            unreported: Mutex::default(),
            write_backs: Mutex::default(),
            buffers: Buffers::new(sizes.buffer_bytes),
            reserve: Reserve::default(),
            jobs: Jobs::new(this, env),
        })
    }

    pub(crate) fn mode(&self) -> Mode {
        const MODES: [Mode; 3] = [Mode::Off, Mode::Full, Mode::Open];
        MODES[usize::from(self.mode.load(Ordering::Acquire))]
    }

    fn set_mode(&self, mode: Mode) {
        self.mode.store(mode as u8, Ordering::Release);
    }

    /// The name of a log's folder, if that is directly in the data folder.
    pub(crate) fn folder_name<'a>(&self, dir: &'a Path) -> Option<&'a str> {
        let name = dir.file_name()?.to_str()?;
        let is_inside = dir.parent() == Some(&self.data_dir) && name != FOLDER;
        (is_inside && frame::is_folder_name(name)).then_some(name)
    }

    pub(crate) fn expect_folder_name<'a>(&self, dir: &'a Path) -> Result<&'a str> {
        self.folder_name(dir)
            .ok_or_else(|| StorageError::InvalidConfig {
                name: "dir",
                reason: format!(
                    "{} must be directly in {}, with a name in UTF-8 other than {FOLDER}",
                    dir.display(),
                    self.data_dir.display()
                ),
            })
    }

    pub(crate) fn env(&self) -> &LogEnv {
        &self.env
    }

    /// A number that clients cannot predict, and that is not 0.
    pub(crate) fn random_id(&self) -> u64 {
        let count = self.counter.fetch_add(1, Ordering::Relaxed);
        self.random.hash_one(count).max(1)
    }

    /// A stream with a new id.
    pub(crate) fn new_stream(&self, folder: &str, log: Weak<dyn JournaledLog>) -> Arc<Stream> {
        Stream::new(self.random_id(), folder.to_owned(), Some(log))
    }

    /// Empty shares of the buffered bytes, and of the logs with unsynced bytes.
    pub(crate) fn shares(&self) -> (Share, Share) {
        (self.buffered_bytes.share(), self.unsynced_logs.share())
    }

    /// Takes no more entries after a failed write or sync. A second sync would prove nothing.
    fn fail(&self, error: &StorageError) {
        let mut state = self.state.lock();
        self.set_mode(Mode::Off);
        if state.failure.is_none() {
            state.failure = Some(error.to_string());
            tracing::error!(event = "journal_failed", %error, "the journal cannot be written: each log syncs its own segment until the next start");
        }
    }

    /// Takes no more entries, and waits for the work on the journal's folder.
    fn stop(&self) {
        {
            let mut state = self.state.lock();
            state.is_stopped = true;
            self.set_mode(Mode::Off);
        }
        drop(self.folder_state.lock());
        let mut writer = self.writer.lock();
        self.close_file(&mut writer);
        self.refuse_waiting(&mut writer);
        self.report_handed_over();
    }
}

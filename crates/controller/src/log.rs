//! Raft's log and vote on the disk.
//!
//! Each entry is a batch of its own in a [`dlog_storage::Log`], because a truncation removes whole batches. If a batch had
//! several entries, a truncation could also remove an acknowledged one. All entries of one append are written at once and share
//! a flush.
//!
//! Invariants:
//! - Entries are reported to Raft as flushed when they are on the disk, and `durable-end` says so. No task blocks on the flush.
//! - A vote is saved only after all earlier entries are on the disk. Raft assumes that a saved vote proves this, and confirms the
//!   entries to the old leader. A power loss could otherwise remove confirmed entries.
//! - All pending flushes are reported before the log is truncated or purged. Otherwise Raft would get a failed write, and stop
//!   for good.
//! - Before entries are purged, the file `voter` has the new first index. The next open finishes an interrupted purge.
//! - An open log never ends before the snapshot.
//! - Readers never see a partly truncated or purged log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use dlog_env::task::run_blocking;
use dlog_storage::integrity::{Scrub, Scrubbed};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{AppendMode, Appended, FlushPolicy, History, Log, LogConfig, LogEnv, Threads};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::candidacy::Candidacy;
use crate::codec;
use crate::durable_end::DurableEnd;
use crate::error::{ControllerError, Result, failed};
use crate::id_file::IdFile;
use crate::reader::LogReader;
use crate::types::{Entry, LogId, RaftTypes, Vote, VoterId};
use crate::voter::{self, VoterFile};

/// Raft's log and vote. Only Raft writes to it, one call after the other; readers are clones of [`LogReader`].
pub struct RaftLog {
    shared: Arc<Shared>,
    /// One task for each append that is not flushed yet. They are dropped with the log. Then, as after a crash, the flushes are
    /// not reported.
    flushing: JoinSet<()>,
    /// Only a hint, and never synced, so a missing or damaged file is no error.
    committed: IdFile,
    /// The lock is fair, so flushes are reported in the order in which they end.
    durable_end: Arc<tokio::sync::Mutex<DurableEnd>>,
    candidacy: Arc<Candidacy>,
}

/// State that the writer and the readers share.
pub(crate) struct Shared {
    pub(crate) env: LogEnv,
    dir: PathBuf,
    pub(crate) log: Arc<Log>,
    /// The content of the file `voter`.
    voter: Mutex<VoterFile>,
    /// The last entry; in an empty log the last purged one.
    last: Mutex<Option<LogId>>,
    /// Read-locked by readers, and write-locked while the log is truncated or purged.
    pub(crate) cutting: RwLock<()>,
}

fn config() -> LogConfig {
    LogConfig {
        flush: FlushPolicy::Always,
        retention_ms: None,
        segment_bytes: 4 << 20,
        // Only segments before the recovery point are removed by a purge.
        checkpoint_bytes: 4 << 20,
        ..LogConfig::default()
    }
}

/// The offset in the log for an index. Indexes never come near the end of the range.
pub(crate) fn offset(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}

/// The index for an offset in the log.
pub(crate) fn index(offset: i64) -> u64 {
    offset.max(0).unsigned_abs()
}

impl RaftLog {
    /// A limited number of entries, beginning at an index. Empty at the end of the log.
    pub(crate) fn read_from(&self, index: u64) -> Result<Vec<Entry>> {
        /// Bytes per read.
        const READ_BYTES: usize = 1 << 20;
        self.shared.read(index, u64::MAX, READ_BYTES)
    }

    /// The last entry that is known to be committed, according to the folder.
    pub(crate) fn committed(&self) -> Result<Option<LogId>> {
        match self.committed.read()? {
            Some(hint) => self.shared.check_committed(hint),
            None => Ok(None),
        }
    }

    /// The entries.
    pub(crate) fn log(&self) -> &Arc<Log> {
        &self.shared.log
    }

    /// The state to which this log reports each stored vote.
    pub(crate) fn candidacy(&self) -> &Arc<Candidacy> {
        &self.candidacy
    }

    /// Opens the log in a controller's folder. `snapshot` is the last entry in the newest snapshot.
    pub(crate) fn open(
        env: &LogEnv,
        dir: &Path,
        voter: VoterId,
        snapshot: Option<LogId>,
    ) -> Result<Self> {
        let disk = &*env.disk;
        let path = voter::path(dir);
        let known = VoterFile::read(disk, dir)?;
        if let Some(known) = &known
            && known.voter != voter
        {
            return Err(ControllerError::OtherVoter {
                path,
                found: known.voter,
                expected: voter,
            });
        }
        let history = match known {
            Some(_) => History::Flushed,
            None => History::Unknown,
        };
        let (log, report) = Log::open_known(env, &dir.join("log"), config(), &history)?;
        tracing::debug!(?report, "metadata log opened");
        let known = match known {
            Some(known) => known,
            None if log.log_end_offset() > 0 || snapshot.is_some() => {
                return Err(ControllerError::MissingVote { path });
            }
            None => {
                let new = VoterFile::new(voter);
                new.write(disk, dir)?;
                new
            }
        };
        let shared = Shared {
            env: env.clone(),
            dir: dir.to_path_buf(),
            log,
            voter: Mutex::new(known),
            last: Mutex::new(None),
            cutting: RwLock::new(()),
        };
        shared.check_joins_snapshot(&known, snapshot)?;
        shared.purge_before(known.log_begins)?;
        verify(&shared.log, dir)?;
        let last = shared.find_last()?;
        *shared.last.lock() = last;
        let mut durable_end = DurableEnd::open(disk, dir, last)?;
        // A crash can separate the installation of a snapshot from its purge. Raft would repeat the purge only if the last entry
        // is older than the snapshot, but an uncommitted entry can have a later term at a lower index.
        if let Some(snapshot) = snapshot.filter(|it| last.is_none_or(|last| last.index < it.index))
        {
            durable_end.lower(Some(snapshot))?;
            shared.purge(snapshot)?;
        }
        Ok(Self {
            durable_end: Arc::new(durable_end.into()),
            committed: IdFile::open(disk, dir.join("committed"))?,
            candidacy: Arc::new(Candidacy::new(env.threads.clone(), known.vote())),
            shared: Arc::new(shared),
            flushing: JoinSet::new(),
        })
    }

    /// A reader of the log. It can also close the log after Raft has taken ownership of `self`.
    pub fn reader(&self) -> LogReader {
        LogReader::new(self.shared.clone())
    }

    /// Waits until all pending flushes are reported to Raft.
    async fn report_flushes(&mut self) {
        while let Some(done) = self.flushing.join_next().await {
            if let Err(error) = done {
                tracing::error!(event = "metadata_log", %error, "Raft was not notified of a flush of the metadata log");
            }
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<T> + Send + 'static,
    ) -> io::Result<T> {
        blocking(&self.shared, work).await
    }

    /// Prepares the removal of the entries after `last`. No flush may be pending.
    async fn lower_durable_end(&self, last: Option<LogId>) -> io::Result<()> {
        let mut durable_end = self.durable_end.clone().lock_owned().await;
        self.blocking(move |shared| {
            let _wait = shared.env.flusher.waits().direct(0);
            durable_end.lower(last)
        })
        .await
    }
}

/// Verifies all entries. Raft also reads those that the snapshot includes, and would stop at a damaged one.
fn verify(log: &Log, dir: &Path) -> Result<()> {
    let mut scrub = Scrub::new(log.log_start_offset()..log.log_end_offset());
    loop {
        match scrub.step(log)? {
            Scrubbed::Sound(_) => {}
            Scrubbed::Finished => return Ok(()),
            Scrubbed::Damaged(it) => {
                let reason = format!("entry {} is damaged: {}", it.offsets.start, it.reason);
                let dir = dir.to_path_buf();
                return Err(ControllerError::Incomplete { dir, reason });
            }
        }
    }
}

/// Creates an empty log that begins at `first`, for a new voter. Removes a log that an interrupted founding has left.
pub(crate) fn create(env: &LogEnv, dir: &Path, first: u64) -> Result<()> {
    let log = dir.join("log");
    let files = env.disk.list(dir).map_err(failed("list", dir))?;
    if files.iter().any(|file| file.name == "log") {
        env.disk
            .remove_dir_all(&log)
            .map_err(failed("remove", &log))?;
    }
    Ok(Log::create_at(env, &log, &config(), offset(first))?)
}

/// Empties the log of a voter, so that it begins at `first`.
pub(crate) fn reset(env: &LogEnv, dir: &Path, first: u64) -> Result<()> {
    let (log, _) = Log::open_known(env, &dir.join("log"), config(), &History::Unknown)?;
    log.reset_to(offset(first))?;
    Ok(log.close()?)
}

/// Closes the log of a controller that has ended.
pub(crate) async fn blocking_close(threads: &Threads, log: Arc<Log>) -> Result<()> {
    let closed = run_blocking(threads, move || log.close()).await;
    // Only a runtime that shuts down drops blocking work.
    Ok(closed.unwrap_or(Ok(()))?)
}

/// Runs work that may wait for the disk, without blocking other tasks.
pub(crate) async fn blocking<T: Send + 'static>(
    shared: &Arc<Shared>,
    work: impl FnOnce(&Shared) -> Result<T> + Send + 'static,
) -> io::Result<T> {
    let threads = shared.env.threads.clone();
    let shared = shared.clone();
    let done = run_blocking(&threads, move || work(&shared)).await;
    Ok(done.map_err(io::Error::other)??)
}

/// In a simulation, waits as long as the syncs of a vote take. Blocking work takes no time there.
async fn simulate_vote_syncs(threads: &Threads) {
    /// The file and its folder are synced, and a simulated sync has two steps.
    const STEPS: usize = 4;
    let Threads::Simulated(simulation) = threads else {
        return;
    };
    for _ in 0..STEPS {
        let (step, ended) = oneshot::channel::<()>();
        simulation.flush_later(Duration::ZERO, Box::new(move || drop(step)));
        // The drop of the sender is the signal.
        let _ = ended.await;
    }
}

impl Shared {
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.voter.lock().vote()
    }

    /// Writes the file `voter`. The new content takes effect when it is on the disk.
    fn replace_voter(&self, next: VoterFile) -> Result<()> {
        let _wait = self.env.flusher.waits().direct(0);
        next.write(&*self.env.disk, &self.dir)?;
        *self.voter.lock() = next;
        Ok(())
    }

    fn incomplete(&self, reason: String) -> ControllerError {
        ControllerError::Incomplete {
            dir: self.dir.clone(),
            reason,
        }
    }

    /// Checks that the log continues at the end of the snapshot. Entries are purged only when a snapshot includes them. If that
    /// snapshot is missing, Raft would create an empty one, and the metadata would be lost.
    fn check_joins_snapshot(&self, known: &VoterFile, snapshot: Option<LogId>) -> Result<()> {
        let snapshot_end = snapshot.map_or(0, |last| last.index + 1);
        if known.purged().is_some() && known.log_begins > snapshot_end {
            return Err(self.incomplete(format!(
                "its log begins at {}, but the newest snapshot ends at {snapshot_end}",
                known.log_begins
            )));
        }
        Ok(())
    }

    /// Makes the log begin at `begins`. The file `voter` already has this index.
    fn purge_before(&self, begins: u64) -> Result<()> {
        let (start, end) = (self.log.log_start_offset(), self.log.log_end_offset());
        let begins = offset(begins);
        if begins < start {
            return Err(
                self.incomplete(format!("its log begins at {start}, but should at {begins}"))
            );
        }
        let _wait = self.env.flusher.waits().indirect();
        if begins > end {
            self.log.reset_to(begins)?;
        } else if begins > start {
            self.log.delete_records_before(begins)?;
        }
        Ok(())
    }

    fn find_last(&self) -> Result<Option<LogId>> {
        let end = index(self.log.log_end_offset());
        if end <= index(self.log.log_start_offset()) {
            return Ok(self.voter.lock().purged());
        }
        let last = self.read(end - 1, end, usize::MAX)?;
        Ok(last.first().map(|entry| entry.log_id))
    }

    /// Writes entries at the end of the log, without a flush.
    fn append(&self, entries: &[Entry]) -> Result<Appended> {
        let now_ms = (self.env.clock)();
        let mut bytes = BytesMut::new();
        for (entry, expected) in entries.iter().zip(index(self.log.log_end_offset())..) {
            let at = entry.log_id.index;
            let broken = |reason| ControllerError::Entry { index: at, reason };
            if at != expected {
                return Err(broken(format!("the log ends at {expected}")));
            }
            let mut batch = BatchBuilder::new();
            let value = codec::encode(entry)?;
            let built = batch
                .push(now_ms, None, Some(&value), &[])
                .and_then(|_| batch.build());
            bytes.extend_from_slice(&built.map_err(|error| broken(error.to_string()))?);
        }
        let mode = AppendMode::Leader {
            leader_epoch: 0,
            log_append_time: None,
        };
        let appended = self.log.append_batches(bytes.freeze(), mode)?;
        *self.last.lock() = entries.last().map(|entry| entry.log_id);
        Ok(appended)
    }

    /// Makes a log that never had an entry begin at `first`.
    fn set_first_index(&self, first: u64) -> Result<()> {
        let known = *self.voter.lock();
        let end = self.log.log_end_offset();
        if known.purged().is_some() || self.log.log_start_offset() != end || offset(first) < end {
            // The append that follows returns the error.
            return Ok(());
        }
        let _cutting = self.cutting.write();
        self.replace_voter(known.beginning_at(first))?;
        self.purge_before(first)
    }

    fn truncate_after(&self, last: Option<LogId>) -> Result<()> {
        let _cutting = self.cutting.write();
        let known = *self.voter.lock();
        let keep = last.map_or(known.log_begins, |last| last.index + 1);
        if offset(keep) >= self.log.log_end_offset() {
            return Ok(());
        }
        let _wait = self.env.flusher.waits().indirect();
        let end = self.log.truncate_to(offset(keep))?;
        if end != offset(keep) {
            return Err(
                self.incomplete(format!("its log was truncated to {end} instead of {keep}"))
            );
        }
        *self.last.lock() = if keep == known.log_begins {
            known.purged()
        } else {
            last
        };
        Ok(())
    }

    fn purge(&self, last: LogId) -> Result<()> {
        let _cutting = self.cutting.write();
        let known = *self.voter.lock();
        if Some(last) <= known.purged() {
            return Ok(());
        }
        self.replace_voter(known.with_purged(last))?;
        self.purge_before(last.index + 1)?;
        let mut newest = self.last.lock();
        *newest = newest.filter(|it| it.index > last.index).or(Some(last));
        Ok(())
    }

    /// Compares the stored commit index with the log, and returns the last entry that is known to be committed. After a power
    /// loss the log may end before the stored index.
    fn check_committed(&self, hint: LogId) -> Result<Option<LogId>> {
        let Some(last) = *self.last.lock() else {
            return Ok(None);
        };
        if last.index < hint.index {
            return Ok(Some(last));
        }
        let found = self.read(hint.index, hint.index + 1, usize::MAX)?;
        match found.first() {
            Some(entry) if entry.log_id != hint => {
                tracing::warn!(event = "metadata_log", %hint, found = %entry.log_id, "the stored commit index does not match the log and is ignored");
                Ok(None)
            }
            // If the entry is missing, it was purged, so the snapshot includes it.
            _ => Ok(Some(hint)),
        }
    }
}

impl RaftLogStorage<RaftTypes> for RaftLog {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<RaftTypes>> {
        Ok(LogState {
            last_purged_log_id: self.shared.voter.lock().purged(),
            last_log_id: *self.shared.last.lock(),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let began = self.candidacy.now();
        self.report_flushes().await;
        simulate_vote_syncs(&self.shared.env.threads).await;
        let next = self.shared.voter.lock().with_vote(vote);
        self.blocking(move |shared| shared.replace_voter(next))
            .await?;
        self.candidacy.note_stored(*vote, began);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // Written without a flush. After the process is killed, the restarted node does not return to an older state. After a
        // power loss it waits for the leader's commit index, which is no more than a delay.
        let Some(id) = committed else { return Ok(()) };
        let _wait = self.shared.env.flusher.waits().direct(0);
        if let Err(error) = self.committed.write(Some(id)) {
            // Not returned, because Raft would stop for good, and the file is only a hint.
            tracing::debug!(%error, "cannot store the commit index");
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let Some(hint) = self.committed.read()? else {
            return Ok(None);
        };
        self.blocking(move |shared| shared.check_committed(hint))
            .await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else {
            self.report_flushes().await;
            callback.io_completed(Ok(()));
            return Ok(());
        };
        if first != index(self.shared.log.log_end_offset()) {
            self.blocking(move |shared| shared.set_first_index(first))
                .await?;
        }
        let appended = self.shared.append(&entries)?;
        let flushed = self.shared.log.acknowledged_append(&appended);
        while self.flushing.try_join_next().is_some() {}
        let (shared, durable_end) = (self.shared.clone(), self.durable_end.clone());
        let term = entries
            .last()
            .map_or(0, |entry| entry.log_id.leader_id.term);
        self.flushing.spawn(async move {
            if let Err(error) = flushed.await {
                return callback.io_completed(Err(io::Error::other(error)));
            }
            let mut durable_end = durable_end.lock_owned().await;
            let recorded = blocking(&shared, move |shared| {
                let _wait = shared.env.flusher.waits().direct(0);
                // This includes later appends that shared the flush, so they need no further sync.
                let last = index(shared.log.durable_end() - 1);
                durable_end.raise(LogId::new_term_index(term, last))?;
                Ok(durable_end)
            });
            match recorded.await {
                Ok(_locked) => callback.io_completed(Ok(())),
                Err(error) => callback.io_completed(Err(error)),
            }
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.report_flushes().await;
        self.lower_durable_end(last_log_id).await?;
        self.blocking(move |shared| shared.truncate_after(last_log_id))
            .await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.report_flushes().await;
        if offset(log_id.index + 1) >= self.shared.log.log_end_offset() {
            // A snapshot may replace uncommitted entries of a later term.
            self.lower_durable_end(Some(log_id)).await?;
        }
        self.blocking(move |shared| shared.purge(log_id)).await
    }
}

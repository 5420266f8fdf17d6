//! The journal of the data folder, with its guard: at the start and the stop of a server, and for offline tools.
//!
//! *The cluster learns of a damaged journal before its files are set aside, so an interrupted start finds the damage again.* For
//! the same reason an offline tool notes a loss in `running` before it gives up any record.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_broker_node::disk_space;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_controller::elections::LostData;
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::{BrokerValues, BudgetValues};
use dlog_storage::disk::{DirLock, Disk};
use dlog_storage::{Journal, JournalOptions, LogEnv, ReplayReport, lock_dir, offline};

use super::running::{self, LOST, Mark, STOPPED};

/// Replays the journal and marks the folder as in use. Returns the loss that the last server may have had. After a loss the old
/// mark stays until [`loss_is_known`], so that an interrupted start does not hide the loss from the next one.
pub(super) fn start(
    logs: &LogEnv,
    dir: &Path,
    boot: &str,
    settings: &StaticConfigs,
) -> Result<(Journal, LostData)> {
    let upkeep = BrokerValues::given(settings).upkeep;
    let mut options = JournalOptions::default();
    options.max_bytes = upkeep.dlog_journal_bytes;
    options.min_flushes_per_second = upkeep.dlog_journal_min_flushes_per_second;
    options.write_buffer_bytes = BudgetValues::given(settings).dlog_write_buffer_bytes;
    let before = Mark::read(&*logs.disk, dir)?;
    let long = Mark {
        boot: boot.to_owned(),
        is_guard: true,
    };
    let (disk, data_dir) = (logs.disk.clone(), dir.to_path_buf());
    let write_guard = Box::new(move || long.write(&*disk, &data_dir));
    let (last_use, began) = (running::last_use(before.as_ref()), logs.threads.now());
    let (journal, report) = Journal::open_guarded(logs, dir, options, last_use, write_guard)?;
    if report.files > 0 {
        let took_ms = logs.threads.now().saturating_sub(began).as_millis() as u64;
        tracing::info!(
            event = "journal_replayed",
            files = report.files,
            bytes = report.bytes,
            took_ms,
            "the journal was replayed"
        );
    }
    match &before {
        None => mark_running(&journal, &*logs.disk, dir, boot)?,
        Some(mark) if mark.boot == STOPPED => {
            let (boot, is_guard) = (boot.to_owned(), mark.is_guard);
            Mark { boot, is_guard }.write(&*logs.disk, dir)?;
        }
        Some(mark) if mark.boot == LOST => {
            tracing::warn!(
                event = "records_may_be_missing",
                "an offline tool has discarded records of the journal: this node reports that to its cluster"
            );
        }
        Some(_) => {}
    }
    let Some(damage) = report.damage else {
        return Ok((journal, running::lost_since(before.as_ref(), boot)));
    };
    tracing::error!(
        event = "records_may_be_missing",
        %damage,
        "the journal is damaged, so acknowledged records may be missing on this node. Other replicas have them, if there are any. See the runbook \"The journal is damaged\""
    );
    // `Unflushed` would spare the topics that acknowledge after a flush.
    Ok((journal, LostData::RolledBack))
}

/// Removes the traces of a loss after the node has registered with it.
pub(super) fn loss_is_known(
    journal: &Journal,
    disk: &dyn Disk,
    dir: &Path,
    boot: &str,
) -> Result<()> {
    // This comes first: with a new guard, the next start would replay entries that an old release has ignored.
    journal.accept_loss()?;
    mark_running(journal, disk, dir, boot)
}

fn mark_running(journal: &Journal, disk: &dyn Disk, dir: &Path, boot: &str) -> Result<()> {
    let mark = Mark {
        boot: boot.to_owned(),
        is_guard: journal.lists_files(),
    };
    Ok(mark.write(disk, dir)?)
}

/// Empties the journal and removes the mark, after all logs were closed. While an offline partition has entries, the
/// journal and its guard stay.
pub(crate) fn stop(journal: &Journal, disk: &dyn Disk, dir: &Path) -> Result<()> {
    if !journal.close()? {
        tracing::warn!(
            event = "journal_kept",
            partitions = journal.unreplayed_logs().len(),
            "the journal is kept for its records of offline partitions: the next start replays it"
        );
        mark_running(journal, disk, dir, STOPPED)?;
    } else if let Err(error) = Mark::remove(disk, dir) {
        tracing::debug!(%error, "the mark of a running server cannot be removed: the next start treats this stop as a crash");
    }
    Ok(())
}

/// The replayed journal of a data folder in which no server runs. The folder is locked while this exists.
#[derive(Debug)]
pub struct OfflineJournal {
    /// The journal. It takes no entries.
    pub journal: Journal,
    /// The result of its replay.
    pub report: ReplayReport,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    _lock: Box<dyn DirLock>,
}

impl OfflineJournal {
    /// Locks the data folder, and replays its journal. With `accepts_loss`, a damaged one is set aside.
    ///
    /// # Errors
    /// When a server runs, the journal is damaged, or a file cannot be read.
    pub fn open(dir: &Path, accepts_loss: bool) -> Result<Self> {
        let logs = LogEnv {
            take_lock: false,
            ..LogEnv::real()
        };
        let lock = lock_dir(&*logs.disk, dir)?;
        let mut options = JournalOptions::default();
        options.max_bytes = 0;
        let last_use = running::last_use(Mark::read(&*logs.disk, dir)?.as_ref());
        let settings = BrokerValues::given(&StaticConfigs::default());
        disk_space::make_room_to_open(&*logs.disk, dir, &settings.disk);
        let (journal, report) =
            Journal::open_guarded(&logs, dir, options, last_use, Box::new(|| Ok(())))?;
        let opened = Self {
            journal,
            report,
            disk: logs.disk,
            dir: dir.to_path_buf(),
            _lock: lock,
        };
        match opened.report.damage.clone() {
            Some(damage) if !accepts_loss => return Err(BrokerError::JournalDamaged { damage }),
            Some(_) => {
                opened.note_loss()?;
                opened.journal.accept_loss()?;
            }
            None => {}
        }
        Ok(opened)
    }

    /// Makes the next start report a loss to the cluster, if the folder belongs to a node.
    fn note_loss(&self) -> Result<()> {
        if self
            .disk
            .list(&self.dir.join(dlog_controller::FOLDER))
            .is_ok()
        {
            // A short mark stays short: it proves that an old release has ignored the entries.
            let is_guard = Mark::read(&*self.disk, &self.dir)?.is_none_or(|mark| mark.is_guard);
            let boot = LOST.to_owned();
            Mark { boot, is_guard }.write(&*self.disk, &self.dir)?;
        }
        Ok(())
    }

    /// Gives up the records of a log that cannot be replayed.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn give_up(&self, log: &Path) -> Result<()> {
        self.note_loss()?;
        self.journal.discard_log(log);
        Ok(offline::give_up_journal(log)?)
    }

    /// As [`Journal::salvage_log`]. The log loses these records, so the next start reports a loss.
    ///
    /// # Errors
    /// When a file cannot be read or written.
    pub fn salvage(&self, log: &Path, reason: &str) -> Result<Option<PathBuf>> {
        self.note_loss()?;
        Ok(self.journal.salvage_log(log, reason)?)
    }

    /// Whether the next start has to report a loss. Until then, releases without a journal refuse the folder.
    ///
    /// # Errors
    /// When `running` cannot be read.
    pub fn leaves_loss(&self) -> Result<bool> {
        Ok(Mark::read(&*self.disk, &self.dir)?.is_some_and(|mark| mark.boot == LOST))
    }

    /// Empties the journal and removes the guard, so that releases without a journal start. Returns `false` if both stay, because
    /// a log could not be replayed.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn close(self) -> Result<bool> {
        let is_empty = self.journal.close()?;
        if let Some(mark) = Mark::read(&*self.disk, &self.dir)?.filter(|_| is_empty) {
            // The boot stays: the next server still has to learn of a power loss.
            let is_guard = mark.boot == LOST;
            if is_guard != mark.is_guard {
                Mark { is_guard, ..mark }.write(&*self.disk, &self.dir)?;
            }
        }
        Ok(is_empty)
    }
}

#[cfg(test)]
mod tests {
    use dlog_env::Env;
    use dlog_storage::disk::SimDisk;

    use super::*;

    const DIR: &str = "/data";

    fn start_on(disk: &SimDisk, boot: &str) -> (Journal, LostData) {
        let process = Env {
            disk: Arc::new(disk.clone()),
            ..Env::real()
        };
        let settings = StaticConfigs::default();
        start(&process.for_logs(1), Path::new(DIR), boot, &settings).unwrap()
    }

    #[test]
    fn lost_power_is_not_forgotten_before_the_cluster_knows_of_it() {
        let disk = SimDisk::new();
        assert_eq!(start_on(&disk, "first").1, LostData::Nothing);
        assert_eq!(
            start_on(&disk, "first").1,
            LostData::Nothing,
            "it was only killed"
        );
        assert_eq!(start_on(&disk, "second").1, LostData::Unflushed);
        let (journal, lost) = start_on(&disk, "second");
        assert_eq!(
            lost,
            LostData::Unflushed,
            "the cluster does not know of it yet"
        );
        loss_is_known(&journal, &disk, Path::new(DIR), "second").unwrap();
        assert_eq!(start_on(&disk, "second").1, LostData::Nothing);
    }

    #[test]
    fn an_orderly_stop_that_leaves_the_guard_is_no_power_loss() {
        let (disk, dir) = (SimDisk::new(), Path::new(DIR));
        let (journal, _) = start_on(&disk, "first");
        mark_running(&journal, &disk, dir, STOPPED).unwrap();
        assert_eq!(start_on(&disk, "second").1, LostData::Nothing);
        assert_eq!(start_on(&disk, "third").1, LostData::Unflushed);
    }

    #[test]
    fn a_missing_journal_is_not_forgotten_before_the_cluster_knows_of_it() {
        let (disk, dir) = (SimDisk::new(), Path::new(DIR));
        disk.create_dir_all(dir).unwrap();
        let (boot, is_guard) = ("first".to_owned(), true);
        Mark { boot, is_guard }.write(&disk, dir).unwrap();
        assert_eq!(start_on(&disk, "first").1, LostData::RolledBack);
        let (journal, lost) = start_on(&disk, "first");
        assert_eq!(lost, LostData::RolledBack);
        loss_is_known(&journal, &disk, dir, "first").unwrap();
        assert_eq!(start_on(&disk.power_loss(1), "first").1, LostData::Nothing);
    }
}

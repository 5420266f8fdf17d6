//! The context that all parts of a log share: its directory, environment, settings, lifecycle and listeners.
//!
//! The context gives no access to the other parts, so a function that takes it cannot take their locks.
//!
//! Invariant: after a failed sync, or another I/O error that may leave the files different from the state in memory, the log stays
//! offline until it is opened again.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};

use super::lifecycle::Lifecycle;
use super::notifier::{LogEvent, Notifier, Operation};
use crate::config::{FlushPolicy, LogConfig};
use crate::disk::{DirLock, Disk};
use crate::env::LogEnv;
use crate::error::{Result, StorageError};
use crate::flush::{Flushable, Work};
use crate::journal::JournalCore;
use crate::segment::Segment;
use crate::threads::Threads;
use crate::waits::DiskWaits;

/// See the module's documentation.
pub(super) struct LogContext {
    lifecycle: Lifecycle,
    config: ArcSwap<LogConfig>,
    notifier: Notifier,
    /// The log, as the receiver of background work.
    log: Weak<dyn Flushable>,
    journal: Option<Arc<JournalCore>>,
    env: LogEnv,
    dir: PathBuf,
}

impl LogContext {
    pub(super) fn new(
        env: &LogEnv,
        dir: &Path,
        config: LogConfig,
        journal: Option<&Arc<JournalCore>>,
        lock: Option<Box<dyn DirLock>>,
        log: Weak<dyn Flushable>,
    ) -> Self {
        Self {
            lifecycle: Lifecycle::new(lock),
            config: ArcSwap::from_pointee(config),
            notifier: Notifier::default(),
            log,
            journal: journal.cloned(),
            env: env.clone(),
            dir: dir.to_path_buf(),
        }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn env(&self) -> &LogEnv {
        &self.env
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.env.disk
    }

    pub(super) fn threads(&self) -> &Threads {
        &self.env.threads
    }

    /// The registry of the disk operations that commits wait for.
    pub(super) fn waits(&self) -> &DiskWaits {
        self.env.flusher.waits()
    }

    pub(super) fn journal(&self) -> Option<&Arc<JournalCore>> {
        self.journal.as_ref()
    }

    pub(super) fn lifecycle(&self) -> &Lifecycle {
        &self.lifecycle
    }

    pub(super) fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    /// The time of day, in Unix ms.
    pub(super) fn now_ms(&self) -> i64 {
        (self.env.clock)()
    }

    /// The current settings, for a short use.
    pub(super) fn config(&self) -> Guard<Arc<LogConfig>> {
        self.config.load()
    }

    /// The current settings, as a counted reference.
    pub(super) fn config_full(&self) -> Arc<LogConfig> {
        self.config.load_full()
    }

    /// Replaces the settings. The caller holds the `writer` lock.
    pub(super) fn set_config(&self, config: LogConfig) {
        self.config.store(Arc::new(config));
    }

    /// Whether the flush policy is [`FlushPolicy::Always`].
    pub(super) fn flushes_always(&self) -> bool {
        self.config.load().flush == FlushPolicy::Always
    }

    /// Whether the flush policy lets commits wait for flushes.
    pub(super) fn awaits_flushes(&self) -> bool {
        matches!(
            self.config.load().flush,
            FlushPolicy::Always | FlushPolicy::Messages(_)
        )
    }

    /// Queues work for a flusher thread.
    pub(super) fn submit(&self, work: Work) {
        self.env.flusher.submit(self.log.clone(), work);
    }

    /// Queues a flush that is due after `delay`.
    pub(super) fn submit_flush_after(&self, delay: Duration) {
        self.env.flusher.submit_later(self.log.clone(), delay);
    }

    /// Has a background thread close some files, if unsynced ones exceed their share of the descriptors.
    pub(super) fn close_excess_files(&self) {
        let files = self.disk().kept().map(|kept| &kept.files);
        if files.is_some_and(dlog_disk::take_has_excess) {
            self.submit(Work::CloseFiles);
        }
    }

    pub(super) fn offline_reason(&self) -> Option<&str> {
        self.lifecycle.offline_reason()
    }

    /// Refuses work on a log that is offline.
    pub(super) fn check_online(&self) -> Result<()> {
        match self.offline_reason() {
            Some(cause) => Err(StorageError::Offline {
                dir: self.dir.clone(),
                cause: cause.to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Refuses work on a log that is closed or offline.
    pub(super) fn check_open(&self) -> Result<()> {
        self.check_online()?;
        if self.lifecycle.is_closed() {
            return Err(StorageError::Closed {
                dir: self.dir.clone(),
            });
        }
        Ok(())
    }

    /// As [`Self::check_open`], but allows the work of [`crate::LogCore::close`].
    pub(super) fn check_not_abandoned(&self) -> Result<()> {
        if self.lifecycle.is_abandoned() {
            self.check_open()
        } else {
            self.check_online()
        }
    }

    /// Takes the log offline: pending appends fail, and nothing more is written.
    pub(super) fn go_offline(&self, error: &StorageError) {
        if self.lifecycle.set_offline(&self.dir, error) {
            self.notifier.wake_all();
            self.notifier.notify(LogEvent::Offline);
        }
    }

    /// Takes the log offline when the error is a failed sync. After one, Linux may drop the dirty pages, so
    /// a second sync could succeed without the data being on the disk.
    pub(super) fn offline_on_failed_sync<T>(&self, result: Result<T>) -> Result<T> {
        if let Err(error) = &result
            && error.is_failed_sync()
        {
            self.go_offline(error);
        }
        result
    }

    /// Informs the failure listener of an error that the disk has caused, unless the log is closed or offline.
    pub(super) fn report_failure(&self, operation: Operation, error: &StorageError) {
        if matches!(
            error,
            StorageError::Io { .. } | StorageError::Damaged { .. }
        ) && self.check_open().is_ok()
        {
            self.notifier.notify_failure(operation, error);
        }
    }

    /// Reports a failure that an earlier reader of the segment has recorded.
    pub(super) fn report_unreadable(&self, segment: &Segment) {
        if let Some(error) = segment.take_read_failure() {
            self.report_failure(Operation::Read, &error);
        }
    }
}

//! The end of a log: it goes offline, is closed, or is abandoned.
//!
//! Invariants: none of these states is left again; an abandoned log is closed; the folder is unlocked only after the last write.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::{LogCore, LogEvent};
use crate::disk::DirLock;
use crate::error::{IoContext, Result, StorageError};

/// Whether a log may still use its folder.
#[derive(Default)]
pub(super) struct Lifecycle {
    offline: OnceLock<String>,
    closed: AtomicBool,
    /// Set when the log ended without [`LogCore::close`]. Another log may have opened the folder since, so
    /// nothing may be written there.
    abandoned: AtomicBool,
    lock: Mutex<Option<Box<dyn DirLock>>>,
}

impl Lifecycle {
    pub(super) fn new(lock: Option<Box<dyn DirLock>>) -> Self {
        Self {
            lock: Mutex::new(lock),
            ..Self::default()
        }
    }
}

impl LogCore {
    /// Why the log is offline, if it is.
    pub fn offline_reason(&self) -> Option<&str> {
        self.lifecycle.offline.get().map(String::as_str)
    }

    /// Refuses work on a log that is closed or offline.
    pub(super) fn check_open(&self) -> Result<()> {
        self.check_online()?;
        if self.lifecycle.closed.load(Ordering::Acquire) {
            return Err(StorageError::Closed {
                dir: self.dir.clone(),
            });
        }
        Ok(())
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.lifecycle.abandoned.load(Ordering::Acquire)
    }

    /// As [`Self::check_open`], but allows the work of [`Self::close`].
    pub(super) fn check_not_abandoned(&self) -> Result<()> {
        if self.is_abandoned() {
            self.check_open()
        } else {
            self.check_online()
        }
    }

    pub(super) fn check_online(&self) -> Result<()> {
        match self.lifecycle.offline.get() {
            Some(cause) => Err(StorageError::Offline {
                dir: self.dir.clone(),
                cause: cause.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Takes the log offline: pending appends fail, and nothing more is written.
    pub(super) fn go_offline(&self, error: &StorageError) {
        if self.lifecycle.offline.set(error.to_string()).is_ok() {
            tracing::error!(event = "log_offline", dir = %self.dir.display(), %error, "the log is offline");
            self.wake_all_waiters();
            self.tell(LogEvent::Offline);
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

    /// Ends the log as a crash would: nothing more is flushed or written, and the folder can be opened
    /// again when this returns.
    pub fn abandon(&self) {
        if self.lifecycle.closed.swap(true, Ordering::AcqRel) {
            return;
        }
        self.lifecycle.abandoned.store(true, Ordering::Release);
        self.withdraw_stream();
        let _compacting = self.compacted.compacting.lock();
        // Wait for all work on the folder by taking its locks. Work that takes them later sees that the log
        // is closed.
        let _checkpoint = self.checkpoint.lock();
        let _flushing = self.durability.flushing.lock();
        let writer = self.writer.lock();
        writer.active.stop_drains();
        // Another log may have these names soon. A reader that still has this one must not open its files.
        for segment in self.segments.load().iter() {
            segment.abandon();
        }
        self.leave_journal();
        self.wake_all_waiters();
        *self.lifecycle.lock.lock() = None;
    }

    /// Closes the log: flushes, removes zeros behind the last record, writes the indexes and a clean
    /// checkpoint, and unlocks the folder. Calling it again does nothing; other operations then answer
    /// [`crate::StorageError::Closed`].
    ///
    /// # Errors
    /// An I/O error. The folder is unlocked all the same, and the next open recovers the log.
    pub fn close(&self) -> Result<()> {
        if self.lifecycle.closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        // Wait for a running compaction, which ends soon because `closed` is set.
        let _compacting = self.compacted.compacting.lock();
        self.withdraw_stream();
        let result = match self.lifecycle.offline.get() {
            Some(_) => Ok(()),
            None => self.close_in_order(),
        };
        // After an error the journal has the acknowledged records, and another log may open the folder.
        self.writer.lock().active.stop_drains();
        self.leave_journal();
        self.wake_all_waiters();
        *self.lifecycle.lock.lock() = None;
        result
    }

    fn close_in_order(&self) -> Result<()> {
        if self.first_flush.is_pending() && self.log_end_offset() == 0 {
            // Nothing was ever written or flushed. The next open creates such a log again if it is missing.
            return Ok(());
        }
        {
            // Taking the lock waits for a running append; later ones see `closed`.
            let mut writer = self.writer.lock();
            let active = writer.active.clone();
            if writer.written_ahead > active.size() {
                self.drain(&active)?;
                let file = active.file()?;
                file.set_len(active.size()).context("trim", active.path())?;
                writer.written_ahead = 0;
                // A clean checkpoint promises this length, so it must be synced before.
                writer.unsynced.push(active);
            }
        }
        self.checkpoint_as(true)
    }
}

//! The lifecycle of a log: it is open until it goes offline, is closed, or is abandoned.
//!
//! Invariants: none of these states is left again; an abandoned log is closed; only a closed log unlocks its directory.

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::disk::DirLock;
use crate::error::StorageError;

/// Whether a log may still use its folder.
#[derive(Default)]
pub(super) struct Lifecycle {
    offline: OnceLock<String>,
    closed: AtomicBool,
    /// Set when the log ended without [`crate::LogCore::close`]. Another log may have opened the folder since, so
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

    pub(super) fn offline_reason(&self) -> Option<&str> {
        self.offline.get().map(String::as_str)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Acquire)
    }

    /// Marks the log as offline, and logs the error. Returns `false` if it was offline already.
    pub(super) fn set_offline(&self, dir: &Path, error: &StorageError) -> bool {
        let is_first = self.offline.set(error.to_string()).is_ok();
        if is_first {
            tracing::error!(event = "log_offline", dir = %dir.display(), %error, "the log is offline");
        }
        is_first
    }

    /// Marks the log as closed. Returns `false` if it was closed already.
    pub(super) fn begin_close(&self) -> bool {
        !self.closed.swap(true, Ordering::AcqRel)
    }

    /// Marks the log as closed and abandoned. Returns `false`, and changes nothing, if it was closed already.
    pub(super) fn begin_abandon(&self) -> bool {
        let is_first = self.begin_close();
        if is_first {
            self.abandoned.store(true, Ordering::Release);
        }
        is_first
    }

    pub(super) fn unlock_dir(&self) {
        debug_assert!(self.is_closed(), "an open log unlocks its directory");
        *self.lock.lock() = None;
    }
}

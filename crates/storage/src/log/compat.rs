//! Items that exist only so that programs written for earlier releases still compile. New code must not use them.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use super::LogCore;
use super::report::Truncation;

/// A [`Truncation`] without the outcome for the removed bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The segment file.
    pub path: PathBuf,
    /// File position of the first removed byte.
    pub position: u64,
    /// Offset that the next record gets.
    pub next_offset: i64,
    /// Number of bytes removed, from this and later segments.
    pub bytes: u64,
    /// The fault that was found in them.
    pub reason: String,
}

impl Cut {
    pub(super) fn of(truncation: &Truncation) -> Self {
        Self {
            path: truncation.path.clone(),
            position: truncation.position,
            next_offset: truncation.next_offset,
            bytes: truncation.bytes,
            reason: truncation.reason.clone(),
        }
    }
}

impl LogCore {
    /// Another name of [`Self::high_watermark`].
    pub fn acknowledged_end(&self) -> i64 {
        self.high_watermark()
    }

    /// Sets [`crate::SharedByLogs::saves_space`] for all logs of this log's [`crate::LogEnv`].
    pub fn save_space(&self, on: bool) {
        self.context
            .env()
            .shared
            .saves_space
            .store(on, Ordering::Relaxed);
    }

    /// Removes the producers whose last batch has a timestamp before `before_ms` (Unix ms), and returns their number.
    pub fn expire_producers(&self, before_ms: i64) -> usize {
        self.writer.lock().expire_producers(before_ms)
    }

    /// When the producer wrote last that [`Self::expire_producers`] will forget next (Unix ms).
    pub fn oldest_producer_ms(&self) -> Option<i64> {
        self.writer.lock().producers().idle_since_ms()
    }
}

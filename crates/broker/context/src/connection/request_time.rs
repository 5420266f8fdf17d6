//! Measures the time that workers spend on the task of a connection, for the quota `request_percentage` (KIP-124).
//!
//! That covers reading, TLS, handling and writing, and no wait for records, disks or other nodes. *A cluster without this quota
//! reads no clock.*

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dlog_metadata::security::SecurityImage;
use dlog_security::quota::REQUEST_PERCENTAGE;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The time of one connection that its client has not paid for.
#[derive(Debug, Default)]
pub struct RequestTime {
    is_measured: AtomicBool,
    clock: Mutex<Clock>,
}

// The public `Meter` has this trait. A panic leaves the clock valid.
impl std::panic::RefUnwindSafe for RequestTime {}

#[derive(Debug, Default)]
struct Clock {
    running_since: Option<Instant>,
    unpaid: Duration,
}

impl Clock {
    fn stop(&mut self) {
        self.unpaid += self
            .running_since
            .take()
            .map_or(Duration::ZERO, |it| it.elapsed());
    }
}

impl RequestTime {
    /// Runs one poll of the connection's task.
    #[inline]
    pub fn measure<T>(&self, poll: impl FnOnce() -> T) -> T {
        if self.is_measured() {
            self.clock.lock().running_since = Some(Instant::now());
        }
        let polled = poll();
        if self.is_measured() {
            self.clock.lock().stop();
        }
        polled
    }

    /// Measures while the cluster has such a quota, and returns whether it has one.
    pub fn follow(&self, security: &SecurityImage) -> bool {
        let is_needed = security.has_quota(REQUEST_PERCENTAGE);
        if self.is_measured.swap(is_needed, Ordering::Relaxed) != is_needed {
            *self.clock.lock() = Clock::default();
        }
        is_needed
    }

    #[inline]
    pub fn is_measured(&self) -> bool {
        self.is_measured.load(Ordering::Relaxed)
    }

    /// Adds the time of work on another thread.
    #[doc(hidden)]
    pub fn add(&self, time: Duration) {
        if self.is_measured() {
            self.clock.lock().unpaid += time;
        }
    }

    /// Returns the time since the last call.
    pub fn take(&self) -> Duration {
        let mut clock = self.clock.lock();
        clock.stop();
        clock.running_since = Some(Instant::now());
        std::mem::take(&mut clock.unpaid)
    }
}

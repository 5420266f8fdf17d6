//! The time by which a node stamps and expires data. In a cluster, a majority of the nodes must confirm it.
//!
//! The watchdog brings the reports of the other nodes, and `rule` decides. A single node uses its wall clock. In both cases,
//! [`crate::expiry_clock`] then delays deletion after a jump, and saves the time.
//!
//! Invariants: reading the time takes no lock; no lock is held during I/O; a wall clock that jumps is ignored at once, and not only
//! from the next comparison on.

mod rule;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::atomic::{AtomicI64, Ordering};

use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::{Clock, Threads};
use parking_lot::Mutex;

use crate::expiry_clock::Reading;
pub use rule::{Basis, ClockReport, KnownTime, WrongClock};
use rule::{Change, ClusterTime, MAX_SKEW_MS};

/// In place of an origin that does not exist.
const NONE: i64 = i64::MIN;

/// The time at one moment, in Unix ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// For timestamps.
    pub now_ms: i64,
    /// For deletion by age, and never after `now_ms`. `None` until a majority has confirmed a time to a node with a new disk.
    pub expiry_ms: Option<i64>,
}

/// The clock of one node.
pub struct ClusterClock {
    wall: Clock,
    threads: Threads,
    /// [`rule::Origins::estimate_ms`]; [`NONE`] on a single node.
    estimate_origin_ms: AtomicI64,
    /// [`rule::Origins::expiry_ms`].
    expiry_origin_ms: AtomicI64,
    time: Mutex<ClusterTime>,
}

impl ClusterClock {
    /// The clock of a node that is alone until [`ClusterClock::compare`] is called.
    pub fn new(node: i32, wall: Clock, threads: Threads) -> Self {
        Self {
            wall,
            threads,
            estimate_origin_ms: AtomicI64::new(NONE),
            expiry_origin_ms: AtomicI64::new(NONE),
            time: Mutex::new(ClusterTime::new(node)),
        }
    }

    /// The current time. `now_ms` is the wall clock as long as that agrees with the cluster.
    pub fn read(&self) -> Times {
        let wall_ms = (self.wall)();
        let origin_ms = self.estimate_origin_ms.load(Ordering::Acquire);
        if origin_ms == NONE {
            return Times {
                now_ms: wall_ms,
                expiry_ms: Some(wall_ms),
            };
        }
        let monotonic_ms = self.monotonic_ms();
        let estimate_ms = origin_ms.saturating_add(monotonic_ms);
        let agrees = wall_ms.abs_diff(estimate_ms) <= MAX_SKEW_MS.unsigned_abs();
        let now_ms = if agrees { wall_ms } else { estimate_ms };
        let origin_ms = self.expiry_origin_ms.load(Ordering::Relaxed);
        Times {
            now_ms,
            expiry_ms: (origin_ms != NONE)
                .then(|| origin_ms.saturating_add(monotonic_ms).min(now_ms)),
        }
    }

    /// How far the wall clock is ahead of the cluster's time. It is 0 as long as they agree.
    pub fn own_error_ms(&self) -> i64 {
        let error_ms = (self.wall)().saturating_sub(self.read().now_ms);
        if error_ms.saturating_abs() > MAX_SKEW_MS {
            error_ms
        } else {
            0
        }
    }

    /// The report for another node.
    pub fn report(&self) -> ClockReport {
        ClockReport {
            known: self.time.lock().known(self.monotonic_ms()),
            wall_ms: (self.wall)(),
        }
    }

    /// Notes the report that a registered node has just sent.
    pub fn receive(&self, node: i32, report: ClockReport) {
        self.time.lock().receive(node, report, self.monotonic_ms());
    }

    /// Updates the time from the clocks of the registered `nodes`, and logs the clocks that have become wrong or correct.
    pub fn compare(&self, nodes: &[i32]) {
        if is_planted(Fault::UnconfirmedClock) {
            return;
        }
        self.update(|time| time.set_nodes(nodes));
    }

    /// The time that this node has advanced by its monotonic clock; `None` on a single node.
    pub fn known(&self) -> Option<KnownTime> {
        let time = self.time.lock();
        time.known(self.monotonic_ms()).filter(|_| !time.is_alone())
    }

    /// The nodes whose clocks differ from the cluster's time.
    pub fn wrong_clocks(&self) -> Vec<WrongClock> {
        self.time.lock().wrong_clocks().collect()
    }

    /// Continues from the time that the last process saved.
    pub(crate) fn resume(&self, saved: KnownTime) {
        self.update(|time| time.resume(saved, self.monotonic_ms()));
    }

    fn update(&self, change: impl FnOnce(&mut ClusterTime)) {
        let mut changes = Vec::new();
        let mut time = self.time.lock();
        change(&mut time);
        let now = Reading {
            wall_ms: (self.wall)(),
            monotonic_ms: self.monotonic_ms(),
        };
        let origins = time.compare(now, &mut changes);
        if let Some(origins) = origins {
            let expiry_ms = origins.expiry_ms.unwrap_or(NONE);
            self.expiry_origin_ms.store(expiry_ms, Ordering::Relaxed);
        }
        let estimate_ms = origins.map_or(NONE, |it| it.estimate_ms.max(NONE + 1));
        self.estimate_origin_ms
            .store(estimate_ms, Ordering::Release);
        drop(time);
        changes.into_iter().for_each(log);
    }

    fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.threads.now().as_millis()).unwrap_or(i64::MAX)
    }
}

impl fmt::Debug for ClusterClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.read().fmt(f)
    }
}

impl fmt::Display for WrongClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.ahead_ms.unsigned_abs().saturating_add(500) / 1000;
        let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
        let unit = units.into_iter().find(|(size, _)| seconds >= 2 * size);
        let (size, unit) = unit.unwrap_or((1, "seconds"));
        let (node, amount) = (self.node, (seconds + size / 2) / size);
        let side = if self.ahead_ms > 0 {
            "ahead of"
        } else {
            "behind"
        };
        write!(
            f,
            "The clock of node {node} is {amount} {unit} {side} the cluster's time. "
        )?;
        f.write_str(if self.is_outvoted {
            "The node ignores it and uses the time of the majority. Correct its clock."
        } else {
            "No majority of the nodes agrees on the time, so check the clocks of all nodes."
        })
    }
}

fn log(change: Change) {
    match change {
        Change::Wrong(clock) => tracing::warn!(
            event = "clock_wrong",
            node = clock.node,
            ahead_s = clock.ahead_ms / 1000,
            "{clock} See docs/ALERTS.md#dlogclockwrong"
        ),
        Change::Corrected { node } => tracing::info!(
            event = "clock_corrected",
            node,
            "The clock of node {node} agrees with the cluster's time again."
        ),
    }
}

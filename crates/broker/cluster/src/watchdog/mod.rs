//! Finds nodes that run but work badly. `docs/design/degraded-nodes.md` has the reasons.
//!
//! Each node measures itself, and exchanges the result with all other nodes. Each node also compares all reports, so a new
//! controller decides at once. Like the health endpoints and the logger, the watchdog has its own thread, because all workers can
//! block in writes.
//!
//! | module | job | pure |
//! |---|---|---|
//! | `self_check` | the condition of this node, from the readings of its disk and workers | yes |
//! | `compare`, `reach` | the signs of all nodes, from their conditions | yes |
//! | `probation` | the next verdicts, from the signs | yes |
//! | `retreat` | whether this node gives up the controller's role and its clients | yes |
//! | `backlog` | whether a received report may have waited for this node | yes |
//! | `run`, `sensors`, `exchange` | the watchdog's thread, its readings and its messages | no |
//! | `clocks` | the comparison of the clocks in the responses | no |
//! | `judge` | the controller's task that stores verdicts | no |
//!
//! *The watchdog waits neither for the disk nor for a worker, and takes no lock that is held during I/O.* All its times come from
//! [`Threads::now`](dlog_storage::Threads::now).

mod backlog;
mod clocks;
mod compare;
mod exchange;
pub mod judge;
mod probation;
mod reach;
mod retreat;
mod run;
mod self_check;
mod sensors;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_broker_node::disk_space::Room;
use dlog_metadata::verdicts::{Sign, Verdict};
use dlog_storage::Threads;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::message::vitals::{Condition, Vitals};
use backlog::Backlog;
pub use clocks::until_clocks_are_compared;
pub use exchange::answer;
pub use run::start;

/// Interval of the watchdog's checks.
const TICK: Duration = Duration::from_millis(100);

/// A longer time between two checks shows that the whole process was paused.
const MAX_TICK_MS: u64 = 600;

/// The results of the watchdog, and the reports that it has received.
pub struct Watchdog {
    threads: Threads,
    peers: Mutex<BTreeMap<i32, Peer>>,
    backlog: Mutex<Backlog>,
    results: Mutex<Results>,
    /// Wakes the task in [`judge`].
    has_work: Notify,
    /// Notified when the first call to a node has ended.
    first_call_ended: Notify,
}

/// The exchange with another node.
#[derive(Default)]
struct Peer {
    /// Its last report, with the time of arrival in ms.
    report: Option<(Vitals, u64)>,
    /// The time of the first report that it has not answered, in ms.
    unanswered_since: Option<u64>,
    /// From this time on, reports are padded until one gets a response.
    padding_due_ms: u64,
    /// Whether a call has ended, with or without a response.
    was_called: bool,
}

/// The results of the last check.
#[derive(Default)]
struct Results {
    own: Condition,
    own_verdict: Option<Verdict>,
    findings: BTreeMap<i32, Sign>,
    rooms: BTreeMap<i32, Room>,
    /// The verdicts to store or to remove.
    due: Vec<(i32, Option<Verdict>)>,
}

/// The figures of this node.
#[derive(Clone, Copy, Debug)]
pub struct OwnFigures {
    /// The age of the oldest write or sync that has not ended.
    pub stalled_for: Duration,
    /// The time for which a task has waited for a worker.
    pub blocked_for: Duration,
    /// The median of the last syncs.
    pub sync_time: Option<Duration>,
}

impl Watchdog {
    /// A watchdog that has no results until [`start`].
    pub(crate) fn new(threads: Threads) -> Self {
        Self {
            threads,
            peers: Mutex::default(),
            backlog: Mutex::default(),
            results: Mutex::default(),
            has_work: Notify::new(),
            first_call_ended: Notify::new(),
        }
    }

    /// The signs that nodes show now, with or without a verdict.
    pub fn findings(&self) -> BTreeMap<i32, Sign> {
        self.results.lock().findings.clone()
    }

    /// Whether a node leaves the reports of this one unanswered.
    pub(crate) fn is_silent(&self, node: i32) -> bool {
        self.results.lock().own.silent.contains(&node)
    }

    /// The figures of this node.
    pub fn own(&self) -> OwnFigures {
        let own = &self.results.lock().own;
        OwnFigures {
            stalled_for: Duration::from_millis(own.stalled_ms),
            blocked_for: Duration::from_millis(own.blocked_ms),
            sync_time: own.sync_us.map(Duration::from_micros),
        }
    }

    /// The longest stall of this node's disk in the last seconds, ended or not. Zero without one.
    pub(crate) fn recent_stall(&self) -> Duration {
        let peak_ms = self.results.lock().own.peak_ms;
        if peak_ms < compare::STALL_MS {
            return Duration::ZERO;
        }
        Duration::from_millis(peak_ms)
    }

    /// The verdict on this node in the newest metadata of any node.
    pub fn own_verdict(&self) -> Option<Verdict> {
        self.results.lock().own_verdict
    }

    /// The space that each node has last reported.
    pub(crate) fn rooms(&self) -> BTreeMap<i32, Room> {
        self.results.lock().rooms.clone()
    }

    fn now_ms(&self) -> u64 {
        millis(self.threads.now())
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The middle value. Of two, it is the higher one, so that a doubt makes the peers of a node look slower.
fn median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

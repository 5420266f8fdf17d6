//! The speed of compaction runs. It is measured and set here, and [`super::append_rate`] and [`dlog_broker_node::throttle`] decide.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dlog_broker_node::NodeState;
use dlog_broker_node::throttle::Throttle;
use dlog_storage::{CompactionMeter, Log};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::append_rate::{AppendRate, reads_ahead};

/// The speed limit that all runs share.
#[derive(Debug)]
pub(super) struct Pace {
    started: Instant,
    /// When a client was served last, in ns since the start; 0 when none was.
    served_ns: AtomicU64,
    shared: Mutex<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    throttle: Throttle,
    append_rate: AppendRate,
    limits: Limits,
}

/// The limits from the settings, in bytes a second.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    most: f64,
    /// While clients are served.
    busy: f64,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            served_ns: AtomicU64::new(0),
            shared: Mutex::default(),
        }
    }
}

impl Pace {
    fn now_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Notes that a client produces or fetches records now.
    pub(super) fn served(&self) {
        self.served_ns
            .store(self.now_ns().max(1), Ordering::Relaxed);
    }

    /// Notes `bytes` of a run. Returns how long the run has to wait, and its allowed speed in bytes a second.
    fn spent(&self, node: &NodeState, bytes: u64, is_behind: bool) -> (Duration, f64) {
        let now_ns = self.now_ns();
        let mut shared = self.shared.lock();
        let Shared {
            throttle,
            append_rate,
            limits,
        } = &mut *shared;
        if append_rate.is_due(now_ns) {
            let appended = &node.env.shared.appended_to_compacted;
            append_rate.measure(now_ns, appended.load(Ordering::Relaxed));
            let settings = &node.settings().upkeep;
            *limits = Limits {
                most: settings.log_cleaner_io_max_bytes_per_second,
                busy: settings.dlog_cleaner_busy_bytes_per_second,
            };
        }
        // Clients need free space more than speed then.
        let is_pressed = node.guard.level().needs_space();
        let allowed = if is_behind || is_pressed {
            f64::MAX
        } else {
            let served_ns = self.served_ns.load(Ordering::Relaxed);
            let served_ns = (served_ns > 0).then_some(served_ns);
            append_rate.bytes_per_second(now_ns, served_ns, limits.busy)
        };
        let allowed = allowed.min(limits.most);
        let wait_ns = throttle.spent(now_ns, bytes, allowed);
        (Duration::from_nanos(wait_ns), allowed)
    }
}

/// The pace of one run.
pub(super) struct Meter<'a> {
    pub(super) node: &'a NodeState,
    pub(super) pace: &'a Pace,
    pub(super) log: &'a Log,
    /// The log fell behind, so the run does not wait for clients.
    pub(super) is_behind: bool,
    pub(super) reads_ahead: AtomicBool,
    pub(super) keeps_tombstones: bool,
}

impl CompactionMeter for Meter<'_> {
    fn spent(&self, bytes: u64) -> Duration {
        self.node.env.flusher.pacer().spend(bytes);
        let (wait, allowed) = self.pace.spent(self.node, bytes, self.is_behind);
        self.reads_ahead
            .store(reads_ahead(allowed), Ordering::Relaxed);
        wait
    }

    fn reads_ahead(&self) -> bool {
        self.reads_ahead.load(Ordering::Relaxed)
    }

    fn keeps_tombstones(&self) -> bool {
        self.keeps_tombstones
    }

    fn is_stopped(&self) -> bool {
        self.node.stopping.is_cancelled() || !self.log.config().cleanup.compact
    }
}

//! The state of this node that all crates of the broker use: identity, settings, clocks, disk and metrics.
//!
//! `HostState` adds the partitions and the cluster, `CoordinatorState` the coordinators, and `BrokerState` the connections. Each
//! dereferences to the one below it, so a function takes the lowest type that provides what it needs.
//!
//! The methods of [`DiskGuard`] and [`ExpiryClock`] that take a [`NodeState`] are defined here. They pass on only the parts that
//! those types need.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use arc_swap::Guard;
use dlog_coordination::Time;
use dlog_env::Random;
use dlog_env::task::{BlockingTask, run_blocking};
use dlog_storage::LogEnv;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::config::BrokerConfig;
use crate::disk_space::{DiskGuard, Limits, Refused};
use crate::expiry_clock::{Bounds, ExpiryClock};
use crate::identity::Identity;
use crate::metrics::Metrics;
use crate::queue_backlog::QueueBacklog;
use crate::settings::{CurrentSettings, Settings};

/// Work for the upkeep thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpkeepWork {
    /// Folders of deleted topics were added: compute again when the next one is removed.
    DeletionsChanged,
    /// Check the free space of the disk at once.
    CheckDisk {
        /// Whether the level of the disk guard has risen.
        rose: bool,
    },
    /// End the thread.
    Stop,
}

/// The state of this node, without its partitions.
pub struct NodeState {
    /// The configuration at the start; [`NodeState::settings`] has the current values.
    pub config: BrokerConfig,
    /// The current settings; see [`NodeState::settings`].
    pub current_settings: Arc<Settings>,
    /// Identity of the data folder.
    pub identity: Identity,
    /// Disk, clock and threads of the logs. The clock shows the cluster's time.
    pub env: LogEnv,
    /// Source of unique ids.
    pub random: Random,
    /// The start of this process on the monotonic clock.
    pub started: Instant,
    /// The time for everything that is deleted by age; see [`NodeState::expiry_ms`].
    pub expiry_clock: ExpiryClock,
    /// The runtime for tasks that threads start.
    pub runtime: Handle,
    /// Keeps producers from filling the disk.
    pub guard: DiskGuard,
    /// The records that retention by time must wait for.
    pub queue_backlog: QueueBacklog,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Wakes the upkeep thread.
    pub upkeep: mpsc::Sender<UpkeepWork>,
    /// Cancelled when the server begins to stop.
    pub stopping: CancellationToken,
}

impl NodeState {
    /// Id of this node.
    pub fn node_id(&self) -> i32 {
        self.identity.node_id
    }

    /// The current settings, each in a field of its name.
    pub fn settings(&self) -> Guard<Arc<CurrentSettings>> {
        self.current_settings.now()
    }

    /// Unix time in ms, for timestamps: the wall clock, unless [the other nodes contradict it](crate::cluster_clock). It can jump.
    pub fn now_ms(&self) -> i64 {
        (self.env.clock)()
    }

    /// Milliseconds since the start of the server, for deadlines. Never goes back.
    pub fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// The time to compute ages with, and the one to record: see [`crate::expiry_clock`].
    pub fn time_bounds(&self) -> Bounds {
        self.expiry_clock.bounds(self.monotonic_ms())
    }

    /// Unix time in ms, to decide what is too old and may be deleted. It ignores a jump for a while. On a node with a
    /// new disk, it is in 1970 until a majority has confirmed a time.
    pub fn expiry_ms(&self) -> i64 {
        self.time_bounds().earliest_ms
    }

    /// The clocks in the form that the state machines take.
    pub fn time(&self) -> Time {
        let monotonic_ms = self.monotonic_ms();
        let bounds = self.expiry_clock.bounds(monotonic_ms);
        Time {
            monotonic_ms,
            wall_ms: bounds.latest_ms,
            expiry_ms: bounds.earliest_ms,
        }
    }

    /// Runs work that may wait for a disk, off the threads that serve connections.
    pub fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        dlog_env::spawn_blocking(&self.env.threads, work)
    }

    /// As [`Self::spawn_blocking`], for work off the path of a record: see [`dlog_env::task`].
    pub fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> BlockingTask<T> {
        run_blocking(&self.env.threads, work)
    }
}

impl DiskGuard {
    /// Admits a batch of a producer. Returns how long the producer has to wait before the next one.
    ///
    /// # Errors
    /// [`Refused`] when the disk is too full.
    pub fn admit(&self, state: &NodeState, bytes: usize) -> Result<Duration, Refused> {
        if self.try_admit(bytes) {
            return Ok(Duration::ZERO);
        }
        self.admit_slowly(&state.env, &state.config.data_dir, bytes as u64, |rose| {
            // The upkeep thread does the rest, which may wait for the disk. If the thread has ended, that is not needed
            // any more.
            drop(state.upkeep.send(UpkeepWork::CheckDisk { rose }));
        })
    }

    /// Checks the disk. Reads the settings again, creates or removes the reserve file, and tells the logs whether to
    /// save space. Returns whether the level rose. May wait for the disk.
    pub fn check(&self, state: &NodeState) -> bool {
        let limits = Limits::from(&state.settings().disk);
        self.check_with(&state.env, &state.config.data_dir, limits)
    }
}

/// The interval at which the disk guard checks the disk by itself.
pub fn disk_check_interval(state: &NodeState) -> Duration {
    Duration::from_millis(state.settings().disk.dlog_disk_check_interval_ms)
}

impl ExpiryClock {
    /// Looks for jumps, and saves the time when that is due. It waits for the disk. Returns whether the time jumped: then plans
    /// that were made by another time are out of date.
    pub fn check(&self, state: &NodeState) -> bool {
        let accept_after_ms = state.settings().upkeep.dlog_clock_jump_delay_ms;
        self.check_at(&*state.env.disk, state.monotonic_ms(), accept_after_ms)
    }

    /// Saves the time for the next start. It waits for the disk.
    pub fn close(&self, state: &NodeState) {
        self.close_at(&*state.env.disk, || state.monotonic_ms());
    }
}

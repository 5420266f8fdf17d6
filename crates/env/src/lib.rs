//! The interface between a process and its machine, as one value: [`Env`].
//!
//! With it whole brokers and clients run on the real machine, and also in a simulation. The simulation uses one thread and
//! one seed, so that a run can be repeated exactly.
//!
//! | resource | real | simulated |
//! |---|---|---|
//! | files | the file system | [`dlog_storage::disk::SimDisk`] |
//! | wall clock, for timestamps only | the system's | simulated time |
//! | monotonic time, timers | tokio's `Instant` and `sleep`; [`Threads::now`] without a runtime | tokio's paused clock |
//! | network | TCP, or TLS over it ([`tls`]) | [`SimNet`] |
//! | object storage | S3, GCS, Azure or a folder | [`dlog_objects::SimObjects`] |
//! | randomness | the system's | from the seed |
//! | work that waits for the disk | threads | done at once, except flushes, which take simulated time |
//!
//! Invariants: storage, metadata, broker and client use these resources only through this interface (`disallowed-methods` in
//! `clippy.toml` checks it). The real side costs one branch for each system call.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod https;
mod net;
pub mod places;
mod random;
pub mod records;
pub mod release;
pub mod run_queue;
mod system;
pub mod task;
pub mod tls;
pub mod transfer;

use std::sync::Arc;

use dlog_storage::disk::{BoundedDisk, Disk, RealDisk};
use dlog_storage::{Clock, Flusher, LogEnv, Threads, system_time_ms};
use tokio::task::JoinHandle;

pub use dlog_objects::Stores;
pub use dlog_storage::disk::SplitMix;
pub use net::allowlist::{Allowlist, InvalidEntry};
pub use net::sim::{SimHost, SimNet, TraceEvent};
pub use net::{
    BoxedHalves, Halves, Inside, Limited, Listener, Net, ReadHalf, Stream, WriteHalf, box_halves,
    pair, without_listener_name,
};
pub use random::Random;

/// The environment of a process.
#[derive(Clone)]
pub struct Env {
    /// Files.
    pub disk: Arc<dyn Disk>,
    /// The wall clock, as Unix time in ms.
    pub clock: Clock,
    /// Threads, and time that never goes back.
    pub threads: Threads,
    /// Random ids.
    pub random: Random,
    /// Connections.
    pub net: Net,
    /// Object storage.
    pub stores: Stores,
    /// Id of the machine's current boot. If it has changed, the machine may have lost its power.
    pub boot: Arc<str>,
}

impl Env {
    /// The real machine.
    pub fn real() -> Self {
        Self {
            disk: Arc::new(BoundedDisk::new(Arc::new(RealDisk))),
            clock: Arc::new(system_time_ms),
            threads: Threads::System,
            random: Random::System,
            net: Net::Tcp,
            stores: Stores::Real,
            boot: boot_id(),
        }
    }

    /// The shared environment of the logs of a process. The process must hold the lock of its data folder.
    pub fn for_logs(&self, flusher_threads: usize) -> LogEnv {
        LogEnv {
            disk: self.disk.clone(),
            flusher: Arc::new(Flusher::on(self.threads.clone(), flusher_threads)),
            clock: self.clock.clone(),
            threads: self.threads.clone(),
            take_lock: false,
            shared: Arc::default(),
        }
    }
}

/// The id of the machine's current boot. If the system has none, the id is random. Every start then counts as the first one after
/// a power loss.
fn boot_id() -> Arc<str> {
    let named = dlog_storage::system::boot_id();
    named
        .unwrap_or_else(|| Random::System.uuid().to_string())
        .into()
}

impl Default for Env {
    fn default() -> Self {
        Self::real()
    }
}

/// Runs work that may wait for a disk, outside the threads that serve connections. In a simulation the work is a normal task,
/// which never waits.
///
/// Off the path of a record, use [`task::run_blocking`], which compiles to less code.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn spawn_blocking<T: Send + 'static>(
    threads: &Threads,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match threads {
        Threads::System => tokio::task::spawn_blocking(work),
        Threads::Simulated(_) => tokio::spawn(async move { work() }),
    }
}

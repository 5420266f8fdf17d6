//! The seam for background threads and monotonic time.
//!
//! With it the same code runs on threads of the operating system, and in a simulation with one thread and
//! its own clock. Files go through [`crate::disk`], timestamps through [`crate::Clock`].
//!
//! Invariant: in a simulation nothing here starts a thread, sleeps, or reads a real clock.

use std::fmt::Debug;
use std::io;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How background work is done.
#[derive(Clone, Debug, Default)]
pub enum Threads {
    /// Threads of the operating system.
    #[default]
    System,
    /// In the simulation's only thread: all work is done immediately, except flushes, which take simulated
    /// time.
    Simulated(Arc<dyn SimThreads>),
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The functions that a simulation provides instead of threads.
pub trait SimThreads: Send + Sync + Debug {
    /// Simulated time since some fixed moment. It never goes back.
    fn now(&self) -> Duration;

    /// Runs `flush` after `delay` and the time that the simulated disk takes. Each flush calls this twice: first to
    /// sync, then to acknowledge what was synced.
    fn flush_later(&self, delay: Duration, flush: Box<dyn FnOnce() + Send>);

    /// Runs a task that has its own thread on a real machine, so that it continues while the workers are blocked. A simulation
    /// that never blocks them returns the task, and the caller spawns it.
    fn spawn_apart(&self, task: Task) -> Option<Task> {
        Some(task)
    }
}

impl Threads {
    /// Monotonic time since some fixed moment, for deadlines and durations.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn now(&self) -> Duration {
        static BEGIN: OnceLock<Instant> = OnceLock::new();
        match self {
            Self::System => BEGIN.get_or_init(Instant::now).elapsed(),
            Self::Simulated(simulation) => simulation.now(),
        }
    }

    /// Number of threads that can run at the same time.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn parallelism(&self) -> usize {
        match self {
            Self::System => thread::available_parallelism().map_or(1, NonZeroUsize::get),
            Self::Simulated(_) => 1,
        }
    }

    /// Sleeps. In a simulation it returns false at once, because its time cannot pass while the only thread
    /// waits: the caller must not loop until the time is over.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn sleep(&self, time: Duration) -> bool {
        let can_sleep = matches!(self, Self::System);
        if can_sleep {
            thread::sleep(time);
        }
        can_sleep
    }

    /// Runs `work` on a new thread. In a simulation the work is done when this returns, and there is no
    /// handle.
    ///
    /// # Errors
    /// When the operating system cannot start a thread; the work is not done then.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn spawn(
        &self,
        name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<Option<JoinHandle<()>>> {
        match self {
            Self::System => {
                let named = thread::Builder::new().name(name.to_owned());
                named.spawn(work).map(Some)
            }
            Self::Simulated(_) => {
                work();
                Ok(None)
            }
        }
    }

    /// Runs the same `work` on this thread and up to `count - 1` others, and waits for all of them.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn side_by_side(&self, count: usize, name: &str, work: impl Fn() + Sync) {
        let others = match self {
            Self::System => count.saturating_sub(1),
            Self::Simulated(_) => 0,
        };
        thread::scope(|scope| {
            for number in 1..=others {
                let named = thread::Builder::new().name(format!("{name}-{number}"));
                // The threads share the work, so a missing one only costs time.
                if let Err(error) = named.spawn_scoped(scope, &work) {
                    tracing::warn!(event = "threads_short", %error, name, "started fewer threads than requested");
                    break;
                }
            }
            work();
        });
    }
}

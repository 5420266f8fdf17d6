//! A simulated process: a single-threaded runtime whose clock stands still between steps.
//!
//! Invariant: after each step, the clocks of all running processes show the same time. Dropping a process kills it, with all its
//! tasks.

use std::future::Future;
use std::time::Duration;

use anyhow::Result;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep_until};

/// See the module's documentation.
#[derive(Debug)]
pub struct Process {
    runtime: Runtime,
    /// The clock of the process when the time was `begun_ms`.
    begun: Instant,
    begun_ms: u64,
}

impl Process {
    /// Starts a process at this time.
    pub fn begin(now_ms: u64) -> Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        let begun = runtime.block_on(async { Instant::now() });
        Ok(Self {
            runtime,
            begun,
            begun_ms: now_ms,
        })
    }

    /// A handle that starts tasks in the process. It does not keep the process alive.
    pub fn handle(&self) -> Handle {
        self.runtime.handle().clone()
    }

    /// Starts a task in the process.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// Runs the process until this time. This never sleeps in real time: the clock jumps to the next timer when no task can run.
    pub fn run_until(&self, now_ms: u64) {
        let until = self.clock_at(now_ms);
        // The timer must be created inside the runtime.
        self.runtime.block_on(async { sleep_until(until).await });
    }

    /// Continues after a pause. All timers that expired during the pause fire now.
    pub fn wake_at(&self, now_ms: u64) {
        let until = self.clock_at(now_ms);
        self.runtime
            .block_on(async { advance(until - Instant::now()).await });
    }

    fn clock_at(&self, now_ms: u64) -> Instant {
        self.begun + Duration::from_millis(now_ms - self.begun_ms)
    }
}

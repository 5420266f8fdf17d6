//! Reads the disk and the workers of this node, without waiting for them.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::disk_watch::DiskWatch;
use dlog_env::task::boxed;
use tokio::runtime::Handle;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::JoinHandle;

use super::self_check::Readings;

/// See the module's documentation.
pub(super) struct Sensors {
    disk: Arc<DiskWatch>,
    workers: Handle,
    /// An empty task for the workers, with its start in ms.
    task: Option<(JoinHandle<()>, u64)>,
    /// The probe that has not ended, with its start in ms.
    probe: Option<(oneshot::Receiver<Option<Duration>>, u64)>,
}

impl Sensors {
    pub(super) fn new(disk: Arc<DiskWatch>, workers: Handle) -> Self {
        Self {
            disk,
            workers,
            task: None,
            probe: None,
        }
    }

    pub(super) fn read(&mut self, now_ms: u64) -> Readings {
        let probed = self.take_probe();
        self.task.take_if(|(task, _)| task.is_finished());
        // The task also wakes a sleeping worker, which polls the sockets in place of a blocked one.
        let (_, spawned_ms) = self
            .task
            .get_or_insert_with(|| (self.workers.spawn(boxed(async {})), now_ms));
        Readings {
            disk: self.disk.reading(),
            probing_ms: self.probe.as_ref().map_or(0, |(_, at)| now_ms - at),
            probed,
            blocked_ms: now_ms - *spawned_ms,
        }
    }

    /// Begins a probe, unless one is running.
    pub(super) fn probe(&mut self, now_ms: u64) {
        if self.probe.is_none() {
            let (done, result) = oneshot::channel();
            self.probe = Some((result, now_ms));
            self.disk.probe(Box::new(move |time| {
                // The receiver ends with the server.
                let _ = done.send(time);
            }));
        }
    }

    fn take_probe(&mut self) -> Option<Duration> {
        let result = self.probe.as_mut()?.0.try_recv();
        if result != Err(TryRecvError::Empty) {
            self.probe = None;
        }
        result.ok()?
    }
}

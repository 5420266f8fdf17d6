//! Work that takes locks of the server, which a frozen disk may hold forever.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinError;
use tokio::time::{Instant, timeout};

/// Runs one kind of work on at most one blocking thread.
#[derive(Default)]
pub(crate) struct BlockingSlot {
    turn: Arc<tokio::sync::Mutex<()>>,
    /// The start of the work that runs now.
    running_since: Arc<Mutex<Option<Instant>>>,
}

impl BlockingSlot {
    /// Runs `work` after the earlier work. Returns `None` after `limit`, or at once if the running work is older than that.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<Result<T, JoinError>> {
        let since = *self.running_since.lock();
        if since.is_some_and(|since| since.elapsed() >= limit) {
            return None;
        }
        let running = async {
            let turn = self.turn.clone().lock_owned().await;
            *self.running_since.lock() = Some(Instant::now());
            let occupied = Occupied {
                running_since: self.running_since.clone(),
                _turn: turn,
            };
            let work = move || {
                // The work goes on when its caller gives up, and keeps the slot.
                let _occupied = occupied;
                work()
            };
            tokio::task::spawn_blocking(work).await
        };
        timeout(limit, running).await.ok()
    }
}

/// Frees the slot when it is dropped, also after a panic.
struct Occupied {
    running_since: Arc<Mutex<Option<Instant>>>,
    _turn: tokio::sync::OwnedMutexGuard<()>,
}

impl Drop for Occupied {
    fn drop(&mut self) {
        *self.running_since.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_that_hangs_keeps_later_work_from_starting() {
        let (short, long) = (Duration::from_millis(20), Duration::from_secs(600));
        let slot = BlockingSlot::default();
        let (release, released) = std::sync::mpsc::channel::<()>();
        assert!(slot.run(short, move || released.recv()).await.is_none());
        assert!(slot.run(short, || 1).await.is_none());
        drop(release);
        assert_eq!(slot.run(long, || 2).await.unwrap().unwrap(), 2);
    }
}

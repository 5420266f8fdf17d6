//! The time limit of requests. It counts the time without progress, so a slow link delays a request and does not fail it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::error::{ErrorKind, Failure};

/// Longest time for which a request may make no progress.
pub(crate) const IDLE_LIMIT: Duration = Duration::from_secs(30);

/// Largest part of a write that waits in buffers, where its progress cannot be seen. Linux gives a socket up to 4 MiB.
pub(crate) const BUFFERED_BYTES: usize = 4 << 20;

/// Lowest rate at which these buffers must drain, in bytes a second.
const MIN_DRAIN_RATE: usize = 32 << 10;

/// The additional time without progress for a write of this size.
pub(crate) fn drain_time(size_bytes: usize) -> Duration {
    Duration::from_secs((size_bytes.min(BUFFERED_BYTES) / MIN_DRAIN_RATE) as u64)
}

/// The progress of one request. Any thread may note it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress(Arc<Notify>);

tokio::task_local! {
    /// The progress of the list that this task waits for. The library passes no extensions with lists.
    static LISTING: Progress;
}

/// Waits for a step of a list, which may take many requests, and gives it up after `limit` without progress.
pub(crate) async fn listing<T>(
    limit: Duration,
    step: impl Future<Output = T>,
) -> Result<T, Failure> {
    let progress = Progress::default();
    let step = LISTING.scope(progress.clone(), async { Ok(step.await) });
    progress.watch(limit, step).await
}

/// Notes that bytes have arrived for the [`listing`] of this task.
pub(crate) fn note_listed() {
    let _ = LISTING.try_with(Progress::note);
}

impl Progress {
    /// Notes that bytes have moved.
    pub(crate) fn note(&self) {
        self.0.notify_one();
    }

    /// Waits for a request, and gives it up after `limit` without progress.
    pub(crate) async fn watch<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut request = pin!(request);
        loop {
            tokio::select! {
                biased;
                answer = &mut request => return answer,
                () = self.0.notified() => {}
                () = tokio::time::sleep(limit) => return Err(silence(limit)),
            }
        }
    }
}

/// Waits for a step that has no progress before its end.
pub(crate) async fn within<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let answer = tokio::time::timeout(limit, step).await;
    answer.unwrap_or_else(|_| Err(silence(limit)))
}

fn silence(limit: Duration) -> Failure {
    let detail = format!("there was no response for {} s", limit.as_secs());
    Failure::new(ErrorKind::Unavailable, detail)
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_limit_counts_from_the_last_progress() {
        let (progress, began) = (Progress::default(), Instant::now());
        let request = async {
            for _ in 0..100 {
                sleep(Duration::from_secs(29)).await;
                progress.note();
            }
            std::future::pending::<Result<(), _>>().await
        };
        let failure = progress.watch(IDLE_LIMIT, request).await.unwrap_err();
        assert_eq!(failure.detail, "there was no response for 30 s");
        assert_eq!(began.elapsed().as_secs(), 100 * 29 + 30);
    }
}

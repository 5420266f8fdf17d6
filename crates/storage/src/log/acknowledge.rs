//! Waiting until an append is acknowledged, with or without an async runtime.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use super::notifier::WaiterKey;
use super::{Appended, LogCore};
use crate::error::Result;
use crate::planted::{Fault, is_planted};
use crate::threads::Threads;

/// Resolves when an append is acknowledged by the log's flush policy. Needs no particular async
/// runtime; a thread may call [`Acknowledged::wait`] instead of polling.
#[must_use = "an append is not acknowledged before this resolves"]
#[derive(Debug)]
pub struct Acknowledged {
    pub(super) log: Arc<LogCore>,
    pub(super) last_offset: i64,
    /// Number of truncations before the append. A later one may remove the record.
    pub(super) truncations: u64,
    key: Option<WaiterKey>,
}

impl Acknowledged {
    /// Whether the append is acknowledged already.
    pub fn is_ready(&self) -> bool {
        self.log.is_acknowledged(self.last_offset)
    }

    /// Blocks until the append is acknowledged. This thread does the flush if no other is doing it.
    ///
    /// # Errors
    /// [`crate::StorageError::Offline`] when the flush failed, [`crate::StorageError::OffsetOutOfRange`] when the
    /// record was truncated meanwhile.
    pub fn wait(self) -> Result<()> {
        self.log
            .wait_acknowledged(self.last_offset, self.truncations)
    }
}

impl Future for Acknowledged {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        if let Some(key) = self.key.take() {
            self.log.context.notifier().flush_waiters().remove(key);
        }
        let (last_offset, truncations) = (self.last_offset, self.truncations);
        let needed = self.log.durable_end_needed(last_offset);
        let done = |log: &LogCore| {
            // Read first: a reset can raise the durable end past a record that it removes.
            let is_durable = log.durable_end() >= needed;
            if let Err(error) = log.check_not_truncated(last_offset, truncations) {
                return Some(Err(error));
            }
            if is_durable {
                return Some(Ok(()));
            }
            log.context.check_open().err().map(Err)
        };
        if let Some(result) = done(&self.log) {
            return Poll::Ready(result);
        }
        let key = self
            .log
            .context
            .notifier()
            .flush_waiters()
            .register(needed, context.waker().clone());
        // Check again: a flush that ended before the registration did not wake this waiter.
        if let Some(result) = done(&self.log) {
            self.log.context.notifier().flush_waiters().remove(key);
            return Poll::Ready(result);
        }
        self.key = Some(key);
        self.log.request_flush();
        if is_planted(Fault::EarlyAcknowledgement) {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }
}

impl Drop for Acknowledged {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.log.context.notifier().flush_waiters().remove(key);
        }
    }
}

impl LogCore {
    /// Waits for the acknowledgement of an append. It fails when a truncation removed the records, even if
    /// others have their offsets by now.
    pub fn acknowledged_append(&self, appended: &Appended) -> Acknowledged {
        self.wait_for(appended.last_offset, appended.truncations)
    }

    /// As [`Self::acknowledged_append`], for the record that is at `last_offset` now.
    pub fn acknowledged(&self, last_offset: i64) -> Acknowledged {
        self.wait_for(last_offset, self.offsets.truncations())
    }

    pub(super) fn wait_for(&self, last_offset: i64, truncations: u64) -> Acknowledged {
        let log = self
            .this
            .upgrade()
            .expect("whoever calls this holds the core");
        Acknowledged {
            log,
            last_offset,
            truncations,
            key: None,
        }
    }

    fn durable_end_needed(&self, last_offset: i64) -> i64 {
        self.context.config().flush.durable_end_for(last_offset)
    }

    fn is_acknowledged(&self, last_offset: i64) -> bool {
        self.durable_end() >= self.durable_end_needed(last_offset)
    }

    /// Fails for a record that a truncation removed: the record that has its offset now is another one.
    pub(super) fn check_not_truncated(
        &self,
        last_offset: i64,
        truncations_before: u64,
    ) -> Result<()> {
        self.offsets
            .check_not_truncated(last_offset, truncations_before, || self.log_start_offset())
    }

    /// Blocks until an append is acknowledged, by the journal or by a direct flush.
    pub(super) fn wait_acknowledged(&self, last_offset: i64, truncations: u64) -> Result<()> {
        // The only thread of a simulation cannot wait for the writer of the journal.
        if matches!(self.context.threads(), Threads::System)
            && self.durability.request_entry_at_once(&self.offsets)
        {
            return block_on(self.wait_for(last_offset, truncations));
        }
        let is_acknowledged = || self.is_acknowledged(last_offset);
        let check_kept = || self.check_not_truncated(last_offset, truncations);
        self.durability
            .flush_in_group(self.flush_parts(), is_acknowledged, check_kept)?;
        check_kept()
    }
}

/// Parks this thread until the append is acknowledged.
fn block_on(mut acknowledged: Acknowledged) -> Result<()> {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match Pin::new(&mut acknowledged).poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => thread::park(),
        }
    }
}

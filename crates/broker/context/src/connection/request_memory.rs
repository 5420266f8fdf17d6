//! Limits the memory of the client requests that a node is reading or executing (`queued.max.request.bytes`).
//!
//! A connection enlarges its [`Reservation`] in steps, as the bytes of a large request arrive. So the pool can fill up with
//! incomplete requests, and a request can be larger than the pool. To prevent a deadlock, one connection at a time may *overdraw*:
//! it gets all the memory that its request needs. Connections get memory, and their turn to overdraw, in the order of their arrival.
//!
//! Invariant: the reservations exceed the limit by at most one request.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The time for which a client may delay one request while other connections wait for memory.
pub const MAX_DELAY: Duration = Duration::from_secs(5);

/// The request memory of a node.
#[derive(Debug)]
pub struct RequestMemory {
    limit_bytes: usize,
    /// One permit for each byte.
    pool: Semaphore,
    overdraft: Semaphore,
    waiting: AtomicUsize,
}

impl RequestMemory {
    pub(super) fn new(limit_bytes: u64) -> Self {
        let limit_bytes = limit_bytes.min(Semaphore::MAX_PERMITS as u64) as usize;
        Self {
            limit_bytes,
            pool: Semaphore::new(limit_bytes),
            overdraft: Semaphore::new(1),
            waiting: AtomicUsize::new(0),
        }
    }

    /// Returns an empty reservation for a connection.
    pub fn reservation(&self) -> Reservation<'_> {
        Reservation {
            memory: self,
            pooled: None,
            overdraft: None,
            delay: Duration::ZERO,
        }
    }

    /// The reserved bytes, without those of the overdraft.
    pub fn used_bytes(&self) -> usize {
        self.limit_bytes - self.pool.available_permits()
    }

    /// The number of connections that wait for memory.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }
}

/// Counts as a waiting connection until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn begin(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The memory that one connection may use for its receive buffer.
#[derive(Debug)]
pub struct Reservation<'a> {
    memory: &'a RequestMemory,
    pooled: Option<SemaphorePermit<'a>>,
    /// The turn to overdraw, and the size of the request in bytes.
    overdraft: Option<(SemaphorePermit<'a>, usize)>,
    /// The time for which the current request has kept other connections waiting.
    delay: Duration,
}

impl<'a> Reservation<'a> {
    /// Its size in bytes.
    pub fn bytes(&self) -> usize {
        match (&self.overdraft, &self.pooled) {
            (Some((_, request_bytes)), _) => *request_bytes,
            (None, pooled) => pooled.as_ref().map_or(0, SemaphorePermit::num_permits),
        }
    }

    /// Moves its memory into a new reservation.
    #[must_use]
    pub fn take(&mut self) -> Self {
        std::mem::replace(self, self.memory.reservation())
    }

    /// Grows to `bytes`, if the pool has enough free memory.
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let taken = self.memory.pool.try_acquire_many(self.missing(bytes));
        taken.map(|permit| self.add(permit)).is_ok()
    }

    /// Waits until it has grown to `bytes`, or by an overdraft to `request_bytes`.
    pub async fn grow(&mut self, bytes: usize, request_bytes: usize) {
        assert!(self.overdraft.is_none(), "an overdraft covers the request");
        let (memory, missing) = (self.memory, self.missing(bytes));
        let _waiting = Waiting::begin(&memory.waiting);
        // The semaphores are never closed.
        tokio::select! {
            biased;
            Ok(permit) = memory.pool.acquire_many(missing), if bytes <= memory.limit_bytes => self.add(permit),
            Ok(turn) = memory.overdraft.acquire() => self.overdraft = Some((turn, request_bytes)),
        }
    }

    fn missing(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.saturating_sub(self.bytes())).unwrap_or(u32::MAX)
    }

    fn add(&mut self, permit: SemaphorePermit<'a>) {
        match &mut self.pooled {
            Some(pooled) => pooled.merge(permit),
            None => self.pooled = Some(permit),
        }
    }

    /// Frees the overdraft, and all but `bytes` of the rest.
    pub fn shrink_to(&mut self, bytes: usize) {
        (self.overdraft, self.delay) = (None, Duration::ZERO);
        let kept_bytes = bytes.min(self.bytes());
        self.pooled = self.pooled.take().and_then(|mut it| it.split(kept_bytes));
    }

    /// Ends a request and its overdraft. Returns whether the connection may keep the memory for its next one, because half of the pool is free.
    pub fn end_request(&mut self) -> bool {
        self.delay = Duration::ZERO;
        self.overdraft.take().is_none() && self.memory.used_bytes() <= self.memory.limit_bytes / 2
    }

    /// Counts time in which the connection has waited for its client. Returns whether it has now delayed others for [`MAX_DELAY`].
    pub fn add_delay(&mut self, time: Duration) -> bool {
        if self.memory.waiting() > 0 {
            self.delay += time;
        }
        self.delay >= MAX_DELAY
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn incomplete_requests_that_fill_the_pool_finish_one_after_the_other() {
        let memory = RequestMemory::new(100);
        let (mut first, mut second) = (memory.reservation(), memory.reservation());
        assert!(first.try_grow(50) && second.try_grow(50));
        assert!(!first.try_grow(51));
        assert_eq!(first.grow(100, 700).now_or_never(), Some(()));
        assert_eq!(first.bytes(), 700);

        let mut growing = Box::pin(second.grow(100, 700));
        assert_eq!(growing.as_mut().now_or_never(), None);
        assert_eq!(memory.waiting(), 1);
        assert!(!first.end_request());
        first.shrink_to(0);
        assert_eq!(growing.now_or_never(), Some(()));
        assert_eq!((second.bytes(), memory.waiting()), (100, 0));

        second.shrink_to(30);
        assert_eq!(memory.used_bytes(), 30);
        assert!(second.end_request());
        drop(second);
        assert_eq!(memory.used_bytes(), 0);
    }

    #[test]
    fn a_slow_client_is_only_charged_while_others_wait() {
        let memory = RequestMemory::new(100);
        let (mut slow, mut other) = (memory.reservation(), memory.reservation());
        assert_eq!(slow.grow(200, 200).now_or_never(), Some(()));
        assert!(!slow.add_delay(MAX_DELAY * 100));
        let mut growing = Box::pin(other.grow(200, 200));
        assert_eq!(growing.as_mut().now_or_never(), None);
        assert_eq!(memory.used_bytes(), 0, "it cannot fit, so it takes nothing");
        assert!(!slow.add_delay(MAX_DELAY / 2));
        assert!(slow.add_delay(MAX_DELAY / 2));
        drop(growing);
        assert_eq!(memory.waiting(), 0);
    }
}

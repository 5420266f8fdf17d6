//! Applies `queued.max.request.bytes` to the receive buffer of a connection.
//!
//! Small requests need no reservation, so heartbeats, commits and most fetches never wait. Neither do other nodes, nor clients that
//! are authenticating, whose requests have a small size limit. A large request reserves nothing until its first bytes have arrived.
//!
//! A reservation belongs to the buffer. While memory is plentiful a connection keeps both, so its further requests reserve nothing.

use std::time::Duration;

use dlog_broker_context::connection::request_memory::Reservation;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::connection::{Ended, Reading};
use super::frame::ORDINARY_BUFFER_BYTES;

/// The interval at which a connection that waits for its client checks whether others wait for its memory.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Reading<'_> {
    /// Reserves memory for the next read, if the arriving request has used up the reservation. Returns the time that it waited.
    pub(super) async fn reserve_memory(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<Duration, Ended> {
        let Some(bytes) = self.buffer.next_size(self.memory.bytes()) else {
            return Ok(Duration::ZERO);
        };
        if self.memory.try_grow(bytes) {
            return Ok(Duration::ZERO);
        }
        let (began, request_bytes) = (Instant::now(), self.buffer.frame_bytes());
        // Boxed, so that the tasks of idle connections stay small.
        let growing = Box::pin(stop.run_until_cancelled(self.memory.grow(bytes, request_bytes)));
        growing.await.ok_or(Ended::Shutdown)?;
        Ok(began.elapsed())
    }

    /// Waits for more bytes of a request that has a reservation, or until the next check.
    pub(super) async fn wait_with_memory(
        &mut self,
        deadline: Instant,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        let began = Instant::now();
        let until = deadline.min(began + CHECK_INTERVAL);
        match self.wait_readable(until, stop).await {
            Err(Ended::Idle) if until < deadline => {}
            waited => waited?,
        }
        if self.memory.add_delay(began.elapsed()) {
            return Err(Ended::HoldsMemory);
        }
        Ok(())
    }

    /// Frees the memory of a request that was executed, unless the connection may keep it.
    pub(super) fn end_request(&mut self) {
        let reserved_bytes = self.memory.bytes();
        if reserved_bytes == 0 || (self.memory.end_request() && self.has_ordinary_buffer()) {
            return;
        }
        // The condition bounds the cost of copying the requests that follow.
        if self.buffer.size_bytes() <= reserved_bytes / 2 {
            self.buffer.shrink_to_fit();
            self.memory.shrink_to(self.buffer.size_bytes());
        }
    }

    /// Frees the reservation before a wait for other clients or for a quota, which can take minutes. An unusually large request
    /// keeps it.
    pub(super) fn release_before_wait(&mut self) {
        if self.memory.bytes() == 0 {
            return;
        }
        self.buffer.shrink_to_fit();
        if self.has_ordinary_buffer() {
            self.memory.shrink_to(0);
        }
    }

    fn has_ordinary_buffer(&self) -> bool {
        self.memory.bytes() <= ORDINARY_BUFFER_BYTES
    }
}

/// Waits until a request that waits for other clients has kept its memory from other connections for too long.
pub(super) async fn overstay(memory: &mut Reservation<'_>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if memory.add_delay(CHECK_INTERVAL) {
            return;
        }
    }
}

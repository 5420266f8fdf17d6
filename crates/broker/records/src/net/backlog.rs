//! Limits the memory of replies that a client has not read yet.
//!
//! The number of queued replies is limited as well, but that is not enough: one reply may have a hundred
//! bytes or tens of millions. Invariant: while more than [`MAX_BYTES`] are queued for a client, no more of
//! its requests are read. A connection therefore holds at most that much plus one reply. File ranges take no
//! memory and do not count.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// With more queued bytes than this, no requests are read from the client.
const MAX_BYTES: usize = 2 << 20;

/// The queued bytes of one client. The reading half of its connection adds to them, the writing half
/// subtracts.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    bytes: AtomicUsize,
    has_room: Notify,
}

impl Backlog {
    /// A reply of this many bytes was queued.
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Replies with this many bytes were written.
    pub(super) fn take(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        debug_assert!(before >= bytes, "what is taken was added");
        if before > MAX_BYTES && before - bytes <= MAX_BYTES {
            self.has_room.notify_one();
        }
    }

    /// Whether reading of requests must pause.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > MAX_BYTES
    }

    /// Waits until requests may be read again.
    pub(super) async fn room(&self) {
        while self.is_full() {
            self.has_room.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn requests_wait_while_too_much_waits_for_the_client() {
        let backlog = Backlog::default();
        backlog.add(MAX_BYTES);
        assert!(!backlog.is_full());
        assert_eq!(backlog.room().now_or_never(), Some(()));
        backlog.add(10);
        backlog.add(MAX_BYTES);
        assert!(backlog.is_full());
        let mut room = Box::pin(backlog.room());
        assert_eq!(room.as_mut().now_or_never(), None);
        backlog.take(MAX_BYTES);
        assert_eq!(room.as_mut().now_or_never(), None, "ten bytes too many");
        backlog.take(10);
        assert_eq!(room.now_or_never(), Some(()));
    }

    #[test]
    fn room_that_was_made_before_it_is_waited_for_counts() {
        let backlog = Backlog::default();
        backlog.add(MAX_BYTES + 1);
        backlog.take(1);
        assert_eq!(backlog.room().now_or_never(), Some(()));
        backlog.add(1);
        assert_eq!(backlog.room().now_or_never(), None, "no room is left over");
    }
}

//! Opens a connection over several calls, each of which may be given up.
//!
//! A heartbeat of Raft has time for one round trip, and TCP with TLS needs two more. If each heartbeat began again, a distant or
//! busy node would never get one.

use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};
use tokio::time::Instant;

/// Time limit for opening a connection. A lost packet is sent again after a second.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest round trip between two nodes. A heartbeat of Raft has a little more time.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(100);

/// A connection that has just been opened.
pub(super) struct Opened<T> {
    pub(super) connection: T,
    /// A round trip takes at most this time.
    pub(super) round_trip: Duration,
    /// Whether an earlier call began it. The process at its other end may have ended since.
    pub(super) is_earlier: bool,
}

/// An attempt to open a connection.
pub(super) type Attempt<T> = BoxFuture<'static, io::Result<T>>;

/// The attempt that a call has left unfinished, and when it began.
pub(super) struct Connecting<T>(Option<(Instant, Fuse<Attempt<T>>)>);

impl<T> Default for Connecting<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> Connecting<T> {
    /// Returns the connection of `new`, or that of an earlier attempt if it is ready first. Both run, because the earlier one may
    /// wait for a lost packet. Only `new` can fail: an earlier refusal says nothing about the process that runs now.
    pub(super) async fn finish(&mut self, new: Attempt<T>) -> io::Result<Opened<T>> {
        let now = Instant::now();
        self.0
            .take_if(|(began, _)| began.elapsed() >= CONNECT_TIMEOUT);
        let (connection, earlier) = match &mut self.0 {
            Some((began, earlier)) => tokio::select! {
                biased;
                Ok(connection) = earlier => (Ok(connection), Some(*began)),
                connection = new => (connection, None),
            },
            None => ((&mut self.0.insert((now, new.fuse())).1).await, None),
        };
        self.0 = None;
        Ok(Opened {
            connection: connection?,
            round_trip: earlier.unwrap_or(now).elapsed().min(MAX_ROUND_TRIP),
            is_earlier: earlier.is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const CALL_TIME: Duration = Duration::from_millis(100);

    fn attempt(ms: u64, result: io::Result<&'static str>) -> Attempt<&'static str> {
        Box::pin(async move {
            sleep(Duration::from_millis(ms)).await;
            result
        })
    }

    /// The connection that a call gets within its time.
    async fn call<T>(connecting: &mut Connecting<T>, new: Attempt<T>) -> Option<T> {
        let opened = timeout(CALL_TIME, connecting.finish(new)).await;
        Some(opened.ok()?.unwrap().connection)
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_takes_longer_than_a_call_is_opened() {
        let connecting = &mut Connecting::default();
        assert_eq!(call(connecting, attempt(250, Ok("first"))).await, None);
        assert_eq!(call(connecting, attempt(250, Ok("second"))).await, None);
        assert_eq!(
            call(connecting, attempt(250, Ok("third"))).await,
            Some("first")
        );
        assert_eq!(call(connecting, attempt(1, Ok("next"))).await, Some("next"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_attempt_that_is_slow_refused_or_old_does_not_count() {
        let refused = Err(io::ErrorKind::ConnectionRefused.into());
        for (earlier, pause) in [
            (attempt(1_000, Ok("slow")), Duration::ZERO),
            (attempt(150, refused), CALL_TIME),
            (attempt(150, Ok("old")), CONNECT_TIMEOUT),
        ] {
            let connecting = &mut Connecting::default();
            assert_eq!(call(connecting, earlier).await, None);
            sleep(pause).await;
            assert_eq!(call(connecting, attempt(150, Ok("given up"))).await, None);
            assert_eq!(call(connecting, attempt(1, Ok("new"))).await, Some("new"));
        }
    }
}

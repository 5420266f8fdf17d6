//! Time limits for requests whose size varies.
//!
//! A fixed limit fails a large message on a slow link, and each retry fails in the same way. So a [`TimeLimit`] does not count the
//! time in which a message moves. The code that moves the bytes reports them with [`Transfer`] or [`Metered`]. A report reaches all
//! limits around that code, so a caller only uses [`timeout`] instead of tokio's function.
//!
//! Invariants: the time that is left is never longer than the limit, so a transfer that stops fails within the limit. A byte buys a
//! bounded time, so a peer cannot hold a request open with single bytes.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tokio::time::error::Elapsed;

/// The most time that a moved byte buys, for 10 kB/s.
const MOVED_BYTE_TIME: Duration = Duration::from_micros(100);

/// The time that a byte of a request gets in advance, for 100 kB/s.
const SENT_BYTE_TIME: Duration = Duration::from_micros(10);

/// Requests up to this size get no additional time.
const SMALL_REQUEST_BYTES: usize = 4 << 10;

/// Shorter times are summed up before they are reported. Timers are no more precise.
const MIN_REPORTED_TIME: Duration = Duration::from_millis(1);

tokio::task_local! {
    static CURRENT: TimeLimit;
}

fn time_of(size_bytes: usize, byte_time: Duration) -> Duration {
    byte_time * u32::try_from(size_bytes).unwrap_or(u32::MAX)
}

/// Returns the time to add to the limit of a request of this size. Sockets and proxies buffer megabytes, so a sender cannot see
/// its request move.
#[must_use]
pub fn send_time(size_bytes: usize) -> Duration {
    time_of(
        size_bytes.saturating_sub(SMALL_REQUEST_BYTES),
        SENT_BYTE_TIME,
    )
}

/// As tokio's `timeout`, but the time of the transfers in `work` does not count.
///
/// # Errors
/// When the time is over.
pub async fn timeout<T>(length: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
    TimeLimit::start(length).run(pin!(work)).await
}

/// A running time limit. Clones share it.
#[derive(Clone, Debug)]
pub struct TimeLimit(Arc<Limit>);

#[derive(Debug)]
struct Limit {
    length: Duration,
    /// The start, plus the excluded times. It is never in the future.
    counts_from: Mutex<Instant>,
    outer: Option<TimeLimit>,
}

impl TimeLimit {
    /// Starts a limit inside the current one.
    #[must_use]
    pub fn start(length: Duration) -> Self {
        Self(Arc::new(Limit {
            length,
            counts_from: Mutex::new(Instant::now()),
            outer: Self::current(),
        }))
    }

    /// Returns the innermost limit around the calling code.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Runs `work` with this limit as the current one. Several calls share the time.
    ///
    /// # Errors
    /// When the time is over.
    pub async fn run<T>(&self, mut work: impl Future<Output = T> + Unpin) -> Result<T, Elapsed> {
        loop {
            let work = CURRENT.scope(self.clone(), &mut work);
            let result = tokio::time::timeout(self.left(), work).await;
            if result.is_ok() || self.left().is_zero() {
                return result;
            }
        }
    }

    /// Excludes the time of a transfer from this limit, and from those around it.
    pub fn exclude(&self, time: Duration) {
        for limit in std::iter::successors(Some(self), |limit| limit.0.outer.as_ref()) {
            let mut counts_from = limit.0.counts_from.lock();
            let counted = counts_from.elapsed();
            *counts_from += time.min(counted);
        }
    }

    fn left(&self) -> Duration {
        let counted = self.0.counts_from.lock().elapsed();
        self.0.length.saturating_sub(counted)
    }
}

/// Measures the time in which one message moves. That time begins with its first bytes.
#[derive(Debug, Default)]
pub struct Transfer {
    reported_until: Option<Instant>,
    /// The time that the bytes have bought, less the reported time.
    credit: Duration,
}

impl Transfer {
    /// Counts further bytes. Returns the time that limits should exclude for them.
    pub fn advance(&mut self, size_bytes: usize) -> Option<Duration> {
        if size_bytes == 0 {
            return None;
        }
        self.credit += time_of(size_bytes, MOVED_BYTE_TIME);
        let now = Instant::now();
        let reported_until = self.reported_until.get_or_insert(now);
        let time = self.credit.min(now - *reported_until);
        if time < MIN_REPORTED_TIME {
            return None;
        }
        *reported_until += time;
        self.credit -= time;
        Some(time)
    }

    /// Counts further bytes, and excludes their time from the current limit.
    pub fn report(&mut self, size_bytes: usize) {
        if let Some(time) = self.advance(size_bytes)
            && let Some(limit) = TimeLimit::current()
        {
            limit.exclude(time);
        }
    }
}

/// A stream that reports its bytes as one [`Transfer`].
#[derive(Debug)]
pub struct Metered<S> {
    stream: S,
    transfer: Transfer,
}

impl<S> Metered<S> {
    /// Wraps a stream.
    pub fn new(stream: S) -> Self {
        Self {
            stream,
            transfer: Transfer::default(),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.transfer.report(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, parts))?;
        self.transfer.report(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const LIMIT: Duration = Duration::from_secs(10);

    /// Moves bytes for 100 s, and then hangs.
    async fn moving(bytes_per_second: usize) {
        let mut transfer = Transfer::default();
        for _ in 0..=100 {
            transfer.report(bytes_per_second);
            sleep(SECOND).await;
        }
        std::future::pending::<()>().await;
    }

    async fn fails_after_s(work: impl Future) -> u64 {
        let began = Instant::now();
        assert!(timeout(LIMIT, work).await.is_err());
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_transfer_of_some_speed_stops_the_clock() {
        for (rate, seconds) in [(0, 10), (20, 10), (10_000, 110), (1 << 30, 110)] {
            assert_eq!(fails_after_s(moving(rate)).await, seconds, "{rate}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn parallel_transfers_reach_an_outer_limit_once() {
        let inner = || timeout(Duration::MAX, moving(10_000));
        let both = async { tokio::join!(inner(), inner()) };
        assert_eq!(fails_after_s(both).await, 110);
    }

    #[tokio::test(start_paused = true)]
    async fn the_pauses_between_retries_count() {
        let retries = async {
            for _ in 0..100 {
                Transfer::default().report(1 << 20);
                sleep(SECOND).await;
            }
        };
        assert_eq!(fails_after_s(retries).await, 10);
    }

    #[tokio::test(start_paused = true)]
    async fn both_ends_of_a_stream_report_their_bytes() {
        const PIECE: [u8; 10_000] = [0; 10_000];
        let (near, far) = tokio::io::duplex(PIECE.len());
        let (mut near, mut far, message) =
            (Metered::new(near), Metered::new(far), PIECE.repeat(50));
        let reading = async {
            for _ in 0..50 {
                far.read_exact(&mut PIECE.to_vec()).await.unwrap();
                sleep(SECOND).await;
            }
        };
        let both = tokio::try_join!(
            timeout(LIMIT, near.write_all(&message)),
            timeout(LIMIT, reading)
        );
        both.unwrap().0.unwrap();
    }
}

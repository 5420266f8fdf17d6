//! The last fetches of a connection: its implicit fetch session or open stream, and notes for the search for the cause of a lag.
//!
//! *The notes cost a fetch two atomic operations and one reading of the clock.* Positions are noted only for a minute after a question about this client.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use dlog_broker_hosting::reads::follower_sessions::FollowerFetch;
use dlog_broker_hosting::reads::implicit_session::ImplicitSession;
use dlog_view::why::{FetchPosition, Fetcher};
use parking_lot::Mutex;
use uuid::Uuid;

/// Positions are noted for this long after a question.
const WATCH_MS: i64 = 60_000;

/// Limit of positions of a connection.
const MAX_POSITIONS: usize = 10_000;

/// The last fetches of a connection. Times are monotonic, and 0 stands for never.
#[derive(Debug, Default)]
pub struct FetchNotes {
    answered_ms: AtomicI64,
    throttled_ms: AtomicI64,
    watched_until_ms: AtomicI64,
    watch: Mutex<Watch>,
    implicit_session: Mutex<Option<Box<ImplicitSession>>>,
    stream: Mutex<Option<FollowerFetch>>,
}

// `FetchNotes` is public and unwind safe. A fetch takes a session out while it changes it.
impl std::panic::UnwindSafe for FetchNotes {}

#[derive(Debug, Default)]
struct Watch {
    since_ms: i64,
    /// The offset and the time of the last fetch, by topic and partition.
    positions: HashMap<(Uuid, i32), (i64, i64)>,
}

impl FetchNotes {
    /// Notes the answer to a fetch.
    pub(crate) fn answered(&self, now_ms: i64, is_throttled: bool) {
        self.answered_ms.store(now_ms.max(1), Relaxed);
        if is_throttled {
            self.throttled_ms.store(now_ms.max(1), Relaxed);
        }
    }

    /// Takes the implicit session of the connection, or begins one. The first fetch gets none, because many tools send only one.
    pub fn take_implicit_session(&self) -> Option<Box<ImplicitSession>> {
        let has_fetched = self.answered_ms.load(Relaxed) > 0;
        has_fetched.then(|| self.implicit_session.lock().take().unwrap_or_default())
    }

    /// Keeps an implicit session for the next fetch. `None` ends the session.
    pub fn keep_implicit_session(&self, session: Option<Box<ImplicitSession>>) {
        *self.implicit_session.lock() = session;
    }

    /// Keeps the fetch of a follower whose response is continued. The connection then executes the same request again.
    pub fn keep_stream(&self, fetch: FollowerFetch) {
        *self.stream.lock() = Some(fetch);
    }

    /// Whether the last request needs a further response.
    pub fn has_stream(&self) -> bool {
        self.stream.lock().is_some()
    }

    /// Takes the fetch that needs a further response.
    pub fn take_stream(&self) -> Option<FollowerFetch> {
        self.stream.lock().take()
    }

    /// Whether the positions of the connection are noted.
    pub fn is_watched(&self) -> bool {
        self.watched_until_ms.load(Relaxed) != 0
    }

    /// Notes the topic, partition and offset of each position of a fetch, if the connection is watched.
    pub fn asked(
        &self,
        clock: impl FnOnce() -> i64,
        positions: impl Iterator<Item = (Uuid, i32, i64)>,
    ) {
        if !self.is_watched() {
            return;
        }
        let now_ms = clock();
        let mut watch = self.watch.lock();
        if now_ms > self.watched_until_ms.load(Relaxed) {
            self.watched_until_ms.store(0, Relaxed);
            *watch = Watch::default();
            return;
        }
        for (topic, partition, offset) in positions {
            if watch.positions.len() < MAX_POSITIONS
                || watch.positions.contains_key(&(topic, partition))
            {
                watch.positions.insert((topic, partition), (offset, now_ms));
            }
        }
    }

    /// Begins or continues the watch, and reports the fetches. `None` if the connection has never fetched.
    pub fn watch(&self, client: (String, String), now_ms: i64) -> Option<Fetcher> {
        let age = |time: &AtomicI64| {
            Some(time.load(Relaxed))
                .filter(|ms| *ms > 0)
                .map(|ms| now_ms - ms)
        };
        let idle_ms = age(&self.answered_ms)?;
        let mut watch = self.watch.lock();
        if self.watched_until_ms.swap(now_ms + WATCH_MS, Relaxed) < now_ms {
            *watch = Watch {
                since_ms: now_ms,
                ..Watch::default()
            };
        }
        let positions = watch.positions.iter();
        let positions = positions.map(|(&(topic, partition), &(offset, at_ms))| FetchPosition {
            topic,
            partition,
            offset,
            age_ms: now_ms - at_ms,
        });
        Some(Fetcher {
            client,
            idle_ms,
            throttled_ms: age(&self.throttled_ms),
            watched_ms: now_ms - watch.since_ms,
            positions: positions.collect(),
        })
    }
}

//! The state that the tasks and the readers of the view share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dlog_view::events::EventLog;
use dlog_view::history::History;
use dlog_view::why::Watches;
use dlog_view::{Readings, Snapshot};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

use crate::metrics::Watched;

/// A snapshot whose last round is older was made before a time without requests.
pub(super) const MAX_ROUND_AGE: Duration = Duration::from_secs(15);

/// How long the first request waits for the first round.
const FIRST_ROUND_WAIT: Duration = Duration::from_millis(150);

/// Limit of explanations in progress on a node.
const MAX_EXPLANATIONS: usize = 4;

/// The places for explanations.
#[derive(Debug)]
pub(super) struct Places(pub(super) Semaphore);

impl Default for Places {
    fn default() -> Self {
        Self(Semaphore::new(MAX_EXPLANATIONS))
    }
}

/// The last snapshot, and the answers that the next one is made of.
#[derive(Debug, Default)]
pub struct View {
    pub(super) watched: Watched,
    pub(super) answers: watch::Sender<Answers>,
    pub(super) published: watch::Sender<Option<Published>>,
    /// The time of this node's first figures, by both clocks.
    pub(super) started: OnceLock<(Instant, i64)>,
    /// Notes the questions for this node's figures.
    pub(super) asked: Watched,
    pub(super) history: Mutex<History>,
    pub(super) events: Arc<Mutex<EventLog>>,
    pub(super) watches: Mutex<Watches>,
    pub(super) explanations: Places,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Answers {
    pub(super) readings: Readings,
    /// Whether the majority of the voters failed to answer in the last round.
    pub(super) has_lost_majority: bool,
    /// See [`Snapshot::storage_faults`].
    pub(super) storage_faults: BTreeMap<i32, Vec<String>>,
    /// When all nodes had answered or timed out for the last time.
    pub(super) round_ended: Option<Instant>,
}

#[derive(Clone, Debug)]
pub(super) struct Published {
    pub(super) snapshot: Arc<Snapshot>,
    pub(super) made: Instant,
    pub(super) round_ended: Option<Instant>,
}

impl View {
    /// The last snapshot. After a time without requests, this waits for a new one, which may lack figures at first.
    pub async fn snapshot(&self) -> Arc<Snapshot> {
        self.watched.note_scrape();
        let mut published = self.published.subscribe();
        let is_recent = |at: Instant| at.elapsed() < MAX_ROUND_AGE;
        let complete = published.wait_for(|it| {
            it.as_ref()
                .and_then(|it| it.round_ended)
                .is_some_and(is_recent)
        });
        drop(timeout(FIRST_ROUND_WAIT, complete).await);
        let recent = published.wait_for(|it| it.as_ref().is_some_and(|it| is_recent(it.made)));
        // The sender lives as long as `self`.
        let recent = recent.await.ok().and_then(|it| it.clone());
        recent.map(|it| it.snapshot).unwrap_or_default()
    }

    pub(super) fn started(&self, now_ms: i64) -> (Instant, i64) {
        *self.started.get_or_init(|| (Instant::now(), now_ms))
    }
}

//! The console's snapshot of the cluster, and the state from which `dlog-broker-monitoring` builds it.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dlog_broker_node::metrics::Watched;
use dlog_view::events::EventLog;
use dlog_view::history::History;
use dlog_view::why::Watches;
use dlog_view::{Readings, Snapshot};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

/// A snapshot whose last round is older was made before a time without requests.
pub const MAX_ROUND_AGE: Duration = Duration::from_secs(15);

/// How long the first request waits for the first round.
const FIRST_ROUND_WAIT: Duration = Duration::from_millis(150);

/// Limit of explanations in progress on a node.
const MAX_EXPLANATIONS: usize = 4;

/// The places for explanations.
#[derive(Debug)]
pub struct Places(pub Semaphore);

impl Default for Places {
    fn default() -> Self {
        Self(Semaphore::new(MAX_EXPLANATIONS))
    }
}

/// The last snapshot, and the answers that the next one is made of.
#[derive(Debug, Default)]
pub struct View {
    pub watched: Watched,
    pub answers: watch::Sender<Answers>,
    pub published: watch::Sender<Option<Published>>,
    /// The time of this node's first figures, by both clocks.
    pub(super) started: OnceLock<(Instant, i64)>,
    /// Notes the questions for this node's figures.
    pub asked: Watched,
    pub history: Mutex<History>,
    pub events: Arc<Mutex<EventLog>>,
    pub watches: Mutex<Watches>,
    pub explanations: Places,
}

#[derive(Clone, Debug, Default)]
pub struct Answers {
    pub readings: Readings,
    /// Whether the majority of the voters failed to answer in the last round.
    pub has_lost_majority: bool,
    /// See [`Snapshot::storage_faults`].
    pub storage_faults: BTreeMap<i32, Vec<String>>,
    /// For each leader, the nodes that trail it. See [`Snapshot::isr_lags`].
    pub isr_lags: BTreeMap<i32, Vec<(i32, i64)>>,
    /// When all nodes had answered or timed out for the last time.
    pub round_ended: Option<Instant>,
}

#[derive(Clone, Debug)]
pub struct Published {
    pub snapshot: Arc<Snapshot>,
    pub made: Instant,
    pub round_ended: Option<Instant>,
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

    pub fn started(&self, now_ms: i64) -> (Instant, i64) {
        *self.started.get_or_init(|| (Instant::now(), now_ms))
    }
}

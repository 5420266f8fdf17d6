//! The bytes and the topics of one connection.
//!
//! *Each connection has its own counters, so that requests on several cores share no memory.*

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dlog_broker_node::partitions::HostedTopic;
use parking_lot::Mutex;

use super::request_time::RequestTime;
use crate::access::quotas::OwnDebts;

/// Maximum number of topics that are remembered for a connection.
const MAX_TOPICS: usize = 1_000;

/// Bytes received from and sent to clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferredBytes {
    /// Of requests.
    pub received: u64,
    /// Of replies.
    pub sent: u64,
}

/// Counts the bytes and the time of a connection.
#[derive(Debug, Default)]
pub struct Meter {
    received: AtomicU64,
    sent: AtomicU64,
    pub time: RequestTime,
    pub(crate) debts: OwnDebts,
    /// The hold of the current produce request, if its response must report it.
    pub held_ms: AtomicU64,
}

impl Meter {
    /// A request came.
    pub fn received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Replies were sent.
    pub fn sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// The bytes so far.
    pub fn transferred(&self) -> TransferredBytes {
        TransferredBytes {
            received: self.received.load(Ordering::Relaxed),
            sent: self.sent.load(Ordering::Relaxed),
        }
    }
}

/// The topics that a client produced to or fetched from.
#[derive(Debug, Default)]
pub struct UsedTopics {
    /// Half of the last topic's id. Most requests use the same topic as the one before, and cost only a plain load.
    last: AtomicU64,
    names: Mutex<BTreeSet<Arc<str>>>,
}

impl UsedTopics {
    /// Notes that a request uses this topic.
    pub fn note(&self, topic: &HostedTopic) {
        let (_, id) = topic.id.as_u64_pair();
        if self.last.load(Ordering::Relaxed) == id {
            return;
        }
        self.last.store(id, Ordering::Relaxed);
        let mut names = self.names.lock();
        if names.len() < MAX_TOPICS && !names.contains(&topic.name) {
            names.insert(topic.name.clone());
        }
    }

    /// Whether a request may have used one of these topics.
    pub fn has_any(&self, topics: &[Arc<str>]) -> bool {
        let names = self.names.lock();
        names.len() == MAX_TOPICS || topics.iter().any(|it| names.contains(it))
    }

    /// Up to `most` names, and whether there may be more.
    pub(super) fn names(&self, most: usize) -> (Vec<String>, bool) {
        let names = self.names.lock();
        let has_more = names.len() > most || names.len() == MAX_TOPICS;
        let names = names.iter().take(most).map(|name| name.to_string());
        (names.collect(), has_more)
    }
}

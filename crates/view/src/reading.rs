//! The last figures of each node, and rates between two of its answers.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use crate::figures::{Figures, TopicFigures};

/// Two answers that are further apart give no rate. It would be an average over a time when no page was open.
const MAX_RATE_INTERVAL_MS: u64 = 30_000;

/// Rates, per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Traffic {
    /// Records received.
    pub records_in: f64,
    /// Bytes received.
    pub bytes_in: f64,
    /// Bytes sent to clients.
    pub bytes_out: f64,
}

impl Traffic {
    /// Adds other rates.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            records_in: self.records_in + other.records_in,
            bytes_in: self.bytes_in + other.bytes_in,
            bytes_out: self.bytes_out + other.bytes_out,
        }
    }

    fn between(before: &TopicFigures, now: &TopicFigures, interval_ms: u64) -> Self {
        // A counter begins again if its topic has left the node meanwhile.
        let rate = |before: u64, now: u64| {
            now.checked_sub(before).unwrap_or(now) as f64 * 1000.0 / interval_ms as f64
        };
        Self {
            records_in: rate(before.records_in, now.records_in),
            bytes_in: rate(before.bytes_in, now.bytes_in),
            bytes_out: rate(before.bytes_out, now.bytes_out),
        }
    }
}

/// One answer of a node.
#[derive(Debug)]
pub struct Reading {
    /// When it arrived, Unix ms by the clock of the asking node.
    pub at_ms: i64,
    /// The answer. Its topics are in [`Reading::topic`].
    pub figures: Figures,
    topics: HashMap<Uuid, TopicFigures>,
    /// `None` without an earlier answer of the same process.
    rates: Option<Rates>,
}

#[derive(Debug)]
struct Rates {
    topics: HashMap<Uuid, Traffic>,
    produce_latency: Vec<(u64, u64)>,
}

impl Reading {
    fn new(mut figures: Figures, at_ms: i64, before: Option<&Self>) -> Self {
        let topics = std::mem::take(&mut figures.topics).into_iter();
        let mut reading = Self {
            at_ms,
            figures,
            topics: topics.map(|topic| (topic.id, topic)).collect(),
            rates: None,
        };
        reading.rates = before.and_then(|before| reading.rates_since(before));
        reading
    }

    fn rates_since(&self, before: &Self) -> Option<Rates> {
        let (now, then) = (&self.figures, &before.figures);
        let interval_ms = now.uptime_ms.checked_sub(then.uptime_ms)?;
        if now.started_ms != then.started_ms || !(1..=MAX_RATE_INTERVAL_MS).contains(&interval_ms) {
            return None;
        }
        let topics = self.topics.values().map(|topic| {
            let earlier = before.topic(topic.id).copied().unwrap_or_default();
            (topic.id, Traffic::between(&earlier, topic, interval_ms))
        });
        let buckets = now.produce_latency.iter().zip(&then.produce_latency);
        let buckets = buckets.map(|(now, then)| (now.0, now.1.saturating_sub(then.1)));
        Some(Rates {
            topics: topics.collect(),
            produce_latency: buckets.collect(),
        })
    }

    /// The counters of a topic, if the node has replicas of it.
    pub fn topic(&self, id: Uuid) -> Option<&TopicFigures> {
        self.topics.get(&id)
    }

    /// The rates of all topics on this node; none without rates.
    pub(crate) fn all_traffic(&self) -> impl Iterator<Item = (Uuid, Traffic)> {
        let topics = self.rates.iter().flat_map(|it| &it.topics);
        topics.map(|(id, traffic)| (*id, *traffic))
    }

    /// Whether the reading has rates.
    pub fn has_rates(&self) -> bool {
        self.rates.is_some()
    }

    /// The rates of a topic on this node.
    pub fn traffic(&self, id: Uuid) -> Option<Traffic> {
        self.rates.as_ref()?.topics.get(&id).copied()
    }

    /// The produce requests since the answer before: the upper bound of each bucket in µs, and its count.
    pub fn produce_latency(&self) -> &[(u64, u64)] {
        self.rates.as_ref().map_or(&[], |it| &it.produce_latency)
    }
}

/// The upper bound of the bucket that has the 99th percentile. `None` if all buckets are empty.
pub(crate) fn p99<'a>(buckets: impl IntoIterator<Item = &'a (u64, u64)>) -> Option<u64> {
    let mut buckets: Vec<_> = buckets.into_iter().collect();
    buckets.sort();
    let total: u64 = buckets.iter().map(|(_, count)| count).sum();
    let mut below = 0;
    let found = buckets.into_iter().find(|(_, count)| {
        below += count;
        *count > 0 && below >= total - total / 100
    });
    found.map(|(bound, _)| *bound)
}

/// The result of the last question to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    /// The first question is under way.
    #[default]
    Asking,
    /// It answered with figures.
    Answers,
    /// It is down, is starting, or did not answer in time.
    Silent,
    /// Its release has no figures.
    OlderRelease,
}

/// The last reading of each node. A silent node keeps its old one. Copies are cheap.
#[derive(Clone, Debug, Default)]
pub struct Readings(BTreeMap<i32, (Contact, Option<Arc<Reading>>)>);

impl Readings {
    /// Takes the answer of a node.
    pub fn answered(&mut self, node: i32, figures: Figures, now_ms: i64) {
        let reading = Reading::new(figures, now_ms, self.reading(node).map(Arc::as_ref));
        let known = (Contact::Answers, Some(Arc::new(reading)));
        self.0.insert(node, known);
    }

    /// Notes that a node gave no figures.
    pub fn missed(&mut self, node: i32, contact: Contact) {
        self.0.entry(node).or_default().0 = contact;
    }

    /// Forgets the nodes that have left the cluster.
    pub fn retain(&mut self, is_member: impl Fn(i32) -> bool) {
        self.0.retain(|node, _| is_member(*node));
    }

    /// The result of the last question to a node.
    pub fn contact(&self, node: i32) -> Contact {
        self.0.get(&node).map(|known| known.0).unwrap_or_default()
    }

    /// The last reading of a node.
    pub fn reading(&self, node: i32) -> Option<&Arc<Reading>> {
        self.0.get(&node)?.1.as_ref()
    }

    /// The time of a node's last reading, if the node has not answered since.
    pub fn old_since_ms(&self, node: i32) -> Option<i64> {
        let reading = self.reading(node)?;
        (self.contact(node) != Contact::Answers).then_some(reading.at_ms)
    }

    /// Whether each answering node has rates.
    pub fn have_rates(&self) -> bool {
        let mut answering = self.0.values().filter(|it| it.0 == Contact::Answers);
        answering.all(|(_, reading)| reading.as_ref().is_some_and(|it| it.has_rates()))
    }
}

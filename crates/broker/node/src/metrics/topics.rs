//! Records that clients produce to topics and fetch from them.
//!
//! Invariants: the totals never fall, also when a topic is deleted; `/metrics` names no more than [`MAX_TOPICS`] topics, and each
//! other one is in `/metrics/partitions`, so that their sum is that of all.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::counter::Counter;

use super::encode;

/// Maximum number of topics in `/metrics`: those with most bytes.
const MAX_TOPICS: usize = 100;

/// The metrics of one topic, kept with the topic.
#[derive(Clone, Debug, Default)]
pub struct TopicMetrics {
    /// Bytes of record batches received.
    pub bytes_in: Counter,
    /// Bytes of record batches sent.
    pub bytes_out: Counter,
    /// Records received.
    pub messages_in: Counter,
    /// Damaged batches that were read, of all topics.
    pub damaged: Counter,
}

/// The counts of a topic, in the order in which they are shown.
type Counts = [u64; 3];

impl TopicMetrics {
    fn counts(&self) -> Counts {
        [&self.bytes_in, &self.bytes_out, &self.messages_in].map(|counter| counter.get())
    }
}

/// Name and help text of each metric by topic, then those of its total.
const TOPIC_METRICS: [(&str, &str, &str, &str); 3] = [
    (
        "topic_bytes_in",
        "Record bytes received",
        "bytes_in",
        "Record bytes received",
    ),
    (
        "topic_bytes_out",
        "Record bytes sent",
        "bytes_out",
        "Record bytes sent",
    ),
    (
        "topic_messages_in",
        "Records received",
        "messages_in",
        "Records received",
    ),
];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TopicLabel {
    topic: Arc<str>,
}

/// The topics of this node.
#[derive(Debug, Default)]
pub struct Topics(Mutex<TopicTable>);

#[derive(Debug, Default)]
struct TopicTable {
    topics: BTreeMap<Arc<str>, TopicMetrics>,
    /// The counts of topics that this node no longer hosts.
    removed: Counts,
}

impl Topics {
    /// The counters of a topic.
    pub(crate) fn topic(&self, name: &str, damaged: &Counter) -> TopicMetrics {
        let mut known = self.0.lock();
        let new = || TopicMetrics {
            damaged: damaged.clone(),
            ..TopicMetrics::default()
        };
        known.topics.entry(name.into()).or_insert_with(new).clone()
    }

    /// Removes the series of a topic that this node no longer hosts.
    pub(crate) fn forget(&self, name: &str) {
        let mut known = self.0.lock();
        if let Some(topic) = known.topics.remove(name) {
            let counts = topic.counts();
            known.removed = std::array::from_fn(|at| known.removed[at] + counts[at]);
        }
    }

    /// The totals of all topics since the start.
    fn totals(&self) -> Counts {
        let known = self.0.lock();
        let counts = known.topics.values().map(TopicMetrics::counts);
        counts.fold(known.removed, |sum, counts| {
            std::array::from_fn(|at| sum[at] + counts[at])
        })
    }

    /// The topics by their bytes, those with most first.
    fn sorted(&self) -> Vec<(Arc<str>, Counts)> {
        let known = self.0.lock();
        let topics = known.topics.iter();
        let mut topics: Vec<_> = topics
            .map(|(name, topic)| (name.clone(), topic.counts()))
            .collect();
        drop(known);
        // Topics that are equally busy stay in the order of their names, so that they do not change places.
        topics.sort_by_key(|(_, [bytes_in, bytes_out, _])| std::cmp::Reverse(bytes_in + bytes_out));
        topics
    }

    /// Encodes the topics of `/metrics`.
    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for ((.., name, help), total) in TOPIC_METRICS.iter().zip(self.totals()) {
            encode::counter(encoder, name, help, total)?;
        }
        let mut topics = self.sorted();
        topics.truncate(MAX_TOPICS);
        encode_each(encoder, &topics)
    }

    /// Encodes the topics of `/metrics/partitions`.
    pub fn encode_others(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let topics = self.sorted();
        encode_each(encoder, topics.get(MAX_TOPICS..).unwrap_or_default())
    }
}

fn encode_each(encoder: &mut DescriptorEncoder<'_>, topics: &[(Arc<str>, Counts)]) -> fmt::Result {
    for (at, (name, help, ..)) in TOPIC_METRICS.iter().enumerate() {
        let values = topics.iter().map(|(topic, counts)| {
            let topic = topic.clone();
            (TopicLabel { topic }, counts[at])
        });
        encode::counters(encoder, name, help, values)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_are_named_and_totals_never_fall() {
        let topics = Topics::default();
        let damaged = Counter::default();
        for number in 0..150_u64 {
            let topic = topics.topic(&format!("t{number:03}"), &damaged);
            topic.bytes_in.inc_by(number);
        }
        let before = topics.totals();
        assert_eq!(before, [149 * 75, 0, 0]);
        let busiest = topics.sorted();
        assert_eq!((&*busiest[0].0, &*busiest[MAX_TOPICS].0), ("t149", "t049"));
        topics.forget("t149");
        topics.forget("t149");
        assert_eq!(topics.totals(), before);
        assert_eq!(topics.sorted().len(), 149);
    }
}

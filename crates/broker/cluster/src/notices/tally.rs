//! Counts changes of the metadata while Raft applies them. A tick would miss short states, such as a planned stop, and would have
//! to compare all partitions to find a shrunken ISR.

use std::collections::BTreeMap;

use dlog_metadata::{BrokerImage, BrokerLife, MetadataImage, verdicts};
use dlog_view::events::{Event, Kind};
use parking_lot::Mutex;

/// The counts. The lock is never held during I/O or logging.
#[derive(Debug, Default)]
pub struct Tally(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    /// By node, the epoch in which it last announced its stop.
    stops: BTreeMap<i32, i64>,
    /// By node, the number of ISRs that it has left since the last tick.
    left_isrs: BTreeMap<i32, usize>,
    verdicts: u64,
}

impl Tally {
    /// Notes a change of the metadata with its events, before `after` is published.
    pub fn note(&self, before: &MetadataImage, after: &MetadataImage, events: &[Event]) {
        let mut counts = self.0.lock();
        let stopping = after.brokers().filter(|it| it.life == BrokerLife::Stopping);
        counts
            .stops
            .extend(stopping.map(|it| (it.node_id, it.epoch)));
        for node in after.brokers().map(|it| it.node_id) {
            let [old, new] = [before, after].map(|image| verdicts::degraded_for(image, node));
            counts.verdicts += u64::from(old.is_none() && new.is_some());
        }
        for event in events {
            if let (Kind::IsrShrank, Some(node)) = (event.kind, event.node)
                && !is_explained(before, after, node)
            {
                *counts.left_isrs.entry(node).or_default() += event.count();
            }
        }
    }

    /// Number of times that this node has seen a node become degraded.
    pub fn verdicts(&self) -> u64 {
        self.0.lock().verdicts
    }

    /// Whether the registered process of a node has begun a planned stop.
    pub(super) fn has_announced_stop(&self, broker: &BrokerImage) -> bool {
        self.0.lock().stops.get(&broker.node_id) == Some(&broker.epoch)
    }

    /// By node, the number of ISRs that it has left since the last call.
    pub(super) fn take_left_isrs(&self) -> BTreeMap<i32, usize> {
        std::mem::take(&mut self.0.lock().left_isrs)
    }
}

/// Whether a node leaves ISRs because of a planned stop, or for a cause that has its own line.
fn is_explained(before: &MetadataImage, after: &MetadataImage, node: i32) -> bool {
    let life = after.broker(node).map(|it| it.life);
    // A node that crashes and starts before it is fenced goes from `Active` to `Starting`.
    let runs =
        before.is_active(node) && matches!(life, Some(BrokerLife::Active | BrokerLife::Starting));
    !runs || verdicts::degraded_for(after, node).is_some()
}

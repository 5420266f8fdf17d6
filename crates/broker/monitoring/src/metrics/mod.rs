//! The metrics that are computed from the state of the node during a scrape. Counters are in [`dlog_broker_node::metrics`].
//!
//! `node` collects those of `/metrics`, and `details` those of `/metrics/partitions`. Each other module encodes one subject.

mod cluster;
mod coordinators;
mod details;
mod journal;
mod node;
mod partitions;
mod queues;
mod uploads;
pub mod vitals;

use std::sync::Arc;

use dlog_broker_context::BrokerState;

/// Adds the metrics that are read from the state of the server.
pub fn register(state: &Arc<BrokerState>) {
    let node = node::NodeCollector::new(state);
    let shown = state.metrics.registry();
    shown.lock().register_collector(Box::new(node));
    let details = details::DetailCollector::new(state);
    let shown = state.metrics.details();
    shown.lock().register_collector(Box::new(details));
}

//! Metrics of `/metrics/partitions`: the partitions, topics and groups that `/metrics` has no room for.

use std::fmt;
use std::sync::{Arc, Weak};

use dlog_broker_context::BrokerState;
use dlog_broker_node::metrics::encode;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::{coordinators, partitions};
use crate::metrics::node::{offline_label, relaxed_label};

/// Reads the state for each scrape.
#[derive(Debug)]
pub(super) struct DetailCollector(Weak<BrokerState>);

impl DetailCollector {
    pub(super) fn new(state: &Arc<BrokerState>) -> Self {
        Self(Arc::downgrade(state))
    }
}

impl Collector for DetailCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(state) = self.0.upgrade() else {
            return Ok(());
        };
        let encoder = &mut encoder;
        partitions::encode_others(encoder, &state)?;
        let topics = state.partitions.topics();
        let offline = topics
            .iter()
            .flat_map(|topic| topic.partitions())
            .filter_map(|one| offline_label(one));
        let help = "Reason why a partition is offline";
        encode::gauges(encoder, "partition_offline_info", help, offline)?;
        let relaxed = topics.iter().filter_map(|topic| relaxed_label(topic));
        let help = "Topics that acknowledge records before flushing";
        encode::gauges(encoder, "topic_relaxed_flush_info", help, relaxed)?;
        state.metrics.topics.encode_others(encoder)?;
        coordinators::encode_details(encoder, &state)
    }
}

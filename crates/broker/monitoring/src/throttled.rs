//! The clients that quotas have throttled, for `dlog quota throttled`, the console and the metrics.

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use dlog_broker_cluster::{PeerAnswer, PeerRequest};
use dlog_broker_context::BrokerState;
use dlog_broker_context::access::quotas::throttled::ClientName;
use dlog_broker_node::metrics::encode;
use dlog_view::throttled::{Throttled, ThrottledClient};
use prometheus_client::encoding::DescriptorEncoder;

/// Timeout for the responses of other nodes.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The clients that any node has throttled in the last ten minutes, the longest delay first.
pub async fn in_cluster(state: &BrokerState) -> Throttled {
    let others = state
        .cluster
        .ask_others(&PeerRequest::Throttled, PEER_TIMEOUT);
    let others = others.await;
    let mut all = here(state);
    for (node, response) in others {
        match response {
            Some(PeerAnswer::Throttled(other)) => {
                all.clients.extend(other.clients);
                all.has_more |= other.has_more;
            }
            _ => all.silent.push(node),
        }
    }
    all.clients.sort_by_key(|it| Reverse(it.delay_ms));
    all
}

/// The clients that this node has throttled in the last ten minutes.
pub fn here(state: &BrokerState) -> Throttled {
    let now_ms = state.monotonic_ms();
    let recent = state.quotas.throttled(now_ms);
    let mut throttled = Throttled::default();
    throttled.has_more = recent.has_more();
    for (quota, name, entry) in recent.entries() {
        let mut client = ThrottledClient::default();
        client.node = state.node_id();
        client.quota = quota.to_owned();
        client.limit = entry.limit;
        match name {
            ClientName::User { user, client_id } => {
                client.user = Some(user.clone());
                client.client_id = Some(client_id.clone());
            }
            ClientName::Address(address) => client.address = Some(address.to_string()),
        }
        client.requests = entry.counts.requests;
        client.delay_ms = u64::try_from(entry.counts.delay.as_millis()).unwrap_or(u64::MAX);
        client.idle_ms = u64::try_from(now_ms - entry.last_ms).unwrap_or(0);
        throttled.clients.push(client);
    }
    throttled
}

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let recent = state.quotas.throttled(state.monotonic_ms());
    let totals = recent.totals();
    let requests = totals.map(|(quota, counts)| ([("quota", quota)], counts.requests));
    let help = "Requests and connections that a quota delayed or rejected";
    encode::counters(encoder, "quota_throttled_requests", help, requests)?;
    let seconds = totals.map(|(quota, counts)| ([("quota", quota)], counts.delay.as_secs_f64()));
    let help = "Delays that a quota imposed";
    encode::counters(encoder, "quota_throttled_seconds", help, seconds)?;
    let with_series = recent.entries().filter(|(_, _, entry)| entry.has_series);
    let clients = with_series.map(|(quota, name, entry)| {
        let (user, client) = match name {
            ClientName::User { user, client_id } => (user.clone(), client_id.clone()),
            ClientName::Address(address) => (String::new(), address.to_string()),
        };
        let labels = [
            ("quota", quota.to_owned()),
            ("user", user),
            ("client", client),
        ];
        (labels, entry.counts.delay.as_secs_f64())
    });
    let help = "Delays of up to 100 recently throttled client ids or addresses";
    encode::counters(encoder, "quota_client_throttled_seconds", help, clients)
}

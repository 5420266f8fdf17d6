//! Forwards requests for the state of the cluster while the metadata of this node is outdated.

use std::time::Duration;

use bytes::Bytes;
use dlog_broker_cluster::Cluster;
use dlog_broker_context::Context;
use dlog_broker_context::operator_messages::{KEY, Question};
use dlog_security::acl::{Operation, Resource};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

/// Time limit of other nodes for the question of an operator.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The response of another node, if this one is outdated and would therefore report a lost majority.
pub(super) async fn if_outdated(ctx: &Context, question: &[u8]) -> Option<Bytes> {
    let cluster = &ctx.state.cluster;
    let is_forwarded = ctx.connection.is_restricted_by(&cluster.gate)
        && asks_for_state(question)
        && ctx.rights().may(Operation::Describe, Resource::CLUSTER);
    if !is_forwarded {
        return None;
    }
    let forwarding = tokio::time::timeout(FORWARD_TIMEOUT, forward(cluster, question));
    forwarding.await.ok()?
}

/// Whether a question only reads the state of the cluster. *Its answer must need no other right than DESCRIBE on the cluster.*
fn asks_for_state(question: &[u8]) -> bool {
    matches!(
        serde_json::from_slice(question),
        Ok(Question::Status | Question::SafeToStop { .. })
    )
}

/// The first answer of a healthy node.
async fn forward(cluster: &Cluster, question: &[u8]) -> Option<Bytes> {
    let sick = cluster.watchdog.findings();
    let mut answers = FuturesUnordered::new();
    for (node, _) in cluster.other_addresses() {
        if !sick.contains_key(&node) {
            answers.push(ask(cluster, node, Bytes::copy_from_slice(question)));
        }
    }
    loop {
        if let Some(answer) = answers.next().await? {
            return Some(answer);
        }
    }
}

async fn ask(cluster: &Cluster, node: i32, question: Bytes) -> Option<Bytes> {
    let lane = cluster.lane(node).await.ok()?;
    lane.call_own(KEY, question).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_questions_about_the_state_are_forwarded() {
        let is_forwarded = |it: Question| asks_for_state(&serde_json::to_vec(&it).unwrap());
        assert!(is_forwarded(Question::Status));
        assert!(is_forwarded(Question::SafeToStop { node: 1 }));
        assert!(!is_forwarded(Question::Rebalance));
    }
}

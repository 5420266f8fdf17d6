//! `dlog cluster verify`: whether the replicas of a partition have the same records, a piece at a time.
//!
//! Any node can run it. It has the leader read a piece, and then each other replica the same piece. Each node reads from its own
//! disk and verifies the checksum of every batch. *Replicas may differ where compaction has run, so there only the checksums are
//! verified.* A replica that is damaged is repaired, and one that differs from the majority is copied again (`repair`).

use std::sync::Arc;

use dlog_broker_cluster::message::{PeerAnswer, PeerRequest};
use dlog_broker_cluster::{Cluster, Purpose};
use dlog_broker_context::BrokerState;
use dlog_broker_context::operator_messages::{Finding, Verified};
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_hosting::repair::{checksum, peer_check};
use dlog_broker_node::partitions::{Partition, Waiting};
use dlog_metadata::commit_rules::{self, CommitRule};
use dlog_metadata::record::PartitionState;
use dlog_storage::StorageError;
use futures_util::future::join_all;
use kafka_protocol::ResponseError;

/// Longest wait for a follower that trails its leader.
const CATCH_UP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

pub use dlog_broker_cluster::message::{Read, RecordRange, Sum};

/// Reads a piece of this node's replica. If it is damaged, it is repaired.
pub async fn read_here(state: &Arc<BrokerState>, piece: RecordRange) -> Read {
    let Some(partition) = state.partitions.by_key((piece.topic, piece.partition)) else {
        return Read::Nothing("it does not have the partition yet".to_owned());
    };
    let Ok(log) = partition.log().cloned() else {
        return Read::Nothing(partition.offline_reason().unwrap_or_default());
    };
    if piece.to == Some(RecordRange::LOG_END) {
        let checked = peer_check::respond(state, &partition, piece.from).await;
        return checked.unwrap_or_else(|error| Read::Nothing(error.to_string()));
    }
    if let Some(to) = piece.to
        && commit_rules::of(&state.image(), partition.key()) != CommitRule::All
        && !has_caught_up(&partition, to).await
    {
        return Read::Nothing("it has not caught up with its leader".to_owned());
    }
    let read = state
        .run_blocking(move || checksum::of_range(&log, &piece))
        .await;
    match read {
        Ok(Ok(sum)) => Read::Sum(sum),
        Ok(Err(
            error @ (StorageError::Damaged { .. }
            | StorageError::Record(_)
            | StorageError::Io { .. }),
        )) if !error.is_shortage() => {
            partition.report_damage(None);
            Read::Damaged(error.to_string())
        }
        Ok(Err(error)) => Read::Nothing(error.to_string()),
        // Only a runtime that shuts down drops blocking work.
        Err(_) => Read::Nothing("the server is stopping".to_owned()),
    }
}

/// Waits briefly until a replica knows that the records before `end` are committed. Until then, a member of a quorum may lack them,
/// or have records of a deposed leader at their offsets.
async fn has_caught_up(partition: &Partition, end: i64) -> bool {
    let waiting = Waiting::default();
    let catching_up = async {
        waiting.join(partition);
        while partition.log().is_ok_and(|log| log.high_watermark() < end) {
            waiting.changed().await;
            waiting.join(partition);
        }
    };
    tokio::time::timeout(CATCH_UP_TIMEOUT, catching_up)
        .await
        .is_ok()
}

/// The difference between a replica's `read` and its leader's (`right`), if there is one.
fn difference(right: &Sum, read: &Read) -> Option<String> {
    match read {
        Read::Damaged(reason) => Some(reason.clone()),
        // Retention runs on each node separately, so replicas may begin at different offsets.
        Read::Sum(sum) if sum.from != right.from || sum.has_holes || right.has_holes => None,
        Read::Sum(sum) if sum.to < right.to => Some(format!(
            "it has records up to {}, and its leader up to {}",
            sum.to, right.to
        )),
        Read::Sum(sum) => (sum != right).then(|| {
            format!(
                "its records {} to {} differ from those of its leader",
                right.from, right.to
            )
        }),
        Read::Nothing(_) => None,
    }
}

/// Compares the replicas of a partition from an offset on.
///
/// # Errors
/// If the partition does not exist or has no leader.
pub async fn replicas(
    state: &Arc<BrokerState>,
    name: &str,
    partition: i32,
    from: i64,
) -> Result<Verified, TopicError> {
    if !state.cluster.catch_up().await {
        let message = "no controller responds, so the in-sync replicas are not known";
        return Err(TopicError::new(ResponseError::RequestTimedOut, message));
    }
    let image = state.cluster.image();
    let topic = image.topic(name);
    let found = topic.and_then(|topic| Some((topic.id, topic.partition(partition)?)));
    let (topic, now) = found.ok_or_else(|| {
        let message = format!("there is no partition {name}-{partition}");
        TopicError::new(ResponseError::UnknownTopicOrPartition, message)
    })?;
    let leader = now.leader.ok_or_else(|| {
        let message = format!("{name}-{partition} has no leader");
        TopicError::new(ResponseError::LeaderNotAvailable, message)
    })?;
    let to = None;
    let mut piece = RecordRange {
        topic,
        partition,
        from,
        to,
    };
    let right = match read_at(state, leader, &piece).await {
        Read::Sum(sum) => sum,
        Read::Damaged(reason) => {
            let node = leader;
            return Ok(Verified {
                // The client repeats the range until the leader is repaired or replaced, which needs another replica.
                next: (now.replicas.len() > 1).then_some(from),
                bytes: 0,
                findings: vec![Finding {
                    node,
                    is_damaged: true,
                    reason,
                }],
            });
        }
        Read::Nothing(reason) => {
            let message = format!("node {leader} cannot read {name}-{partition}: {reason}");
            return Err(TopicError::new(ResponseError::LeaderNotAvailable, message));
        }
    };
    (piece.from, piece.to) = (right.from, Some(right.to));
    let others = now.isr.iter().copied().filter(|node| *node != leader);
    let compared = others.map(|node| compare(state, (leader, node), &right, &piece, now));
    let mut compared: Vec<_> = join_all(compared).await.into_iter().flatten().collect();
    // Each follower of the majority blames the leader.
    compared.dedup();
    let behind = now.settled().filter(|node| !now.isr.contains(node));
    let behind = behind.map(|node| Finding {
        node,
        is_damaged: false,
        reason: "not compared, as it is not in sync".to_owned(),
    });
    Ok(Verified {
        next: (right.to > right.from).then_some(right.to),
        bytes: right.bytes,
        findings: compared.into_iter().chain(behind).collect(),
    })
}

/// Compares an in-sync replica with its leader. `now` is the partition in the metadata that the comparison is based on.
async fn compare(
    state: &Arc<BrokerState>,
    (leader, node): (i32, i32),
    right: &Sum,
    piece: &RecordRange,
    now: &PartitionState,
) -> Option<Finding> {
    let finding = |is_damaged, reason| {
        Some(Finding {
            node,
            is_damaged,
            reason,
        })
    };
    let unread = |reason: &str| finding(false, format!("not compared: {reason}"));
    match read_at(state, node, piece).await {
        Read::Nothing(reason) => return unread(&reason),
        // The node repairs its replica itstate.cluster.
        Read::Damaged(reason) => return finding(true, reason),
        read => drop(difference(right, &read)?),
    }
    // Records may have been deleted between the two reads, so read both again.
    let right = match read_at(state, leader, piece).await {
        Read::Sum(right) => right,
        Read::Damaged(reason) | Read::Nothing(reason) => return unread(&reason),
    };
    let read = read_at(state, node, piece).await;
    if let Read::Nothing(reason) = &read {
        return unread(reason);
    }
    let reason = difference(&right, &read)?;
    // A replica that has left the ISR meanwhile is not damaged, only behind.
    let is_current = state.cluster.catch_up().await;
    let image = state.cluster.image();
    let topic = image.topic_by_id(piece.topic);
    let is_same = topic.and_then(|topic| topic.partition(piece.partition)) == Some(now);
    if !is_current || !is_same {
        return unread("its replicas changed meanwhile");
    }
    let (node, reason) = if outvotes_leader(state, &read, piece, now).await {
        (
            leader,
            format!(
                "its records {} to {} differ from those of most replicas",
                right.from, right.to
            ),
        )
    } else {
        (node, reason)
    };
    let request = PeerRequest::ReplaceReplica {
        topic: piece.topic,
        partition: piece.partition,
    };
    let reason = match ask_of_checks(&state.cluster, node, &request).await {
        Ok(_) => reason,
        Err(error) => format!("{reason}; the request to copy it again failed: {error}"),
    };
    Some(Finding {
        node,
        is_damaged: true,
        reason,
    })
}

/// Whether most in-sync replicas read the same complete range as a follower that differs from the leader.
async fn outvotes_leader(
    state: &Arc<BrokerState>,
    read: &Read,
    piece: &RecordRange,
    now: &PartitionState,
) -> bool {
    let reads = join_all(now.isr.iter().map(|node| read_at(state, *node, piece))).await;
    let is_complete = matches!(read, Read::Sum(sum) if Some(sum.to) == piece.to);
    is_complete && reads.iter().filter(|other| *other == read).count() * 2 > now.isr.len()
}

async fn read_at(state: &Arc<BrokerState>, node: i32, piece: &RecordRange) -> Read {
    // A single node has no port for other nodes.
    if node == state.cluster.identity.node_id {
        return read_here(state, piece.clone()).await;
    }
    let request = PeerRequest::Read(piece.clone());
    match ask_of_checks(&state.cluster, node, &request).await {
        Ok(PeerAnswer::Read(read)) => read,
        Ok(answer) => Read::Nothing(format!("node {node} responded with {answer:?}")),
        Err(error) => Read::Nothing(error.to_string()),
    }
}

async fn ask_of_checks(
    cluster: &Cluster,
    node: i32,
    request: &PeerRequest,
) -> std::io::Result<PeerAnswer> {
    cluster
        .ask_node(node, Purpose::Checks, request, RecordRange::TIMEOUT)
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_differ_by_what_they_have_and_not_by_what_was_compacted_or_deleted() {
        let right = Sum {
            from: 5,
            to: 9,
            bytes: 70,
            crc: 1,
            has_holes: false,
        };
        let has = |change: &dyn Fn(&mut Sum)| {
            let mut sum = right.clone();
            change(&mut sum);
            difference(&right, &Read::Sum(sum)).is_some()
        };
        assert!(!has(&|_| ()));
        assert!(has(&|sum| sum.crc = 2));
        assert!(has(&|sum| sum.to = 8));
        assert!(!has(&|sum| (sum.from, sum.crc) = (7, 2)));
        assert!(!has(&|sum| (sum.has_holes, sum.crc) = (true, 2)));
        assert!(difference(&right, &Read::Damaged(String::new())).is_some());
    }
}

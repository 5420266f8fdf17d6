//! Changes of in-sync replicas that a broker requests from the controller.
//!
//! *Until the result of a proposal is known, the leader waits for the members of both the old and the new ISR. So a
//! proposal without an answer is sent again until there is one.*

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{Answer, Cluster, Command, IsrProposal};
use dlog_broker_node::partitions::{Partition, Uncommitted};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::time::Instant;

use super::Replication;
use super::burst::Burst;
use super::lagging::Overdue;

/// Largest number of proposals in one command.
const MAX_PER_COMMAND: usize = 1000;

/// Pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Sends proposals to the controller, all waiting ones in one command.
pub(super) async fn propose(
    replication: Arc<Replication>,
    mut proposals: UnboundedReceiver<IsrProposal>,
) {
    let mut changes = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = replication.node.stopping.cancelled() => return,
            count = proposals.recv_many(&mut changes, MAX_PER_COMMAND) => if count == 0 { return },
        }
        replication.cluster.until_elected().await;
        let changes = std::mem::take(&mut changes);
        let command = Command::ChangeIsr {
            node: replication.node.node_id(),
            changes: changes.clone(),
        };
        let answer = tokio::select! {
            biased;
            () = replication.node.stopping.cancelled() => return,
            answer = decide(&replication.cluster, command) => answer,
        };
        let refused = match answer {
            Answer::IsrChanged { refused } => refused,
            _ => Vec::new(),
        };
        // The metadata show the changes that were made.
        let refused = refused.into_iter().filter_map(|at| changes.get(at));
        for proposal in refused {
            tracing::debug!(?proposal, "a change of the ISR was refused");
            let image = replication.cluster.image();
            let topic = image.topic_by_id(proposal.topic);
            let now = topic.and_then(|topic| topic.partition(proposal.partition));
            let hosted = replication.partitions.topic_by_id(proposal.topic);
            let hosted = hosted
                .as_ref()
                .and_then(|it| it.partition(proposal.partition));
            if let Some(partition) = hosted {
                let next = partition.refused(now, &proposal.change, &*replication.cluster);
                replication.carry_out(partition, next);
            }
        }
    }
}

/// Sends a command to the controller until it is decided. When this returns, this node has the metadata that the
/// answer is based on.
async fn decide(cluster: &Cluster, command: Command) -> Answer {
    loop {
        match cluster.submit(command.clone()).await {
            Ok(answer) => return answer,
            Err(error) => {
                tracing::warn!(event = "isr_not_decided", %error, "the controller has not decided on an ISR change: this node will retry");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Has other replicas take over partitions that this node cannot write any more.
pub(super) async fn give_up(
    replication: Arc<Replication>,
    mut broken: UnboundedReceiver<Arc<Partition>>,
) {
    let (mut partitions, mut failures) = (Vec::new(), Burst::default());
    loop {
        tokio::select! {
            biased;
            () = replication.node.stopping.cancelled() => return,
            count = broken.recv_many(&mut partitions, MAX_PER_COMMAND) => if count == 0 { return },
        }
        // A repair opens the replica again as a new object. The failure of the old one must not remove it from the ISR.
        partitions.retain(|it| {
            let hosted = replication.partitions.by_key(it.key());
            hosted.is_none_or(|hosted| Arc::ptr_eq(&hosted, it))
        });
        for partition in &partitions {
            // In case no other replica can lead for now.
            replication.check_later(partition);
            let reason = partition
                .offline_reason()
                .or_else(|| partition.lasting_failure());
            let reason = reason.as_deref().unwrap_or("flushes take too long");
            let (topic, partition) = (&partition.topic, partition.index);
            if failures.begins(Instant::now()) {
                tracing::warn!(event = "replica_given_up", %topic, partition, reason, "this node cannot read or write a replica: other replicas take over, and other partitions may be affected too");
            } else {
                tracing::debug!(%topic, partition, reason, "this node cannot read or write another replica");
            }
        }
        let (unreadable, readable): (Vec<_>, Vec<_>) = partitions
            .drain(..)
            .partition(|it| it.offline_reason().is_some() || it.keeps_failing_reads());
        for (group, are_offline) in [(unreadable, true), (readable, false)] {
            if group.is_empty() {
                continue;
            }
            let command = Command::GiveUp {
                node: replication.node.node_id(),
                partitions: group.iter().map(|one| one.key()).collect(),
                are_offline,
            };
            tokio::select! {
                biased;
                () = replication.node.stopping.cancelled() => return,
                _ = decide(&replication.cluster, command) => {}
            }
        }
    }
}

/// Checks partitions some time after an append: followers that lack its records by then leave the ISR. Their
/// partitions go to `overdue`, because they may have to stay.
pub(super) async fn expire(
    replication: Arc<Replication>,
    mut uncommitted: UnboundedReceiver<Uncommitted>,
    overdue: UnboundedSender<Overdue>,
) {
    let next = async {
        while let Some(Uncommitted {
            partition,
            end,
            since,
        }) = uncommitted.recv().await
        {
            let lag = replication.node.settings().server.replica_lag_time_max_ms;
            tokio::time::sleep_until(since + Duration::from_millis(lag)).await;
            let next = partition.expire_followers(end, &*replication.cluster);
            replication.carry_out(&partition, next);
            if let Some(late) = Overdue::of(partition, end) {
                // The receiver ends with the server.
                let _ = overdue.send(late);
            }
        }
    };
    tokio::select! {
        biased;
        () = replication.node.stopping.cancelled() => {}
        () = next => {}
    }
}

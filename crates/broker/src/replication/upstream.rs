//! The tasks for a leader of partitions that this node copies: one fetches from it, and one reports to it.
//!
//! Reports have a connection of their own: a fetch that waits for more records must not delay the acknowledgement of
//! records that are there.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dlog_env::task::boxed;
use dlog_replication::NodeId;
use tokio::sync::mpsc::UnboundedReceiver;

use super::Replication;
use super::fetcher::Fetcher;
use crate::cluster::{self, Cluster, Held, Report};
use crate::partitions::{ReporterMessage, Upstream};

/// Largest number of partitions in one report.
const MAX_PARTITIONS_PER_REPORT: usize = 4096;

/// Pause before a report is sent again; it doubles each time.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(20);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Starts the tasks that copy partitions from a leader and report to it.
pub(super) fn start(replication: &Arc<Replication>, node: NodeId) -> Arc<Upstream> {
    let (upstream, orders, reports) = Upstream::new(node);
    let upstream = Arc::new(upstream);
    let fetcher = Fetcher::new(replication.clone(), upstream.clone());
    replication.node.runtime.spawn(boxed(fetcher.run(orders)));
    replication
        .node
        .runtime
        .spawn(boxed(report(replication.clone(), node, reports)));
    upstream
}

/// Reports the progress of this node to a leader, all changed partitions at a time.
async fn report(
    replication: Arc<Replication>,
    leader: NodeId,
    mut messages: UnboundedReceiver<ReporterMessage>,
) {
    let (mut received, mut pause) = (Vec::new(), FIRST_RETRY_PAUSE);
    loop {
        tokio::select! {
            biased;
            () = replication.node.stopping.cancelled() => return,
            count = messages.recv_many(&mut received, MAX_PARTITIONS_PER_REPORT) => if count == 0 { return },
        }
        let mut partitions = Vec::with_capacity(received.len());
        let mut answer_now = false;
        for message in received.drain(..) {
            match message {
                ReporterMessage::Progress(partition) => partitions.push(partition),
                ReporterMessage::AnswerFetch => answer_now = true,
            }
        }
        let held: Vec<_> = partitions
            .iter()
            .filter_map(|one| one.held(leader))
            .collect();
        if held.is_empty() && !answer_now {
            continue;
        }
        let sent = tokio::select! {
            biased;
            () = replication.node.stopping.cancelled() => return,
            sent = send_report(&replication.cluster, leader, held, answer_now) => sent,
        };
        match sent {
            Ok(()) => pause = FIRST_RETRY_PAUSE,
            Err(error) => {
                tracing::debug!(leader, %error, "a report did not arrive: it is sent again");
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(MAX_RETRY_PAUSE);
                // Partitions that have another leader by now report to that one.
                partitions.iter().for_each(|partition| partition.report());
                if answer_now {
                    // Otherwise the next fetch, which has new partitions, waits for the end of this one.
                    replication.upstream(leader).answer_fetch();
                }
            }
        }
    }
}

async fn send_report(
    cluster: &Cluster,
    leader: NodeId,
    held: Vec<Held>,
    answer_now: bool,
) -> io::Result<()> {
    let node = cluster.identity.node_id;
    let report = Report {
        node,
        registered: cluster.image().broker(node).map_or(0, |own| own.epoch),
        held,
        answer_now,
    };
    cluster::report(cluster, leader, report).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use dlog_metadata::{Endpoint, MetadataRecord};
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;
    use crate::BrokerConfig;
    use crate::cluster::{PEER_LISTENER, frames};
    use crate::tests::{coordinators, registered, serves};

    /// The open connection is to an earlier process of the leader, as after its restart.
    #[tokio::test]
    async fn a_request_to_answer_the_waiting_fetch_is_repeated_until_it_arrives() {
        let dir = tempfile::tempdir().unwrap();
        let state = coordinators(BrokerConfig {
            data_dir: dir.path().join("data"),
            ..BrokerConfig::default()
        });
        let state = state.await;
        let leader = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let mut broker = registered(2, None);
        if let MetadataRecord::BrokerRegistered { endpoints, .. } = &mut broker {
            endpoints.push(Endpoint {
                listener: PEER_LISTENER.to_owned(),
                host: "127.0.0.1".to_owned(),
                port: leader.local_addr().unwrap().port(),
            });
        }
        let registered = state.cluster.controller.change(|_| {
            let records = vec![broker, serves(2)];
            Ok::<_, std::convert::Infallible>((records, ()))
        });
        registered.await.unwrap();
        state.replication.upstream(2).answer_fetch();
        for _ in 0..2 {
            // The first connection ends without an answer.
            let (mut report, _) = timeout(Duration::from_secs(20), leader.accept())
                .await
                .expect("the request is lost")
                .unwrap();
            assert_eq!(report.read_u8().await.unwrap(), frames::GREETING);
            let report = frames::read(&mut report).await.unwrap().unwrap();
            let report = String::from_utf8(report.to_vec()).unwrap();
            assert!(report.contains(r#""answer_now":true"#), "{report}");
        }
    }
}

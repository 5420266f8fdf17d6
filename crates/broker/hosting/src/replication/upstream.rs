//! The tasks for a leader of partitions that this node copies: one fetches from it, and one reports to it.
//!
//! Reports have a connection of their own: a fetch that waits for more records must not delay the acknowledgement of
//! records that are there.
//!
//! *After a failure, each partition without a confirmed report is reported again: there may be no further writes to it.*

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::Report;
use dlog_broker_cluster::reports::{self, Confirmations, ReportWriter};
use dlog_broker_node::partitions::{ReporterMessage, Upstream};
use dlog_env::task::boxed;
use dlog_replication::NodeId;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

use super::Replication;
use super::fetcher::Fetcher;

/// Largest number of partitions in one report.
const MAX_PARTITIONS_PER_REPORT: usize = 4096;

/// The binary reports of this time share one confirmation.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(100);

/// Pause before a report is sent again; it doubles each time.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(20);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Starts the tasks that copy partitions from a leader and report to it.
pub(super) fn start(replication: &Arc<Replication>, node: NodeId) -> Arc<Upstream> {
    let (upstream, orders, messages) = Upstream::new(node);
    let upstream = Arc::new(upstream);
    let fetcher = Fetcher::new(replication.clone(), upstream.clone());
    let reporter = Reporter {
        replication: replication.clone(),
        upstream: upstream.clone(),
        messages,
        unconfirmed: Vec::new(),
        json_only_in: None,
        pause: FIRST_RETRY_PAUSE,
    };
    for task in [boxed(fetcher.run(orders)), boxed(reporter.run())] {
        let runtime = &replication.node.runtime;
        runtime.spawn(replication.cluster.run_queue.adopt(task));
    }
    upstream
}

/// Reports the progress of this node to a leader, all changed partitions at a time.
struct Reporter {
    replication: Arc<Replication>,
    upstream: Arc<Upstream>,
    messages: UnboundedReceiver<ReporterMessage>,
    /// The messages whose reports the leader has not confirmed, the oldest first. The time limit of a confirmation bounds
    /// their number. Until its report is sent, a partition queues no further message.
    unconfirmed: Vec<ReporterMessage>,
    /// The epoch of the registration in which the leader has refused binary reports.
    json_only_in: Option<i64>,
    pause: Duration,
}

impl Reporter {
    /// Reports until the server stops.
    async fn run(mut self) {
        let node = self.replication.node.clone();
        let reporting = async {
            loop {
                if let Err(error) = self.report().await {
                    tracing::debug!(leader = self.upstream.node(), %error, "the connection for reports failed: unconfirmed reports are sent again");
                    self.repeat_unconfirmed().await;
                }
            }
        };
        tokio::select! {
            biased;
            () = node.stopping.cancelled() => {}
            () = reporting => {}
        }
    }

    /// Sends the next report in JSON, so that it waits for no negotiation. Continues with binary reports if the leader reads them.
    async fn report(&mut self) -> io::Result<()> {
        let (cluster, leader) = (self.replication.cluster.clone(), self.upstream.node());
        let report = self.next_report().await;
        reports::send_json(&cluster, leader, report).await?;
        self.unconfirmed.clear();
        self.pause = FIRST_RETRY_PAUSE;
        let registered = cluster.registration_of(leader);
        if self.json_only_in == registered {
            return Ok(());
        }
        let Some((mut writer, mut confirmations)) = reports::negotiate(&cluster, leader).await?
        else {
            self.json_only_in = registered;
            return Ok(());
        };
        loop {
            self.send_until_confirmed(&mut writer, &mut confirmations)
                .await?;
        }
    }

    /// Sends binary reports until the next confirmation has arrived. An idle connection carries nothing.
    async fn send_until_confirmed(
        &mut self,
        writer: &mut ReportWriter<'_>,
        confirmations: &mut Confirmations<'_>,
    ) -> io::Result<()> {
        if self.unconfirmed.is_empty() {
            tokio::select! {
                biased;
                error = confirmations.failure() => return Err(error),
                report = self.next_report() => writer.send(&report).await?,
            }
        }
        let interval = timeout(CONFIRMATION_INTERVAL, confirmations.failure());
        if let Ok(error) = self.send_during(writer, pin!(interval)).await? {
            return Err(error);
        }
        let covered = self.unconfirmed.len();
        let confirmation = confirmations.receive(writer.request_confirmation().await?);
        self.send_during(writer, pin!(confirmation)).await??;
        self.unconfirmed.drain(..covered);
        Ok(())
    }

    /// Sends binary reports until `wait` has a result.
    async fn send_during<T>(
        &mut self,
        writer: &mut ReportWriter<'_>,
        mut wait: Pin<&mut impl Future<Output = T>>,
    ) -> io::Result<T> {
        loop {
            tokio::select! {
                biased;
                result = &mut wait => return Ok(result),
                report = self.next_report() => writer.send(&report).await?,
            }
            // One flush completes many partitions, one after the other. The remaining ones should share a report. A yield
            // wakes another worker, so it is skipped if no message is waiting.
            if !self.messages.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Waits until there is something to report. Dropping the future loses nothing.
    async fn next_report(&mut self) -> Report {
        let (leader, earlier) = (self.upstream.node(), self.unconfirmed.len());
        loop {
            // The channel stays open, because `upstream` has its sender.
            let received = self
                .messages
                .recv_many(&mut self.unconfirmed, MAX_PARTITIONS_PER_REPORT);
            let (mut held, mut answer_now) = (Vec::with_capacity(received.await), false);
            for message in &self.unconfirmed[earlier..] {
                match message {
                    ReporterMessage::Progress(partition) => {
                        held.extend(partition.held(self.replication.node.node_id(), leader));
                    }
                    ReporterMessage::AnswerFetch => answer_now = true,
                }
            }
            if answer_now || !held.is_empty() {
                let cluster = &self.replication.cluster;
                let node = cluster.identity.node_id;
                return Report {
                    node,
                    registered: cluster.registration_of(node).unwrap_or(0),
                    held,
                    answer_now,
                };
            }
            self.unconfirmed.truncate(earlier);
        }
    }

    /// Queues the unconfirmed messages again, after a pause.
    async fn repeat_unconfirmed(&mut self) {
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(MAX_RETRY_PAUSE);
        let mut answer_now = false;
        for message in std::mem::take(&mut self.unconfirmed) {
            match message {
                // A partition that has another leader by now reports to that one.
                ReporterMessage::Progress(partition) => partition.report(),
                ReporterMessage::AnswerFetch => answer_now = true,
            }
        }
        if answer_now {
            // Otherwise the next fetch, which has new partitions, waits for the end of this one.
            self.upstream.answer_fetch();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use bytes::Bytes;
    use dlog_broker_cluster::message::{CONFIRM_REPORTS, REPORT};
    use dlog_broker_cluster::{PeerAnswer, frames};
    use dlog_broker_node::config::{BrokerConfig, PEER_LISTENER};
    use dlog_broker_testing::{host, registered, serves};
    use dlog_metadata::{Endpoint, MetadataRecord};
    use tempfile::TempDir;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::state::HostState;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// The link of a node to its leader, and the peer port of that leader.
    async fn follow() -> (TempDir, Arc<Upstream>, TcpListener) {
        let dir = tempfile::tempdir().unwrap();
        let config = BrokerConfig {
            data_dir: dir.path().join("data"),
            ..BrokerConfig::default()
        };
        let state = host(config, HostState::new).await;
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
        (dir, state.replication.upstream(2), leader)
    }

    /// The leader's end of a connection.
    struct Accepted(TcpStream);

    impl Accepted {
        async fn at(leader: &TcpListener) -> Self {
            let accepted = timeout(PATIENCE, leader.accept()).await;
            let (mut stream, _) = accepted.expect("the request is lost").unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), frames::GREETING);
            Self(stream)
        }

        async fn read(&mut self) -> Bytes {
            let frame = timeout(PATIENCE, frames::read(&mut self.0)).await;
            frame.unwrap().unwrap().unwrap()
        }

        async fn answer(&mut self, answer: &PeerAnswer) {
            let frame = serde_json::to_vec(answer).unwrap();
            frames::write(&mut self.0, &frame).await.unwrap();
        }

        async fn expect_json(&mut self) {
            let report = String::from_utf8(self.read().await.to_vec()).unwrap();
            assert!(report.contains(r#""answer_now":true"#), "{report}");
        }

        async fn negotiate(&mut self, answer: &PeerAnswer) {
            self.expect_json().await;
            self.answer(&PeerAnswer::Ack).await;
            assert_eq!(self.read().await[..], [CONFIRM_REPORTS]);
            self.answer(answer).await;
        }
    }

    /// The open connection is to an earlier process of the leader, as after its restart.
    #[tokio::test]
    async fn a_request_to_answer_the_waiting_fetch_is_repeated_until_it_arrives() {
        let (_dir, upstream, leader) = follow().await;
        upstream.answer_fetch();
        for _ in 0..2 {
            // The first connection ends without an answer.
            Accepted::at(&leader).await.expect_json().await;
        }
    }

    #[tokio::test]
    async fn an_unconfirmed_binary_report_is_repeated_in_json_for_a_downgraded_leader() {
        let (_dir, upstream, leader) = follow().await;
        upstream.answer_fetch();
        let mut newer = Accepted::at(&leader).await;
        newer.negotiate(&PeerAnswer::Ack).await;
        upstream.answer_fetch();
        assert_eq!(newer.read().await[0], REPORT);
        assert_eq!(newer.read().await[0], CONFIRM_REPORTS);
        // This report does not wait for the confirmation, and is not covered by it.
        upstream.answer_fetch();
        assert_eq!(newer.read().await[0], REPORT);
        newer.answer(&PeerAnswer::Ack).await;
        drop(newer);

        let mut older = Accepted::at(&leader).await;
        older
            .negotiate(&PeerAnswer::Unavailable(String::new()))
            .await;
        for _ in 0..2 {
            upstream.answer_fetch();
            older.expect_json().await;
            older.answer(&PeerAnswer::Ack).await;
        }
    }

    #[tokio::test]
    async fn further_reports_do_not_prolong_the_wait_for_a_confirmation() {
        let (_dir, upstream, leader) = follow().await;
        upstream.answer_fetch();
        let mut silent = Accepted::at(&leader).await;
        silent.negotiate(&PeerAnswer::Ack).await;
        upstream.answer_fetch();
        let reading = async {
            while let Ok(Some(_)) = frames::read(&mut silent.0).await {
                tokio::time::sleep(CONFIRMATION_INTERVAL).await;
                upstream.answer_fetch();
            }
        };
        timeout(PATIENCE, reading)
            .await
            .expect("the connection stays open");
        Accepted::at(&leader).await.expect_json().await;
    }
}

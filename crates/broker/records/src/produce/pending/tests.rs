//! A request with one append in each of three partitions. The tests move the high watermarks in place of followers.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_coordinators::topics::NewTopic;
use dlog_broker_hosting::HostState;
use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::partitions::TopicRef;
use dlog_broker_testing::host;
use dlog_storage::AppendMode;
use dlog_storage::record::BatchBuilder;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::produce_response::TopicProduceResponse;

use super::*;
use crate::produce::response::slot;

const LEADER_EPOCH: i32 = 10;

/// Returns the partitions, whose appends are flushed but not committed, and the error codes of the answer.
async fn request() -> (Vec<Arc<Partition>>, LocalBoxFuture<'static, Vec<i16>>) {
    let dir = tempfile::tempdir().unwrap();
    let config = BrokerConfig {
        data_dir: dir.path().join("data"),
        ..BrokerConfig::default()
    };
    let state = CoordinatorState::new(host(config, HostState::new).await);
    let new = NewTopic {
        name: "t".to_owned(),
        partitions: 3,
        replication_factor: 1,
        ..NewTopic::default()
    };
    state.create_topic(&new, false).await.unwrap();
    let hosted = state.hosted(TopicRef::Name("t")).unwrap();
    let partitions = hosted.partitions().to_vec();
    let mut pending = Pending::new(Duration::from_secs(3600));
    let mut slots = Vec::new();
    for (at, partition) in partitions.iter().enumerate() {
        let log = partition.log().unwrap();
        let appended = append_as_replicated(log);
        let target = Target {
            place: (0, at),
            partition,
            leader_epoch: LEADER_EPOCH,
        };
        pending.add(target, log, &appended, ALL);
        log.acknowledged_append(&appended).await.unwrap();
        slots.push(slot(partition.index, &Ok(appended)));
    }
    let answer = async move {
        let _dir = dir;
        let topic = TopicProduceResponse::default().with_partition_responses(slots);
        let mut response = ProduceResponse::default().with_responses(vec![topic]);
        pending.finish(&state.cluster, &mut response).await;
        let slots = &response.responses[0].partition_responses;
        slots.iter().map(|slot| slot.error_code).collect()
    };
    (partitions, answer.boxed_local())
}

fn append_as_replicated(log: &Log) -> Appended {
    log.lead(LEADER_EPOCH, true).unwrap();
    let mut batch = BatchBuilder::new();
    batch.push(0, None, Some(b"x"), &[]).unwrap();
    let mode = AppendMode::Leader {
        leader_epoch: LEADER_EPOCH,
        log_append_time: None,
    };
    log.append_batches(batch.build().unwrap(), mode).unwrap()
}

fn commit(partition: &Partition) {
    partition.log().unwrap().advance_high_watermark(1).unwrap();
}

#[derive(Default)]
struct WakeCount(AtomicUsize);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_in_the_order_of_the_request_wake_it_once() {
    let (partitions, mut answer) = request().await;
    let wakes = Arc::new(WakeCount::default());
    let waker = Waker::from(wakes.clone());
    let mut context = Context::from_waker(&waker);
    for partition in &partitions {
        assert!(answer.poll_unpin(&mut context).is_pending());
        commit(partition);
    }
    assert_eq!(wakes.0.load(Ordering::SeqCst), 1);
    assert_eq!(answer.poll_unpin(&mut context), Poll::Ready(vec![0; 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_appends_are_waited_for_and_fail_when_their_leader_is_deposed() {
    let (partitions, mut answer) = request().await;
    commit(&partitions[0]);
    commit(&partitions[2]);
    assert!(poll!(&mut answer).is_pending());
    partitions[0].depose(LEADER_EPOCH + 1);
    assert!(poll!(&mut answer).is_pending());
    partitions[1].depose(LEADER_EPOCH + 1);
    let deposed = ResponseError::NotLeaderOrFollower.code();
    assert_eq!(answer.await, [deposed, deposed, 0]);
}

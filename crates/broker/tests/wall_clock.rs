//! The clock of the machine is set by an hour: members stay in their groups, and transactions and the locks
//! of share groups last as long as they should.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

use crate::common;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use common::{Client, Server, TEST_TIMEOUT, batch, config, now_ms, text, topic_name};
use dlog_env::Env;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::initialize_share_group_state_request as initialize;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, GroupId, HeartbeatRequest, InitProducerIdRequest,
    InitializeShareGroupStateRequest, JoinGroupRequest, ProducerId, ShareFetchRequest,
    SyncGroupRequest, TransactionalId,
};
use uuid::Uuid;

const HOUR_MS: i64 = 3_600_000;

/// A server, and how far its wall clock is ahead.
async fn server() -> (Server, Arc<AtomicI64>) {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    for (name, value) in [
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.min.session.timeout.ms", "1"),
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("group.share.record.lock.duration.ms", "1000"),
    ] {
        config.set(name, value);
    }
    let ahead_ms = Arc::new(AtomicI64::new(0));
    let set_by = ahead_ms.clone();
    let clock = Arc::new(move || now_ms() + set_by.load(Ordering::Relaxed));
    let env = Env {
        clock,
        ..Env::real()
    };
    (Server::launch(env, config, dir).await, ahead_ms)
}

/// Joins a group alone, and returns the member's heartbeat.
async fn member(client: &mut Client, group: &str, session_ms: i32) -> HeartbeatRequest {
    let group = GroupId(text(group));
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
    let join = JoinGroupRequest::default()
        .with_group_id(group.clone())
        .with_session_timeout_ms(session_ms)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    let joined = client.call(3, &join).await;
    assert_eq!(joined.error_code, 0);
    let assignment = SyncGroupRequestAssignment::default().with_member_id(joined.member_id.clone());
    let sync = SyncGroupRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone())
        .with_assignments(vec![assignment]);
    // The member with the short session may be out already.
    client.call(3, &sync).await;
    HeartbeatRequest::default()
        .with_group_id(group)
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
}

/// Begins a transaction; gives its end.
async fn transaction(client: &mut Client, id: &str, timeout_ms: i32) -> EndTxnRequest {
    let id = TransactionalId(text(id));
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(timeout_ms)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    let producer = loop {
        let producer = client.call(4, &init).await;
        // The markers of the transaction before may be on their way: clients ask again.
        if producer.error_code != ResponseError::ConcurrentTransactions.code() {
            break producer;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(producer.error_code, 0);
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    let added = client.call(3, &add).await;
    let code = added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
    assert_eq!(code, 0);
    EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(true)
}

/// The end of a short session shows that the server checked its deadlines after the jump.
#[tokio::test(flavor = "multi_thread")]
async fn members_and_transactions_outlast_a_jump() {
    let (server, ahead_ms) = server().await;
    let mut client = server.client().await;
    client.topic("t").await;
    for (round, jump_ms) in (1..).zip([HOUR_MS, -HOUR_MS]) {
        let lasting = member(&mut client, &format!("group-{round}"), 600_000).await;
        let open = transaction(&mut client, "id", 600_000).await;
        ahead_ms.fetch_add(jump_ms, Ordering::Relaxed);
        let short = member(&mut client, &format!("short-{round}"), 50).await;
        let shorter = transaction(&mut client, "short", 50).await;
        let ending = async {
            while client.call(3, &short).await.error_code == 0 {
                // Each heartbeat restarts the session timeout.
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
            let state = server.broker.state();
            let shard = state.transactions.shard(state, "short").await.unwrap();
            let counts = || shard.read(|machine| machine.counts().aborted);
            common::until("the short transaction to end", || counts() == round).await;
        };
        tokio::time::timeout(TEST_TIMEOUT, ending).await.unwrap();
        assert_ne!(client.call(3, &shorter).await.error_code, 0);
        assert_eq!(client.call(3, &lasting).await.error_code, 0, "{jump_ms}");
        assert_eq!(client.call(3, &open).await.error_code, 0, "{jump_ms}");
    }
    server.broker.shutdown().await.unwrap();
}

fn share_fetch(member: &str, topic: Uuid, wait_ms: i32) -> ShareFetchRequest {
    let partition = FetchPartition::default().with_partition_index(0);
    let topic = FetchTopic::default()
        .with_topic_id(topic)
        .with_partitions(vec![partition]);
    ShareFetchRequest::default()
        .with_group_id(Some(GroupId(text("workers"))))
        .with_member_id(Some(text(member)))
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_max_records(10)
        .with_batch_size(10)
        .with_topics(vec![topic])
}

/// The clock is set back while a record is locked: it is free again in time, not an hour later.
#[tokio::test(flavor = "multi_thread")]
async fn locks_end_in_time() {
    let (server, ahead_ms) = server().await;
    let mut client = server.client().await;
    let topic = client.topic("jobs").await;
    let partition = initialize::PartitionData::default().with_start_offset(0);
    let state = initialize::InitializeStateData::default()
        .with_topic_id(topic)
        .with_partitions(vec![partition]);
    let request = InitializeShareGroupStateRequest::default()
        .with_group_id(text("workers"))
        .with_topics(vec![state]);
    let set_up = client.call(0, &request).await;
    assert_eq!(set_up.results[0].partitions[0].error_code, 0);
    client.produce("jobs", 0, batch(&["job"])).await;
    let first = client.call(1, &share_fetch("a", topic, 0)).await;
    let deliveries = |response: &kafka_protocol::messages::ShareFetchResponse| {
        response.responses[0].partitions[0].acquired_records[0].delivery_count
    };
    assert_eq!(deliveries(&first), 1);
    ahead_ms.store(-HOUR_MS, Ordering::Relaxed);
    let mut other = server.client().await;
    let wait_ms = TEST_TIMEOUT.as_millis() as i32 / 2;
    let second = other.call(1, &share_fetch("b", topic, wait_ms)).await;
    assert_eq!(deliveries(&second), 2);
    server.broker.shutdown().await.unwrap();
}

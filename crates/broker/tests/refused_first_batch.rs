//! The order of an idempotent producer's batches after a retriable refusal.

use dlog_storage::record::BatchBuilder;
use kafka_protocol::ResponseError::{
    NotEnoughReplicas, OutOfOrderSequenceNumber, UnknownTopicOrPartition,
};

use crate::common::nodes::Nodes;
use crate::common::{Client, now_ms, start, until};

/// Sends one record of a producer. Returns its offset, or the error code.
async fn send(client: &mut Client, producer: i64, sequence: i32) -> Result<i64, i16> {
    let mut batch = BatchBuilder::new().producer(producer, 0, sequence);
    batch.push(now_ms(), None, Some(b"v"), &[]).unwrap();
    let produced = client.produce("t", 0, batch.build().unwrap()).await;
    if produced.error == 0 {
        Ok(produced.offset)
    } else {
        Err(produced.error)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_batches_wait_for_the_retry_of_the_first() {
    let server = start().await;
    let (client, other) = (&mut server.client().await, &mut server.client().await);
    for producer in [1, 2, 3] {
        assert_eq!(
            send(client, producer, 0).await,
            Err(UnknownTopicOrPartition.code())
        );
    }
    other.topic("t").await;
    assert_eq!(send(client, 1, 1).await, Err(NotEnoughReplicas.code()));
    assert_eq!(send(client, 1, 2).await, Err(NotEnoughReplicas.code()));
    for sequence in 0..3 {
        assert_eq!(send(client, 1, sequence).await, Ok(sequence.into()));
    }

    // The retry may use another connection.
    assert_eq!(send(other, 2, 0).await, Ok(3));
    assert_eq!(send(client, 2, 1).await, Ok(4));

    // A producer that never repeats its batch is not held up for ever.
    for _ in 0..16 {
        assert_eq!(send(client, 3, 1).await, Err(NotEnoughReplicas.code()));
    }
    assert_eq!(send(client, 3, 1).await, Ok(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gap_after_a_refused_batch_of_a_known_producer_is_retriable() {
    let server = start().await;
    let (client, other) = (&mut server.client().await, &mut server.client().await);
    assert_eq!(
        send(client, 1, 1).await,
        Err(UnknownTopicOrPartition.code())
    );
    other.topic("t").await;
    assert_eq!(send(other, 1, 0).await, Ok(0));
    for sequence in 2..6 {
        assert_eq!(
            send(client, 1, sequence).await,
            Err(NotEnoughReplicas.code())
        );
    }
    for sequence in 1..6 {
        assert_eq!(send(client, 1, sequence).await, Ok(sequence.into()));
    }
    assert_eq!(
        send(client, 1, 7).await,
        Err(OutOfOrderSequenceNumber.code())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failover_a_gap_is_retriable_once() {
    let mut nodes = Nodes::start(3).await;
    nodes.create_on("t", &[0, 1, 2], &[]).await;
    assert_eq!(send(&mut nodes.client(0).await, 1, 0).await, Ok(0));
    let _directory = nodes.kill(0);
    let leader = || [1, 2].into_iter().find(|at| nodes.leads(*at, "t"));
    until("a new leader", || leader().is_some()).await;
    let client = &mut nodes.client(leader().unwrap()).await;

    // Batch 1 was sent to the old leader, and its retry arrives late.
    for sequence in 2..4 {
        assert_eq!(
            send(client, 1, sequence).await,
            Err(NotEnoughReplicas.code())
        );
    }
    for sequence in 1..4 {
        assert_eq!(send(client, 1, sequence).await, Ok(sequence.into()));
    }

    // A gap that the retry does not close is reported.
    for error in [NotEnoughReplicas, OutOfOrderSequenceNumber] {
        assert_eq!(send(client, 1, 9).await, Err(error.code()));
    }
}

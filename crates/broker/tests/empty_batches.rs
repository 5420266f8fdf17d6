//! Clients get no answer that begins with an empty batch, and old ones none with two in a row.

use std::time::{Duration, Instant};

use bytes::Bytes;
use dlog_storage::AppendMode;
use dlog_storage::record::{Batch, BatchBuilder};
use uuid::Uuid;

use crate::common::{Client, Server, batch, fetch_request, start};
use crate::copies::log_of;

/// Appends the empty batches that compaction leaves for so many producers, each with two offsets.
fn append_empty(server: &Server, producers: std::ops::Range<i64>) {
    let log = log_of(server, "t");
    for id in producers {
        let empty = BatchBuilder::new().producer(id, 0, 0).last_offset_delta(1);
        let mode = AppendMode::Leader {
            leader_epoch: 0,
            log_append_time: None,
        };
        log.append_batches(empty.build().unwrap(), mode).unwrap();
    }
    log.flush().unwrap();
    log.allow_holes_before(log.log_end_offset()).unwrap();
}

/// The first offset, the next offset and the number of records of each batch in an answer.
async fn fetch(
    client: &mut Client,
    version: i16,
    offset: i64,
    wait_ms: i32,
) -> Vec<(i64, i64, i32)> {
    let request = fetch_request("t", Uuid::nil(), 0, offset)
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1);
    let mut answer = client.call(version, &request).await;
    let mut bytes: Bytes = answer.responses[0].partitions[0].records.take().unwrap();
    let batches = std::iter::from_fn(|| Batch::split_first(&mut bytes).unwrap());
    let headers = batches.map(|batch| {
        batch.verify_crc().unwrap();
        *batch.header()
    });
    headers
        .map(|it| (it.base_offset, it.next_offset(), it.record_count))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_empty_batches_of_many_producers_are_skipped() {
    let server = start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    client.produce("t", 0, batch(&["first"])).await;
    // They take more than one read of headers.
    append_empty(&server, 0..1500);
    let log = log_of(&server, "t");
    crate::common::until("the high watermark", || log.high_watermark() == 3001).await;

    // The record of the placeholder lies before the fetch offset.
    assert_eq!(fetch(&mut client, 10, 1, 0).await, [(0, 3001, 1)]);
    let began = Instant::now();
    assert_eq!(fetch(&mut client, 11, 8, 200).await, [(7, 3001, 1)]);
    assert!(
        began.elapsed() >= Duration::from_millis(100),
        "a client that advances by one offset must pause"
    );

    client.produce("t", 0, batch(&["last"])).await;
    assert_eq!(fetch(&mut client, 11, 1, 0).await, [(3001, 3002, 1)]);
    assert_eq!(fetch(&mut client, 10, 0, 0).await, [(0, 1, 1)]);
    assert_eq!(fetch(&mut client, 11, 0, 0).await.len(), 1502);
}

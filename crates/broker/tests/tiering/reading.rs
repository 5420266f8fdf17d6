//! Clients read offloaded records.

use dlog_objects::SimFaults;
use dlog_storage::record::BatchBuilder;

use super::*;
use crate::common::{batch, records};
use crate::copies::SEGMENTS;

#[tokio::test(flavor = "multi_thread")]
async fn records_leave_the_disk_and_stay_readable_after_a_restart() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
    assert!(log_of(&server, "t").size_bytes() < 11 * 300);
    assert!(figures(&server).offloaded_bytes > 30 * 200);

    let (server, mut client) = restart(&bucket, server).await;
    assert_eq!(read(&mut client, "t", 13).await, numbered(13..40));
    assert_eq!(listed(&mut client, EARLIEST).await, 0);
    assert_eq!(listed(&mut client, EARLIEST_LOCAL).await, 30);
    until_led(&server).await;
    assert!((29..40).contains(&listed(&mut client, LATEST_TIERED).await));
}

/// Apache Kafka 4.4 gives these answers.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_tiered_offset_and_the_next_upload_follow_releases_and_deletions() {
    const NONE: (i64, i32) = (-1, -1);
    async fn both(client: &mut Client) -> [(i64, i32); 2] {
        let tiered = listed_with_epoch(client, LATEST_TIERED).await;
        [tiered, listed_with_epoch(client, PENDING_UPLOAD).await]
    }
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    until_led(&server).await;
    assert_eq!(both(&mut client).await, [NONE, NONE]);
    write(&mut client, "t", 0..3).await;
    assert_eq!(both(&mut client).await, [NONE, (0, 0)]);
    offload(&server, "t").await;
    assert_eq!(both(&mut client).await, [(2, 0), NONE]);
    write(&mut client, "t", 3..6).await;
    assert_eq!(both(&mut client).await, [(2, 0), (3, 0)]);

    client.delete_before("t", 4).await;
    until_manifest(&bucket, &server, |it| !it.has_released()).await;
    assert_eq!(both(&mut client).await, [(2, -1), (4, 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_waits_10_ms_gets_records_from_a_slow_store() {
    let bucket = bucket().with("remote.fetch.max.wait.ms", "10");
    let (_server, mut client) = with_offloaded(&bucket).await;
    bucket.set_faults(SimFaults {
        latency_ms: 100,
        ..SimFaults::default()
    });
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
}

#[tokio::test(flavor = "multi_thread")]
async fn local_partitions_of_a_fetch_do_not_wait_for_a_store_that_hangs() {
    let bucket = bucket().with("remote.fetch.max.wait.ms", "600000");
    let (_server, mut client) = with_offloaded(&bucket).await;
    client.topic("local").await;
    write(&mut client, "local", 0..1).await;
    bucket.set_faults(SimFaults {
        is_cut: true,
        ..SimFaults::default()
    });
    let mut request = fetch_request("t", Uuid::nil(), 0, 0);
    request
        .topics
        .extend(fetch_request("local", Uuid::nil(), 0, 0).topics);
    let answer = client.call(12, &request).await;
    let counts = answer.responses.iter().map(|topic| {
        let partition = &topic.partitions[0];
        (
            partition.error_code,
            records(partition.records.clone().unwrap_or_default()).len(),
        )
    });
    assert_eq!(counts.collect::<Vec<_>>(), [(0, 0), (0, 1)]);

    write(&mut client, "t", 40..45).await;
    assert_eq!(read(&mut client, "t", 30).await, numbered(30..45));
    bucket.set_faults(SimFaults::default());
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..45));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_refuses_gives_an_error_that_clients_retry() {
    let bucket = bucket().with("remote.fetch.max.wait.ms", "30000");
    let (_server, mut client) = with_offloaded(&bucket).await;
    bucket.set_faults(SimFaults {
        refused_percent: 100,
        ..SimFaults::default()
    });
    let refused = fetch(&mut client, "t", 0).await;
    assert_eq!(refused.error_code, ResponseError::KafkaStorageError.code());
    bucket.set_faults(SimFaults::default());
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_exceeds_the_fetch_and_the_memory_of_the_reader_is_sent_whole() {
    let bucket = bucket()
        .with("remote.fetch.max.wait.ms", "30000")
        .with("dlog.remote.read.buffer.bytes", "1048576");
    let (server, mut client) = with_tiered(&bucket).await;
    client
        .alter(TOPIC, "t", "max.message.bytes", "3000000")
        .await;
    let large = "x".repeat(2_000_000);
    for value in ["first", &large, "last"] {
        client.produce("t", 0, batch(&[value])).await;
    }
    offload(&server, "t").await;
    let mut request = fetch_request("t", Uuid::nil(), 0, 1).with_max_bytes(100);
    request.topics[0].partitions[0].partition_max_bytes = 100;
    let mut answer = client.call(12, &request).await;
    let bytes = answer.responses[0].partitions[0].records.take().unwrap();
    assert!(records(bytes) == [(1, large)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_exceed_the_memory_of_the_reader_are_downloaded_once() {
    const VALUE_BYTES: usize = 400_000;
    let bucket = bucket().with("dlog.remote.read.buffer.bytes", "1048576");
    let server = bucket.start().await;
    let (mut client, mut request) = (server.client().await, fetch_request("", Uuid::nil(), 0, 0));
    request.topics.clear();
    let topics = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
    for topic in topics {
        client.topic(topic).await;
        client
            .alter(TOPIC, topic, "remote.storage.enable", "true")
            .await;
        client
            .produce(topic, 0, batch(&[&"x".repeat(VALUE_BYTES)]))
            .await;
        offload(&server, topic).await;
        request
            .topics
            .extend(fetch_request(topic, Uuid::nil(), 0, 0).topics);
    }
    bucket.set_faults(SimFaults {
        latency_ms: 20,
        ..SimFaults::default()
    });
    let state = server.broker.state();
    let downloaded = || state.remote.status(state).counts.downloaded_bytes as usize;
    let (before, mut rest) = (downloaded(), topics.len());
    while rest > 0 {
        let answer = client.call(12, &request).await;
        for (asked, mut answered) in request.topics.iter_mut().zip(answer.responses) {
            let bytes = answered.partitions.remove(0).records.unwrap_or_default();
            let count = records(bytes).len();
            asked.partitions[0].fetch_offset += count as i64;
            rest -= count;
        }
        let blocks = (downloaded() - before) / VALUE_BYTES;
        // A pause of this test lets the two blocks in memory make room.
        assert!(
            blocks <= topics.len() + 2,
            "{blocks} downloads, and {rest} records are left"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_with_offloaded_records_does_not_wait_for_its_minimum() {
    let bucket = bucket().with("remote.fetch.max.wait.ms", "600000");
    let (_server, mut client) = with_offloaded(&bucket).await;
    let request = fetch_request("t", Uuid::nil(), 0, 0)
        .with_min_bytes(1 << 20)
        .with_max_wait_ms(600_000);
    // The second fetch finds its block in memory.
    for _ in 0..2 {
        let mut answer = client.call(12, &request).await;
        let bytes = answer.responses[0].partitions[0].records.take().unwrap();
        assert_eq!(records(bytes)[0].0, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_transactions_span_segments_and_the_local_start() {
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    let log = log_of(&server, "t");
    for sequence in 0..10 {
        begin(&log, 1, sequence, "aborted");
        begin(&log, 2, sequence, "committed");
    }
    client.alter(TOPIC, "t", "local.retention.ms", "1").await;
    until_figures(&server, "overdue bytes", |it| it.overdue_bytes > 0).await;
    bucket.until_copied(&server).await;
    assert_eq!(log.local_start_offset(), 0, "the transactions are open");
    client.alter(TOPIC, "t", "local.retention.ms", "-2").await;

    // The markers are within the local retention, and in a later segment.
    client.alter(TOPIC, "t", "segment.ms", "1").await;
    let mut young = BatchBuilder::new();
    young
        .push(now_ms() + 1_800_000, None, Some(b"young"), &[])
        .unwrap();
    assert_eq!(
        client.produce("t", 0, young.build().unwrap()).await.error,
        0
    );
    end(&log, 1, false);
    end(&log, 2, true);
    let kept_bytes = log.size_from(20).unwrap().to_string();
    client
        .alter(TOPIC, "t", "local.retention.bytes", &kept_bytes)
        .await;
    until("the local start", || log.local_start_offset() == 20).await;

    let (_server, mut client) = restart(&bucket, server).await;
    for from in 0..=20 {
        let mut expected = vec!["committed"; 10 - from as usize / 2];
        expected.push("young");
        assert_eq!(values(read(&mut client, "t", from).await), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_by_time_find_offloaded_records_whose_timestamps_do_not_ascend() {
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    let first_ms = now_ms() - 100_000;
    let times: Vec<i64> = (0..50).map(|at| first_ms + at * 37 % 41 * 10).collect();
    for (at, time) in times.iter().enumerate() {
        let mut batch = BatchBuilder::new();
        batch.push(*time, None, Some(&[b'x'; 200]), &[]).unwrap();
        client.produce("t", 0, batch.build().unwrap()).await;
        if at == 39 {
            offload(&server, "t").await;
        }
    }
    for wanted in (first_ms - 5..first_ms + 420).step_by(5) {
        let expected = times.iter().position(|time| *time >= wanted);
        assert_eq!(
            listed(&mut client, wanted).await,
            expected.map_or(-1, |at| at as i64)
        );
    }
    let youngest = times.iter().position(|time| *time == first_ms + 400);
    assert_eq!(listed(&mut client, -3).await, youngest.unwrap() as i64);
}

#[tokio::test(flavor = "multi_thread")]
async fn offloaded_batches_with_wrong_headers_are_found_and_expire_by_their_records() {
    const DAY_MS: i64 = 86_400_000;
    let bucket = bucket();
    let (server, mut client) = with_tiered(&bucket).await;
    let (log, now_ms) = (log_of(&server, "t"), now_ms());
    // Each round fills a segment. A young record hides in the second one.
    let rounds = [
        [(now_ms - 3 * DAY_MS, -1), (now_ms - 3 * DAY_MS, now_ms)],
        [
            (now_ms - 2 * DAY_MS, now_ms - 2 * DAY_MS),
            (now_ms - 1_000, -1),
        ],
    ];
    for round in rounds {
        for (time_ms, header_ms) in round {
            let mut batch = BatchBuilder::new().max_timestamp(header_ms);
            batch.push(time_ms, None, Some(b"v"), &[]).unwrap();
            let mode = AppendMode::Leader {
                leader_epoch: 0,
                log_append_time: None,
            };
            log.append_batches(batch.build().unwrap(), mode).unwrap();
        }
        log.expect_unchecked_before(log.log_end_offset()).unwrap();
        log.flush().unwrap();
        offload(&server, "t").await;
    }
    assert_eq!(listed(&mut client, now_ms - 4 * DAY_MS).await, 0);
    assert_eq!(listed(&mut client, now_ms - 2 * DAY_MS).await, 2);
    assert_eq!(listed(&mut client, now_ms - DAY_MS).await, 3);
    assert_eq!(listed(&mut client, now_ms).await, -1);
    assert_eq!(listed(&mut client, -3).await, 3);

    let retention_ms = DAY_MS.to_string();
    client
        .alter(TOPIC, "t", "retention.ms", &retention_ms)
        .await;
    until("the old segment to expire", || log.log_start_offset() > 0).await;
    let state = server.broker.state();
    let partition = state.partitions.partition("t", 0).unwrap();
    let run = |at_ms| {
        state
            .remote
            .apply_retention(&partition, &log, at_ms)
            .unwrap()
    };
    until("the age of the next segment", || {
        run(now_ms).next_ms == Some(now_ms - 1_000 + DAY_MS + 1)
    })
    .await;
    assert_eq!(log.log_start_offset(), 2);
    until("the young record to expire", || {
        run(now_ms + DAY_MS);
        log.log_start_offset() == 4
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_below_and_above_the_local_start() {
    let bucket = bucket().with("dlog.remote.delete.delay.ms", "2000");
    let (mut server, mut client) = with_offloaded(&bucket).await;
    for (offset, local_start) in [(13, 30), (33, 33)] {
        client.delete_before("t", offset).await;
        (server, client) = restart(&bucket, server).await;
        assert_eq!(read(&mut client, "t", offset).await, numbered(offset..40));
        assert_eq!(listed(&mut client, EARLIEST_LOCAL).await, local_start);
        assert_eq!(listed(&mut client, 0).await, offset);
        let before = fetch(&mut client, "t", offset - 1).await;
        assert_eq!(before.error_code, ResponseError::OffsetOutOfRange.code());
    }
    let first = format!("{SEGMENTS}{:016}", 0);
    until("the deletion of the first object", || {
        bucket.names(&first).is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_counts_offloaded_bytes_once_and_raising_it_brings_nothing_back() {
    let bucket = bucket();
    let (server, mut client) = with_offloaded(&bucket).await;
    let log = log_of(&server, "t");
    let record_bytes = log.size_bytes() / 10;
    client
        .alter(
            TOPIC,
            "t",
            "retention.bytes",
            &(20 * record_bytes).to_string(),
        )
        .await;
    until("retention", || log.log_start_offset() > 0).await;
    client.alter(TOPIC, "t", "retention.bytes", "-1").await;
    let start = log.log_start_offset();
    assert!((10..=20).contains(&start), "{start}");

    let (server, mut client) = restart(&bucket, server).await;
    assert_eq!(listed(&mut client, EARLIEST).await, start);
    assert_eq!(read(&mut client, "t", start).await, numbered(start..40));

    // Retention needs no store.
    bucket.set_faults(SimFaults {
        is_unreachable: true,
        ..SimFaults::default()
    });
    write(&mut client, "t", 40..50).await;
    client.alter(TOPIC, "t", "retention.ms", "1").await;
    until("all records to expire", || {
        log_of(&server, "t").log_start_offset() == 50
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_waits_for_the_rate_until_that_is_raised() {
    const RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
    let bucket = bucket()
        .with(RATE, "1")
        .with("remote.fetch.max.wait.ms", "300");
    let (_server, mut client) = with_offloaded(&bucket).await;
    while fetch(&mut client, "t", 0)
        .await
        .records
        .is_none_or(|it| it.is_empty())
    {}
    let waiting = fetch(&mut client, "t", 29).await;
    assert_eq!(
        (
            waiting.error_code,
            waiting.records.unwrap_or_default().len()
        ),
        (0, 0)
    );
    client.alter(BROKER, "", RATE, "1000000000").await;
    assert_eq!(read(&mut client, "t", 0).await, numbered(0..40));
}

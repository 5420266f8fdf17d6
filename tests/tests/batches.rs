//! Batches whose header does not describe their records, and batches that expand enormously.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::thread;

use bytes::Bytes;
use dlog_storage::record::varint::{varint_len, write_varint};
use dlog_storage::record::{
    BATCH_HEADER_BYTES, Batch, BatchBuilder, Compression, TimestampType, patch_max_timestamp,
};
use dlog_storage::system_time_ms;
use dlog_system_tests::produce::{
    create_topic, fetch_request, offsets_of, produce_request, topic_name,
};
use dlog_system_tests::server::Server;
use dlog_system_tests::wire::Connection;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};

const MAX_PEAK_BYTES: u64 = 256 << 20;
const CONNECTIONS: usize = 64;

/// Returns the error code.
fn produce(connection: &mut Connection, topic: &str, batch: &Bytes) -> i16 {
    let request = produce_request(topic, 0, batch.clone(), -1);
    connection.call(9, &request).unwrap().responses[0].partition_responses[0].error_code
}

/// The first offset at or after a time, or the error code.
fn offset_at(connection: &mut Connection, topic: &str, time_ms: i64) -> Result<i64, i16> {
    let topic = ListOffsetsTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![
            ListOffsetsPartition::default().with_timestamp(time_ms),
        ]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic]);
    let found = &connection.call(6, &request).unwrap().topics[0].partitions[0];
    match found.error_code {
        0 => Ok(found.offset),
        code => Err(code),
    }
}

/// A batch with a valid checksum, whose header counts records with the timestamps from `first_ms` on.
fn sealed(codec: Compression, count: i32, first_ms: i64, records: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new();
    (0..count).for_each(|_| builder.push(first_ms, None, None, &[]).unwrap());
    let mut bytes = [&builder.build().unwrap()[..BATCH_HEADER_BYTES], records].concat();
    let length = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] |= codec.id();
    let last_ms = first_ms + i64::from(count) - 1;
    patch_max_timestamp(&mut bytes, TimestampType::CreateTime, last_ms).unwrap();
    bytes.into()
}

/// A zstd batch of records with one key and values of zeros, 1 ms apart. The frame is written by hand, because an unoptimised
/// compressor would take long.
fn expanding(count: i32, value_bytes: usize, window_log: u8, first_ms: i64) -> Bytes {
    const BLOCK_BYTES: usize = 128 << 10;
    let (raw, repeated) = (0, 2);
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3];
    let mut block = |kind: usize, size: usize, bytes: &[u8]| {
        frame.extend(&(size << 3 | kind).to_le_bytes()[..3]);
        frame.extend(bytes);
    };
    for at in 0..count {
        let mut prefix = Vec::new();
        let length = 4 + 2 * varint_len(at) + varint_len(value_bytes as i32) + value_bytes;
        // The length, attributes, timestamp delta, offset delta, key length, key and value length.
        for field in [length as i32, 0, at, at, 1, 7, value_bytes as i32] {
            write_varint(&mut prefix, field);
        }
        block(raw, prefix.len(), &prefix);
        // The last zero is the number of headers.
        let zeros = value_bytes + 1;
        for start in (0..zeros).step_by(BLOCK_BYTES) {
            block(repeated, BLOCK_BYTES.min(zeros - start), &[0]);
        }
    }
    let last = 1;
    block(raw | last, 0, &[]);
    sealed(Compression::Zstd, count, first_ms, &frame)
}

/// Runs `work` on many connections at once, and checks the server's peak memory.
fn assert_bounded(
    server: &Server,
    what: &str,
    connections: usize,
    work: impl Fn(&mut Connection) + Sync,
) {
    let work = &work;
    // Two connections come first, so that a server without a bound fails before it exhausts the machine.
    for count in [connections.min(2), connections] {
        let all = Vec::from_iter((0..count).map(|_| Connection::open(server.kafka).unwrap()));
        thread::scope(|scope| {
            for mut connection in all {
                scope.spawn(move || work(&mut connection));
            }
        });
        let peak = server.peak_resident_bytes().unwrap();
        assert!(peak <= MAX_PEAK_BYTES, "{what}: {} MiB", peak >> 20);
    }
}

#[test]
fn the_largest_timestamp_comes_from_the_records() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    let now_ms = system_time_ms();
    // Sarama up to 1.45.0 sends -1.
    let claims = [-1, now_ms - 1_000_000, now_ms + 1_000, i64::MAX];
    for (codec, claimed_ms) in Compression::ALL.into_iter().zip(claims.into_iter().cycle()) {
        let topic = codec.to_string();
        create_topic(&mut connection, &topic, 1, &[]).unwrap();
        let mut builder = BatchBuilder::new()
            .compression(codec, None)
            .max_timestamp(claimed_ms);
        for time_ms in [now_ms - 9, now_ms, now_ms - 5] {
            builder.push(time_ms, None, Some(b"value"), &[]).unwrap();
        }
        assert_eq!(
            produce(&mut connection, &topic, &builder.build().unwrap()),
            0,
            "{codec}"
        );
        let request = fetch_request(&topic, 0, 0, 1 << 20);
        let fetched = connection.call(12, &request).unwrap();
        let stored = fetched.responses[0].partitions[0].records.clone().unwrap();
        let stored = Batch::from_bytes(stored).unwrap();
        stored.verify_crc().unwrap();
        assert_eq!(stored.header().max_timestamp, now_ms, "{codec}");
        assert_eq!(
            offset_at(&mut connection, &topic, now_ms - 1),
            Ok(1),
            "{codec}"
        );
    }
}

#[test]
fn malformed_records_with_a_valid_checksum_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, "t", 1, &[]).unwrap();
    let now_ms = system_time_ms();
    let record = |offset_delta: u8, value_length: u8| {
        [14, 0, 0, 2 * offset_delta, 1, 2 * value_length, b'v', 0]
    };
    let plain =
        |count, records: &[[u8; 8]]| sealed(Compression::None, count, now_ms, &records.concat());
    let mut wrong = vec![
        ("a value beyond its record", plain(1, &[record(0, 50)])),
        ("too few records", plain(2, &[record(0, 1)])),
        ("too many records", plain(1, &[record(0, 1), record(1, 1)])),
        ("a repeated offset", plain(2, &[record(0, 1), record(0, 1)])),
    ];
    for codec in &Compression::ALL[1..] {
        wrong.push((
            "invalid compressed data",
            sealed(*codec, 1, now_ms, &record(0, 1)),
        ));
    }
    for (what, batch) in wrong {
        let code = produce(&mut connection, "t", &batch);
        assert_eq!(code, ResponseError::InvalidRecord.code(), "{what}");
    }
    assert_eq!(offsets_of(&mut connection, "t", 0).unwrap(), (0, 0));
    assert_eq!(
        produce(
            &mut connection,
            "t",
            &plain(2, &[record(0, 1), record(1, 1)])
        ),
        0
    );
    // A timestamp that the header hides is checked too.
    let mut builder = BatchBuilder::new().max_timestamp(now_ms);
    builder.push(now_ms + 86_400_000, None, None, &[]).unwrap();
    let code = produce(&mut connection, "t", &builder.build().unwrap());
    assert_eq!(code, ResponseError::InvalidTimestamp.code());
}

#[test]
fn expanding_batches_take_bounded_memory() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, "plain", 1, &[]).unwrap();
    create_topic(
        &mut connection,
        "compacted",
        1,
        &[("cleanup.policy", "compact")],
    )
    .unwrap();
    create_topic(
        &mut connection,
        "unpacked",
        1,
        &[("compression.type", "uncompressed")],
    )
    .unwrap();
    let first_ms = system_time_ms();
    let many = expanding(250, 1_000_000, 21, first_ms);
    assert!(many.len() < 16 << 10);
    let too_large = ResponseError::MessageTooLarge.code();
    for (what, topic, batch, connections, code) in [
        ("many records", "compacted", &many, CONNECTIONS, 0),
        ("recompression", "unpacked", &many, 4, too_large),
        (
            "one record",
            "plain",
            &expanding(1, 250_000_000, 21, first_ms),
            4,
            0,
        ),
        (
            "beyond the limit",
            "plain",
            &expanding(300, 1_000_000, 21, first_ms),
            1,
            too_large,
        ),
    ] {
        assert_bounded(&server, what, connections, |connection| {
            assert_eq!(produce(connection, topic, batch), code, "{what}");
        });
    }
}

/// A server of its own, because this window takes half of the limit.
#[test]
fn the_largest_windows_are_allocated_one_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    create_topic(&mut Connection::open(server.kafka).unwrap(), "t", 1, &[]).unwrap();
    let batch = expanding(250, 1_000_000, 27, system_time_ms());
    assert_bounded(&server, "windows of 128 MiB", 4, |connection| {
        assert_eq!(produce(connection, "t", &batch), 0);
    });
}

#[test]
fn searches_by_time_in_an_expanding_batch_take_bounded_memory() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(&dir.path().join("data")).unwrap();
    let mut connection = Connection::open(server.kafka).unwrap();
    create_topic(&mut connection, "t", 1, &[]).unwrap();
    let first_ms = system_time_ms();
    assert_eq!(
        produce(
            &mut connection,
            "t",
            &expanding(250, 1_000_000, 21, first_ms)
        ),
        0
    );
    assert_bounded(&server, "ListOffsets", CONNECTIONS, |connection| {
        assert_eq!(offset_at(connection, "t", first_ms + 249), Ok(249));
    });
}

//! The streaming reader, with batches that exceed its buffer of 1 MiB.

use std::io::Write;

use bytes::Bytes;
use dlog_storage::record::{
    BATCH_HEADER_BYTES, Batch, BatchBuilder, Compression, Header, Recompress, Record, RecordError,
    RecordRules, condition,
};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

const LIMIT: usize = 64 << 20;

/// An uncompressed batch of 5 MB. It has small records, and a key, a value and a header that each exceed the buffer.
fn plain() -> Batch {
    let pattern = |length: usize| Vec::from_iter((0..251_u8).cycle().take(length));
    let large = pattern(1_200_000);
    let header = Header {
        key: "h".into(),
        value: Some(large.clone().into()),
    };
    let mut builder = BatchBuilder::new();
    for at in 0..3_000 {
        let small = &large[at..at + at % 900];
        let time_ms = (at * 7 % 1_000) as i64;
        let pushed = match at {
            500 => builder.push(time_ms, Some(&large), None, &[]),
            1_500 => builder.push(time_ms, None, Some(&large), &[]),
            2_500 => builder.push(
                time_ms,
                None,
                None,
                &[header.clone(), condition::bare_header(1)],
            ),
            _ => builder.push(time_ms, Some(&small[..at % 9]), Some(small), &[]),
        };
        pushed.unwrap();
    }
    Batch::from_bytes(builder.build().unwrap()).unwrap()
}

/// The batch with other record bytes. The reader does not verify the checksum.
fn with_records(plain: &Batch, codec: Compression, records: &[u8]) -> Batch {
    let mut bytes = [&plain.bytes()[..BATCH_HEADER_BYTES], records].concat();
    let length = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] |= codec.id();
    Batch::from_bytes(bytes.into()).unwrap()
}

fn how(to: Compression, max_batch_bytes: usize) -> Recompress {
    Recompress {
        to,
        level: (to == Compression::Gzip).then_some(1),
        log_append_time_ms: None,
        max_batch_bytes,
    }
}

fn raw_snappy(plain: &Batch, records: &[u8]) -> Batch {
    let packed = snap::raw::Encoder::new().compress_vec(records).unwrap();
    with_records(plain, Compression::Snappy, &packed)
}

fn lz4(plain: &Batch, records: &[u8], info: FrameInfo) -> Batch {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records).unwrap();
    with_records(plain, Compression::Lz4, &encoder.finish().unwrap())
}

/// The batch in our own encodings, and in those of other clients.
fn encodings(plain: &Batch) -> Vec<Batch> {
    let own = Compression::ALL.map(|to| {
        let bytes = plain.reader(0).unwrap().recompress(&how(to, LIMIT));
        Batch::from_bytes(bytes.unwrap()).unwrap()
    });
    let records = plain.record_bytes();
    let linked = FrameInfo::new()
        .block_size(BlockSize::Max64KB)
        .block_mode(BlockMode::Linked);
    let without_size = zstd::stream::encode_all(&records[..], 1).unwrap();
    let others = [
        raw_snappy(plain, &records),
        lz4(
            plain,
            &records,
            FrameInfo::new().block_size(BlockSize::Max4MB),
        ),
        lz4(plain, &records, linked.content_checksum(true)),
        with_records(plain, Compression::Zstd, &without_size),
    ];
    own.into_iter().chain(others).collect()
}

#[test]
fn each_way_to_read_finds_the_same_records() {
    let plain = plain();
    let size_bytes = plain.record_bytes().len();
    let expected: Vec<Record> = plain.records().unwrap().map(Result::unwrap).collect();
    for (at, batch) in encodings(&plain).iter().enumerate() {
        let mut reader = batch.reader(size_bytes).unwrap();
        assert_eq!(reader.preload(), Ok(at == 0), "{at}");
        assert_eq!(reader.validate(), Ok(size_bytes), "{at}");
        for wanted in &expected {
            let (summary, key) = reader.next_key().unwrap().unwrap();
            assert_eq!(
                (summary.offset, summary.timestamp_ms),
                (wanted.offset, wanted.timestamp_ms)
            );
            assert_eq!(summary.has_value, wanted.value.is_some());
            assert_eq!(summary.has_condition, wanted.offset == 2_500);
            assert!(key == wanted.key.as_deref(), "{at}: {}", wanted.offset);
        }
        assert_eq!(reader.next_key(), Ok(None));
        reader.rewind();
        assert_eq!(reader.skip_before(400), Ok(Some(400)));
        for wanted in &expected[400..] {
            let record = reader.next_record().unwrap().unwrap();
            assert!(
                record.to_record(LIMIT).as_ref() == Ok(wanted),
                "{at}: {}",
                wanted.offset
            );
        }
        assert_eq!(reader.next_record(), Ok(None));
        if at > 0 {
            let error = batch.max_record_timestamp(size_bytes - 1).unwrap_err();
            assert!(
                matches!(error, RecordError::DecompressedTooLarge { .. }),
                "{at}: {error}"
            );
        }
    }
}

#[test]
fn a_malformed_record_is_found_beyond_the_buffer() {
    let plain = plain();
    let sound = plain.record_bytes();
    let mut reader = plain.reader(0).unwrap();
    reader.skip_before(1_501).unwrap();
    let end_of_large = reader.bytes_read();
    // The large record claims a header that it does not have.
    let mut with_header = sound.to_vec();
    with_header[end_of_large - 1] = 2;
    let with_rest = [&sound[..], &[0]].concat();
    for (records, text) in [
        (
            &with_header[..],
            "record 1500 of the batch: a field extends",
        ),
        (
            &sound[..end_of_large - 9],
            "record 1500 of the batch: it extends",
        ),
        (
            &sound[..end_of_large],
            "record 1501 of the batch: it extends",
        ),
        (&with_rest[..], "bytes follow the last record"),
    ] {
        let info = FrameInfo::new().block_size(BlockSize::Max64KB);
        let batch = lz4(&plain, records, info);
        let error = batch
            .reader(LIMIT)
            .unwrap()
            .check(&RecordRules::default())
            .unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
        let mut reader = batch.reader(LIMIT).unwrap();
        let mut results =
            std::iter::from_fn(|| reader.next_record().map(|it| it.map(drop)).transpose());
        assert_eq!(results.find_map(Result::err), Some(error));
    }
}

#[test]
fn damaged_compressed_data_fails_again_after_a_rewind() {
    let mut builder = BatchBuilder::new().compression(Compression::Gzip, None);
    builder.push(0, None, Some(b"value"), &[]).unwrap();
    let mut bytes = builder.build().unwrap().to_vec();
    // The checksum of gzip follows the records.
    *bytes.iter_mut().nth_back(5).unwrap() ^= 1;
    let batch = Batch::from_bytes(bytes.into()).unwrap();
    let mut reader = batch.reader(LIMIT).unwrap();
    let error = reader.validate().unwrap_err();
    reader.rewind();
    assert_eq!(reader.validate(), Err(error));
}

#[test]
fn recompression_stops_at_its_limit() {
    let plain = plain();
    let batch = raw_snappy(&plain, &plain.record_bytes());
    let result = batch
        .reader(LIMIT)
        .unwrap()
        .recompress(&how(Compression::None, 100_000));
    assert!(matches!(result, Err(RecordError::TooLarge { bytes }) if bytes < 2 << 20));
}

#[test]
fn empty_headers_count_by_their_memory() {
    let empty = Header {
        key: Bytes::new(),
        value: None,
    };
    let mut builder = BatchBuilder::new();
    builder.push(0, None, None, &vec![empty; 1_000]).unwrap();
    let batch = Batch::from_bytes(builder.build().unwrap()).unwrap();
    let mut reader = batch.reader(0).unwrap();
    let record = reader.next_record().unwrap().unwrap();
    assert!(record.to_record(10 * record.encoded_bytes).is_err());
}

//! A producer whose batches have a valid checksum, but a wrong largest timestamp or malformed records.
//!
//! The ledger judges retention and timestamp lookups by the timestamps of the records, so it finds a server that trusts the header.
//! A malformed batch must be rejected.

use std::sync::Arc;

use bytes::Bytes;
use dlog_client::{Client, ClientError};
use dlog_storage::record::{
    BATCH_HEADER_BYTES, BatchBuilder, BatchHeader, Compression, LOG_OVERHEAD_BYTES, NO_TIMESTAMP,
    Record, crc32c,
};

use super::keyed::{draw, written};
use super::{Shared, encode, single_attempt};
use crate::Feature;

/// Longest pause between two batches, in ms.
const MAX_PAUSE_MS: u64 = 200;

/// Position of the first byte that the checksum of a batch covers.
const CHECKED_FROM: usize = 21;

const CODECS: [Compression; 6] = {
    use Compression::*;
    [None, None, Gzip, Snappy, Lz4, Zstd]
};

/// A way in which the records of a batch contradict their format or the header.
#[derive(Clone, Copy, Debug)]
enum Malformation {
    /// The value of the only record is longer than the record.
    ValueBeyondRecord,
    /// The header specifies this codec, but the records are not compressed.
    NotCompressed(Compression),
    /// The header counts one more record than the batch contains.
    MissingRecord,
    /// The last record, or the compressed stream, is incomplete.
    Truncated,
}

/// Writes until the work is over.
pub async fn produce(shared: Arc<Shared>, topic: &'static str) {
    let sends_malformed = shared.below(2) == 0;
    let attempt = || async {
        let client = shared.connect().await;
        while !shared.is_over() {
            shared.pause(MAX_PAUSE_MS).await;
            let partitions = client.refresh(topic, false).await?.partitions.len();
            let partition = shared.below(partitions as u64) as i32;
            if sends_malformed && shared.below(5) == 0 {
                expect_rejection(&shared, &client, topic, partition).await?;
            } else {
                send_wrong_timestamp(&shared, &client, topic, partition).await?;
            }
        }
        Ok(())
    };
    shared.retry(attempt).await;
}

async fn send_wrong_timestamp(
    shared: &Shared,
    client: &Client,
    topic: &'static str,
    partition: i32,
) -> Result<(), ClientError> {
    let (records, now_ms) = (draw(shared), shared.now_ms());
    let wrong_ms = [
        NO_TIMESTAMP,
        now_ms - 1_000,
        now_ms - 60_000,
        now_ms + 60_000,
    ];
    let batch = BatchBuilder::new()
        .compression(shared.one_of(&CODECS), None)
        .max_timestamp(shared.one_of(&wrong_ms));
    let batch = encode(batch, &records)?;
    let base_offset = single_attempt::commit(client, topic, partition, batch).await?;
    let mut ledger = shared.ledger.lock();
    ledger
        .writes
        .extend(written(topic, partition, base_offset, records));
    ledger.meet(topic, Feature::WrongHeaders);
    Ok(())
}

/// Panics if the leader accepts a malformed batch.
async fn expect_rejection(
    shared: &Shared,
    client: &Client,
    topic: &'static str,
    partition: i32,
) -> Result<(), ClientError> {
    let malformation = shared.one_of(&[
        Malformation::ValueBeyondRecord,
        Malformation::NotCompressed(shared.one_of(&CODECS[2..])),
        Malformation::MissingRecord,
        Malformation::Truncated,
    ]);
    let batch = malformation.batch(shared.one_of(&CODECS), shared.now_ms())?;
    match single_attempt::commit(client, topic, partition, batch).await {
        Ok(offset) => panic!(
            "a malformed batch is accepted: {malformation:?} at offset {offset} of {topic}-{partition}"
        ),
        Err(error) if error.response_error().is_some() => Ok(()),
        Err(error) => Err(error),
    }
}

impl Malformation {
    /// A batch with a valid length and checksum. It uses `codec` if the malformation allows that.
    fn batch(self, codec: Compression, now_ms: i64) -> Result<Bytes, ClientError> {
        const VALUE: &[u8] = b"malformed";
        let codec = match self {
            Self::ValueBeyondRecord | Self::NotCompressed(_) => Compression::None,
            Self::MissingRecord | Self::Truncated => codec,
        };
        let record = Record {
            offset: -1,
            timestamp_ms: now_ms,
            key: Some("key".into()),
            value: Some(VALUE.into()),
            headers: Vec::new(),
        };
        let mut bytes = encode(BatchBuilder::new().compression(codec, None), &[record])?.to_vec();
        let mut header = BatchHeader::parse(&bytes).expect("the batch was just built");
        match self {
            Self::ValueBeyondRecord => {
                // The record ends with the length of its value, the value, and the number of its headers.
                let length_at = bytes.len() - VALUE.len() - 2;
                bytes[length_at] *= 2;
            }
            Self::NotCompressed(claimed) => header.attributes |= i16::from(claimed.id()),
            Self::MissingRecord => (header.record_count, header.last_offset_delta) = (2, 1),
            Self::Truncated => bytes.truncate(usize::midpoint(BATCH_HEADER_BYTES, bytes.len())),
        }
        header.batch_length = (bytes.len() - LOG_OVERHEAD_BYTES) as i32;
        let write = |header: &BatchHeader, bytes: &mut [u8]| {
            header.write(bytes.first_chunk_mut().expect("a batch has a header"));
        };
        write(&header, &mut bytes);
        header.crc = crc32c(&bytes[CHECKED_FROM..]);
        write(&header, &mut bytes);
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::Batch;

    use super::*;
    use crate::ledger::entries_of;

    #[test]
    fn a_malformed_batch_has_a_valid_checksum_and_cannot_be_decoded() {
        use Malformation::*;
        let mislabelled = CODECS[2..].iter().copied().map(NotCompressed);
        for malformation in mislabelled.chain([ValueBeyondRecord, MissingRecord, Truncated]) {
            for codec in CODECS {
                let batch = Batch::from_bytes(malformation.batch(codec, 1).unwrap()).unwrap();
                batch.verify_crc().unwrap();
                assert!(entries_of(&batch).is_err(), "{malformation:?}, {codec:?}");
            }
        }
    }
}

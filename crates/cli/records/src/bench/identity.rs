//! The id and epoch of an idempotent producer, and how a batch gets them.

use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use dlog_client::{ClientError, Connection};
use dlog_storage::record::BATCH_HEADER_BYTES;
use kafka_protocol::messages::{InitProducerIdRequest, ProducerId};

/// Pause before a retry while the broker has no producer ids to give.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// A producer id with its current epoch.
#[derive(Clone, Copy)]
pub(super) struct Identity {
    pub id: i64,
    pub epoch: i16,
}

impl Identity {
    /// Requests a new producer id, without transactions. Retries for at most `patience`.
    pub(super) async fn request(
        connection: &Connection,
        patience: Duration,
    ) -> Result<Self, ClientError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        let began = Instant::now();
        loop {
            let answer = connection.call(&request, 4).await?;
            match ClientError::check(answer.error_code, || "a producer id".to_owned(), None) {
                Ok(()) => {
                    return Ok(Self {
                        id: answer.producer_id.0,
                        epoch: answer.producer_epoch,
                    });
                }
                Err(error) if error.is_retriable() && began.elapsed() < patience => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Copies a batch, and sets its producer id, epoch, sequence number and checksum.
    pub(super) fn stamp(self, template: &[u8], sequence: i32) -> Bytes {
        // Positions in the batch header: the checksum, the first byte that it covers, the producer id.
        const CRC: usize = 17;
        const COVERED: usize = 21;
        const PRODUCER: usize = 43;
        let mut batch = BytesMut::from(template);
        let mut fields = &mut batch[PRODUCER..BATCH_HEADER_BYTES];
        fields.put_i64(self.id);
        fields.put_i16(self.epoch);
        fields.put_i32(sequence);
        let crc = crc32c::crc32c(&batch[COVERED..]);
        (&mut batch[CRC..COVERED]).put_u32(crc);
        batch.freeze()
    }
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::{BatchBuilder, BatchHeader};

    use super::*;

    #[test]
    fn a_stamped_batch_has_its_producer_and_a_valid_checksum() {
        let mut builder = BatchBuilder::new().producer(0, 0, 0).transactional(true);
        builder.push(1, None, Some(b"value"), &[]).unwrap();
        let template = builder.build().unwrap();
        let batch = Identity { id: 77, epoch: 3 }.stamp(&template, 41);
        let header = BatchHeader::parse(&batch).unwrap();
        assert_eq!((header.producer_id, header.producer_epoch), (77, 3));
        assert_eq!(header.base_sequence, 41);
        assert!(header.is_transactional());
        assert_eq!(header.crc, crc32c::crc32c(&batch[21..]));
    }
}

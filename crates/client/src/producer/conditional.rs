//! Appends that happen only at an expected offset, in topics with `dlog.append.condition`.

use dlog_storage::record::{BatchBuilder, Header, RecordError, condition};
use kafka_protocol::ResponseError;

use super::{Outgoing, Producer};
use crate::error::{ClientError, Result};

/// The answer to [`Producer::append_at`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the records may be refused"]
pub enum Conditional {
    /// All records are written, from the expected offset on.
    Written,
    /// No record is written, because the log ends at another offset.
    Refused {
        /// The offset that the first record would have got.
        log_end: i64,
    },
}

impl Producer {
    /// Writes records of one partition as one batch, but only if the first one gets the offset `expected`. Earlier records are
    /// flushed first. The producer can be used again after each result.
    ///
    /// A topic without `dlog.append.condition` rejects the records. On a broker of 0.4.0 or earlier it writes them at any
    /// offset, which is reported as an error too.
    ///
    /// # Errors
    /// [`ClientError::Uncertain`] if the records may be written or not; each error of [`Producer::flush`].
    pub async fn append_at(
        &mut self,
        expected: i64,
        records: &[Outgoing<'_>],
    ) -> Result<Conditional> {
        if self.identity.is_none() {
            return Err(usage(
                "a conditional append needs an idempotent producer with acks=all",
            ));
        }
        if expected < 0 {
            return Err(usage("the expected offset is negative"));
        }
        let partition = self.only_partition(records)?;
        self.flush().await?;
        let header = condition::header(&self.topic, expected);
        let mut result = self.deliver_with(header, partition, records).await;
        // An earlier release rejects that form only in a topic with conditions, which therefore checks the bare one.
        if is_rejected_with(&result, condition::ONLY_BARE_FORM) {
            let header = condition::bare_header(expected);
            result = self.deliver_with(header, partition, records).await;
        }
        if is_rejected_with(&result, condition::NOT_ENABLED) {
            return Err(usage(format!(
                "nothing was written: the topic {} has no dlog.append.condition",
                self.topic
            )));
        }
        match result {
            Ok(offset) if offset == expected || offset < 0 => Ok(Conditional::Written),
            Ok(offset) => Err(usage(format!(
                "the records were written at offset {offset}, not {expected}: the topic {} has no dlog.append.condition",
                self.topic
            ))),
            Err(error) => match log_end_in(&error) {
                Some(log_end) => Ok(Conditional::Refused { log_end }),
                None => Err(error),
            },
        }
    }

    /// Sends the records as one batch with this condition, and returns its offset.
    async fn deliver_with(
        &mut self,
        condition: Header,
        partition: i32,
        records: &[Outgoing<'_>],
    ) -> Result<i64> {
        let batch = self.conditional_batch(condition, records).map_err(usage)?;
        // If the future is dropped, the next batch gets a new identity.
        let identity = self.gathering_of(partition).identity.take();
        let mut sending = self.sending(partition, identity, false);
        sending.is_resumable = false;
        let result = sending.deliver_whole(batch, records.len()).await;
        // A delayed attempt must not have the sequence number of another batch.
        if !matches!(result, Err(ClientError::Uncertain { .. })) {
            self.gathering_of(partition).identity = sending.identity;
        }
        result
    }

    fn only_partition(&self, records: &[Outgoing<'_>]) -> Result<i32> {
        let (first, others) = records
            .split_first()
            .ok_or_else(|| usage("there is no record"))?;
        let is_placed = |record: &Outgoing<'_>| record.partition.is_some() || record.key.is_some();
        if self.partitions > 1 && !records.iter().all(is_placed) {
            return Err(usage(format!(
                "an offset belongs to one partition, and {} has {}: name the partition",
                self.topic, self.partitions
            )));
        }
        let partition = self.partition_of(first)?;
        for record in others {
            let other = self.partition_of(record)?;
            if other != partition {
                return Err(usage(format!(
                    "an offset belongs to one partition, but the records belong to {partition} and {other}"
                )));
            }
        }
        Ok(partition)
    }

    fn conditional_batch(
        &self,
        condition: Header,
        records: &[Outgoing<'_>],
    ) -> Result<bytes::Bytes, RecordError> {
        let (codec, level) = (self.config.compression, self.config.compression_level);
        let mut builder = BatchBuilder::new().compression(codec, level);
        let mut own = Some(condition);
        for record in records {
            // Records that were read from a topic have the conditions of their own appends.
            let given = record.headers.iter();
            let given = given.filter(|header| header.key != condition::EXPECTED_OFFSET);
            let headers: Vec<_> = own.take().into_iter().chain(given.cloned()).collect();
            builder.push(record.timestamp_ms, record.key, record.value, &headers)?;
        }
        builder.build()
    }
}

/// Whether the batch was certainly not written, for the reason with which the broker's message ends.
fn is_rejected_with(result: &Result<i64>, reason: &str) -> bool {
    matches!(result, Err(ClientError::Refused { message: Some(message), .. }) if message.ends_with(reason))
}

/// The end of the log, if the broker has refused the expected offset. That refusal is final, also after attempts without an answer.
fn log_end_in(error: &ClientError) -> Option<i64> {
    match error {
        ClientError::Uncertain { source, .. } => log_end_in(source),
        ClientError::Refused { code, message, .. }
            if *code == ResponseError::InvalidRecord.code() =>
        {
            condition::log_end_in(message.as_deref()?)
        }
        _ => None,
    }
}

fn usage(reason: impl std::fmt::Display) -> ClientError {
    ClientError::Usage(reason.to_string())
}

//! Whether a producer's batch may be appended, and in which codec. Pure.

use bytes::{Bytes, BytesMut};
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::partitions::{AppendCondition, TopicSettings};
use dlog_storage::record::{
    Batch, Compression, DeepRules, Fault, NO_TIMESTAMP, Recompress, RecordError, TimestampType,
    condition, patch_max_timestamp, recompress_with,
};
use kafka_protocol::ResponseError;

/// Position of the magic byte, in old message formats too.
const MAGIC_POSITION: usize = 16;

/// Position of the largest timestamp in a batch v2.
const MAX_TIMESTAMP_AT: usize = 35;

/// Maximum number of invalid records of a batch that are named to the producer. Without a limit the answer could be many times as
/// large as the request.
const MAX_NAMED_RECORDS: usize = 10_000;

/// Versions before this one cannot carry zstd (KIP-110).
const ZSTD: i16 = 7;

/// Why a batch is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BatchRefusal {
    /// Kafka's error.
    pub(super) code: ResponseError,
    /// The error message.
    pub(super) message: String,
    /// The records at fault: index in the batch and reason.
    pub(super) records: Vec<(i32, String)>,
}

impl BatchRefusal {
    pub(super) fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            records: Vec::new(),
        }
    }

    /// Refuses a batch because some of its records break rules of the topic. The producer drops these, and may send the others
    /// again.
    fn of_records(offending: Vec<RecordError>) -> Self {
        let is_about_time = |error: &RecordError| error.fault() == Fault::Timestamp;
        // As Kafka: one wrong timestamp decides the error of the whole batch.
        let (code, rule) = if offending.iter().any(is_about_time) {
            (ResponseError::InvalidTimestamp, "invalid timestamp")
        } else {
            (ResponseError::InvalidRecord, "invalid record")
        };
        let named = offending.into_iter().filter_map(|error| match error {
            RecordError::BadRecord { index, reason }
            | RecordError::BadTimestamp { index, reason } => Some((index, reason)),
            _ => None,
        });
        Self {
            records: named.collect(),
            ..Self::new(
                code,
                format!("One or more records have been rejected due to {rule}"),
            )
        }
    }
}

impl From<ResponseError> for BatchRefusal {
    fn from(code: ResponseError) -> Self {
        // Clients know the name of the error, and there is no more information.
        Self::new(code, "")
    }
}

impl From<TopicError> for BatchRefusal {
    fn from(error: TopicError) -> Self {
        Self::new(error.code, error.message)
    }
}

impl From<RecordError> for BatchRefusal {
    fn from(error: RecordError) -> Self {
        let code = match error.fault() {
            Fault::Corrupt => ResponseError::CorruptMessage,
            Fault::Invalid => ResponseError::InvalidRecord,
            Fault::Timestamp => ResponseError::InvalidTimestamp,
            Fault::Unsupported => ResponseError::UnsupportedForMessageFormat,
            Fault::Compression => ResponseError::UnsupportedCompressionType,
            Fault::TooLarge => ResponseError::MessageTooLarge,
        };
        Self::new(code, error.to_string())
    }
}

/// A batch that may be appended.
#[derive(Clone, Debug)]
pub(super) struct Checked {
    /// The batch.
    pub(super) bytes: Bytes,
    /// Number of records.
    pub(super) records: u64,
    /// The offset that its first record must get.
    pub(super) expected_offset: Option<i64>,
}

/// Position of the byte of a batch whose lowest bits name its codec.
const CODEC_AT: usize = 22;
const CODEC_MASK: u8 = 7;

/// Reading the records of an uncompressed batch of this size takes less time than giving the thread's other tasks away.
const MAX_QUICK_BYTES: usize = 32 << 10;

/// Whether the check of the batch may take long: it may have to be decompressed or compressed, or it has many records to read.
pub(super) fn may_take_long(
    records: Option<&Bytes>,
    settings: &TopicSettings,
    now_ms: i64,
) -> bool {
    let bytes = records.map_or(&[][..], |bytes| bytes);
    let codec = bytes.get(CODEC_AT).map_or(0, |byte| byte & CODEC_MASK);
    if settings.compression.is_some_and(|to| to.id() != codec) {
        return true;
    }
    if codec == Compression::None.id() && bytes.len() <= MAX_QUICK_BYTES {
        return false;
    }
    let youngest = bytes.get(MAX_TIMESTAMP_AT..).and_then(<[u8]>::first_chunk);
    settings.log.cleanup.compact
        || settings.condition != AppendCondition::Off
        || settings.timestamp_before_max_ms != i64::MAX
        || youngest.is_some_and(|&bytes| i64::from_be_bytes(bytes) > latest_ms(settings, now_ms))
}

/// Checks the data that a producer sent for one partition: exactly one batch v2 that keeps the topic's rules.
pub(super) fn check(
    records: Option<Bytes>,
    version: i16,
    settings: &TopicSettings,
    now_ms: i64,
) -> Result<Checked, BatchRefusal> {
    let bytes = records.unwrap_or_default();
    let batch = only_batch(bytes, version)?;
    if batch.bytes().len() > settings.max_message_bytes {
        let message = format!(
            "The record batch size in the append is {} bytes which exceeds the maximum configured value of {}.",
            batch.bytes().len(),
            settings.max_message_bytes
        );
        return Err(BatchRefusal::new(ResponseError::MessageTooLarge, message));
    }
    batch.verify_crc()?;
    let batch = with_create_time(batch, settings)?;
    batch.validate_from_producer()?;
    let codec = batch.header().compression()?;
    if codec == Compression::Zstd && version < ZSTD {
        return Err(BatchRefusal::new(
            ResponseError::UnsupportedCompressionType,
            format!(
                "Produce requests with version {version} are not allowed to use ZStandard compression"
            ),
        ));
    }
    check_records(&batch, settings, now_ms)?;
    let expected_offset = expected_offset(&batch, settings)?;
    let records = u64::try_from(batch.header().record_count).unwrap_or(0);
    let bytes = match settings.compression {
        Some(wanted) if wanted != codec => recompressed(&batch, wanted, settings, now_ms)?,
        _ => batch.into_bytes(),
    };
    Ok(Checked {
        bytes,
        records,
        expected_offset,
    })
}

/// The condition of a batch, in a topic that has conditions.
fn expected_offset(batch: &Batch, settings: &TopicSettings) -> Result<Option<i64>, BatchRefusal> {
    let invalid = |message: &str| Err(BatchRefusal::new(ResponseError::InvalidRecord, message));
    if settings.condition == AppendCondition::Off {
        return Ok(None);
    }
    // A later commit would add records below an offset up to which another writer has read.
    if batch.header().is_transactional() {
        return invalid("a topic with dlog.append.condition does not support transactions");
    }
    let expected = condition::expected_offset(batch, settings.max_decompressed_bytes)?;
    if expected.is_none() && settings.condition == AppendCondition::Required {
        return invalid(&format!(
            "the topic has dlog.append.condition=required: the first record of each batch needs the header {}",
            condition::EXPECTED_OFFSET
        ));
    }
    Ok(expected)
}

/// Takes the one batch out of its bytes.
fn only_batch(mut bytes: Bytes, version: i16) -> Result<Batch, BatchRefusal> {
    let invalid = |what: &str| {
        let message = format!("Produce requests with version {version} {what}");
        Err(BatchRefusal::new(ResponseError::InvalidRecord, message))
    };
    if bytes.is_empty() {
        return invalid("must have at least one record batch per partition");
    }
    match bytes.get(MAGIC_POSITION) {
        None => return invalid("must have at least one record batch per partition"),
        Some(2) => {}
        Some(_) => {
            return invalid("are only allowed to contain record batches with magic version 2");
        }
    }
    let base_offset = bytes.first_chunk().map(|&bytes| i64::from_be_bytes(bytes));
    if let Some(other) = base_offset.filter(|offset| *offset != 0) {
        return Err(BatchRefusal::new(
            ResponseError::InvalidRecord,
            format!("The baseOffset of the record batch should be 0, but it is {other}"),
        ));
    }
    let Some(batch) = Batch::split_first(&mut bytes)? else {
        return Err(BatchRefusal::new(
            ResponseError::CorruptMessage,
            "the record batch is longer than the bytes that were sent for the partition",
        ));
    };
    if !bytes.is_empty() {
        return invalid("are only allowed to contain exactly one record batch per partition");
    }
    Ok(batch)
}

/// Some producers mark a batch as if the broker had set its timestamps. Like Kafka, this takes such timestamps for the
/// producer's own, if the batch has any and the topic wants them. Otherwise the batch is refused later.
fn with_create_time(batch: Batch, settings: &TopicSettings) -> Result<Batch, RecordError> {
    let header = batch.header();
    let max_timestamp = header.max_timestamp;
    if header.timestamp_type() == TimestampType::CreateTime
        || settings.timestamp_type == TimestampType::LogAppendTime
        || max_timestamp == NO_TIMESTAMP
    {
        return Ok(batch);
    }
    let mut bytes = BytesMut::from(&batch.bytes()[..]);
    patch_max_timestamp(&mut bytes, TimestampType::CreateTime, max_timestamp)?;
    Batch::from_bytes(bytes.freeze())
}

/// The largest timestamp that a record may have.
fn latest_ms(settings: &TopicSettings, now_ms: i64) -> i64 {
    match settings.timestamp_type {
        TimestampType::CreateTime => now_ms.saturating_add(settings.timestamp_after_max_ms),
        // The server sets another one.
        TimestampType::LogAppendTime => i64::MAX,
    }
}

/// Checks the topic's rules for single records. For most topics the records need not be decoded, because the header has the
/// largest timestamp.
fn check_records(batch: &Batch, settings: &TopicSettings, now_ms: i64) -> Result<(), BatchRefusal> {
    let latest_ms = latest_ms(settings, now_ms);
    let is_late = batch.header().max_timestamp > latest_ms;
    let by_producer = settings.timestamp_type == TimestampType::CreateTime;
    let is_bounded = by_producer && settings.timestamp_before_max_ms != i64::MAX;
    if !(is_late || is_bounded || settings.log.cleanup.compact) {
        return Ok(());
    }
    let rules = DeepRules {
        max_uncompressed_bytes: settings.max_decompressed_bytes,
        require_keys: settings.log.cleanup.compact,
        timestamps_ms: by_producer
            .then(|| now_ms.saturating_sub(settings.timestamp_before_max_ms)..=latest_ms),
    };
    match batch.validate_deep(&rules) {
        Ok(_) if is_late => Err(BatchRefusal::new(
            ResponseError::InvalidTimestamp,
            "the batch header has a larger timestamp than its records, and it is too far in the future",
        )),
        Ok(_) => Ok(()),
        Err(error) => Err(match batch.offending_records(&rules, MAX_NAMED_RECORDS) {
            Ok(offending) if !offending.is_empty() => BatchRefusal::of_records(offending),
            _ => error.into(),
        }),
    }
}

fn recompressed(
    batch: &Batch,
    to: Compression,
    settings: &TopicSettings,
    now_ms: i64,
) -> Result<Bytes, BatchRefusal> {
    let how = Recompress {
        to,
        level: settings.compression_level,
        log_append_time_ms: (settings.timestamp_type == TimestampType::LogAppendTime)
            .then_some(now_ms),
        max_uncompressed_bytes: settings.max_decompressed_bytes,
    };
    let bytes = recompress_with(batch, &how)?;
    if bytes.len() > settings.max_message_bytes {
        let message = format!(
            "The record batch has {} bytes in the topic's codec which exceeds the maximum configured value of {}.",
            bytes.len(),
            settings.max_message_bytes
        );
        return Err(BatchRefusal::new(ResponseError::MessageTooLarge, message));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use dlog_broker_node::settings::Settings;
    use dlog_metadata::MetadataImage;
    use dlog_storage::record::BatchBuilder;

    use super::*;

    fn topic(name: &str, value: &str) -> TopicSettings {
        let image = MetadataImage::default();
        let server = Settings::new(&image, 1, Default::default(), []);
        let own = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        TopicSettings::resolve(&own, &image, 1, &server.now())
    }

    #[test]
    fn a_batch_that_keeps_its_codec_is_checked_in_place() {
        let mut builder = BatchBuilder::new().compression(Compression::Lz4, None);
        builder.push(0, Some(b"k"), Some(&[7; 200]), &[]).unwrap();
        let batch = builder.build().unwrap();
        for codec in ["producer", "lz4"] {
            let settings = topic("compression.type", codec);
            assert!(!may_take_long(Some(&batch), &settings, 0));
            let checked = check(Some(batch.clone()), 9, &settings, 0).unwrap();
            assert_eq!(checked.bytes.as_ptr(), batch.as_ptr());
        }
        for (name, value) in [
            ("compression.type", "zstd"),
            ("compression.type", "uncompressed"),
            ("cleanup.policy", "compact"),
        ] {
            assert!(may_take_long(Some(&batch), &topic(name, value), 0));
        }
    }
}

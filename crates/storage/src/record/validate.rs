//! The checks of a broker before it accepts a producer's batch.

use std::ops::RangeInclusive;

use super::{Batch, NO_TIMESTAMP, RecordError, RecordReader, RecordSummary, TimestampType};

/// The most records of a batch that are reported for breaking a rule. Without a limit, the response could be many times as large
/// as the request.
const MAX_VIOLATIONS: usize = 10_000;

/// The rules of a topic for single records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordRules {
    /// Whether every record must have a key, as in a compacted topic.
    pub require_keys: bool,
    /// The accepted timestamps in Unix ms; [`NO_TIMESTAMP`] is always accepted.
    pub timestamps_ms: RangeInclusive<i64>,
}

impl Default for RecordRules {
    fn default() -> Self {
        Self {
            require_keys: false,
            timestamps_ms: i64::MIN..=i64::MAX,
        }
    }
}

/// The result of [`RecordReader::check`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordFacts {
    /// The largest timestamp of the records in Unix ms, at least [`NO_TIMESTAMP`]. The header's may differ.
    pub max_timestamp_ms: i64,
    /// Whether a record has the header [`EXPECTED_OFFSET`](super::condition::EXPECTED_OFFSET).
    pub has_condition: bool,
    /// The first records that break a rule, as [`RecordError::BadRecord`] or [`RecordError::BadTimestamp`]. With this list, a
    /// producer can send the other records again.
    pub violations: Vec<RecordError>,
}

impl Batch {
    /// Checks what the header alone shows of a producer's batch: that it has as many records as
    /// offsets and at least one, that it is no control batch, that the timestamps are the
    /// producer's, that sequences and transactions have a producer id, and that the codec exists.
    ///
    /// # Errors
    /// [`RecordError::NotAllowed`], [`RecordError::Inconsistent`], [`RecordError::BadTimestamp`],
    /// [`RecordError::UnknownCompression`].
    pub fn validate_from_producer(&self) -> Result<(), RecordError> {
        let header = self.header();
        let refuse = |why: &str| Err(RecordError::NotAllowed(why.into()));
        header.compression()?;
        if header.record_count == 0 {
            return refuse("it has no record");
        }
        if i64::from(header.record_count) != i64::from(header.last_offset_delta) + 1 {
            return Err(RecordError::Inconsistent(format!(
                "{} records, but the last offset delta is {}",
                header.record_count, header.last_offset_delta
            )));
        }
        if header.is_control() {
            return refuse("control records are written by the broker");
        }
        if header.has_delete_horizon() {
            return refuse("a delete horizon is set by compaction");
        }
        if header.timestamp_type() == TimestampType::LogAppendTime {
            return Err(RecordError::BadTimestamp {
                index: 0,
                reason: "log append time is set by the broker".into(),
            });
        }
        if header.has_producer_id() {
            if header.base_sequence < 0 {
                return refuse("it has a producer id, but no sequence number");
            }
            if header.producer_epoch < 0 {
                return refuse("it has a producer id, but no producer epoch");
            }
        } else if header.is_transactional() {
            return refuse("it is transactional, but has no producer id");
        }
        Ok(())
    }
}

impl RecordReader<'_> {
    /// Reads all records of a batch that has passed [`Batch::validate_from_producer`], and checks them against the rules.
    ///
    /// Such a batch has as many records as offsets. The reader ensures that the offsets ascend within their range, so they are
    /// contiguous.
    ///
    /// # Errors
    /// See [`RecordReader`].
    pub fn check(&mut self, rules: &RecordRules) -> Result<RecordFacts, RecordError> {
        let (mut min_ms, mut max_ms) = (i64::MAX, NO_TIMESTAMP);
        let (mut has_all_keys, mut has_condition) = (true, false);
        self.for_each_summary(|record| {
            min_ms = min_ms.min(record.timestamp_ms);
            max_ms = max_ms.max(record.timestamp_ms);
            has_all_keys &= record.has_key;
            has_condition |= record.has_condition;
        })?;
        let is_clear = (has_all_keys || !rules.require_keys)
            && rules.timestamps_ms.contains(&min_ms)
            && rules.timestamps_ms.contains(&max_ms);
        Ok(RecordFacts {
            max_timestamp_ms: max_ms,
            has_condition,
            violations: if is_clear {
                Vec::new()
            } else {
                self.violations(rules)?
            },
        })
    }

    #[cold]
    fn violations(&mut self, rules: &RecordRules) -> Result<Vec<RecordError>, RecordError> {
        self.rewind();
        let (mut violations, mut index) = (Vec::new(), 0);
        while violations.len() < MAX_VIOLATIONS
            && let Some(record) = self.next_summary()?
        {
            violations.extend(rules.check(&record, index).err());
            index += 1;
        }
        Ok(violations)
    }
}

impl RecordRules {
    fn check(&self, record: &RecordSummary, index: i32) -> Result<(), RecordError> {
        if self.require_keys && !record.has_key {
            return Err(RecordError::BadRecord {
                index,
                reason: "a compacted topic does not accept a record without a key".into(),
            });
        }
        let (time_ms, range) = (record.timestamp_ms, &self.timestamps_ms);
        if time_ms != NO_TIMESTAMP && !range.contains(&time_ms) {
            return Err(RecordError::BadTimestamp {
                index,
                reason: format!(
                    "timestamp {time_ms} is outside the accepted {} to {} (milliseconds since 1970)",
                    range.start(),
                    range.end()
                ),
            });
        }
        Ok(())
    }
}

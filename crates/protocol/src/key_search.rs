//! The tagged fields that turn a fetch into a search for one key.
//!
//! The request carries a [`KeySearch`], and has no fetch session. The leader searches each partition from its fetch offset up to its
//! end offset, and stops early at its limits. It returns each record in a batch of its own, in the order of the search, and
//! describes its progress in a [`SearchProgress`]. Other brokers ignore the field, so their responses lack that description.

use std::ops::Range;

use bytes::Bytes;

use crate::{FieldError, FieldReader, FieldWriter};

/// The tag of [`KeySearch`] in a request, and of [`SearchProgress`] in a partition of its response.
pub const KEY_SEARCH_TAG: i32 = 10_000;

/// The records that a search returns. The isolation level is that of the fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFilter {
    /// The key. A record without a key never matches.
    pub key: Bytes,
    /// Whether the search begins at the end of each range.
    pub is_newest_first: bool,
    /// Records with a later timestamp do not match.
    pub max_timestamp_ms: i64,
    /// The limit of records from each partition; at least 1.
    pub max_records: i32,
}

/// The tagged field of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySearch {
    /// The wanted records.
    pub filter: KeyFilter,
    /// The offset after the range of each partition, in the order of the request.
    pub end_offsets: Vec<i64>,
}

impl KeySearch {
    /// The content of the field.
    ///
    /// # Errors
    /// If the key has 2 GiB or more.
    pub fn encode(&self) -> Result<Bytes, FieldError> {
        let mut fields = FieldWriter::flexible(64);
        fields.bytes(&self.filter.key, "Key");
        fields.bool(self.filter.is_newest_first);
        fields.i64(self.filter.max_timestamp_ms);
        fields.i32(self.filter.max_records);
        write_offsets(&mut fields, &self.end_offsets);
        fields.finish()
    }

    /// Reads the content of the field. Later releases may append to it.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode(content: &Bytes) -> Result<Self, FieldError> {
        let mut fields = FieldReader::flexible(content);
        Ok(Self {
            filter: KeyFilter {
                key: content.slice_ref(fields.bytes("Key")?),
                is_newest_first: fields.bool("NewestFirst")?,
                max_timestamp_ms: fields.i64("MaxTimestampMs")?,
                max_records: fields.i32("MaxRecords")?,
            },
            end_offsets: read_offsets(&mut fields)?,
        })
    }
}

/// The tagged field of a partition in a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchProgress {
    /// The offsets that remain to be searched, within those that the log had at the start of the search.
    pub rest: Range<i64>,
    /// The timestamp at which a scan has stopped; `None` if nothing was scanned.
    pub reached_ms: Option<i64>,
    /// At the end of the search, compaction may have removed records before this offset.
    pub compacted_before: i64,
    /// The bytes that the search has read from the log.
    pub read_bytes: i64,
    /// The size of the log on the leader's disk, in bytes.
    pub log_bytes: i64,
    /// The part of `log_bytes` that the key index does not cover yet; `None` if the topic has no key index.
    pub unindexed_bytes: Option<i64>,
    /// The offsets of the returned records that belong to aborted transactions.
    pub aborted: Vec<i64>,
    /// The number of partitions of the topic. The client's metadata may lack new ones. `None` from 0.4.0.
    pub partition_count: Option<i32>,
}

impl SearchProgress {
    /// The content of the field.
    ///
    /// # Errors
    /// If it would have 2 GiB or more.
    pub fn encode(&self) -> Result<Bytes, FieldError> {
        let mut fields = FieldWriter::flexible(64);
        fields.i64(self.rest.start);
        fields.i64(self.rest.end);
        fields.i64(self.reached_ms.unwrap_or(-1));
        fields.i64(self.compacted_before);
        fields.i64(self.read_bytes);
        fields.i64(self.log_bytes);
        fields.i64(self.unindexed_bytes.unwrap_or(-1));
        write_offsets(&mut fields, &self.aborted);
        if let Some(count) = self.partition_count {
            fields.i32(count);
        }
        fields.finish()
    }

    /// Reads the content of the field. Later releases may append to it.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn decode(content: &[u8]) -> Result<Self, FieldError> {
        let mut fields = FieldReader::flexible(content);
        Ok(Self {
            rest: fields.i64("RestStart")?..fields.i64("RestEnd")?,
            reached_ms: Some(fields.i64("ReachedMs")?).filter(|it| *it >= 0),
            compacted_before: fields.i64("CompactedBefore")?,
            read_bytes: fields.i64("ReadBytes")?,
            log_bytes: fields.i64("LogBytes")?,
            unindexed_bytes: Some(fields.i64("UnindexedBytes")?).filter(|it| *it >= 0),
            aborted: read_offsets(&mut fields)?,
            partition_count: (!fields.rest().is_empty())
                .then(|| fields.i32("PartitionCount"))
                .transpose()?,
        })
    }
}

fn write_offsets(fields: &mut FieldWriter, offsets: &[i64]) {
    fields.count(Some(offsets.len()), "Offsets");
    offsets.iter().for_each(|offset| fields.i64(*offset));
}

fn read_offsets(fields: &mut FieldReader<'_>) -> Result<Vec<i64>, FieldError> {
    let count = fields.count(size_of::<i64>(), "Offsets")?;
    (0..count).map(|_| fields.i64("Offset")).collect()
}

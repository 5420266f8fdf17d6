//! The text with which a later request continues a lookup. It contains offsets and timestamps, and grants no access.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_protocol::{FieldError, FieldReader, FieldWriter};

use super::merge::{Delivered, Merge, Partition, Removals};

/// The least size of a partition, in bytes.
const PARTITION_BYTES: usize = 39;

/// `query` is a checksum of the topic and the query.
pub(super) fn encode(merge: &Merge, query: u32) -> String {
    let mut fields = FieldWriter::flexible(16 + merge.partitions.len() * PARTITION_BYTES);
    fields.raw(&query.to_be_bytes());
    fields.bool(merge.removals.by_deletion);
    fields.bool(merge.removals.by_compaction);
    write_delivered(&mut fields, merge.latest);
    fields.count(Some(merge.partitions.len()), "Partitions");
    for partition in merge.undelivered() {
        fields.i32(partition.index);
        fields.i64(partition.rest.start);
        fields.i64(partition.rest.end);
        fields.i64(partition.end);
        fields.bool(partition.next_ms.is_some());
        fields.i64(partition.next_ms.unwrap_or(0));
        fields.bool(partition.is_overtaken);
        write_delivered(&mut fields, partition.last);
    }
    // This fails only for a count of 2^31.
    URL_SAFE_NO_PAD.encode(fields.finish().unwrap_or_default())
}

/// Returns `None` if the text is not a cursor of this query.
pub(super) fn decode(text: &str, query: u32, is_newest_first: bool) -> Option<Merge> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let content = bytes.strip_prefix(&query.to_be_bytes())?;
    let merge = read(&mut FieldReader::flexible(content), is_newest_first).ok()?;
    merge
        .partitions
        .is_sorted_by(|a, b| a.index < b.index)
        .then_some(merge)
}

fn read(fields: &mut FieldReader<'_>, is_newest_first: bool) -> Result<Merge, FieldError> {
    let removals = Removals {
        by_deletion: fields.bool("Deleted")?,
        by_compaction: fields.bool("Compacted")?,
    };
    let latest = read_delivered(fields)?;
    let partitions = (0..fields.count(PARTITION_BYTES, "Partitions")?).map(|_| {
        let (index, rest) = (
            fields.i32("Partition")?,
            fields.i64("From")?..fields.i64("To")?,
        );
        let (end, has_next, next_ms) = (
            fields.i64("End")?,
            fields.bool("HasNext")?,
            fields.i64("NextMs")?,
        );
        let mut partition = Partition::resumed(index, rest, end, has_next.then_some(next_ms));
        partition.is_overtaken = fields.bool("Overtaken")?;
        partition.last = read_delivered(fields)?;
        Ok(partition)
    });
    Ok(Merge {
        is_newest_first,
        partitions: partitions.collect::<Result<_, FieldError>>()?,
        removals,
        latest,
    })
}

fn write_delivered(fields: &mut FieldWriter, record: Option<Delivered>) {
    fields.bool(record.is_some());
    if let Some(record) = record {
        fields.i64(record.timestamp_ms);
        fields.i32(record.partition);
        fields.bool(record.is_tombstone);
    }
}

fn read_delivered(fields: &mut FieldReader<'_>) -> Result<Option<Delivered>, FieldError> {
    if !fields.bool("HasRecord")? {
        return Ok(None);
    }
    Ok(Some(Delivered {
        timestamp_ms: fields.i64("TimestampMs")?,
        partition: fields.i32("Partition")?,
        is_tombstone: fields.bool("Tombstone")?,
    }))
}

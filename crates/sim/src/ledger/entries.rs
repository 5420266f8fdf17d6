//! The records and markers of a partition, as they are read from a log or from the store.

use std::collections::BTreeMap;

use anyhow::Result;
use dlog_storage::record::control::EndTxnMarker;
use dlog_storage::record::{Batch, Record};
use dlog_storage::{Log, ReadLimit};

/// The bits of a producer id that restores change. Entries leave them out, so that a restored entry equals its original.
const RESTORE_BITS: i64 = (1 << 60) - (1 << 48);

/// The part that a record has in a transaction. The number is the id of its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It is in no transaction.
    Plain,
    /// It counts if the next marker of its producer is a commit.
    Transactional(i64),
    /// It is the marker of a commit.
    Commit(i64),
    /// It is the marker of an abort.
    Abort(i64),
}

/// A record or a marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its part in a transaction.
    pub kind: Kind,
    /// Its content.
    pub record: Record,
}

impl Entry {
    /// Whether it ends a transaction.
    pub fn is_marker(&self) -> bool {
        matches!(self.kind, Kind::Commit(_) | Kind::Abort(_))
    }
}

/// The entries of a partition, by offset.
pub type Entries = BTreeMap<i64, Entry>;

/// The entries of a batch, with their offsets.
pub fn entries_of(batch: &Batch) -> Result<Vec<(i64, Entry)>> {
    let header = batch.header();
    if header.record_count == 0 {
        return Ok(Vec::new());
    }
    let producer = header.producer_id & !RESTORE_BITS;
    let kind = match EndTxnMarker::from_batch(batch)? {
        Some(marker) if marker.committed => Kind::Commit(producer),
        Some(_) => Kind::Abort(producer),
        None if header.is_transactional() => Kind::Transactional(producer),
        None => Kind::Plain,
    };
    let entries = batch.records()?.map(|record| {
        let record = record?;
        Ok((record.offset, Entry { kind, record }))
    });
    entries.collect()
}

/// The local entries of a log from an offset to its high watermark.
pub fn read(log: &Log, from: i64) -> Result<Entries> {
    let (mut entries, mut next) = (Entries::new(), from.max(log.local_start_offset()));
    loop {
        let slice = log.read_range(next, 1 << 20, ReadLimit::Acknowledged)?;
        if slice.is_empty() {
            return Ok(entries.split_off(&from));
        }
        let mut bytes = slice.to_bytes()?;
        while let Some(batch) = Batch::split_first(&mut bytes)? {
            // A faulty disk may damage a batch before it is committed.
            batch.verify_crc()?;
            entries.extend(entries_of(&batch)?);
            next = batch.header().next_offset();
        }
    }
}

//! Gathers single records of several batches into new, uncompressed batches.
//!
//! A record keeps its offset, timestamp, key, value, headers and leader epoch. The new batches have no producer.

use bytes::{Bytes, BytesMut};

use super::header::BATCH_HEADER_BYTES;
use super::varint::{varint_len, varlong_len, write_varint, write_varlong};
use super::{
    BATCH_MAGIC, BatchHeader, Compression, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
    RecordError, RecordRef, TimestampType, builder,
};

/// A record that can move to another batch.
#[derive(Debug, Clone)]
pub struct LooseRecord {
    offset: i64,
    timestamp_ms: i64,
    /// Its encoded key, value and headers.
    body: Bytes,
}

impl LooseRecord {
    /// Copies a record into `buffer`. Records that fit its capacity share one allocation.
    pub fn copy_of(record: &RecordRef<'_>, buffer: &mut BytesMut) -> Self {
        buffer.extend_from_slice(record.content);
        Self {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            body: buffer.split().freeze(),
        }
    }

    /// Its offset in the log.
    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// The size of its encoded key, value and headers.
    pub fn size_bytes(&self) -> usize {
        self.body.len()
    }
}

/// Writes records into as few batches as their headers allow.
#[derive(Debug, Default)]
pub struct Gatherer {
    out: Vec<u8>,
    /// The position and the header of the last batch.
    open: Option<(usize, BatchHeader)>,
}

impl Gatherer {
    /// Appends a record that comes from a batch with the header `source`.
    ///
    /// # Errors
    /// [`RecordError::TooLarge`] for a batch of more than 2 GiB.
    pub fn push(&mut self, source: &BatchHeader, record: &LooseRecord) -> Result<(), RecordError> {
        let open = self.open.as_ref();
        let deltas = open.and_then(|(_, header)| deltas_in(header, source, record));
        let (offset_delta, timestamp_delta) = match deltas {
            Some(deltas) => deltas,
            None => {
                self.seal()?;
                self.open = Some((self.out.len(), header_for(source, record)));
                self.out.resize(self.out.len() + BATCH_HEADER_BYTES, 0);
                (0, 0)
            }
        };
        let bytes = 1 + varlong_len(timestamp_delta) + varint_len(offset_delta) + record.body.len();
        let too_large = |_| RecordError::TooLarge {
            bytes: bytes as u64,
        };
        write_varint(&mut self.out, i32::try_from(bytes).map_err(too_large)?);
        self.out.push(0);
        write_varlong(&mut self.out, timestamp_delta);
        write_varint(&mut self.out, offset_delta);
        self.out.extend_from_slice(&record.body);
        if let Some((_, header)) = &mut self.open {
            header.record_count += 1;
            header.last_offset_delta = offset_delta;
            header.max_timestamp = header.max_timestamp.max(record.timestamp_ms);
        }
        Ok(())
    }

    /// Returns the batches, one behind the other.
    ///
    /// # Errors
    /// As [`Gatherer::push`].
    pub fn finish(mut self) -> Result<Bytes, RecordError> {
        self.seal()?;
        Ok(self.out.into())
    }

    fn seal(&mut self) -> Result<(), RecordError> {
        match self.open.take() {
            Some((at, header)) => builder::seal_in_place(header, &mut self.out[at..]),
            None => Ok(()),
        }
    }
}

/// The header of a batch that begins with this record.
fn header_for(source: &BatchHeader, record: &LooseRecord) -> BatchHeader {
    let timestamps = source.timestamp_type();
    BatchHeader {
        base_offset: record.offset,
        batch_length: 0,
        partition_leader_epoch: source.partition_leader_epoch,
        magic: BATCH_MAGIC,
        crc: 0,
        attributes: BatchHeader::attributes_of(Compression::None, timestamps, false, false, false),
        last_offset_delta: 0,
        base_timestamp: record.timestamp_ms,
        max_timestamp: record.timestamp_ms,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        base_sequence: NO_SEQUENCE,
        record_count: 0,
    }
}

/// The deltas of a record's offset and timestamp in an open batch, if that can take the record.
fn deltas_in(open: &BatchHeader, source: &BatchHeader, record: &LooseRecord) -> Option<(i32, i64)> {
    let timestamps = source.timestamp_type();
    // With LogAppendTime, all records of a batch have one timestamp.
    let fits = open.partition_leader_epoch == source.partition_leader_epoch
        && open.timestamp_type() == timestamps
        && (timestamps == TimestampType::CreateTime || open.max_timestamp == record.timestamp_ms)
        && record.offset > open.last_offset();
    let offset_delta = i32::try_from(record.offset.checked_sub(open.base_offset)?).ok()?;
    let timestamp_delta = record.timestamp_ms.checked_sub(open.base_timestamp)?;
    (fits && offset_delta < i32::MAX).then_some((offset_delta, timestamp_delta))
}

#[cfg(test)]
mod tests {
    use super::super::{Batch, BatchBuilder, Header, Record};
    use super::*;

    fn batch(builder: BatchBuilder) -> Batch {
        let mut builder = builder.compression(Compression::Lz4, None);
        for at in 0..6_u8 {
            let (key, value) = ([at], vec![at; 100]);
            let header = Header {
                key: "h".into(),
                value: Some(key.to_vec().into()),
            };
            let key = (at != 2).then_some(&key[..]);
            let timestamp_ms = 900 - i64::from(at) * 70;
            builder
                .push(timestamp_ms, key, Some(&value), &[header])
                .unwrap();
        }
        Batch::from_bytes(builder.build().unwrap()).unwrap()
    }

    fn records(batch: &Batch) -> impl Iterator<Item = (i32, Record)> + use<> {
        let epoch = batch.header().partition_leader_epoch;
        batch.records().unwrap().map(move |it| (epoch, it.unwrap()))
    }

    #[test]
    fn gathered_records_are_unchanged_and_share_a_batch_where_they_can() {
        let at = |offset, epoch| BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
        let sources = [
            batch(at(10, 1).producer(5, 0, 0).transactional(true)),
            batch(at(20, 1)),
            batch(at(30, 2)),
            batch(at(40, 2).log_append_time(7_000)),
            batch(at(50, 2).log_append_time(8_000)),
            batch(at(1 << 40, 2).log_append_time(8_000)),
        ];
        let mut gatherer = Gatherer::default();
        for source in &sources {
            let mut reader = source.reader(1 << 20).unwrap();
            reader.skip_before(12).unwrap();
            while let Some(record) = reader.next_record().unwrap() {
                if record.offset % 2 == 0 {
                    let loose = LooseRecord::copy_of(&record, &mut BytesMut::new());
                    gatherer.push(source.header(), &loose).unwrap();
                }
            }
        }
        let (mut bytes, mut batches) = (gatherer.finish().unwrap(), Vec::new());
        while let Some(batch) = Batch::split_first(&mut bytes).unwrap() {
            batch.verify_crc().unwrap();
            batches.push(batch);
        }
        let wanted = |(_, it): &(i32, Record)| it.offset >= 12 && it.offset % 2 == 0;
        let expected: Vec<_> = sources.iter().flat_map(records).filter(wanted).collect();
        assert_eq!(Vec::from_iter(batches.iter().flat_map(records)), expected);
        assert_eq!(batches.len(), 5, "only the first two sources fit together");
    }
}

//! Reads the batches that a source has sent for one partition.
//!
//! A copy must keep the offsets of its source, so it cannot reject a batch as a leader does. It corrects a wrong largest timestamp.
//! It keeps a batch with malformed records as it is, because stopping there would leave all later records without a copy.

use bytes::{Bytes, BytesMut};
use dlog_storage::planted::{self, is_planted};
use dlog_storage::record::{
    Batch, DEFAULT_MAX_UNCOMPRESSED_BYTES, RecordError, TimestampType, legacy, patch_max_timestamp,
    patch_producer_id,
};

/// Added to each producer id. Otherwise a producer here could get an id of the source, and its records would pass for duplicates.
/// Restores add 2⁴⁸, so all ids stay distinct.
const PRODUCER_ID_SHIFT: i64 = 1 << 60;

/// Why the answer of a source cannot be appended.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("the source has sent a damaged batch: {0}")]
    Damaged(#[from] RecordError),
    #[error(
        "the source has other records than the copy at offset {0}, for example after an unclean election"
    )]
    Diverged(i64),
    #[error(
        "the producer ids of the source are too high, because too many mirrors have passed them on"
    )]
    ProducerId,
}

/// The batches of an answer, by their place in the log.
#[derive(Debug, Default)]
pub(super) struct Answered {
    /// Those before the end of the log.
    pub known: Vec<Batch>,
    /// Those from its end on.
    pub new: Vec<Batch>,
    /// The source has no record from the fetch offset up to this one.
    pub empty_until: Option<i64>,
}

impl Answered {
    /// Reads the answer to a fetch at the offset `asked`, for a log that ends at `end`. An incomplete last batch is left out.
    pub(super) fn read(mut bytes: Bytes, asked: i64, end: i64) -> Result<Self, Fault> {
        let (mut answered, mut next) = (Self::default(), 0);
        while let Some(batch) = split_first(&mut bytes, end)? {
            let header = *batch.header();
            if header.base_offset < next || header.last_offset() == i64::MAX {
                return Err(
                    RecordError::Inconsistent("the offsets do not ascend".to_owned()).into(),
                );
            }
            next = header.next_offset();
            if header.is_control() && header.base_offset < asked && asked < next {
                // A cluster of ours sends this placeholder for offsets without records.
                answered.empty_until = Some(next);
            } else if next <= end {
                answered.known.push(batch);
            } else if header.base_offset >= end {
                answered.new.push(batch);
            } else {
                return Err(Fault::Diverged(header.base_offset));
            }
        }
        Ok(answered)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.new.is_empty() && self.empty_until.is_none()
    }

    /// Checks the last batch of the log. Compaction on either side may have removed records, so only those that both have count.
    pub(super) fn compare(&self, last: &Batch) -> Result<(), Fault> {
        let own = last.header();
        for batch in &self.known {
            let theirs = batch.header();
            let overlaps =
                theirs.base_offset <= own.last_offset() && own.base_offset <= theirs.last_offset();
            if overlaps
                && !has_same_records(last, batch)
                && let Some(offset) = first_difference(last, batch)?
            {
                return Err(Fault::Diverged(offset));
            }
        }
        Ok(())
    }

    /// Returns the base offset of the last new batch that does not follow the one before it.
    pub(super) fn last_hole(&self, mut next: i64) -> Option<i64> {
        let headers = self.new.iter().map(Batch::header);
        let after_holes =
            headers.filter(|it| std::mem::replace(&mut next, it.next_offset()) < it.base_offset);
        after_holes.last().map(|it| it.base_offset)
    }

    /// Whether the answer skips offsets that the source has not even given. No checksum covers a base offset, so it is damaged then.
    /// A batch without a hole before it may lie beyond `high_watermark`, because Kafka reads that before the records.
    pub(super) fn skips_beyond(&self, end: i64, high_watermark: i64) -> bool {
        self.last_hole(end).is_some_and(|it| it >= high_watermark)
            || self.empty_until.is_some_and(|it| it > high_watermark)
    }

    /// Joins the new batches, and gives them the producer ids that they have here and the largest timestamps of their records.
    /// `on_malformed` gets the base offset and the error of each batch whose records cannot be read.
    pub(super) fn to_append(
        &self,
        mut on_malformed: impl FnMut(i64, RecordError),
    ) -> Result<Bytes, Fault> {
        let mut bytes = BytesMut::with_capacity(self.new.iter().map(|it| it.bytes().len()).sum());
        for batch in &self.new {
            let begin = bytes.len();
            bytes.extend_from_slice(batch.bytes());
            let header = batch.header();
            match batch.max_record_timestamp(DEFAULT_MAX_UNCOMPRESSED_BYTES) {
                Ok(max_ms) if max_ms == header.max_timestamp => {}
                Ok(max_ms) => {
                    patch_max_timestamp(&mut bytes[begin..], header.timestamp_type(), max_ms)?;
                }
                Err(error) => on_malformed(header.base_offset, error),
            }
            if batch.header().has_producer_id() {
                let id = producer_id_here(batch.header().producer_id);
                patch_producer_id(&mut bytes[begin..], id.ok_or(Fault::ProducerId)?)?;
            }
        }
        Ok(bytes.freeze())
    }
}

/// Whether two batches have the same records, judging by their bytes. This holds for malformed records too.
fn has_same_records(own: &Batch, theirs: &Batch) -> bool {
    let basis = |batch: &Batch| {
        let header = batch.header();
        let append_time = (header.timestamp_type() == TimestampType::LogAppendTime)
            .then_some(header.max_timestamp);
        (
            header.base_offset,
            header.base_timestamp,
            header.attributes,
            append_time,
        )
    };
    basis(own) == basis(theirs) && own.record_bytes() == theirs.record_bytes()
}

/// The first offset at which both batches have a record, but not the same one.
fn first_difference(own: &Batch, theirs: &Batch) -> Result<Option<i64>, RecordError> {
    let mut own = own.reader(DEFAULT_MAX_UNCOMPRESSED_BYTES)?;
    let mut theirs = theirs.reader(DEFAULT_MAX_UNCOMPRESSED_BYTES)?;
    while let Some(record) = own.next_record()? {
        if theirs.skip_before(record.offset)? == Some(record.offset)
            && let Some(other) = theirs.next_record()?
            && !((record.timestamp_ms, record.key, record.value)
                == (other.timestamp_ms, other.key, other.value)
                && record.headers().eq(other.headers()))
        {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}

/// Returns the id that a producer of the source has in the copy, unless it overflows.
pub(super) fn producer_id_here(id: i64) -> Option<i64> {
    if is_planted(planted::Fault::UnchangedProducerIds) {
        return Some(id);
    }
    id.checked_add(PRODUCER_ID_SHIFT)
}

/// Takes the next batch, and verifies its checksum.
fn split_first(bytes: &mut Bytes, end: i64) -> Result<Option<Batch>, RecordError> {
    if legacy::is_next(bytes) {
        return legacy::convert_first(bytes, end)?
            .map(Batch::from_bytes)
            .transpose();
    }
    let batch = Batch::split_first(bytes)?;
    batch
        .as_ref()
        .map_or(Ok(()), Batch::verify_crc)
        .map(|()| batch)
}

#[cfg(test)]
mod tests {
    use dlog_storage::record::BatchBuilder;

    use super::*;

    /// A batch with a record for each letter. A space is a record that compaction has removed.
    fn batch(builder: BatchBuilder, base_offset: i64, values: &str) -> Bytes {
        let mut builder = builder
            .base_offset(base_offset)
            .last_offset_delta(values.len() as i32 - 1);
        for (delta, value) in (0..).zip(values.bytes()).filter(|(_, it)| *it != b' ') {
            builder
                .push_at(delta, 1, None, Some(&[value]), &[])
                .unwrap();
        }
        builder.build().unwrap()
    }

    fn read(batches: &[(i64, &str)], end: i64) -> Result<Answered, Fault> {
        let batches = batches
            .iter()
            .map(|(base, values)| batch(BatchBuilder::new(), *base, values));
        Answered::read(batches.collect::<Vec<_>>().concat().into(), end - 1, end)
    }

    #[test]
    fn only_records_that_both_have_are_compared() {
        let last = Batch::from_bytes(batch(BatchBuilder::new(), 5, "a c")).unwrap();
        let compare = |batches| read(batches, 8)?.compare(&last);
        for same in [
            &[(5, "abc"), (8, "d")][..],
            &[(5, " b ")],
            &[(7, "c")],
            &[(20, "x")],
        ] {
            compare(same).unwrap();
        }
        assert!(matches!(compare(&[(6, "bx")]), Err(Fault::Diverged(7))));
        assert!(matches!(compare(&[(7, "cd")]), Err(Fault::Diverged(7))));
    }

    #[test]
    fn a_wrong_largest_timestamp_is_corrected_and_a_malformed_batch_is_kept() {
        let unset = batch(BatchBuilder::new().max_timestamp(-1), 0, "ab");
        let mut malformed = batch(BatchBuilder::new(), 2, "c").to_vec();
        // The length of the value.
        malformed[66] = 100;
        patch_max_timestamp(&mut malformed, TimestampType::CreateTime, 1).unwrap();
        let sent = Bytes::from([&unset[..], &malformed].concat());
        let mut reported = Vec::new();
        let answered = Answered::read(sent.clone(), 0, 0).unwrap();
        let copy = answered.to_append(|offset, _| reported.push(offset));
        let right = batch(BatchBuilder::new(), 0, "ab");
        assert_eq!(copy.unwrap(), [&right[..], &malformed].concat());
        assert_eq!(reported, [2]);
        // Neither counts as a divergence later.
        let again = Answered::read(sent, 2, 3).unwrap();
        for last in [right, malformed.into()] {
            again.compare(&Batch::from_bytes(last).unwrap()).unwrap();
        }
    }

    #[test]
    fn holes_are_found_and_offsets_must_ascend() {
        let answered = read(&[(7, "a"), (8, "b"), (12, "c"), (13, "d")], 8).unwrap();
        assert_eq!((answered.new.len(), answered.last_hole(8)), (3, Some(12)));
        assert!(answered.skips_beyond(8, 12) && !answered.skips_beyond(8, 13));
        assert!(matches!(
            read(&[(9, "ab"), (10, "c")], 8),
            Err(Fault::Damaged(_))
        ));
    }

    #[test]
    fn a_damaged_batch_is_refused_and_an_incomplete_one_waits() {
        let mut bytes = batch(BatchBuilder::new(), 0, "ab").to_vec();
        for length in 0..bytes.len() {
            assert!(
                Answered::read(Bytes::copy_from_slice(&bytes[..length]), 0, 0)
                    .unwrap()
                    .is_empty()
            );
        }
        bytes[65] ^= 1;
        assert!(matches!(
            Answered::read(bytes.into(), 0, 0),
            Err(Fault::Damaged(_))
        ));
    }

    #[test]
    fn producer_ids_are_shifted_until_they_overflow() {
        let shifted = |id| {
            let answered =
                Answered::read(batch(BatchBuilder::new().producer(id, 0, 0), 0, "a"), 0, 0)?;
            let batch = Batch::from_bytes(answered.to_append(|_, error| panic!("{error}"))?)?;
            batch.verify_crc()?;
            Ok::<_, Fault>(batch.header().producer_id)
        };
        assert_eq!(shifted(7).unwrap(), (1 << 60) + 7);
        assert!(matches!(shifted(7 << 60), Err(Fault::ProducerId)));
    }
}

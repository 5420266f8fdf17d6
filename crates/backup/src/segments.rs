//! Makes and copies remote segments with an index, and reads their footers.

use std::ops::Range;

use bytes::Bytes;
use dlog_remote::object::{self, FormatError};
use dlog_remote::{
    Aborted, BatchFacts, Content, Indexer, LastBatch, PartitionId, Piece, Release, RemoteSegment,
    SegmentFooter, SegmentIndex,
};
use dlog_storage::AbortedTransaction;
use dlog_storage::record::{BatchHeader, patch_producer_id};

use crate::archive::Archive;
use crate::error::Result;

/// The fields of a footer that do not follow from the batches.
#[derive(Clone, Debug)]
pub struct NewSegment {
    /// The partition.
    pub id: PartitionId,
    /// The offsets that the segment covers.
    pub offsets: Range<i64>,
    /// The last batch of the segment before it.
    pub previous: Option<LastBatch>,
    /// The aborted transactions that overlap it, as far as they are known.
    pub aborted: Vec<Aborted>,
}

impl NewSegment {
    /// Makes the object. It takes as long as the checksums of the batches.
    ///
    /// # Errors
    /// When the bytes are not whole batches.
    pub fn seal(self, batches: Vec<u8>) -> Result<(Bytes, Content), FormatError> {
        let mut indexer = Indexer::default();
        for batch in headers(&batches) {
            let (header, place) = batch?;
            indexer.add(&facts_of(&header), &batches[place]);
        }
        let index = indexer.finish(self.previous, self.aborted);
        let mut content = Content {
            size_bytes: 0,
            batch_bytes: batches.len() as u64,
            crc32c: crc32c::crc32c(&batches),
            last: index.last,
            summary: Some(index.summary),
        };
        let footer = SegmentFooter {
            id: self.id,
            offsets: self.offsets,
            crc32c: content.crc32c,
            index: Some(index),
        };
        let object = object::seal(batches, &footer);
        content.size_bytes = object.len() as u64;
        Ok((object.into(), content))
    }
}

/// The header and the place of each batch in these bytes. The first error ends it.
pub fn headers(
    bytes: &[u8],
) -> impl Iterator<Item = Result<(BatchHeader, Range<usize>), FormatError>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let start = std::mem::replace(&mut position, bytes.len());
        let rest = bytes.get(start..).filter(|rest| !rest.is_empty())?;
        Some(match BatchHeader::parse(rest) {
            Ok(header) if header.total_bytes() <= rest.len() => {
                position = start + header.total_bytes();
                Ok((header, start..position))
            }
            Ok(_) => Err(FormatError::damaged("it ends inside a batch")),
            Err(error) => Err(FormatError::damaged(error.to_string())),
        })
    })
}

/// The mark by which a later leader recognises a batch.
pub fn last_batch(header: &BatchHeader) -> LastBatch {
    LastBatch {
        epoch: header.partition_leader_epoch,
        crc32c: header.crc,
    }
}

/// An aborted transaction of a log, for a footer or a manifest.
pub fn aborted_of(transaction: &AbortedTransaction) -> Aborted {
    Aborted {
        last_offset: transaction.last_offset,
        first_offset: transaction.first_offset,
        producer_id: transaction.producer_id,
    }
}

fn facts_of(header: &BatchHeader) -> BatchFacts {
    let transaction = (header.producer_id, header.is_control());
    BatchFacts {
        offsets: header.base_offset..header.next_offset(),
        mark: last_batch(header),
        max_timestamp_ms: header.max_timestamp,
        is_empty: header.record_count == 0,
        transaction: header.is_transactional().then_some(transaction),
    }
}

/// The index in the end of an object, if that is the object of a manifest's entry.
///
/// # Errors
/// [`FormatError`].
pub fn index_in(end: &[u8], segment: &RemoteSegment) -> Result<SegmentIndex, FormatError> {
    let (footer, _) = object::open::<SegmentFooter>(end)?;
    let content = &segment.content;
    let is_same = footer.crc32c == content.crc32c;
    let index = (footer.index).filter(|index| is_same && index.covers(content.batch_bytes));
    index.ok_or_else(|| FormatError::damaged("its footer differs from the manifest"))
}

/// The copy of a released segment, for another cluster or topic.
#[derive(Debug)]
pub struct CopiedSegment {
    /// The object.
    pub object: Bytes,
    /// Its content.
    pub content: Content,
    /// Its release.
    pub release: Release,
}

/// Checks the object of a released piece, and makes a segment of another partition from it. `producer_id` gives the new id for
/// each one, if the ids change.
///
/// # Errors
/// [`FormatError`].
pub fn copy_released(
    object: &[u8],
    piece: &Piece,
    id: PartitionId,
    producer_id: Option<fn(i64) -> i64>,
) -> Result<CopiedSegment, FormatError> {
    let (footer, body) = object::open::<SegmentFooter>(object)?;
    object::check_bytes(body, piece.size_bytes(), piece.crc32c)?;
    let found = footer.index.zip(piece.released.as_deref());
    let (index, released) = found.ok_or_else(|| FormatError::damaged("it has no index"))?;
    let mut batches = Vec::with_capacity(object.len());
    for batch in headers(body) {
        let (header, place) = batch?;
        if header.base_offset >= piece.offsets.end {
            break;
        }
        batches.extend_from_slice(&body[place.clone()]);
        if let Some(producer_id) = producer_id.filter(|_| header.has_producer_id()) {
            let patched = patch_producer_id(&mut batches[place], producer_id(header.producer_id));
            patched.map_err(|error| FormatError::damaged(error.to_string()))?;
        }
    }
    // The new cluster may not know the beginnings of the transactions that abort later. So its later footers may lack them.
    let mut aborted = [&index.aborted[..], &released.release.aborted_later].concat();
    aborted.sort_unstable();
    aborted.dedup();
    for one in &mut aborted {
        one.producer_id = producer_id.map_or(one.producer_id, |new| new(one.producer_id));
    }
    let (end, decided_at) = (piece.offsets.end, released.release.decided_at);
    let release = Release::new(end, decided_at, aborted.iter().copied());
    let new = NewSegment {
        id,
        offsets: piece.offsets.clone(),
        // Other producer ids give other checksums.
        previous: index.previous.filter(|_| producer_id.is_none()),
        aborted,
    };
    let (object, content) = new.seal(batches)?;
    Ok(CopiedSegment {
        object,
        content,
        release,
    })
}

impl Archive {
    /// Reads the index of a listed segment, and compares its footer with the entry.
    ///
    /// # Errors
    /// When the object is missing or is another one, or the store fails.
    pub async fn read_index(&self, name: &str, segment: &RemoteSegment) -> Result<SegmentIndex> {
        let end = segment.content.batch_bytes..segment.content.size_bytes;
        if end.is_empty() {
            return Err(self.missing(name));
        }
        let end = self.read_bytes(name, end).await?;
        index_in(&end, segment).map_err(self.unusable(name))
    }
}

/// The size of the batches of a listed segment, from the batch with an offset on. An offset inside the segment costs two small reads.
///
/// # Errors
/// As [`Archive::read_index`].
pub async fn bytes_from(
    archive: &Archive,
    name: &str,
    segment: &RemoteSegment,
    offset: i64,
) -> Result<u64> {
    if offset <= segment.name.base_offset {
        return Ok(segment.content.batch_bytes);
    }
    let index = archive.read_index(name, segment).await?;
    let at = index.chunk_at(offset);
    let Some(chunk) = index.chunks.get(at) else {
        return Ok(0);
    };
    let position = index.position_of(at);
    let bytes = archive.read_bytes(name, position..chunk.end).await?;
    object::check_bytes(&bytes, chunk.end - position, chunk.crc32c)
        .map_err(archive.unusable(name))?;
    let earlier = headers(&bytes)
        .flatten()
        .take_while(|(it, _)| it.next_offset() <= offset);
    let skipped = earlier.last().map_or(0, |(_, place)| place.end as u64);
    Ok(segment.content.batch_bytes - position - skipped)
}

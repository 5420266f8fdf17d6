//! Finds the records of deleted tails in the segments that have replaced them.
//!
//! Cleaning keeps all tails while a restore runs. It may still delete one between the plan of a restore and its start.

use std::collections::BTreeSet;

use bytes::Bytes;
use dlog_remote::{PartitionCopy, PartitionId, Piece, object};

use crate::archive::Archive;
use crate::error::Result;

impl Archive {
    /// Reads the bytes of a piece from the listed segments. `None` if the segments do not have exactly these bytes.
    ///
    /// # Errors
    /// When an object is damaged, or the store fails.
    pub async fn read_from_segments(
        &self,
        id: PartitionId,
        piece: &Piece,
    ) -> Result<Option<Bytes>> {
        let listed = PartitionCopy::of_manifest(&self.names, id, &self.read_manifest(id).await?);
        let (end, size_bytes) = (piece.offsets.end, piece.size_bytes() as usize);
        let count = listed.pieces.partition_point(|it| it.offsets.start < end);
        let mut bytes = Vec::new();
        // The piece may begin with batches from before its offsets.
        for segment in listed.pieces[..count].iter().rev() {
            let mut earlier = Vec::new();
            for batch in self.read_piece(segment).await? {
                if batch.header().next_offset() <= end {
                    earlier.extend_from_slice(batch.bytes());
                }
            }
            bytes = [earlier, bytes].concat();
            if bytes.len() >= size_bytes {
                break;
            }
        }
        let bytes = bytes.split_off(bytes.len().saturating_sub(size_bytes));
        let checked = object::check_bytes(&bytes, piece.size_bytes(), piece.crc32c);
        Ok(checked.is_ok().then(|| bytes.into()))
    }

    /// Makes planned copies refer to segments instead of deleted tails. A tail stays in the plan, and is reported as missing
    /// later, unless the segments contain exactly its batches.
    pub(crate) async fn replace_deleted_tails(&self, copies: &mut [PartitionCopy]) -> Result<()> {
        let prefix = self.names.tails();
        let listed = self.store.list(&prefix).await?;
        let mut tails = BTreeSet::new();
        tails.extend(listed.iter().map(|tail| &*tail.name));
        for copy in copies {
            for piece in std::mem::take(&mut copy.pieces) {
                if !piece.object.starts_with(&prefix) || tails.contains(&*piece.object) {
                    copy.pieces.push(piece);
                    continue;
                }
                match self.segments_with(copy.id, &piece).await {
                    Ok(Some(segments)) => copy.pieces.extend(segments),
                    Err(error) if !error.is_damage() => return Err(error),
                    _ => copy.pieces.push(piece),
                }
            }
        }
        Ok(())
    }

    /// The parts of the listed segments that contain exactly the batches of a piece.
    async fn segments_with(&self, id: PartitionId, piece: &Piece) -> Result<Option<Vec<Piece>>> {
        if self.read_from_segments(id, piece).await?.is_none() {
            return Ok(None);
        }
        let listed = PartitionCopy::of_manifest(&self.names, id, &self.read_manifest(id).await?);
        let wanted = &piece.offsets;
        let parts = listed.pieces.into_iter().map(|segment| Piece {
            offsets: segment.offsets.start.max(wanted.start)..segment.offsets.end.min(wanted.end),
            // Only a whole segment can be attached to a manifest.
            released: None,
            ..segment
        });
        Ok(Some(parts.filter(|it| !it.offsets.is_empty()).collect()))
    }
}

//! The newest state of partitions: their segments, continued by tails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_objects::{Listed, Store};
use dlog_remote::{Manifest, PartitionCopy, PartitionId, Piece, Tail, TailEntry, join, names};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::archive::{Archive, all};
use crate::error::Result;

/// Manifests by their partitions.
pub(crate) type Manifests = BTreeMap<PartitionId, Manifest>;

/// The records of partitions in segments and tails.
#[derive(Default)]
pub(crate) struct Newest {
    pub(crate) partitions: Vec<PartitionCopy>,
    /// The partitions that end at a missing tail although later tails exist, each with its end offset.
    pub(crate) gaps: Vec<(PartitionId, i64)>,
}

/// The piece that an entry of a tail adds to a manifest.
pub(crate) fn piece_of(
    tail: &Listed,
    name: &Arc<str>,
    entry: &TailEntry,
    manifest: &Manifest,
) -> Option<Piece> {
    Some(Piece {
        offsets: entry.adds_to(manifest)?,
        object: name.clone(),
        object_bytes: tail.size_bytes,
        bytes: entry.bytes.clone(),
        crc32c: entry.crc32c,
    })
}

impl Archive {
    /// The manifests of these partitions; the default one for a partition that has none.
    pub(crate) async fn read_manifests(
        &self,
        ids: impl IntoIterator<Item = PartitionId>,
    ) -> Result<Manifests> {
        let reads = ids
            .into_iter()
            .map(async |id| Ok((id, self.read_manifest(id).await?)));
        Ok(all(reads.collect()).await?.into_iter().collect())
    }

    /// The partitions that have a manifest among these objects.
    pub(crate) fn with_manifests(objects: &[Listed]) -> Vec<PartitionId> {
        let manifests = objects
            .iter()
            .filter(|one| names::last_part(&one.name) == names::MANIFEST);
        manifests
            .filter_map(|one| names::parse_partition(&one.name))
            .collect()
    }

    /// The partitions that have segments among these objects, and no manifest. Their first copy is under way, or the manifest was
    /// deleted.
    pub(crate) fn without_manifests(objects: &[Listed]) -> BTreeSet<PartitionId> {
        let segments = objects
            .iter()
            .filter(|one| names::parse_segment(names::last_part(&one.name)).is_some());
        let mut ids: BTreeSet<_> = segments
            .filter_map(|one| names::parse_partition(&one.name))
            .collect();
        for id in Self::with_manifests(objects) {
            ids.remove(&id);
        }
        ids
    }

    /// The records in the segments of these manifests, and in the tails that continue them. List the tails before the manifests
    /// are read: a later tail may continue a later segment, which would look like a gap.
    pub(crate) async fn with_tails(
        &self,
        manifests: &Manifests,
        listed: &[Listed],
    ) -> Result<Newest> {
        let reads: Vec<_> = listed
            .iter()
            .map(async |tail| {
                self.read_footer::<Tail>(tail)
                    .await
                    .map(|footer| (tail, footer))
            })
            .collect();
        let mut tails = stream::iter(reads).buffered(Store::MAX_PARALLEL);
        let mut pieces: BTreeMap<PartitionId, Vec<Piece>> = BTreeMap::new();
        while let Some((tail, footer)) = tails.try_next().await? {
            let name = Arc::from(&*tail.name);
            for entry in footer.iter().flat_map(|footer| &footer.entries) {
                if let Some(piece) = manifests
                    .get(&entry.id)
                    .and_then(|manifest| piece_of(tail, &name, entry, manifest))
                {
                    pieces.entry(entry.id).or_default().push(piece);
                }
            }
        }
        let mut newest = Newest::default();
        for (id, manifest) in manifests {
            let mut copy = PartitionCopy::of_manifest(&self.names, *id, manifest);
            if join(&mut copy, pieces.remove(id).unwrap_or_default()) {
                newest.gaps.push((*id, copy.offsets.end));
            }
            newest.partitions.push(copy);
        }
        Ok(newest)
    }
}

//! The newest state of partitions: their segments, continued by tails.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_objects::{Listed, Store};
use dlog_remote::{
    Manifest, PartitionCopy, PartitionId, Piece, Tail, TailEnd, TailEntry, join, names,
};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::archive::{Archive, all};
use crate::error::{Error, Result};

/// Manifests by their partitions.
pub(crate) type Manifests = BTreeMap<PartitionId, Manifest>;

/// The records of partitions in segments and tails.
#[derive(Default)]
pub(crate) struct Newest {
    pub(crate) partitions: Vec<PartitionCopy>,
    pub(crate) stated: BTreeMap<PartitionId, Stated>,
}

/// The ends that leaders have stated for the copies of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stated {
    /// The offset that the manifest and its tails must reach.
    pub(crate) end: i64,
    /// The offset that was reached with a later manifest than the stored one.
    pub(crate) later_end: Option<i64>,
}

impl Newest {
    /// Takes the statement of a leader, from a tail or from the running cluster.
    pub(crate) fn note(&mut self, end: &TailEnd, manifests: &Manifests) {
        let Some(manifest) = manifests.get(&end.id) else {
            return;
        };
        let stated = self.stated.entry(end.id).or_default();
        if end.is_later_than(manifest) {
            stated.later_end = stated.later_end.max(Some(end.offset));
        }
        stated.end = stated.end.max(end.required_of(manifest).unwrap_or(0));
    }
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
        released: None,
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
        let mut manifests = Manifests::new();
        manifests.extend(all(reads.collect()).await?);
        Ok(manifests)
    }

    /// The records in the segments of these manifests and in their tails, in the same order. A damaged tail counts as missing.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn readable_copies(
        &self,
        manifests: &BTreeMap<PartitionId, Manifest>,
    ) -> Result<Vec<PartitionCopy>> {
        if manifests.is_empty() {
            return Ok(Vec::new());
        }
        let mut tails = self.store.list(&self.names.tails()).await?;
        loop {
            let error = match self.with_tails(manifests, &tails).await {
                Ok(newest) => return Ok(newest.partitions),
                Err(error) => error,
            };
            let is_named = |tail: &Listed| matches!(&error, Error::Format { url, .. } if *url == self.store.url_of(&tail.name));
            match tails.iter().position(is_named) {
                Some(at) if error.is_damage() => drop(tails.remove(at)),
                _ => return Err(error),
            }
        }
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
        let mut newest = Newest::default();
        while let Some((tail, footer)) = tails.try_next().await? {
            let Some(footer) = footer else { continue };
            let name = Arc::from(&*tail.name);
            for entry in &footer.entries {
                newest.note(&entry.end(), manifests);
                if let Some(piece) = manifests
                    .get(&entry.id)
                    .and_then(|manifest| piece_of(tail, &name, entry, manifest))
                {
                    pieces.entry(entry.id).or_default().push(piece);
                }
            }
            footer
                .ends
                .iter()
                .for_each(|end| newest.note(end, manifests));
        }
        for (id, manifest) in manifests {
            let mut copy = PartitionCopy::of_manifest(&self.names, *id, manifest);
            join(&mut copy, pieces.remove(id).unwrap_or_default());
            let stated = newest.stated.get(id).copied().unwrap_or_default();
            copy.used_end = copy
                .used_end
                .max(stated.end)
                .max(stated.later_end.unwrap_or(0));
            newest.partitions.push(copy);
        }
        Ok(newest)
    }
}

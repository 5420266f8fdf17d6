//! Checks that the store has the records that have left the disks, with the outcomes of their transactions.
//!
//! Clients notice a broken rule only if a certain node fails at a certain moment. These checks need no such luck.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_remote::names::{self, Names};
use dlog_remote::{Manifest, PartitionCopy, PartitionId, Piece, SegmentFooter, object};
use dlog_storage::record::Batch;
use dlog_storage::record::control::EndTxnMarker;

use crate::Feature;
use crate::ledger::Ledger;
use crate::machine::Machine;

type Objects = BTreeMap<String, Bytes>;

/// The manifest of a partition, if it has one.
///
/// # Errors
/// When it is damaged.
pub fn manifest_in(objects: &Objects, names: &Names, id: PartitionId) -> Result<Option<Manifest>> {
    let opened = objects
        .get(&names.manifest(id))
        .map(|bytes| object::open::<Manifest>(bytes));
    Ok(opened.transpose()?.map(|(manifest, _)| manifest))
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Offloaded {
    /// The nodes that have been in sync for the whole life of a partition.
    always_in_sync: BTreeMap<PartitionId, BTreeSet<i32>>,
}

fn tiered(image: &MetadataImage) -> impl Iterator<Item = (&TopicImage, PartitionId)> {
    let topics = image.topics().filter(|topic| topic.is_tiered());
    topics.flat_map(|topic| {
        (0..)
            .take(topic.partitions.len())
            .map(move |index| (&**topic, (topic.id, index).into()))
    })
}

impl Offloaded {
    /// Notes the in-sync replicas. It must see each state of the metadata.
    pub fn note(&mut self, image: &MetadataImage) {
        for (topic, id) in tiered(image) {
            let isr = &topic.partitions[id.partition as usize].isr;
            let known = self.always_in_sync.entry(id);
            known
                .or_insert_with(|| isr.iter().copied().collect())
                .retain(|node| isr.contains(node));
        }
    }

    /// Compares the replicas of all tiered partitions with the store.
    ///
    /// # Errors
    /// The first record that a replica needs and the store lacks.
    pub fn check(
        &self,
        (image, ledger): (&MetadataImage, &Ledger),
        machines: &[Machine],
        objects: &Objects,
        names: &Names,
    ) -> Result<()> {
        for (topic, id) in tiered(image) {
            let mut met = ledger
                .topics
                .get(&topic.id)
                .into_iter()
                .flat_map(|it| it.met.iter());
            let is_restored = met.any(|it| matches!(it, Feature::Restore | Feature::Recovery));
            let checked = self.check_partition(id, is_restored, machines, objects, names);
            checked.with_context(|| format!("{}-{}", topic.name, id.partition))?;
        }
        Ok(())
    }

    fn check_partition(
        &self,
        id: PartitionId,
        is_restored: bool,
        machines: &[Machine],
        objects: &Objects,
        names: &Names,
    ) -> Result<()> {
        let manifest = manifest_in(objects, names, id)?.unwrap_or_default();
        let (start, released_end) = (manifest.log_start(), manifest.released_end());
        for server in machines.iter().filter_map(Machine::server) {
            let (topic, node) = (server.partitions.topic_by_id(id.topic), server.node_id());
            let log = topic
                .as_ref()
                .and_then(|topic| topic.partition(id.partition)?.log().ok());
            let Some(log) = log.filter(|log| log.has_offloaded()) else {
                continue;
            };
            let (log_start, local_start) = (log.log_start_offset(), log.local_start_offset());
            ensure!(
                local_start <= released_end,
                "node {node} has offloaded the records before {local_start}, but only those before {released_end} are released"
            );
            let may_lead = self
                .always_in_sync
                .get(&id)
                .is_some_and(|it| it.contains(&node));
            ensure!(
                log_start >= start || !may_lead,
                "the manifest begins at offset {start}, but the log of the in-sync node {node} at {log_start}"
            );
        }
        check_releases(
            &PartitionCopy::of_manifest(names, id, &manifest),
            objects,
            is_restored,
        )
    }

    /// The first object of a tiered or deleted topic that no manifest lists as a segment.
    ///
    /// # Errors
    /// When a manifest is damaged.
    pub fn find_unlisted(
        image: &MetadataImage,
        objects: &Objects,
        names: &Names,
    ) -> Result<Option<String>> {
        let mut listed = BTreeSet::new();
        for (_, id) in tiered(image) {
            let manifest = manifest_in(objects, names, id)?.unwrap_or_default();
            listed.extend(
                manifest
                    .segments()
                    .iter()
                    .map(|it| names.segment(id, it.name)),
            );
            listed.insert(names.manifest(id));
        }
        // The objects of a lost cluster stay.
        let own = names.topics();
        let is_counted = |name: &&String| {
            let id = names::parse_partition(name).filter(|_| name.starts_with(&own));
            id.is_some_and(|id| {
                image
                    .topic_by_id(id.topic)
                    .is_none_or(|topic| topic.is_tiered())
            })
        };
        Ok(objects
            .keys()
            .filter(is_counted)
            .find(|name| !listed.contains(*name))
            .cloned())
    }
}

/// Checks that each transaction with released records has its marker in the segments, and that their releases agree with it.
fn check_releases(copy: &PartitionCopy, objects: &Objects, is_restored: bool) -> Result<()> {
    let mut open = BTreeMap::<i64, Vec<(i64, &Piece)>>::new();
    for piece in &copy.pieces {
        let object = objects.get(&*piece.object);
        let object = object.with_context(|| format!("{} is listed, and missing", piece.object))?;
        let mut bytes = object.slice(..piece.bytes.end as usize);
        while let Some(batch) = Batch::split_first(&mut bytes)? {
            let header = batch.header();
            let (offset, producer) = (header.base_offset, header.producer_id);
            let counts = offset >= copy.offsets.start && piece.offsets.contains(&offset);
            if !counts || !header.is_transactional() || header.record_count == 0 {
                continue;
            }
            if let Some(marker) = EndTxnMarker::from_batch(&batch)? {
                for (first, piece) in open.remove(&producer).unwrap_or_default() {
                    let object = &objects[&*piece.object];
                    check_release(piece, object, producer, first..offset, !marker.committed)?;
                }
            } else if piece.released.is_some() {
                open.entry(producer).or_default().push((offset, piece));
            }
        }
    }
    // A restore lists released segments before their markers are copied again. Their releases say so.
    let claims_marker = |(_, piece): &&(i64, &Piece)| {
        let mut releases = piece.released.iter();
        !is_restored || releases.any(|it| it.release.decided_at <= copy.offsets.end)
    };
    match open.values().flatten().find(claims_marker) {
        Some((offset, _)) => {
            bail!("offset {offset} is released, but the store lacks the outcome of its transaction")
        }
        None => Ok(()),
    }
}

/// Checks the release of a segment. `offsets` reaches from one of its batches to the marker of that batch.
fn check_release(
    piece: &Piece,
    object: &[u8],
    producer: i64,
    offsets: Range<i64>,
    is_aborted: bool,
) -> Result<()> {
    let Range { start, end: marker } = offsets;
    let Some(released) = piece
        .released
        .as_ref()
        .filter(|_| marker >= piece.offsets.end)
    else {
        return Ok(());
    };
    let release = &released.release;
    let mut listed = release.aborted_later.clone();
    if release.counted_bytes.is_some() {
        // The marker may be in the part of the object that no longer counts.
        let (footer, _) = object::open::<SegmentFooter>(object)?;
        listed.extend(footer.index.into_iter().flat_map(|it| it.aborted));
    }
    let mut listed = listed.iter().filter(|it| it.producer_id == producer);
    let is_listed = listed.any(|it| (it.first_offset..it.last_offset).contains(&start));
    ensure!(
        is_listed == is_aborted,
        "a reader of committed records gets the wrong outcome for offset {start}, whose marker is at {marker}: {release:?}"
    );
    ensure!(
        marker < release.decided_at,
        "a release is decided too early: the marker for offset {start} is at {marker}: {release:?}"
    );
    Ok(())
}

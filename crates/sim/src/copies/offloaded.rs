//! Checks that the store has the records that have left the disks, with the outcomes of their transactions.
//!
//! Clients notice a broken rule only if a certain node fails at a certain moment. These checks need no such luck.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_remote::names::{self, Names};
use dlog_remote::{Manifest, PartitionId, object};
use dlog_storage::record::Batch;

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
        image: &MetadataImage,
        machines: &[Machine],
        objects: &Objects,
        names: &Names,
    ) -> Result<()> {
        for (topic, id) in tiered(image) {
            let checked = self.check_partition(id, machines, objects, names);
            checked.with_context(|| format!("{}-{}", topic.name, id.partition))?;
        }
        Ok(())
    }

    fn check_partition(
        &self,
        id: PartitionId,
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
        let first_open = first_open_offset(&manifest, objects, names, id)?;
        ensure!(
            first_open.is_none_or(|offset| offset >= released_end),
            "the records before {released_end} are released, but the store lacks the outcome of the transaction at {first_open:?}"
        );
        Ok(())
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
        let is_counted = |name: &&String| {
            let id = names::parse_partition(name);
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

/// The first offset of the oldest transaction that has no marker in the segments of a manifest.
fn first_open_offset(
    manifest: &Manifest,
    objects: &Objects,
    names: &Names,
    id: PartitionId,
) -> Result<Option<i64>> {
    let mut open = BTreeMap::new();
    for segment in manifest.segments() {
        let name = names.segment(id, segment.name);
        let object = objects
            .get(&name)
            .with_context(|| format!("{name} is listed, and missing"))?;
        let mut bytes = object.slice(..segment.content.batch_bytes as usize);
        while let Some(batch) = Batch::split_first(&mut bytes)? {
            let header = batch.header();
            if header.is_control() {
                open.remove(&header.producer_id);
            } else if header.is_transactional() {
                open.entry(header.producer_id).or_insert(header.base_offset);
            }
        }
    }
    Ok(open.into_values().min())
}

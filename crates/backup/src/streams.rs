//! Finds the groups that look like applications of Kafka Streams.
//!
//! Such an application keeps its state in local files, with the offset up to which they agree with a changelog topic. After a
//! recovery that offset lies in the gap and is valid. So the application keeps state from records that the cluster has lost.

use std::collections::BTreeSet;

use dlog_groups::codec::{GroupMetadataValue, RecordKey, kind};
use dlog_metadata::MetadataImage;
use dlog_remote::PartitionCopy;
use dlog_storage::record::Batch;

use crate::archive::Archive;
use crate::error::Result;
use crate::recovered_metadata::OFFSETS_TOPIC;

/// The name of the assignor of Kafka Streams, which is the protocol of its groups.
const PROTOCOL: &str = "stream";

/// An application names its internal topics `ID-NAME` with one of these ends. `ID` is also the id of its group.
const TOPIC_ENDS: [&str; 2] = ["-changelog", "-repartition"];

/// The signs of Kafka Streams in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Streams {
    /// The groups that use its assignor or the streams protocol, or have internal topics.
    pub groups: BTreeSet<String>,
    /// The topics that are named like internal ones, and belong to none of these groups.
    pub other_topics: Vec<String>,
}

/// Reads the recent commits and rebalances among these copies. Damaged objects are left out: the plan names them.
///
/// # Errors
/// When the store fails.
pub async fn find(
    archive: &Archive,
    image: &MetadataImage,
    partitions: &[PartitionCopy],
) -> Result<Streams> {
    let names = image.topics().map(|topic| &*topic.name);
    let internal: Vec<_> = names
        .filter(|name| TOPIC_ENDS.iter().any(|end| name.ends_with(end)))
        .collect();
    let mut ids = BTreeSet::new();
    ids.extend(internal.iter().flat_map(|topic| possible_ids(topic)));
    let (offsets, mut groups) = (
        image.topic(OFFSETS_TOPIC).map(|topic| topic.id),
        BTreeSet::new(),
    );
    for copy in partitions
        .iter()
        .filter(|copy| Some(copy.id.topic) == offsets)
    {
        match archive
            .read_recent(copy, |batch| add_groups(batch, &ids, &mut groups))
            .await
        {
            Err(error) if error.is_damage() => {}
            read => read?,
        }
    }
    let others = internal
        .into_iter()
        .filter(|topic| !possible_ids(topic).any(|id| groups.contains(id)));
    let other_topics = others.map(str::to_owned).collect();
    Ok(Streams {
        groups,
        other_topics,
    })
}

/// The ids of the applications that could own an internal topic. An id may contain hyphens.
fn possible_ids(topic: &str) -> impl Iterator<Item = &str> {
    topic
        .rmatch_indices('-')
        .skip(1)
        .map(|(at, _)| &topic[..at])
}

/// Records that cannot be read are skipped, as a coordinator does.
fn add_groups(batch: &Batch, ids: &BTreeSet<&str>, groups: &mut BTreeSet<String>) {
    if batch.header().is_control() {
        return;
    }
    for record in batch.records().into_iter().flatten().flatten() {
        let (Some(key), Some(value)) = (&record.key, &record.value) else {
            continue;
        };
        let has_protocol = || {
            GroupMetadataValue::decode(value)
                .is_ok_and(|it| it.protocol.as_deref() == Some(PROTOCOL))
        };
        let group = match RecordKey::decode(key) {
            Ok(RecordKey::Offset { group, .. }) if ids.contains(group) => group,
            Ok(RecordKey::Group { group }) if ids.contains(group) || has_protocol() => group,
            Ok(RecordKey::OfGroup { kind, group } | RecordKey::OfPart { kind, group, .. })
                if kind::is_of_streams(kind) =>
            {
                group
            }
            _ => continue,
        };
        if !groups.contains(group) {
            groups.insert(group.to_owned());
        }
    }
}

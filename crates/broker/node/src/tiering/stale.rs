//! Marks the partitions whose leader may be stale.
//!
//! A stale leader may lack released records. If it served at once, it would give their offsets to new records.

use dlog_controller::elections::LostData;
use dlog_metadata::record::PartitionState;
use dlog_metadata::tiering::TieringChange;
use dlog_metadata::{MetadataImage, MetadataRecord, TopicImage, commit_rules};
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::{Log, Role};
use uuid::Uuid;

/// Whether the leader of a partition has to compare its log with the manifest before it serves in this epoch.
pub fn must_compare(image: &MetadataImage, partition: (Uuid, i32), log: &Log, epoch: i32) -> bool {
    image.tiering().is_stale(partition) && log.role() != Role::Leader { epoch }
}

/// Adds the mark to the records of an election, for leaders that were not in sync or may lack records of a quorum. Only an
/// election that `is_forced` by an operator skips the votes of a quorum.
pub fn mark_after_election(
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
    is_forced: bool,
) {
    mark_stale(image, records, |topic, before, after| {
        let skips_votes = is_forced
            && before.leader.is_none()
            && commit_rules::of_topic(image, topic.id).is_some();
        after
            .leader
            .is_some_and(|it| skips_votes || !before.isr.contains(&it))
    });
}

/// Adds the mark to the records of an election by votes. All voters of a `relaxed` topic may have lost unflushed records, and
/// an unclean election shrinks the ISR.
pub fn mark_after_votes(
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
    relaxed: impl Fn(&TopicImage) -> bool,
) {
    mark_stale(image, records, |topic, before, after| {
        relaxed(topic) || after.isr.len() < before.isr.len()
    });
}

/// Adds the mark to the records of a restart, for partitions that `node` leads although it has lost data. A `relaxed` topic
/// acknowledges records before they are flushed.
pub fn mark_after_restart(
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
    node: i32,
    lost: LostData,
    relaxed: impl Fn(&TopicImage) -> bool,
) {
    mark_stale(image, records, |topic, _, after| {
        let has_lost = match lost {
            LostData::Nothing => false,
            // The only replica has flushed all that it has copied.
            LostData::Unflushed => relaxed(topic) && after.replicas.len() > 1,
            LostData::Everything | LostData::RolledBack => true,
        };
        has_lost && after.leader == Some(node)
    });
}

/// Adds the mark for the tiered partitions among these changes whose leader `is_stale`. That function gets a topic, and the states of
/// a partition before and after.
fn mark_stale(
    image: &MetadataImage,
    records: &mut Vec<MetadataRecord>,
    is_stale: impl Fn(&TopicImage, &PartitionState, &PartitionState) -> bool,
) {
    let mut stale = Vec::new();
    for record in &*records {
        if let MetadataRecord::PartitionsChanged {
            topic_id,
            partitions,
        } = record
            && let Some(topic) = image.topic_by_id(*topic_id).filter(|it| it.is_tiered())
        {
            let changes = partitions.iter().filter(|change| {
                let before = topic.partition(change.index);
                before.is_some_and(|before| is_stale(topic, before, &change.state))
            });
            stale.extend(changes.map(|change| (*topic_id, change.index)));
        }
    }
    records.extend(stale_record(image, stale));
}

/// The record that marks all tiered partitions, for metadata that may be older than the store.
pub fn mark_all_stale(image: &MetadataImage) -> Option<MetadataRecord> {
    let tiered = image.topics().filter(|topic| topic.is_tiered());
    let partitions = tiered.flat_map(|topic| {
        let indexes = (0..).take(topic.partitions.len());
        indexes.map(|index| (topic.id, index))
    });
    stale_record(image, partitions.collect())
}

fn stale_record(image: &MetadataImage, stale: Vec<(Uuid, i32)>) -> Option<MetadataRecord> {
    let may_have_released = image.tiering().store_id().is_some() && !stale.is_empty();
    (may_have_released && !is_planted(Fault::UnmarkedStaleLeader))
        .then(|| TieringChange::Stale(stale).into())
}

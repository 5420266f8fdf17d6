//! The invariants of the records that change a mirror. Only builds with debug assertions check them.

use dlog_metadata::mirror::{MirrorState, Mirrored};
use dlog_metadata::{MetadataImage, MetadataRecord, TopicImage};

/// Panics if these records break an invariant.
pub(super) fn assert_kept(before: &MetadataImage, records: &[MetadataRecord]) {
    if !cfg!(debug_assertions) {
        return;
    }
    let mut after = before.clone();
    let applied = records.iter().try_for_each(|record| after.apply(record));
    assert!(
        applied.is_ok(),
        "the records do not fit the image: {applied:?}"
    );
    for record in records {
        if let MetadataRecord::MirroredChanged { topic_id: id, .. } = record
            && let Some(old) = before.topic_by_id(*id).zip(before.ever_mirrored(*id))
            && let Some(topic) = after.topic_by_id(*id)
        {
            match after.ever_mirrored(*id) {
                Some(new) => assert_step((old.0, old.1), (topic, new)),
                None => assert!(
                    old.1.state.is_done(),
                    "{} leaves its mirror before its cut-over",
                    topic.name
                ),
            }
        }
    }
}

fn assert_step((old_topic, old): (&TopicImage, &Mirrored), (topic, new): (&TopicImage, &Mirrored)) {
    use MirrorState::{Closing, Copying, Done, Draining};
    let name = &topic.name;
    assert_eq!(
        (&old.mirror, old.source_id),
        (&new.mirror, new.source_id),
        "{name} changes its source"
    );
    assert!(old.complete_ms <= new.complete_ms, "{name} loses progress");
    assert!(
        !old.may_lack_tombstones || new.may_lack_tombstones,
        "{name} forgets lost tombstones"
    );
    match (old.state, new.state) {
        (Copying, Draining { .. } | Closing) | (Draining { .. }, Copying | Closing) => {}
        (Draining { .. } | Closing, Done { .. }) => {
            let mut partitions = old_topic.partitions.iter().zip(topic.partitions.iter());
            let has_new_epochs = partitions.all(|(old, new)| old.leader_epoch < new.leader_epoch);
            assert!(
                has_new_epochs,
                "producers of {name} share a leader epoch with the mirror"
            );
            assert_eq!(
                new.ends.len(),
                topic.partitions.len(),
                "{name} lacks an end"
            );
        }
        (old, new) => assert_eq!(old, new, "{name} cannot take this step"),
    }
}

//! Keeps the start offsets of the source's share groups in the metadata, for a cut-over without the source.
//!
//! A share group forgets its acknowledgements when its start is set. So its coordinator gets the offsets only at the cut-over.

use std::collections::BTreeMap;

use dlog_broker_cluster::message::mirror::{Committed, GroupOffsets};
use dlog_broker_cluster::mirror_commands::MirrorStep;
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::TopicImage;
use dlog_metadata::mirror::{MirrorState, Mirrored, ShareStarts};
use uuid::Uuid;

use super::omissions::{GROUP, Omissions};
use super::source::SourceError;
use super::source_groups::{Listing, Scope};
use super::{Handle, groups};

/// The most start offsets that are kept for one topic.
const MAX_STARTS: usize = 10_000;

/// The beginning of the reason for a group that a cut-over has passed over.
pub(super) const NOT_SET: &str = "did not get its start offsets at the cut-over";

/// Returns the stored offsets of these topics, by group.
pub(super) fn stored<'a>(
    topics: impl Iterator<Item = &'a (&'a TopicImage, &'a Mirrored)>,
) -> BTreeMap<String, Vec<(PartitionKey, i64, String)>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (topic, mirrored) in topics {
        for (group, starts) in &mirrored.seen.share_starts {
            let starts = starts
                .iter()
                .map(|(index, start)| ((topic.id, *index), *start, String::new()));
            all.entry(group.clone()).or_default().extend(starts);
        }
    }
    all
}

/// Stores the offsets that were `read`. An old start only repeats records, so a mere rise waits for `stores_progress`.
pub(super) async fn store(
    handle: &Handle,
    scope: &Scope<'_>,
    (listing, read): (&Listing, &[GroupOffsets]),
    stores_progress: bool,
) -> Result<(), SourceError> {
    let mut result = Ok(());
    for (topic, mirrored) in scope.values() {
        let before = &mirrored.seen.share_starts;
        let (mut after, has_only_risen) = merged(topic.id, before, read);
        after.retain(|group, _| listing.patterns.has(group));
        if after.values().map(Vec::len).sum::<usize>() > MAX_STARTS {
            result = Err(SourceError::Unavailable(format!(
                "the share groups of a topic have more than {MAX_STARTS} start offsets: only a cut-over with the source copies them"
            )));
        } else if after != *before && (stores_progress || !has_only_risen) {
            handle
                .submit(MirrorStep::ShareStarts(topic.id, after))
                .await?;
        }
    }
    result
}

/// Returns the new offsets in a topic, and whether none was added, lowered or deleted.
fn merged(topic: Uuid, before: &ShareStarts, read: &[GroupOffsets]) -> (ShareStarts, bool) {
    let (mut after, mut has_only_risen) = (before.clone(), true);
    for it in read {
        let mut starts = BTreeMap::new();
        starts.extend(after.remove(&it.group).unwrap_or_default());
        for ((_, index), start, _) in it.offsets.iter().filter(|((id, _), ..)| *id == topic) {
            has_only_risen &= starts
                .insert(*index, *start)
                .is_some_and(|old| old <= *start);
        }
        for (_, index) in it.deleted.iter().filter(|(id, _)| *id == topic) {
            has_only_risen &= starts.remove(index).is_none();
        }
        if !starts.is_empty() {
            after.insert(it.group.clone(), Vec::from_iter(starts));
        }
    }
    (after, has_only_risen)
}

/// Gives the share groups their stored offsets in topics whose source is lost. Fails while a coordinator fails.
/// A group that cannot take them joins the list of what is not copied.
pub(super) async fn apply(
    handle: &Handle,
    topics: &[(&TopicImage, &Mirrored)],
) -> Result<(), SourceError> {
    let all = stored(topics.iter())
        .into_iter()
        .map(|(group, offsets)| GroupOffsets {
            group,
            offsets,
            is_share_group: true,
            is_dry_run: false,
            deleted: Vec::new(),
            state: Some(MirrorState::Closing),
        });
    let results = groups::send(handle, all.collect()).await;
    let mut unset = passed_over(&results)?.into_short_list();
    let image = handle.state().image();
    let Some(mirror) = handle.mirror(&image) else {
        return Ok(());
    };
    let mut left_out = mirror.seen.left_out.clone();
    let list = left_out.groups.get_or_insert_default();
    unset.retain(|it| !list.contains(it));
    if !unset.is_empty() {
        list.extend(unset);
        handle.submit(MirrorStep::LeftOut(left_out)).await?;
    }
    Ok(())
}

/// Returns the groups that cannot take their offsets. Fails if another try may help one.
fn passed_over(results: &groups::Results) -> Result<Omissions, SourceError> {
    let mut found = Omissions::default();
    for (group, result) in results {
        let reason = match result {
            Committed::Done | Committed::Ahead | Committed::Behind => continue,
            Committed::Runs => "it had members here, or another type",
            Committed::Refused(reason) => reason.as_str(),
            Committed::Failed(reason) => {
                return Err(SourceError::Unavailable(format!(
                    "the start offsets of the group {group} were not stored: {reason}"
                )));
            }
        };
        found.add(GROUP, group, &format!("{NOT_SET}: {reason}"));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::omissions::lines;

    #[test]
    fn each_group_without_its_starts_is_named_with_the_reason() {
        let mut results = groups::Results::from([
            ("a".to_owned(), Committed::Done),
            ("b".to_owned(), Committed::Runs),
            ("c".to_owned(), Committed::Refused("no right".to_owned())),
        ]);
        assert_eq!(
            lines(&passed_over(&results).unwrap().into_list(), &|_| true),
            [
                format!("the group b {NOT_SET}: it had members here, or another type"),
                format!("the group c {NOT_SET}: no right"),
            ]
        );
        results.insert("d".to_owned(), Committed::Failed("no disk".to_owned()));
        let error = passed_over(&results).map(drop).unwrap_err().to_string();
        assert!(error.ends_with("group d were not stored: no disk"));
    }
}

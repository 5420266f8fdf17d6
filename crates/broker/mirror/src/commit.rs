//! Stores copied offsets in the groups that this node coordinates. `dlog_groups` decides which offsets of a consumer group change.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_broker_cluster::message::mirror::{Committed, CopiedOffsets, GroupOffsets};
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_coordinators::groups::{Shard, confirmed_shard_of, show_topics};
use dlog_broker_coordinators::share::{persister, setup};
use dlog_groups::{
    CommitPartition, CommitTopic, CopyOutcome, GroupCoordinator, GroupError, OffsetCopy, Reply,
};
use dlog_metadata::{MetadataImage, TopicImage};
use futures_util::future::join_all;
use uuid::Uuid;

/// Returns the copied offsets in the topics of a mirror.
pub(super) async fn copied(state: &CoordinatorState, mirror: &str) -> CopiedOffsets {
    let (shards, image) = (state.groups.all().await, state.image());
    let topics = image
        .topics_of_mirror(mirror)
        .filter(|(_, it)| it.state.is_fetching());
    let mut ids = BTreeMap::new();
    ids.extend(topics.map(|(topic, _)| (&*topic.name, topic.id)));
    let mut all = CopiedOffsets::new();
    let mut add = |group: &Arc<str>, topic: &str, index| {
        if let Some(id) = ids.get(topic) {
            let topics = all.entry(group.to_string()).or_default();
            topics.entry(*id).or_default().push(index);
        }
    };
    for shard in shards {
        shard.read(|groups| groups.each_copied_offset(&mut add));
    }
    all
}

pub(super) async fn commit_all(
    state: &Arc<CoordinatorState>,
    groups: Vec<GroupOffsets>,
) -> Vec<Committed> {
    let results = join_all(groups.iter().map(|group| commit(state, group))).await;
    let results = results.into_iter().map(|it| it.unwrap_or_else(of_error));
    let readable = results
        .zip(&groups)
        .map(|(result, wanted)| match (result, wanted.state) {
            (Committed::Behind, None) => Committed::Done,
            (Committed::Refused(reason), None) => Committed::Failed(reason),
            (result, _) => result,
        });
    readable.collect()
}

fn of_error(error: GroupError) -> Committed {
    use GroupError as E;
    match error {
        // The last of these errors names a group of another type.
        E::UnknownMemberId | E::NonEmptyGroup | E::GroupIdNotFound => Committed::Runs,
        E::OffsetMetadataTooLarge => Committed::Refused(
            "the text of a commit is too long: raise offset.metadata.max.bytes here".to_owned(),
        ),
        E::InvalidGroupId | E::InvalidRequest | E::PolicyViolation => {
            Committed::Refused(error.to_string())
        }
        _ => Committed::Failed(error.to_string()),
    }
}

/// Returns a topic if it takes these offsets now.
fn taking<'a>(
    image: &'a MetadataImage,
    id: Uuid,
    wanted: &GroupOffsets,
) -> Option<&'a Arc<TopicImage>> {
    let now = image.mirrored(id)?.state;
    let is_due = wanted.is_dry_run || wanted.state.is_none_or(|state| state == now);
    is_due.then(|| image.topic_by_id(id))?
}

async fn commit(
    state: &Arc<CoordinatorState>,
    wanted: &GroupOffsets,
) -> Result<Committed, GroupError> {
    // After this call the metadata are current, so a deposed controller changes nothing after a cut-over.
    let shard = confirmed_shard_of(state, &wanted.group).await?;
    show_topics(state, &shard);
    if wanted.is_share_group {
        return set_starts(state, &shard, wanted).await;
    }
    // The state of the topics is read under the same lock as the commit.
    let copy = || offset_copy(&state.image(), wanted);
    if wanted.is_dry_run {
        return shard
            .read(|groups| groups.compare_copy(state.time(), &copy()))
            .map(of_outcome);
    }
    let mut outcome = Err(GroupError::CoordinatorNotAvailable);
    let asked = shard.ask_briefly(state, |groups, time, token, effects| {
        outcome = groups.copy_offsets(time, &copy(), token, effects);
    });
    match asked.await? {
        Reply::OffsetCommit(results) => {
            let mut partitions = results.iter().flat_map(|it| &it.partitions);
            partitions.try_for_each(|(_, error)| error.map_or(Ok(()), Err))?;
        }
        Reply::DeleteGroup(result) => result?,
        _ => return Err(GroupError::UnknownServerError),
    }
    outcome.map(of_outcome)
}

fn of_outcome(outcome: CopyOutcome) -> Committed {
    match outcome {
        CopyOutcome::Equal => Committed::Done,
        CopyOutcome::Ahead => Committed::Ahead,
        _ => Committed::Behind,
    }
}

fn offset_copy(image: &MetadataImage, wanted: &GroupOffsets) -> OffsetCopy {
    let by_topic = wanted
        .offsets
        .chunk_by(|(one, ..), (other, ..)| one.0 == other.0);
    let topics = by_topic.filter_map(|offsets| {
        let topic = taking(image, offsets.first()?.0.0, wanted)?;
        let partitions = offsets
            .iter()
            .map(|((_, partition), offset, text)| CommitPartition {
                partition: *partition,
                offset: *offset,
                leader_epoch: -1,
                metadata: text.clone(),
            });
        Some(CommitTopic {
            topic: topic.name.to_string(),
            topic_id: topic.id,
            partitions: partitions.collect(),
        })
    });
    let deleted = wanted.deleted.iter();
    let deleted =
        deleted.filter_map(|(id, index)| Some((taking(image, *id, wanted)?.name.clone(), *index)));
    let mut copy = OffsetCopy::default();
    (copy.topics, copy.deleted) = (topics.collect(), deleted.collect());
    (copy.group_id, copy.may_be_stale) = (wanted.group.clone(), wanted.state.is_none());
    copy
}

/// *A share group keeps each start that it has here*: it has read that partition, or was reset.
async fn set_starts(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    wanted: &GroupOffsets,
) -> Result<Committed, GroupError> {
    let (group, image): (Arc<str>, _) = (wanted.group.as_str().into(), state.image());
    let is_in_use = |groups: &GroupCoordinator| {
        let is_other_type = groups.has_group(&group) && groups.share_state_topics(&group).is_err();
        is_other_type
            || groups
                .progress(&group, 0)
                .is_some_and(|it| !it.members.is_empty())
    };
    if wanted.is_dry_run && shard.read(is_in_use) {
        return Ok(Committed::Runs);
    }
    let (mut starts, mut outcome) = (Vec::new(), CopyOutcome::Equal);
    for (part, offset, _) in &wanted.offsets {
        if taking(&image, part.0, wanted).is_none() {
            continue;
        }
        match persister::summary(state, &setup::key(&group, *part)).await {
            Ok(now) if now.start_offset < 0 => starts.push((*part, *offset)),
            Ok(now) if now.start_offset < *offset => outcome = outcome.max(CopyOutcome::Behind),
            Ok(now) if now.start_offset > *offset => outcome = CopyOutcome::Ahead,
            Ok(_) => {}
            Err(error) => return Ok(Committed::Failed(error.to_string())),
        }
    }
    if starts.is_empty() || wanted.is_dry_run {
        return Ok(of_outcome(outcome));
    }
    let failed = setup::set_starts(state, shard, &group, starts).await?;
    Ok(failed.first().map_or(of_outcome(outcome), |(_, error)| {
        Committed::Failed(error.to_string())
    }))
}

//! Copies the offsets of groups. The controller's node reads them at the source, and each coordinator raises its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_client::{CommittedOffsets, ListedGroup};
use dlog_groups::{
    CommitPartition, CommitTopic, GroupCoordinator, GroupError, OffsetCommit, Reply,
};
use dlog_metadata::MetadataImage;
use dlog_metadata::mirror::Mirror;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use uuid::Uuid;

use super::Handle;
use super::leader::Reports;
use super::source::{SourceClient, SourceError};
use super::survey::Patterns;
use crate::cluster::message::mirror::{Committed, GroupOffsets, MirrorAnswer, MirrorRequest};
use crate::coordinator::CoordinatorState;
use crate::groups::{Shard, confirmed_shard_of};
use crate::share::{persister, setup};

/// The most requests for groups that wait at the source.
const PARALLEL_GROUPS: usize = 16;

/// The most groups in one request to a coordinator.
const GROUPS_AT_ONCE: usize = 100;

/// The kind of a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass<'a> {
    /// The regular one.
    Periodic,
    /// It only compares the offsets in these topics.
    Check(&'a [Uuid]),
    /// The last one of these topics. It fails while a transaction at the source has offsets of a group.
    Final(&'a [Uuid]),
}

/// Returns the groups of the source that a mirror takes.
pub(super) async fn list(
    source: &SourceClient,
    mirror: &Mirror,
) -> Result<Vec<ListedGroup>, SourceError> {
    let patterns = Patterns::new(&mirror.plan.groups).map_err(SourceError::Unavailable)?;
    // This checks the cluster id.
    source.topics(Some(&[])).await?;
    let mut groups = Vec::new();
    for broker in source.client.cluster().await?.brokers {
        groups.extend(source.client.groups_at(broker.id).await?);
    }
    groups.retain(|it| patterns.has(&it.group));
    Ok(groups)
}

/// Whether a group of the source has offsets of another kind.
fn is_share_group(group: &ListedGroup) -> bool {
    group.kind.eq_ignore_ascii_case("share")
}

/// Copies the offsets of groups. Returns the result for each one that has offsets in mirrored topics.
pub(super) async fn copy(
    handle: &Handle,
    source: &SourceClient,
    (groups, reports): (&[ListedGroup], &Reports),
    pass: Pass<'_>,
) -> Result<BTreeMap<String, Committed>, SourceError> {
    // A share group forgets its acknowledgements when its start is set, so that happens only once.
    let groups = groups
        .iter()
        .filter(|it| pass != Pass::Periodic || !is_share_group(it));
    let groups: Vec<_> = groups.cloned().collect();
    let is_final = matches!(pass, Pass::Final(_));
    let reading = stream::iter(groups).map(|group| read(source.clone(), group, is_final));
    let found: Vec<_> = reading.buffered(PARALLEL_GROUPS).try_collect().await?;
    let (state, image) = (handle.state(), handle.state().image());
    let (mut results, mut by_node) = (BTreeMap::new(), BTreeMap::<i32, Vec<_>>::new());
    for (group, offsets) in found {
        let wanted = translate(&image, (&handle.name, reports), group, offsets, pass);
        if wanted.offsets.is_empty() {
            continue;
        }
        let place = state.groups.place(state, &wanted.group).await;
        results.insert(
            wanted.group.clone(),
            Committed::Failed("its coordinator here does not answer".to_owned()),
        );
        if let Some(node) = place.ok().and_then(|it| it.leader) {
            by_node.entry(node).or_default().push(wanted);
        }
    }
    for (node, all) in &by_node {
        for groups in all.chunks(GROUPS_AT_ONCE) {
            let Some(MirrorAnswer::Committed(each)) = handle
                .all
                .ask(*node, MirrorRequest::Commit(groups.to_vec()))
                .await
            else {
                break;
            };
            results.extend(groups.iter().map(|it| it.group.clone()).zip(each));
        }
    }
    Ok(results)
}

async fn read(
    source: SourceClient,
    group: ListedGroup,
    is_stable: bool,
) -> Result<(ListedGroup, CommittedOffsets), SourceError> {
    let (client, name) = (&source.client, &group.group);
    let offsets = match is_stable {
        _ if is_share_group(&group) => client.share_offsets(name).await?,
        true => client.stable_committed(name).await?,
        false => client.committed(name).await?,
    };
    Ok((group, offsets))
}

/// Returns the offsets that a group gets here. Each lies in its log, so no consumer resets. Stopped partitions are left out,
/// because their offsets at the source may stand for other records.
fn translate(
    image: &MetadataImage,
    (mirror, reports): (&str, &Reports),
    group: ListedGroup,
    source: CommittedOffsets,
    pass: Pass<'_>,
) -> GroupOffsets {
    let offsets = source.into_iter().filter_map(|((name, index), committed)| {
        let id = image.topic(&name)?.id;
        let mirrored = image
            .mirrored(id)
            .filter(|it| it.mirror == mirror && it.state.is_fetching())?;
        let is_wanted = match pass {
            Pass::Periodic => true,
            Pass::Check(topics) | Pass::Final(topics) => topics.contains(&id),
        };
        let progress = reports
            .partitions
            .get(&(id, index))
            .filter(|it| it.problem.is_none())?;
        let offset = committed.offset.min(progress.committed).max(progress.start);
        (is_wanted && !mirrored.stopped.contains_key(&index)).then_some((
            (id, index),
            offset,
            committed.metadata,
        ))
    });
    GroupOffsets {
        is_share_group: is_share_group(&group),
        group: group.group,
        offsets: offsets.collect(),
        is_dry_run: matches!(pass, Pass::Check(_)),
    }
}

/// Raises the offsets of groups that this node coordinates.
pub(super) async fn commit_all(
    state: &Arc<CoordinatorState>,
    groups: Vec<GroupOffsets>,
) -> Vec<Committed> {
    let results = join_all(groups.iter().map(|group| commit(state, group))).await;
    let to_committed = |result: Result<Committed, GroupError>| match result {
        Ok(committed) => committed,
        // The last of these errors names a group of another type.
        Err(
            GroupError::UnknownMemberId | GroupError::NonEmptyGroup | GroupError::GroupIdNotFound,
        ) => Committed::Runs,
        Err(error) => Committed::Failed(error.to_string()),
    };
    results.into_iter().map(to_committed).collect()
}

/// *It never lowers an offset.* Otherwise it would rewind a group that has moved here and is restarting.
async fn commit(
    state: &Arc<CoordinatorState>,
    wanted: &GroupOffsets,
) -> Result<Committed, GroupError> {
    // After this call the metadata are current, so a deposed controller changes nothing after a cut-over.
    let shard = confirmed_shard_of(state, &wanted.group).await?;
    let has_members = |groups: &GroupCoordinator| {
        let progress = groups.progress(&wanted.group, 0);
        progress.is_some_and(|it| !it.members.is_empty())
    };
    if wanted.is_dry_run && shard.read(has_members) {
        return Ok(Committed::Runs);
    }
    if wanted.is_share_group {
        return raise_starts(state, &shard, wanted).await;
    }
    let compare = |groups: &GroupCoordinator| higher_offsets(groups, &state.image(), wanted);
    let (topics, result) = shard.read(compare)?;
    if topics.is_empty() || wanted.is_dry_run {
        return Ok(result);
    }
    let asked = shard.ask_briefly(state, |groups, time, token, effects| {
        let commit = OffsetCommit {
            group_id: wanted.group.clone(),
            member_id: String::new(),
            group_instance_id: None,
            generation_id: -1,
            retention_ms: None,
            knows_member_epochs: true,
            // Again, under the same lock as the commit.
            topics: compare(groups)
                .map(|(topics, _)| topics)
                .unwrap_or_default(),
        };
        groups.commit_offsets(time, &commit, token, effects);
    });
    let Reply::OffsetCommit(results) = asked.await? else {
        return Err(GroupError::UnknownServerError);
    };
    let mut errors = results
        .iter()
        .flat_map(|it| &it.partitions)
        .filter_map(|(_, error)| *error);
    errors.next().map_or(Ok(result), Err)
}

async fn raise_starts(
    state: &Arc<CoordinatorState>,
    shard: &Arc<Shard>,
    wanted: &GroupOffsets,
) -> Result<Committed, GroupError> {
    let (group, image): (Arc<str>, _) = (wanted.group.as_str().into(), state.image());
    let (mut starts, mut result) = (Vec::new(), Committed::Done);
    for (part, offset, _) in wanted
        .offsets
        .iter()
        .filter(|((id, _), ..)| image.mirrored(*id).is_some())
    {
        match persister::summary(state, &setup::key(&group, *part)).await {
            Ok(now) if now.start_offset < *offset => starts.push((*part, *offset)),
            Ok(now) if now.start_offset > *offset => result = Committed::Ahead,
            Ok(_) => {}
            Err(error) => return Ok(Committed::Failed(error.to_string())),
        }
    }
    if starts.is_empty() || wanted.is_dry_run {
        return Ok(result);
    }
    let failed = setup::set_starts(state, shard, &group, starts).await?;
    Ok(failed
        .first()
        .map_or(result, |(_, error)| Committed::Failed(error.to_string())))
}

/// Returns the wanted offsets that are higher than those of the group, and whether the group is ahead somewhere.
fn higher_offsets(
    groups: &GroupCoordinator,
    image: &MetadataImage,
    wanted: &GroupOffsets,
) -> Result<(Vec<CommitTopic>, Committed), GroupError> {
    let own = groups.fetch_offsets(&wanted.group, None)?;
    let own: BTreeMap<_, _> = own
        .iter()
        .map(|it| ((&*it.topic, it.partition), it.offset))
        .collect();
    let (mut topics, mut result) = (Vec::<CommitTopic>::new(), Committed::Done);
    for ((id, partition), offset, metadata) in &wanted.offsets {
        let Some(topic) = image
            .topic_by_id(*id)
            .filter(|_| image.mirrored(*id).is_some())
        else {
            continue;
        };
        let now = own.get(&(&*topic.name, *partition));
        if now > Some(offset) {
            result = Committed::Ahead;
        } else if now < Some(offset) {
            let raised = CommitPartition {
                partition: *partition,
                offset: *offset,
                leader_epoch: -1,
                metadata: metadata.clone(),
            };
            match topics.last_mut().filter(|last| last.topic_id == *id) {
                Some(last) => last.partitions.push(raised),
                None => topics.push(CommitTopic {
                    topic: topic.name.to_string(),
                    topic_id: *id,
                    partitions: vec![raised],
                }),
            }
        }
    }
    Ok((topics, result))
}

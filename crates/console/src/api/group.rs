//! Shows a group with its members, offsets and lag, and deletes it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use dlog_client::{
    Client, CommittedOffset, CommittedOffsets, GroupInfo, GroupMember, StreamsTasks,
};
use dlog_security::acl::{Operation, Resource};
use dlog_view::answers::{Ahead, Position};
use dlog_view::figures::Lag;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Changer};
use super::error::{ApiError, Result};
use super::groups::GroupLag;
use super::wire::{Long, Page, Params};

/// Limit of partitions in an answer.
const MAX_ROWS: usize = 1000;

/// Limit of members in an answer.
const MAX_MEMBERS: usize = 1000;

/// Limit of partitions whose leaders are asked. The lag of further ones is unknown.
const MAX_MEASURED: usize = 10_000;

/// Limit of partitions, and of tasks in each role, in the row of a member.
const MAX_ASSIGNED: usize = 50;

/// A topic and a partition.
pub(super) type PartitionKey = (String, i32);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct DetailsQuery {
    /// The group.
    id: String,
    /// Number of partitions to skip.
    after: Option<usize>,
    /// Number of partitions, at most 1,000.
    limit: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct GroupDeletion {
    /// The group.
    id: String,
    /// Its current `version`.
    version: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct GroupDetails {
    id: String,
    /// `classic`, `consumer`, `share` or `streams`.
    kind: &'static str,
    state: String,
    /// The first 1,000.
    members: Vec<MemberRow>,
    member_count: usize,
    /// The topics that it has offsets in or is assigned to.
    topics: Vec<String>,
    /// Null while it is unknown.
    lag: Option<GroupLag>,
    /// Number of partitions with records and without a committed offset. `lag` leaves them out.
    uncommitted_partitions: usize,
    /// The partition with the most unread records is first.
    partitions: Vec<OffsetRow>,
    page: Page,
    /// Changes with each committed offset. Required to delete the group.
    version: String,
    /// The operations that the user may not do on the group.
    missing_rights: Vec<&'static str>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MemberRow {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    /// Its first 50 partitions, by topic.
    assigned: BTreeMap<String, Vec<i32>>,
    assigned_count: usize,
    /// Null unless it is a member of a streams group.
    tasks: Option<MemberTasks>,
}

/// The tasks of a member, as Kafka Streams names them. Each list has the first 50.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MemberTasks {
    active: Vec<String>,
    active_count: usize,
    standby: Vec<String>,
    standby_count: usize,
}

/// A group in one partition.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct OffsetRow {
    topic: String,
    partition: i32,
    /// The offset of the next record; null before the first commit.
    committed: Option<Long>,
    /// The first offset that can be read; null if the leader has not responded.
    start: Option<Long>,
    /// The high watermark; null if the leader has not responded.
    end: Option<Long>,
    /// Null without `committed` or `end`.
    lag: Option<GroupLag>,
    /// The client id of the member that reads it.
    client_id: Option<String>,
}

/// Reads the members of a group, and its offsets in the topics that the caller sees.
pub(super) async fn describe(
    caller: &Caller,
    id: &str,
) -> Result<(GroupInfo, BTreeMap<PartitionKey, i64>)> {
    let (info, committed) = describe_with_lags(caller, id).await?;
    Ok((info, offsets_of(&committed)))
}

pub(super) fn offsets_of(committed: &CommittedOffsets) -> BTreeMap<PartitionKey, i64> {
    let all = committed.iter();
    all.map(|(key, it)| (key.clone(), it.offset)).collect()
}

/// As [`describe`]. The offsets of a share group come with their lag, because only the coordinators know its finished records.
pub(super) async fn describe_with_lags(
    caller: &Caller,
    id: &str,
) -> Result<(GroupInfo, CommittedOffsets)> {
    let read = |client: Client| async move {
        let info = client.group(id).await?;
        let offsets = match info.kind {
            "share" => client.share_offsets(id).await?,
            _ => client.committed(id).await?,
        };
        Ok((info, offsets))
    };
    let (mut info, mut offsets) = caller.read(read).await?;
    for member in &mut info.members {
        member.assigned.retain(|topic, _| caller.sees_topic(topic));
    }
    offsets.retain(|key, _| caller.sees_topic(&key.0));
    Ok((info, offsets))
}

/// Asks the leaders for the records from these offsets on. Without an offset, the answer has no time.
pub(super) async fn ahead_of(
    caller: &Caller,
    share_group: Option<&str>,
    offsets: impl Iterator<Item = (&PartitionKey, Option<i64>)>,
) -> Vec<Option<Ahead>> {
    let (image, share_group) = (caller.node().image(), share_group.map(Arc::from));
    let positions = offsets.map(|((topic, partition), offset)| Position {
        // No leader answers for the id of a deleted topic.
        topic: image.topic(topic).map(|it| it.id).unwrap_or_default(),
        partition: *partition,
        offset: offset.unwrap_or(0),
        wants_time: offset.is_some(),
        share_group: share_group.clone(),
    });
    let positions: Vec<_> = positions.collect();
    caller.ahead(&positions).await
}

/// Number of partitions with records and without an offset, in the topics that a group has offsets in.
async fn uncommitted_in_list(caller: &Caller, id: &str) -> usize {
    let snapshot = caller.node().snapshot().await;
    let group = snapshot.groups.iter().find(|it| *it.group.id == *id);
    let topics = group.into_iter().flat_map(|it| it.lag.iter().flatten());
    let seen = topics.filter(|it| caller.sees_topic(&it.topic));
    seen.map(|it| it.lag.uncommitted_partitions).sum()
}

/// Shows a group. Requires DESCRIBE on the group.
#[cfg_attr(test, utoipa::path(get, path = "/group", params(DetailsQuery), responses((status = 200, body = GroupDetails))))]
pub(super) async fn read(
    caller: Caller,
    Params(query): Params<DetailsQuery>,
) -> Result<Json<GroupDetails>> {
    let (info, committed) = describe_with_lags(&caller, &query.id).await?;
    let offsets = offsets_of(&committed);
    let owners = owners(&info, &offsets);
    let measured = owners
        .keys()
        .take(MAX_MEASURED)
        .map(|key| (key, offsets.get(key).copied()));
    let measured: Vec<_> = measured.collect();
    let share_group = (info.kind == "share").then_some(&*query.id);
    let answers = ahead_of(&caller, share_group, measured.into_iter()).await;
    let answers = answers.into_iter().chain(std::iter::repeat(None));
    let mut rows = Vec::with_capacity(owners.len());
    for ((key, owner), ahead) in owners.iter().zip(answers) {
        let lag = committed
            .get(key)
            .map(|it| lag(it, ahead, caller.node().now_ms()));
        let committed = offsets.get(key).copied();
        rows.push((lag, offset_row(key, *owner, committed, ahead, lag)));
    }
    rows.sort_by_key(|(lag, _)| Reverse(lag.map(|lag| lag.records)));
    let mut total = rows
        .iter()
        .filter_map(|(lag, _)| *lag)
        .fold(Lag::default(), Lag::plus);
    let is_uncommitted = |row: &OffsetRow| row.committed.is_none() && row.start != row.end;
    let uncommitted = if info.members.is_empty() {
        uncommitted_in_list(&caller, &query.id).await
    } else {
        rows.iter().filter(|it| is_uncommitted(&it.1)).count()
    };
    total.uncommitted_partitions = uncommitted;
    let (rows, page) = Page::cut(rows, query.after, query.limit, MAX_ROWS);
    let partitions = rows.into_iter().map(|(_, row)| row).collect();
    let members = member_rows(&caller, &info).await?;
    let mut topics: Vec<_> = owners.keys().map(|key| &key.0).collect();
    topics.dedup();
    Ok(Json(GroupDetails {
        missing_rights: caller.missing_rights(Resource::group(&query.id)),
        id: query.id,
        version: version(&offsets),
        kind: info.kind,
        state: info.state.clone(),
        members,
        member_count: info.members.len(),
        topics: topics.into_iter().cloned().collect(),
        lag: GroupLag::known(total).filter(|_| uncommitted == 0 || !offsets.is_empty()),
        uncommitted_partitions: uncommitted,
        partitions,
        page,
    }))
}

/// Deletes a group with its offsets. Returns 409 if the group has members, or if its offsets have changed. Requires DELETE on the
/// group.
#[cfg_attr(test, utoipa::path(delete, path = "/group", params(GroupDeletion), responses((status = 204))))]
pub(super) async fn delete(
    caller: Changer,
    Params(deletion): Params<GroupDeletion>,
) -> Result<StatusCode> {
    let id = deletion.id.as_str();
    caller.require(Operation::Delete, Resource::group(id))?;
    let _turn = caller.turn().await?;
    let (info, offsets) = describe(&caller, id).await?;
    if !info.members.is_empty() {
        return Err(ApiError::has_members(info.members.len()));
    }
    if version(&offsets) != deletion.version {
        return Err(ApiError::changed("the offsets of the group have changed"));
    }
    caller
        .change(|client: Client| async move { client.delete_group(id).await })
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A checksum of the offsets. It is the same on all nodes of one release.
fn version(offsets: &BTreeMap<PartitionKey, i64>) -> String {
    format!(
        "{:x}",
        BuildHasherDefault::<DefaultHasher>::default().hash_one(offsets)
    )
}

/// All partitions with an offset or a member.
fn owners<'a>(
    info: &'a GroupInfo,
    offsets: &BTreeMap<PartitionKey, i64>,
) -> BTreeMap<PartitionKey, Option<&'a GroupMember>> {
    let mut owners: BTreeMap<_, _> = offsets.keys().map(|key| (key.clone(), None)).collect();
    for member in &info.members {
        for (topic, partitions) in &member.assigned {
            owners.extend(
                partitions
                    .iter()
                    .map(|at| ((topic.clone(), *at), Some(member))),
            );
        }
    }
    owners
}

fn lag(committed: &CommittedOffset, ahead: Option<Ahead>, now_ms: i64) -> Lag {
    let Some(ahead) = ahead else {
        return Lag {
            unknown_partitions: 1,
            ..Lag::default()
        };
    };
    let records = committed.lag.unwrap_or(ahead.unread(committed.offset, 0));
    let not_due = ahead.due.map_or(0, |due| due.not_due.min(records));
    let since_ms = ahead.due_since_ms().filter(|_| records > not_due);
    Lag {
        records,
        not_due,
        age_ms: since_ms.map(|ms| now_ms.saturating_sub(ms).max(0)),
        known_partitions: 1,
        ..Lag::default()
    }
}

fn offset_row(
    (topic, partition): &PartitionKey,
    owner: Option<&GroupMember>,
    committed: Option<i64>,
    ahead: Option<Ahead>,
    lag: Option<Lag>,
) -> OffsetRow {
    OffsetRow {
        topic: topic.clone(),
        partition: *partition,
        committed: committed.map(Long),
        start: ahead.map(|it| Long(it.start)),
        end: ahead.map(|it| Long(it.high_watermark.unwrap_or(it.end))),
        lag: lag.and_then(GroupLag::known),
        client_id: owner.map(|member| member.client_id.clone()),
    }
}

async fn member_rows(caller: &Caller, info: &GroupInfo) -> Result<Vec<MemberRow>> {
    let read_tasks = |client: Client| async move { client.streams_tasks(&info.group).await };
    let tasks = match info.kind {
        "streams" => caller.read(read_tasks).await?,
        _ => BTreeMap::new(),
    };
    let members = info.members.iter().take(MAX_MEMBERS);
    let rows = members.map(|it| member_row(it, tasks.get(&it.member_id)));
    Ok(rows.collect())
}

fn member_row(member: &GroupMember, tasks: Option<&StreamsTasks>) -> MemberRow {
    let first = |names: &[String]| names.iter().take(MAX_ASSIGNED).cloned().collect();
    let all = member.assigned.iter();
    let all = all.flat_map(|(topic, partitions)| partitions.iter().map(move |at| (topic, *at)));
    let mut assigned: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in all.clone().take(MAX_ASSIGNED) {
        assigned.entry(topic.clone()).or_default().push(partition);
    }
    MemberRow {
        id: member.member_id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        host: member.host.clone(),
        assigned,
        assigned_count: all.count(),
        tasks: tasks.map(|it| MemberTasks {
            active: first(&it.active),
            active_count: it.active.len(),
            standby: first(&it.standby),
            standby_count: it.standby.len(),
        }),
    }
}

//! Resets the offsets of a group, in two steps. The plan changes nothing. Its execution names the offsets that it expects.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use dlog_client::{Client, ClientError, Partitions, Position};
use dlog_security::acl::{Operation, Resource};
use dlog_view::answers::Ahead;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Changer};
use super::error::{ApiError, Result};
use super::group::{PartitionKey, ahead_of, describe, describe_with_lags, offsets_of};
use super::wire::{Body, Long, Params, check_count};

/// Limit of partitions in a reset.
const MAX_PARTITIONS: usize = 10_000;

/// The new offset by partition; `None` deletes the committed offset.
type Wanted = BTreeMap<PartitionKey, Option<i64>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct GroupId {
    /// The group.
    pub(super) id: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ResetRequest {
    to: Target,
    /// Resets all partitions of this topic. Defaults to all partitions in which the group has offsets.
    topic: Option<String>,
    /// Only these partitions.
    partitions: Option<Vec<i32>>,
}

/// The new position. An offset outside the log becomes its start or its end.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum Target {
    Earliest,
    Latest,
    /// The first record of this time or later, Unix ms.
    TimeMs(Long),
    Offset(Long),
    /// This many records forward, or back if it is negative.
    Shift(Long),
    /// One offset for each named partition. This undoes a reset.
    Offsets(Vec<NewOffset>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NewOffset {
    topic: String,
    partition: i32,
    /// Null deletes the committed offset.
    offset: Option<Long>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ResetPlan {
    /// The reset is refused while the group has members.
    members: usize,
    /// The body of the request that executes the plan has these as `moves`.
    moves: Vec<Move>,
    /// Records that the group will not read. Without a committed offset, all records before the new offset count.
    skipped: Long,
    /// Records that the group will read again.
    repeated: Long,
    /// Records after the start offsets that a share group has finished. Any reset discards this state, so they are delivered again
    /// unless they lie before the new offset.
    finished: Long,
    /// Partitions that the reset leaves unchanged although their topic was selected, because they have no committed offset, or
    /// because a share group cannot delete one.
    omitted: usize,
    /// Partitions whose wanted offset was outside the log.
    adjusted: usize,
}

/// The change of one committed offset.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Move {
    topic: String,
    /// The topic id. By default, any topic with that name matches.
    topic_id: Option<String>,
    partition: i32,
    /// The committed offset; null without one.
    from: Option<Long>,
    /// The new offset; null deletes the committed one.
    to: Option<Long>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ResetExecution {
    moves: Vec<Move>,
}

/// Plans a reset of at most 10,000 offsets. This changes nothing.
#[cfg_attr(test, utoipa::path(post, path = "/group/offsets/plan", params(GroupId), request_body = ResetRequest,
    responses((status = 200, body = ResetPlan))))]
pub(super) async fn plan(
    caller: Caller,
    Params(group): Params<GroupId>,
    Body(request): Body<ResetRequest>,
) -> Result<Json<ResetPlan>> {
    let (info, with_lags) = describe_with_lags(&caller, &group.id).await?;
    let committed = offsets_of(&with_lags);
    let keys = chosen(&caller, &request, &committed)?;
    let selected = selected_count(&caller, &request, &keys)?;
    let mut wanted = wanted(&caller, &request.to, keys, &committed).await?;
    if info.kind == "share" {
        // A share group cannot lose the start offset of a single partition.
        wanted.retain(|_, offset| offset.is_some());
    }
    let keys: Vec<_> = wanted.keys().map(|key| (key, None)).collect();
    let ends = ahead_of(&caller, None, keys.into_iter()).await;
    let mut plan = ResetPlan {
        members: info.members.len(),
        moves: Vec::new(),
        skipped: Long(0),
        repeated: Long(0),
        finished: Long(0),
        omitted: selected.saturating_sub(wanted.len()),
        adjusted: 0,
    };
    for ((key, offset), ends) in wanted.into_iter().zip(ends) {
        let silent = || {
            ApiError::unavailable(format!(
                "the leader of {}-{} does not respond",
                key.0, key.1
            ))
        };
        let (from, ends) = (committed.get(&key).copied(), ends.ok_or_else(silent)?);
        let unfinished = with_lags
            .get(&key)
            .and_then(|it| it.lag)
            .filter(|_| info.kind == "share");
        let topic_id = caller.topic(&key.0)?.id.to_string();
        let planned = Move {
            topic: key.0,
            topic_id: Some(topic_id),
            partition: key.1,
            from: from.map(Long),
            to: offset.map(Long),
        };
        plan.add(planned, ends, unfinished);
    }
    if matches!(request.to, Target::Earliest | Target::Latest) {
        plan.adjusted = 0;
    }
    Ok(Json(plan))
}

impl ResetPlan {
    /// Adds a move, with its new offset limited to the log. `unfinished` is the lag of a share group.
    fn add(&mut self, planned: Move, ends: Ahead, unfinished: Option<i64>) {
        let (from, wanted) = (planned.from.map(|it| it.0), planned.to.map(|it| it.0));
        let inside = |offset: i64| offset.min(ends.end).max(ends.start);
        let to = wanted.map(inside);
        self.adjusted += usize::from(to != wanted);
        if let Some(to) = to {
            let from = from.map_or(ends.start, inside);
            let unread = ends.unread(from, 0);
            let finished = unfinished.map_or(0, |lag| unread - lag.clamp(0, unread));
            let skipped = (to - from).clamp(0, unfinished.unwrap_or(i64::MAX).max(0));
            let repeated = (from - to).max(0) + finished.min(ends.end - to).max(0);
            self.skipped.0 = self.skipped.0.saturating_add(skipped);
            self.repeated.0 = self.repeated.0.saturating_add(repeated);
            self.finished.0 = self.finished.0.saturating_add(finished);
        }
        self.moves.push(Move {
            to: to.map(Long),
            ..planned
        });
    }
}

/// The partitions of a request. All exist, and the caller sees them.
fn chosen(
    caller: &Caller,
    request: &ResetRequest,
    committed: &BTreeMap<PartitionKey, i64>,
) -> Result<Vec<PartitionKey>> {
    let mut keys: Vec<PartitionKey> = match (&request.to, &request.topic) {
        (Target::Offsets(named), _) => named
            .iter()
            .map(|it| (it.topic.clone(), it.partition))
            .collect(),
        (_, Some(topic)) => {
            let indexes = (0..).take(caller.topic(topic)?.partitions.len());
            indexes.map(|index| (topic.clone(), index)).collect()
        }
        (_, None) => committed.keys().cloned().collect(),
    };
    if let Some(only) = &request.partitions {
        let only: std::collections::HashSet<_> = only.iter().collect();
        keys.retain(|key| only.contains(&key.1));
    }
    check_count("partitions", keys.len(), MAX_PARTITIONS)?;
    for (topic, partition) in &keys {
        if caller.topic(topic)?.partition(*partition).is_none() {
            return Err(ApiError::invalid(format!(
                "{topic} has no partition {partition}"
            )));
        }
    }
    Ok(keys)
}

/// Number of partitions that a request selects in the topics of `keys`, whether or not the group has offsets in them.
fn selected_count(caller: &Caller, request: &ResetRequest, keys: &[PartitionKey]) -> Result<usize> {
    if matches!(request.to, Target::Offsets(_)) {
        return Ok(BTreeSet::from_iter(keys).len());
    }
    let only = request.partitions.as_ref().map(BTreeSet::from_iter);
    let mut count = 0;
    for topic in BTreeSet::from_iter(keys.iter().map(|key| &key.0)) {
        let indexes = (0..).take(caller.topic(topic)?.partitions.len());
        count += indexes
            .filter(|index| only.as_ref().is_none_or(|only| only.contains(index)))
            .count();
    }
    Ok(count)
}

/// The wanted offsets, before they are limited to the logs.
async fn wanted(
    caller: &Caller,
    target: &Target,
    keys: Vec<PartitionKey>,
    committed: &BTreeMap<PartitionKey, i64>,
) -> Result<Wanted> {
    let all = |offset| keys.iter().map(|key| (key.clone(), Some(offset))).collect();
    Ok(match target {
        Target::Earliest => all(0),
        Target::Latest => all(i64::MAX),
        Target::Offset(offset) => all(offset.0),
        // A partition without an offset has nothing to shift.
        Target::Shift(by) => {
            let shifted = |key: PartitionKey| {
                committed
                    .get(&key)
                    .map(|it| (key, Some(it.saturating_add(by.0))))
            };
            keys.into_iter().filter_map(shifted).collect()
        }
        Target::Offsets(named) => {
            let named = named
                .iter()
                .map(|it| ((it.topic.clone(), it.partition), it.offset.map(|it| it.0)));
            let mut named: Wanted = named.collect();
            keys.into_iter()
                .filter_map(|key| named.remove_entry(&key))
                .collect()
        }
        Target::TimeMs(time) => at_time(caller, by_topic(keys), time.0).await?,
    })
}

async fn at_time(caller: &Caller, topics: Partitions, time_ms: i64) -> Result<Wanted> {
    let look_up = |client: Client| async move {
        let mut wanted = Wanted::new();
        for (topic, partitions) in topics {
            client.refresh(&topic, false).await?;
            let found = client.offsets(&topic, &partitions, Position::Timestamp(time_ms), false);
            let found = found.await?.into_iter();
            wanted.extend(found.map(|(at, offset)| ((topic.clone(), at), Some(offset))));
        }
        Ok(wanted)
    };
    caller.read(look_up).await
}

fn by_topic(keys: impl IntoIterator<Item = PartitionKey>) -> Partitions {
    let mut topics = Partitions::new();
    for (topic, partition) in keys {
        topics.entry(topic).or_default().push(partition);
    }
    topics
}

/// Executes an offset reset plan. Returns 409 if the group has members, a topic id has changed, or an offset no longer equals
/// `from`. Requires READ on the group and its topics, and DELETE on the group to delete an offset.
#[cfg_attr(test, utoipa::path(post, path = "/group/offsets", params(GroupId), request_body = ResetExecution,
    responses((status = 204))))]
pub(super) async fn execute(
    caller: Changer,
    Params(group): Params<GroupId>,
    Body(execution): Body<ResetExecution>,
) -> Result<StatusCode> {
    let (id, moves) = (group.id.as_str(), execution.moves);
    check_count("partitions", moves.len(), MAX_PARTITIONS)?;
    let _turn = caller.turn().await?;
    let (info, committed) = describe(&caller, id).await?;
    let (mut set, mut deleted) = (BTreeMap::new(), Vec::new());
    for one in moves {
        check_move(&caller, id, &one, &committed)?;
        match one.to {
            Some(to) => drop(set.insert((one.topic, one.partition), to.0)),
            None if one.from.is_some() => deleted.push((one.topic, one.partition)),
            None => {}
        }
    }
    // Members would overwrite the offsets. Those of topics that they do not read can be deleted.
    let is_read = |key: &PartitionKey| {
        info.members
            .iter()
            .any(|it| it.assigned.contains_key(&key.0))
    };
    if !info.members.is_empty() && (!set.is_empty() || deleted.iter().any(is_read)) {
        return Err(ApiError::has_members(info.members.len()));
    }
    let change = |client: Client| async move {
        match info.kind {
            _ if set.is_empty() => {}
            "share" => client.set_share_offsets(id, &set).await?,
            _ => client.set_offsets(id, &set).await?,
        }
        if !deleted.is_empty() {
            let deleting = client.delete_offsets(id, &by_topic(deleted)).await;
            deleting.map_err(|error| match set.is_empty() {
                true => error,
                false => ClientError::Uncertain {
                    what:
                        "the new offsets were committed, but the offsets to delete were not deleted"
                            .to_owned(),
                    source: Box::new(error),
                },
            })?;
        }
        Ok(())
    };
    caller.change(change).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Brokers check each partition on its own. These checks come first, so that a reset is not refused half way.
fn check_move(
    caller: &Caller,
    group: &str,
    one: &Move,
    committed: &BTreeMap<PartitionKey, i64>,
) -> Result<()> {
    let (topic, partition) = (&one.topic, one.partition);
    caller.require(Operation::Read, Resource::group(group))?;
    caller.require(Operation::Read, Resource::topic(topic))?;
    if one.to.is_none() && one.from.is_some() {
        caller.require(Operation::Delete, Resource::group(group))?;
    }
    let now = caller.topic(topic)?;
    if one
        .topic_id
        .as_ref()
        .is_some_and(|id| *id != now.id.to_string())
    {
        return Err(ApiError::changed(format!(
            "the topic {topic} was deleted and created again"
        )));
    }
    if now.partition(partition).is_none() || one.to.is_some_and(|to| to.0 < 0) {
        return Err(ApiError::invalid(format!(
            "{topic} has no partition {partition}, or the offset is negative"
        )));
    }
    match committed
        .get(&(topic.clone(), partition))
        .copied()
        .map(Long)
        == one.from
    {
        true => Ok(()),
        false => Err(ApiError::changed(format!(
            "the offset of {topic}-{partition} has changed since the plan"
        ))),
    }
}

//! The state of mirrors, their pause, and the checks before a cut-over.

use axum::Json;
use axum::http::StatusCode;
use dlog_security::acl::{Operation, Resource};
use dlog_view::mirrors::{MirrorStatus, TopicStatus};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Changer};
use super::error::Result;
use super::wire::{Body, Long, check_name};

/// Limit of topics of a mirror in an answer.
const MAX_TOPICS: usize = 200;

/// Limit of partitions of an obstacle, and of the obstacles of a topic.
const MAX_LISTED: usize = 10;

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct MirrorList {
    mirrors: Vec<MirrorRow>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MirrorRow {
    name: String,
    /// The name or the address of its source.
    source: String,
    is_paused: bool,
    /// The reason why its last cut-over has failed.
    failure: Option<String>,
    /// Failed requests to the source, and topics that the mirror cannot take.
    problems: Vec<String>,
    /// Number of groups whose offsets it copies.
    groups: usize,
    offsets_age_ms: Option<Long>,
    /// The first 200: those that need attention, then those with the highest lag.
    topics: Vec<MirroredTopic>,
    topic_count: usize,
    /// Number of topics that were cut over.
    done_count: usize,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MirroredTopic {
    name: String,
    /// `copying`, `stopped`, `draining`, `closing` or `done`.
    state: &'static str,
    partitions: usize,
    lag_records: Option<Long>,
    /// The time since the copy was last known to be complete.
    lag_ms: Option<Long>,
    /// Offsets appended at the source since the cut-over.
    late_records: Long,
    /// The first ten.
    obstacles: Vec<MirrorObstacle>,
    obstacle_count: usize,
}

/// Partitions that do not advance for the same reason.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MirrorObstacle {
    /// If false, the partitions are retried automatically.
    is_stopped: bool,
    reason: String,
    /// The first ten.
    partitions: Vec<i32>,
    partition_count: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct MirrorPause {
    name: String,
    /// `false` also lets stopped partitions try again.
    is_paused: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct MirrorName {
    name: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct CutoverPlan {
    topic_count: usize,
    /// The reasons why the cut-over cannot begin.
    refusals: Vec<String>,
    notes: Vec<String>,
    /// Number of users, ACLs and quotas of the source that this cluster lacks.
    missing_access: usize,
}

/// Lists the mirrors, with the topics that the user may describe. Requires DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/mirrors", responses((status = 200, body = MirrorList))))]
pub(super) async fn list(caller: Caller) -> Result<Json<MirrorList>> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    let all = caller.read(|client| caller.node().mirrors(client)).await?;
    Ok(Json(MirrorList {
        mirrors: all.into_iter().map(row).collect(),
    }))
}

fn row(mut mirror: MirrorStatus) -> MirrorRow {
    mirror.topics.sort_by_key(|it| {
        let needs_operator = !it.stopped.is_empty() || it.late_records > 0;
        std::cmp::Reverse((needs_operator, !it.waiting.is_empty(), it.lag_records))
    });
    MirrorRow {
        topics: mirror.topics.iter().take(MAX_TOPICS).map(topic).collect(),
        topic_count: mirror.topics.len(),
        done_count: mirror.topics.iter().filter(|it| it.state.is_done()).count(),
        name: mirror.name,
        source: mirror.source,
        is_paused: mirror.is_paused,
        failure: mirror.failure,
        problems: mirror.problems,
        groups: mirror.groups,
        offsets_age_ms: mirror.offsets_age_ms.map(Long),
    }
}

fn topic(topic: &TopicStatus) -> MirroredTopic {
    let obstacles = topic
        .obstacles()
        .take(MAX_LISTED)
        .map(|(is_stopped, reason, partitions)| MirrorObstacle {
            is_stopped,
            reason: reason.to_owned(),
            partition_count: partitions.len(),
            partitions: partitions.into_iter().take(MAX_LISTED).collect(),
        });
    MirroredTopic {
        name: topic.name.clone(),
        state: topic.state_name(),
        partitions: topic.partitions,
        lag_records: topic.lag_records.map(Long),
        lag_ms: topic.lag_ms.map(Long),
        late_records: Long(topic.late_records),
        obstacles: obstacles.collect(),
        obstacle_count: topic.obstacles().count(),
    }
}

/// Pauses or resumes a mirror. Requires ALTER on the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/mirror/pause", request_body = MirrorPause, responses((status = 204))))]
pub(super) async fn pause(caller: Changer, Body(wanted): Body<MirrorPause>) -> Result<StatusCode> {
    caller.require(Operation::Alter, Resource::CLUSTER)?;
    check_name("the mirror", &wanted.name)?;
    caller
        .change(|client| {
            caller
                .node()
                .set_mirror_paused(client, wanted.name, wanted.is_paused)
        })
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Runs the checks before the cut-over of all topics. This changes nothing, and sends requests to the source. Requires ALTER on
/// the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/mirror/cutover/plan", request_body = MirrorName, responses((status = 200, body = CutoverPlan))))]
pub(super) async fn plan_cutover(
    caller: Changer,
    Body(mirror): Body<MirrorName>,
) -> Result<Json<CutoverPlan>> {
    caller.require(Operation::Alter, Resource::CLUSTER)?;
    check_name("the mirror", &mirror.name)?;
    let check = caller
        .change(|client| caller.node().check_cutover(client, mirror.name))
        .await?;
    Ok(Json(CutoverPlan {
        topic_count: check.topics.len(),
        missing_access: check.missing.count(),
        refusals: check.refusals,
        notes: check.notes,
    }))
}

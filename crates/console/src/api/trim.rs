//! Deletes the oldest records of a topic, in two steps. The plan changes nothing. Its execution names the offsets that it expects.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::StatusCode;
use dlog_client::{Client, ClientError, Position};
use dlog_metadata::TopicImage;
use dlog_security::acl::{Operation, Resource};
use dlog_view::answers::Ahead;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Changer, ends_of};
use super::error::{ApiError, Result};
use super::wire::{Body, InPath, Long, check_count};

/// Limit of partitions in a deletion.
const MAX_PARTITIONS: usize = 10_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct TrimRequest {
    before: Before,
    /// Defaults to all partitions.
    partitions: Option<BTreeSet<i32>>,
}

/// The first record that stays. An offset outside the log becomes its start or its end.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
enum Before {
    End,
    /// The first record of this time or later, Unix ms.
    TimeMs(Long),
    Offset(Long),
    /// The first record that this value of `retention.ms` keeps. It may have a unit.
    RetentionMs(String),
    /// An estimate of the first record that this value of `retention.bytes` keeps. It may have a unit.
    RetentionBytes(String),
}

/// A plan, which is also the body of its execution.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct TrimPlan {
    /// The id of the topic.
    id: String,
    /// The partitions that lose records.
    cuts: Vec<Cut>,
    /// Number of those that lose all their records. The execution ignores it.
    #[serde(default)]
    emptied: usize,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Cut {
    partition: i32,
    /// The current start of the log.
    from: Long,
    /// Its new start.
    to: Long,
}

/// Plans the deletion of the oldest records in at most 10,000 partitions. This changes nothing.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/trim/plan", params(("topic" = String, Path)), request_body = TrimRequest, responses((status = 200, body = TrimPlan))))]
pub(super) async fn plan(
    caller: Caller,
    InPath(name): InPath<String>,
    Body(request): Body<TrimRequest>,
) -> Result<Json<TrimPlan>> {
    let topic = caller.topic(&name)?;
    if caller.node().has_policy(&topic, "compact") && !caller.node().has_policy(&topic, "delete") {
        return Err(ApiError::invalid(
            "the cleanup.policy of this topic is compact, so records can be deleted only by key",
        ));
    }
    let partitions: Vec<_> = request.partitions.map_or_else(
        || (0..).take(topic.partitions.len()).collect(),
        Vec::from_iter,
    );
    let ends = ends(&caller, &topic, &partitions).await?;
    let (name, partitions) = (&name, &partitions);
    let each = |offset: &dyn Fn(&Ahead) -> i64| {
        partitions
            .iter()
            .copied()
            .zip(ends.iter().map(offset))
            .collect()
    };
    let wanted = match request.before {
        Before::End => each(&|_| i64::MAX),
        Before::Offset(offset) => each(&|_| offset.0),
        Before::TimeMs(time) => offsets_at(&caller, name, partitions, time.0).await?,
        Before::RetentionMs(value) => match limit(&caller, "retention.ms", &value)? {
            Some(ms) => {
                let time_ms = caller.node().now_ms().saturating_sub_unsigned(ms);
                offsets_at(&caller, name, partitions, time_ms).await?
            }
            None => BTreeMap::new(),
        },
        Before::RetentionBytes(value) => {
            let bytes = limit(&caller, "retention.bytes", &value)?;
            each(&|ends| first_within(ends, bytes.unwrap_or(u64::MAX)))
        }
    };
    let mut emptied = 0;
    let cuts = partitions.iter().zip(ends).filter_map(|(partition, ends)| {
        let to = ends.end.min(*wanted.get(partition)?);
        emptied += usize::from(to > ends.start && to == ends.end);
        (to > ends.start).then_some(Cut {
            partition: *partition,
            from: Long(ends.start),
            to: Long(to),
        })
    });
    Ok(Json(TrimPlan {
        id: topic.id.to_string(),
        cuts: cuts.collect(),
        emptied,
    }))
}

/// The first offsets with this time or a later one, in Unix ms.
async fn offsets_at(
    caller: &Caller,
    name: &str,
    partitions: &[i32],
    time_ms: i64,
) -> Result<BTreeMap<i32, i64>> {
    // Kafka's protocol has other meanings for negative times.
    let position = Position::Timestamp(time_ms.max(0));
    let look_up = |client: Client| async move {
        client.refresh(name, false).await?;
        client.offsets(name, partitions, position, false).await
    };
    caller.read(look_up).await
}

/// The limit that a value of a retention setting means; `None` for no limit.
fn limit(caller: &Caller, name: &str, value: &str) -> Result<Option<u64>> {
    let plain = caller
        .node()
        .plain_setting(name, value.trim())
        .map_err(ApiError::invalid)?;
    let number: i64 = plain
        .parse()
        .map_err(|_| ApiError::invalid(format!("{name} needs a number")))?;
    Ok(u64::try_from(number).ok())
}

/// The first offset of the newest records with this size, if all records of the log have the same size.
fn first_within(ends: &Ahead, limit_bytes: u64) -> i64 {
    let (bytes, offsets) = (ends.bytes.unwrap_or(0), ends.end.abs_diff(ends.start));
    let excess = u128::from(bytes.saturating_sub(limit_bytes)) * u128::from(offsets)
        / u128::from(bytes.max(1));
    // The quotient is at most the number of offsets.
    ends.start.saturating_add(excess as i64)
}

async fn ends(caller: &Caller, topic: &TopicImage, partitions: &[i32]) -> Result<Vec<Ahead>> {
    check_count("partitions", partitions.len(), MAX_PARTITIONS)?;
    if let Some(at) = partitions.iter().find(|at| topic.partition(**at).is_none()) {
        return Err(ApiError::invalid(format!(
            "the topic {} has no partition {at}",
            topic.name
        )));
    }
    let positions: Vec<_> = partitions.iter().map(|at| ends_of(topic, *at)).collect();
    let answers = partitions.iter().zip(caller.ahead(&positions).await);
    let silent = |at| {
        ApiError::unavailable(format!(
            "the leader of {}-{at} does not respond",
            topic.name
        ))
    };
    answers
        .map(|(at, ends)| ends.ok_or_else(|| silent(at)))
        .collect()
}

/// Deletes the records of a plan. Returns 409 if a log start offset no longer equals `from`. Requires DELETE on the topic.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/trim", params(("topic" = String, Path)), request_body = TrimPlan, responses((status = 204))))]
pub(super) async fn execute(
    caller: Changer,
    InPath(name): InPath<String>,
    Body(plan): Body<TrimPlan>,
) -> Result<StatusCode> {
    caller.require(Operation::Delete, Resource::topic(&name))?;
    let _turn = caller.turn().await?;
    let topic = caller.topic(&name)?;
    if topic.id.to_string() != plan.id {
        return Err(ApiError::changed(format!(
            "the topic {name} was deleted and created again"
        )));
    }
    let partitions: Vec<_> = plan.cuts.iter().map(|it| it.partition).collect();
    for (cut, ends) in plan
        .cuts
        .iter()
        .zip(ends(&caller, &topic, &partitions).await?)
    {
        if cut.from.0 != ends.start {
            return Err(ApiError::changed(format!(
                "the partition {name}-{} starts at offset {} now",
                cut.partition, ends.start
            )));
        }
        if !(ends.start..=ends.end).contains(&cut.to.0) {
            return Err(ApiError::invalid(format!(
                "the partition {name}-{} has no offset {}",
                cut.partition, cut.to.0
            )));
        }
    }
    let before: BTreeMap<_, _> = plan.cuts.iter().map(|it| (it.partition, it.to.0)).collect();
    let delete = |client: Client| async move {
        client.refresh(&name, false).await?;
        client
            .delete_records(&name, &before)
            .await
            .map_err(may_be_partial)
    };
    caller.change(delete).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Each leader deletes on its own. Only a refusal that holds for the whole topic has changed nothing.
fn may_be_partial(error: ClientError) -> ClientError {
    use ResponseError::{InvalidTopicException, PolicyViolation, TopicAuthorizationFailed};
    match error.response_error() {
        Some(InvalidTopicException | PolicyViolation | TopicAuthorizationFailed) => error,
        _ => ClientError::Uncertain {
            what: "some records may have been deleted".to_owned(),
            source: Box::new(error),
        },
    }
}

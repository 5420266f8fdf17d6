//! Sends dead letters back to their source topics.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use dlog_client::{Client, Position, Quota};
use dlog_redrive::{Error, Filter, Options, Placement, Redrive, Report};
use dlog_security::acl::{Operation, Resource};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::produce::KeyHash;
use super::unpacking;
use crate::api::caller::{Caller, Changer};
use crate::api::error::{ApiError, Result};
use crate::api::wire::{Body, InPath, Long, Params, check_count};

/// Limit of dead letters in a request.
const MAX_LETTERS: usize = 2000;

/// Time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Limits of the count of a backlog. An open page repeats it.
const MAX_COUNTED_OFFSETS: i64 = 50_000;
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(in crate::api) struct BacklogQuery {
    /// The share group that wrote the dead letters.
    group: String,
}

/// The dead letters of one share group.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct RedriveBacklog {
    /// Those that no redrive has sent back.
    unsent: usize,
    already_sent: usize,
    /// Whether the whole topic was read. Otherwise both numbers are lower bounds.
    is_complete: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct RedriveRequest {
    /// At most 2,000 dead letters.
    dead_letters: Vec<DeadLetterPosition>,
    /// Chooses each record's partition by its key. By default, a record returns to its original partition.
    partitioner: Option<KeyHash>,
    /// Uses the partition number of the dead letter instead.
    #[serde(default)]
    keeps_partition: bool,
    /// Neither reads nor writes the history topic, so dead letters that were already sent are sent again.
    #[serde(default)]
    ignores_history: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct DeadLetterPosition {
    partition: i32,
    offset: Long,
}

/// Counts of dead letters. In a plan, `sent` lists those that would be sent.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(in crate::api) struct RedriveReport {
    sent: Vec<RedriveTarget>,
    /// The part of `sent` that was read from the source topic, because the dead letter contains no copy.
    read_from_source: usize,
    /// The part of `sent` that lost an invalid delay header.
    delay_removed: usize,
    /// Skipped, because they were sent before.
    already_sent: usize,
    /// Skipped, because no header specifies a source topic.
    without_source: usize,
    /// Those that cannot be sent.
    failed: usize,
    /// The first 20 reasons for `failed`.
    failures: Vec<RedriveFailure>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RedriveTarget {
    topic: String,
    count: usize,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RedriveFailure {
    reason: String,
    count: usize,
}

/// Reports what a redrive would send. Requires READ on the topic and on its history topic, `{topic}.redrive-history`.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/redrive/plan", params(("topic" = String, Path)),
    request_body = RedriveRequest, responses((status = 200, body = RedriveReport))))]
pub(in crate::api) async fn plan(
    caller: Caller,
    InPath(topic): InPath<String>,
    Body(request): Body<RedriveRequest>,
) -> Result<Json<RedriveReport>> {
    let (report, result) = run(&caller, topic, request, true).await?;
    result.map(|()| Json(report.into()))
}

/// Sends dead letters back to their source topics, and skips those that were sent before, so the request is safe to repeat.
/// Also requires WRITE on the source topics and the history topic, and CREATE on a missing history topic.
#[cfg_attr(test, utoipa::path(post, path = "/topics/{topic}/redrive", params(("topic" = String, Path)),
    request_body = RedriveRequest, responses((status = 200, body = RedriveReport))))]
pub(in crate::api) async fn execute(
    caller: Changer,
    InPath(topic): InPath<String>,
    Body(request): Body<RedriveRequest>,
) -> Result<Json<RedriveReport>> {
    caller.check_quota(Quota::Produce)?;
    let sending = async move {
        let (report, result) = run(&caller, topic, request, false).await?;
        for (target, count) in &report.sent {
            caller.log_records(target, *count, &Ok(()));
        }
        if let Some((target, count)) = &report.unconfirmed {
            let unknown = Err::<(), _>(ApiError::uncertain("the batch was interrupted"));
            caller.log_records(target, *count, &unknown);
        }
        result.map(|()| Json(report.into()))
    };
    // The redrive continues if the client disconnects, so the audit log needs a task that does too.
    tokio::spawn(sending).await.map_err(ApiError::uncertain)?
}

/// Counts the dead letters of a share group, in at most 50,000 records and 2 s. Requires READ on the topic and on its history topic.
#[cfg_attr(test, utoipa::path(get, path = "/topics/{topic}/redrive/backlog", params(("topic" = String, Path), BacklogQuery),
    responses((status = 200, body = RedriveBacklog))))]
pub(in crate::api) async fn backlog(
    caller: Caller,
    InPath(topic): InPath<String>,
    Params(query): Params<BacklogQuery>,
) -> Result<Json<RedriveBacklog>> {
    caller.require(Operation::Read, Resource::topic(&topic))?;
    let image = caller.topic(&topic)?;
    let partitions = Vec::from_iter((0..).take(image.partitions.len()));
    caller.check_quota(Quota::Fetch)?;
    let limits = &caller.api.reading;
    let place = limits.enter(&limits.queries).await?;
    let lease = caller.client().await?;
    let (client, runtime) = (lease.clone(), Handle::current());
    let counting = move || runtime.block_on(count(client, &topic, &partitions, query.group));
    let backlog = unpacking(&place, counting).await?;
    let backlog = backlog.map_err(|error| api_error(&error, true))?;
    if backlog.is_complete {
        lease.done();
    }
    Ok(Json(backlog))
}

/// Counts with a dry run, so that the result agrees with `dlog topic redrive --group`.
async fn count(
    client: Client,
    topic: &str,
    partitions: &[i32],
    group: String,
) -> Result<RedriveBacklog, Error> {
    let options = Options {
        filter: Filter {
            group: Some(group),
            ..Filter::default()
        },
        is_dry_run: true,
        ..Options::default()
    };
    let mut opened = None;
    let reading = async {
        let redrive = opened.insert(Redrive::open(client.clone(), topic, options).await?);
        client.refresh(topic, false).await?;
        let starts = client
            .offsets(topic, partitions, Position::Beginning, false)
            .await?;
        let ends = client
            .offsets(topic, partitions, Position::End, true)
            .await?;
        let (mut remaining, mut is_complete) = (MAX_COUNTED_OFFSETS, true);
        for (partition, start) in starts {
            let end = ends.get(&partition).map_or(start, |end| start.max(*end));
            // The newest dead letters are the least likely to have been sent back.
            let first = start.max(end - remaining);
            remaining -= end - first;
            is_complete &= first == start;
            redrive.send_range(partition, first..end).await?;
        }
        Ok::<_, Error>(is_complete)
    };
    let is_complete = timeout(COUNT_TIMEOUT, reading).await.unwrap_or(Ok(false))?;
    let report = opened.map(|it| it.report().clone()).unwrap_or_default();
    Ok(RedriveBacklog {
        unsent: report.sent.values().sum::<usize>() + report.failed,
        already_sent: report.already_sent,
        is_complete,
    })
}

/// The inner error is that of a redrive that has started, and may have sent records.
async fn run(
    caller: &Caller,
    topic: String,
    request: RedriveRequest,
    is_dry_run: bool,
) -> Result<(Report, Result<()>)> {
    caller.require(Operation::Read, Resource::topic(&topic))?;
    let partition_count = caller.topic(&topic)?.partitions.len();
    let positions = request.positions(partition_count)?;
    let options = Options {
        placement: request.placement()?,
        is_dry_run,
        ignores_history: request.ignores_history,
        ..Options::default()
    };
    caller.check_quota(Quota::Fetch)?;
    let limits = &caller.api.reading;
    let place = limits.enter(&limits.downloads).await?;
    let lease = caller.client().await?;
    let (client, runtime) = (lease.clone(), Handle::current());
    let redriving = async move {
        let mut redrive = None;
        let sending = async {
            let opened = Redrive::open(client, &topic, options).await?;
            redrive.insert(opened).send_selected(&positions).await
        };
        let result = match timeout(TIMEOUT, sending).await {
            Ok(result) => result.map_err(|error| api_error(&error, is_dry_run)),
            Err(_) => Err(timeout_error(is_dry_run)),
        };
        let report = redrive.map(|it| it.report().clone());
        (report.unwrap_or_default(), result)
    };
    // A redrive decompresses batches between its requests.
    let (report, result) = unpacking(&place, move || runtime.block_on(redriving)).await?;
    if result.is_ok() {
        lease.done();
    }
    Ok((report, result))
}

fn api_error(error: &Error, is_dry_run: bool) -> ApiError {
    let (Error::Client(source) | Error::History { source, .. }) = error;
    let classify = if is_dry_run {
        ApiError::of_read
    } else {
        ApiError::of_change
    };
    classify(source).with_message(error.to_string())
}

fn timeout_error(is_dry_run: bool) -> ApiError {
    let message = format!(
        "the redrive did not finish within {TIMEOUT:?}: the selection or the history may be too large; dlog topic redrive has no time limit"
    );
    if is_dry_run {
        ApiError::unavailable(message)
    } else {
        ApiError::uncertain(message)
    }
}

impl RedriveRequest {
    fn positions(&self, partition_count: usize) -> Result<BTreeSet<(i32, i64)>> {
        check_count("dead letters", self.dead_letters.len(), MAX_LETTERS)?;
        let position = |&DeadLetterPosition { partition, offset }| {
            if usize::try_from(partition).is_ok_and(|it| it < partition_count) && offset.0 >= 0 {
                return Ok((partition, offset.0));
            }
            Err(ApiError::invalid(format!(
                "the topic has no partition {partition} with offset {}",
                offset.0
            )))
        };
        self.dead_letters.iter().map(position).collect()
    }

    fn placement(&self) -> Result<Placement> {
        match (self.partitioner, self.keeps_partition) {
            (None, false) => Ok(Placement::Original),
            (None, true) => Ok(Placement::SameNumber),
            (Some(hash), false) => Ok(Placement::Key(hash.into())),
            (Some(_), true) => Err(ApiError::invalid(
                "partitioner and keeps_partition are mutually exclusive",
            )),
        }
    }
}

impl From<Report> for RedriveReport {
    fn from(report: Report) -> Self {
        let sent = report.sent.into_iter();
        let failures = report.failures.into_iter().map(|it| RedriveFailure {
            reason: it.reason,
            count: it.count,
        });
        Self {
            sent: Vec::from_iter(sent.map(|(topic, count)| RedriveTarget { topic, count })),
            read_from_source: report.read_from_source,
            delay_removed: report.delay_removed,
            already_sent: report.already_sent,
            without_source: report.without_source,
            failed: report.failed,
            failures: failures.collect(),
        }
    }
}

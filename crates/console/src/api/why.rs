//! The causes of a group's lag, as `dlog group why` has them.

use std::sync::Arc;

use axum::Json;
use dlog_view::why::{Cause, Queue, Verdict};
use serde::Serialize;

use super::caller::Caller;
use super::error::Result;
use super::reset::GroupId;
use super::wire::{Long, Params, check_name};

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Causes {
    /// `healthy`, `explained` or `unknown`.
    #[cfg_attr(test, schema(value_type = String))]
    verdict: Verdict,
    /// In the order in which they should be removed.
    causes: Vec<LagCause>,
    /// Sentences about the group that hold whatever the cause is.
    facts: Vec<String>,
    /// Whether further causes may follow. Repeat the request to the same node every few seconds.
    is_measuring: bool,
    /// Only for a share group.
    queue: Option<QueueSummary>,
}

/// The unfinished records of a share group.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct QueueSummary {
    /// Records that wait for a delivery.
    waiting: Long,
    /// The part of `waiting` that members could fetch now. Null if a leader runs an earlier release.
    ready: Option<Long>,
    /// The part of `waiting` whose backoff or delay has not ended.
    not_due: Long,
    /// The part of `waiting` that is behind an earlier record of its key.
    behind_key: Long,
    locked: Long,
    /// Records whose dead letters are not written yet.
    letters: Long,
    /// Partitions that these numbers may leave out.
    unknown_partitions: usize,
    blocker: Option<BlockingRecord>,
    /// The dead-letter topic, if the caller sees it.
    letter_topic: Option<String>,
    /// Its records, including those of other groups and those that were sent back. `/topics/{topic}/redrive/backlog` excludes both.
    letter_topic_records: Option<Long>,
    /// All dead-letter topics of the group that the caller sees.
    letter_topics: Vec<LetterTopic>,
    /// Whether the group discards its failed records. False without `DESCRIBE_CONFIGS` on the group.
    discards: bool,
    /// A dead-letter topic that an older release has stored. It has no effect until it is set again.
    inactive_letter_topic: Option<String>,
    /// Empty without `DESCRIBE_CONFIGS` on the group.
    settings: Vec<QueueSetting>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct LetterTopic {
    topic: String,
    /// As `letter_topic_records`. Null if the topic does not exist, or a leader has not responded.
    records: Option<Long>,
}

/// The record for which most others wait, or else the oldest one.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct BlockingRecord {
    topic: Arc<str>,
    partition: i32,
    offset: Long,
    /// Only with READ on the topic, and up to 200 bytes.
    key: Option<String>,
    is_key_hex: bool,
    /// Records of its key that wait for it.
    behind: Long,
    detail: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct QueueSetting {
    name: String,
    value: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct LagCause {
    /// Such as `no_members`. The manual's console page lists the common causes. Share groups also report `unreadable` (a read
    /// failed), `letters_not_written` (writing dead letters failed), `locked` (a member holds the blocking record), `backoff` and
    /// `delay` (the blocking record is not due), `not_due` (nearly all other records are not due) and `full_window`.
    kind: String,
    title: String,
    detail: String,
    remedy: String,
    /// Labelled values for a bar chart, all in the same unit.
    bars: Vec<Bar>,
    /// The records that it is about.
    place: Option<CausePlace>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Bar {
    label: String,
    value: Long,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct CausePlace {
    topic: Arc<str>,
    partition: i32,
    /// The first unread offset.
    offset: Option<Long>,
    key: Option<String>,
}

/// Finds the causes of a group's lag in up to 10,000 partitions. Most causes require 15 s of repeated requests. A node watches up
/// to 100 groups at a time. Requires DESCRIBE on the group, and READ on the topic to report keys.
#[cfg_attr(test, utoipa::path(get, path = "/group/why", params(GroupId), responses((status = 200, body = Causes))))]
pub(super) async fn read(caller: Caller, Params(group): Params<GroupId>) -> Result<Json<Causes>> {
    check_name("the group", &group.id)?;
    let found = caller
        .read(|client| caller.node().why(client, group.id))
        .await?;
    Ok(Json(Causes {
        verdict: found.verdict,
        causes: found.causes.into_iter().map(shown).collect(),
        facts: found.facts,
        is_measuring: found.is_measuring,
        queue: found.queue.map(|queue| summary(*queue)),
    }))
}

fn summary(queue: Queue) -> QueueSummary {
    let settings = queue.settings.into_iter();
    let automatic = queue.automatic_dead_letters.iter();
    let all = queue.dead_letters.iter().chain(automatic);
    let letter_topics = all.map(|it| LetterTopic {
        topic: it.topic.clone(),
        records: it.records.map(Long),
    });
    let letter_topics = letter_topics.collect();
    let (letter_topic, records) = queue.dead_letters.map(|it| (it.topic, it.records)).unzip();
    QueueSummary {
        waiting: Long(queue.waiting),
        ready: queue.ready.map(Long),
        not_due: Long(queue.not_due),
        behind_key: Long(queue.behind_key),
        locked: Long(queue.locked),
        letters: Long(queue.letters),
        unknown_partitions: queue.unknown_partitions,
        blocker: queue.blocker.map(|it| BlockingRecord {
            topic: it.topic,
            partition: it.partition,
            offset: Long(it.offset),
            is_key_hex: it.key.as_ref().is_some_and(|key| key.is_hex),
            key: it.key.map(|key| key.text),
            behind: Long(it.behind),
            detail: it.detail,
        }),
        letter_topic,
        letter_topic_records: records.flatten().map(Long),
        letter_topics,
        discards: queue.discards,
        inactive_letter_topic: queue.inactive_target,
        settings: settings
            .map(|(name, value)| QueueSetting { name, value })
            .collect(),
    }
}

fn shown(cause: Cause) -> LagCause {
    LagCause {
        kind: cause.kind,
        title: cause.title,
        detail: cause.detail,
        remedy: cause.remedy,
        bars: cause
            .bars
            .into_iter()
            .map(|(label, value)| Bar {
                label,
                value: Long(value),
            })
            .collect(),
        place: cause.place.map(|it| CausePlace {
            topic: it.topic,
            partition: it.partition,
            offset: it.offset.map(Long),
            key: it.key,
        }),
    }
}

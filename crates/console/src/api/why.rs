//! The causes of a group's lag, as `dlog group why` has them.

use std::sync::Arc;

use axum::Json;
use dlog_view::why::{Cause, Verdict};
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
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct LagCause {
    /// Such as `no_members`.
    kind: String,
    title: String,
    detail: String,
    remedy: String,
    /// Numbers of one unit.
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

/// Finds the causes of a group's lag. Most need 15 s of repeated requests.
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
    }))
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

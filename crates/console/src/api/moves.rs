//! Moves of replicas: of one partition, for an even distribution, and away from a node that is removed.
//!
//! Counts cover only the topics that the caller sees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use dlog_client::Client;
use dlog_metadata::{MetadataImage, PartitionImage, TopicImage};
use dlog_security::acl::{Operation, Resource};
use dlog_view::events::Kind;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Changer};
use super::error::{ApiError, Result};
use super::nodes::PageQuery;
use super::topic_changes::applied;
use super::wire::{Body, InPath, Page, Params, check_count};
use crate::node::NodeChange;

/// Limit of moves in an answer, and of nodes in a request.
const MAX_ROWS: usize = 1000;

/// Limit of partitions that a plan names.
const MAX_NAMED: usize = 10;

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct MoveList {
    moves: Vec<MoveRow>,
    page: Page,
    /// The nodes that are being removed.
    leaving: Vec<Leaving>,
    /// The nodes that moves copy to, and that do not serve.
    awaited_nodes: Vec<i32>,
}

/// A partition that is moving.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct MoveRow {
    topic: Arc<str>,
    partition: i32,
    /// The old and the new replicas.
    replicas: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
    in_sync: Vec<i32>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Leaving {
    node: i32,
    /// The replicas that it still has.
    replicas: usize,
    /// Its replicas when the removal began; null if no node remembers that.
    total: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct PartitionMove {
    topic: String,
    partition: i32,
    /// The current replicas.
    expected: Vec<i32>,
    /// The new replicas, the preferred leader first; null cancels a move.
    replicas: Option<Vec<i32>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Rebalance {
    /// The current number of replicas by node. Later steps leave it out.
    expected: Option<BTreeMap<String, usize>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct RebalanceStep {
    /// Whether the distribution is even. Otherwise send the next step.
    is_done: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct RemovalPlan {
    /// Whether the removal has begun.
    is_leaving: bool,
    is_serving: bool,
    /// The replicas that move to other nodes.
    replicas: usize,
    /// The first ten partitions of which only this node has all records.
    only_copies: Vec<String>,
    only_copy_count: usize,
    /// The reason why the node cannot be removed now.
    refusal: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Removal {
    /// The `replicas` of the plan.
    replicas: usize,
}

/// Each partition of the topics, with its topic and its index.
pub(super) fn partitions(
    topics: &[Arc<TopicImage>],
) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
    topics.iter().flat_map(|topic| {
        (0..)
            .zip(topic.partitions.iter())
            .map(move |(index, it)| (&**topic, index, it))
    })
}

/// The in-sync replicas of a partition, by id.
pub(super) fn sorted_in_sync(
    caller: &Caller,
    topic: &TopicImage,
    index: i32,
    now: &PartitionImage,
) -> Vec<i32> {
    let mut in_sync = caller.node().reported_isr(topic, index, now).in_sync;
    in_sync.sort_unstable();
    in_sync
}

fn replicas_on(topics: &[Arc<TopicImage>], node: i32) -> usize {
    partitions(topics)
        .filter(|it| it.2.replicas.contains(&node))
        .count()
}

/// Lists the partitions that are moving, and the nodes that are being removed.
#[cfg_attr(test, utoipa::path(get, path = "/moves", params(PageQuery), responses((status = 200, body = MoveList))))]
pub(super) async fn list(caller: Caller, Params(query): Params<PageQuery>) -> Json<MoveList> {
    let (image, topics) = (caller.node().image(), caller.topics());
    let moves = partitions(&topics)
        .filter(|it| it.2.is_moving())
        .map(|(topic, partition, now)| MoveRow {
            topic: topic.name.clone(),
            partition,
            replicas: now.replicas.clone(),
            adding: now.adding.clone(),
            removing: now.removing.clone(),
            in_sync: sorted_in_sync(&caller, topic, partition, now),
        });
    let moves: Vec<_> = moves.collect();
    let targets = moves.iter().flat_map(|it| it.adding.iter().copied());
    let awaited: BTreeSet<_> = targets.filter(|node| !image.is_active(*node)).collect();
    let (moves, page) = Page::cut(moves, query.after, query.limit, MAX_ROWS);
    let nodes: Vec<_> = image
        .brokers()
        .filter(|it| it.is_leaving)
        .map(|it| it.node_id)
        .collect();
    let events = if nodes.is_empty() {
        Vec::new()
    } else {
        super::events::seen(&caller).await
    };
    let leaving = nodes.into_iter().map(|node| Leaving {
        node,
        replicas: replicas_on(&topics, node),
        total: events
            .iter()
            .rfind(|it| it.kind == Kind::NodeLeaving && it.node == Some(node))
            .map(|it| it.count()),
    });
    Json(MoveList {
        moves,
        page,
        leaving: leaving.collect(),
        awaited_nodes: Vec::from_iter(awaited),
    })
}

/// Reassigns a partition, or cancels its reassignment. Returns 409 if the replicas differ from `expected`. Requires ALTER on the
/// cluster.
#[cfg_attr(test, utoipa::path(post, path = "/moves", request_body = PartitionMove, responses((status = 204))))]
pub(super) async fn move_partition(
    caller: Changer,
    Body(wanted): Body<PartitionMove>,
) -> Result<StatusCode> {
    caller.require(Operation::Alter, Resource::CLUSTER)?;
    let PartitionMove {
        topic,
        partition,
        expected,
        replicas,
    } = wanted;
    check_count("replicas", replicas.as_ref().map_or(0, Vec::len), MAX_ROWS)?;
    let _turn = caller.turn().await?;
    let before = caller.topic(&topic)?.partition(partition).cloned();
    let before = before.ok_or_else(|| {
        ApiError::invalid(format!("the topic {topic} has no partition {partition}"))
    })?;
    if before.replicas != expected {
        return Err(ApiError::changed(format!(
            "the partition {topic}-{partition} has the replicas {:?} now",
            before.replicas
        )));
    }
    let (topic, is_same) = (
        topic.as_str(),
        !before.is_moving() && replicas.as_ref() == Some(&expected),
    );
    caller
        .change(|client: Client| async move {
            client
                .move_replicas(topic, vec![(partition, replicas)])
                .await
        })
        .await?;
    let has_moved = |image: &MetadataImage| {
        image.topic(topic).and_then(|it| it.partition(partition)) != Some(&before)
    };
    Ok(applied(&caller, |image| is_same || has_moved(image)).await)
}

/// Starts up to 50 reassignments towards an even distribution. Returns 409 if a node's replica count differs from `expected`.
/// Requires ALTER on the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/moves/rebalance", request_body = Rebalance, responses((status = 200, body = RebalanceStep))))]
pub(super) async fn rebalance(
    caller: Changer,
    Body(step): Body<Rebalance>,
) -> Result<Json<RebalanceStep>> {
    caller.require(Operation::Alter, Resource::CLUSTER)?;
    let _turn = caller.turn().await?;
    if let Some(expected) = step.expected {
        let (image, topics) = (caller.node().image(), caller.topics());
        let counts = image
            .brokers()
            .map(|it| (it.node_id.to_string(), replicas_on(&topics, it.node_id)));
        if expected != counts.collect() {
            return Err(ApiError::changed(
                "the replica counts of the nodes have changed",
            ));
        }
    }
    let is_done = caller
        .change(|client| caller.node().change_nodes(client, NodeChange::Rebalance))
        .await?;
    Ok(Json(RebalanceStep { is_done }))
}

/// Plans the removal of a node. This changes nothing. Requires DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/nodes/{node}/removal", params(("node" = i32, Path)), responses((status = 200, body = RemovalPlan))))]
pub(super) async fn plan_removal(
    caller: Caller,
    InPath(node): InPath<i32>,
) -> Result<Json<RemovalPlan>> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    let mut plan = removal(&caller, node)?;
    if plan.refusal.is_none() && !plan.is_leaving {
        plan.refusal = caller.node().check_removal(node).await;
    }
    Ok(Json(plan))
}

/// The plan without the check of room, which asks all nodes. The controller makes that check when the removal begins.
fn removal(caller: &Caller, node: i32) -> Result<RemovalPlan> {
    let (broker, image, topics) = (caller.broker(node)?, caller.node().image(), caller.topics());
    let is_only = |it: &PartitionImage| it.isr.iter().eq([&node]);
    let only: Vec<_> = partitions(&topics).filter(|it| is_only(it.2)).collect();
    let is_serving = image.is_active(node);
    // A hidden topic would keep the removal from ending, too.
    let is_stuck = !is_serving
        && image
            .topics()
            .any(|topic| topic.partitions.iter().any(is_only));
    let refusal = match is_stuck {
        true => Some(format!(
            "node {node} is not serving, and holds the only copy of some records: start it first"
        )),
        false if image.brokers().count() == 1 => Some("it is the only node".to_owned()),
        false => caller.node().removal_refusal(node),
    };
    Ok(RemovalPlan {
        is_leaving: broker.is_leaving,
        is_serving,
        replicas: replicas_on(&topics, node),
        only_copies: only
            .iter()
            .take(MAX_NAMED)
            .map(|(topic, index, _)| format!("{}-{index}", topic.name))
            .collect(),
        only_copy_count: only.len(),
        refusal,
    })
}

/// Starts to decommission a node. Returns 409 if the plan has changed. Requires ALTER on the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/nodes/{node}/removal", params(("node" = i32, Path)), request_body = Removal, responses((status = 204))))]
pub(super) async fn remove(
    caller: Changer,
    InPath(node): InPath<i32>,
    Body(expected): Body<Removal>,
) -> Result<StatusCode> {
    caller.require(Operation::Alter, Resource::CLUSTER)?;
    let _turn = caller.turn().await?;
    let plan = removal(&caller, node)?;
    if plan.is_leaving {
        return Err(ApiError::changed(format!(
            "the removal of node {node} has already begun"
        )));
    }
    if let Some(refusal) = plan.refusal {
        return Err(ApiError::changed(refusal));
    }
    if plan.replicas != expected.replicas {
        return Err(ApiError::changed(format!(
            "the number of replicas on node {node} is {} now",
            plan.replicas
        )));
    }
    caller
        .change(|client| caller.node().change_nodes(client, NodeChange::Remove(node)))
        .await?;
    Ok(applied(&caller, |image| {
        image.broker(node).is_none_or(|it| it.is_leaving)
    })
    .await)
}

/// Cancels the removal of a node. Replicas that have moved stay where they are. Requires ALTER on the cluster.
#[cfg_attr(test, utoipa::path(delete, path = "/nodes/{node}/removal", params(("node" = i32, Path)), responses((status = 204))))]
pub(super) async fn keep(caller: Changer, InPath(node): InPath<i32>) -> Result<StatusCode> {
    caller.require(Operation::Alter, Resource::CLUSTER)?;
    let _turn = caller.turn().await?;
    if !caller.broker(node)?.is_leaving {
        return Err(ApiError::changed(format!(
            "node {node} is not being removed"
        )));
    }
    caller
        .change(|client| caller.node().change_nodes(client, NodeChange::Keep(node)))
        .await?;
    Ok(applied(&caller, |image| {
        image.broker(node).is_none_or(|it| !it.is_leaving)
    })
    .await)
}

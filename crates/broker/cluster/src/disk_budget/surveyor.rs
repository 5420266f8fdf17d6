//! Asks the nodes for a survey, when a plan needs one. It uses DescribeLogDirs, which nodes of earlier releases answer too.

use std::collections::BTreeMap;
use std::time::Duration;

use dlog_broker_node::disk_space::{Level, Limits, Room, policy};
use dlog_broker_node::partitions::PartitionKey;
use dlog_metadata::MetadataImage;
use dlog_storage::disk::Space;
use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use tokio::time::timeout;

use crate::Cluster;
use crate::plan::survey::{NodeFigures, Survey};

/// The first version of DescribeLogDirs with the size of the disk.
const VERSION: i16 = 4;

/// Time limit for the answer of a node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes the surveys that plans request. It never returns.
pub(crate) async fn run(cluster: &Cluster) {
    let surveyor = &cluster.room.surveyor;
    loop {
        surveyor.until_wanted().await;
        surveyor.store(gather(cluster).await);
    }
}

/// Asks all serving nodes at once. The box keeps the futures of all commands small.
pub(super) fn gather(cluster: &Cluster) -> BoxFuture<'_, Survey> {
    Box::pin(async move {
        let image = cluster.image();
        let mut asked = Vec::new();
        for broker in image.brokers() {
            if image.is_active(broker.node_id) {
                asked.push(figures_of(cluster, &image, broker.node_id));
            }
        }
        let mut nodes = BTreeMap::new();
        nodes.extend(join_all(asked).await);
        Survey::new(MetadataImage::clone(&image), nodes)
    })
}

async fn figures_of(cluster: &Cluster, image: &MetadataImage, node: i32) -> (i32, NodeFigures) {
    let folder = timeout(ANSWER_TIMEOUT, describe(cluster, node))
        .await
        .ok()
        .flatten();
    let reported = cluster.watchdog.rooms().get(&node).copied();
    let limits = Limits::from(&cluster.settings.now().disk);
    let described = folder
        .as_ref()
        .and_then(|it| room_in(it, reported, &limits));
    let figures = NodeFigures {
        room: described.or(reported),
        logs: folder.map(|it| logs_in(&it, image)),
    };
    (node, figures)
}

async fn describe(cluster: &Cluster, node: i32) -> Option<DescribeLogDirsResult> {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let lane = cluster.lane(node).await.ok()?;
    let mut answer = lane.call(&request, VERSION).await.ok()?;
    answer.results.pop().filter(|folder| folder.error_code == 0)
}

/// The disk at the time of the answer. `limits` apply to a node that does not report its own.
pub(super) fn room_in(
    folder: &DescribeLogDirsResult,
    reported: Option<Room>,
    limits: &Limits,
) -> Option<Room> {
    let total_bytes = u64::try_from(folder.total_bytes).ok()?;
    let free_bytes = u64::try_from(folder.usable_bytes).ok()?;
    if let Some(reported) = reported {
        return Some(Room {
            free_bytes,
            ..reported
        });
    }
    let space = Space {
        total_bytes,
        used_bytes: total_bytes.saturating_sub(free_bytes),
        free_bytes,
    };
    Some(Room::new(
        space,
        limits,
        policy::level(Level::Normal, space, limits),
    ))
}

fn logs_in(folder: &DescribeLogDirsResult, image: &MetadataImage) -> BTreeMap<PartitionKey, u64> {
    let mut logs = BTreeMap::new();
    for described in &folder.topics {
        let Some(topic) = image.topic(&described.name) else {
            continue;
        };
        for log in &described.partitions {
            let bytes = u64::try_from(log.partition_size).unwrap_or(0);
            logs.insert((topic.id, log.partition_index), bytes);
        }
    }
    logs
}

//! The tasks of operators for tiered topics. The leader of each partition does the work, because only it changes the manifest.
//!
//! Cleaning reports here the topics that need an operator.

use std::sync::Arc;
use std::time::Duration;

use dlog_backup::Error;
use dlog_backup::clean::FoundTopics;
use dlog_broker_cluster::message::uploads::{
    Mend, Mended, RemoteAnswer, RemoteRequest, TieredPartition,
};
use dlog_broker_cluster::tiering_commands::TieringStep;
use dlog_broker_cluster::{Command, Purpose};
use dlog_broker_coordinators::CoordinatorState;
use dlog_metadata::TopicImage;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{StoreResult, ask, ask_all, session};

/// The name of the problem with tiered topics that the metadata do not know.
pub(super) const UNKNOWN_TOPICS: &str = "unknown topics";

/// Time limit for one partition. A repair reads the footer of each segment.
const MEND_TIMEOUT: Duration = Duration::from_secs(3600);

/// Time limit for the sizes of a node.
const SIZES_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of partitions whose leaders are asked at a time.
const PARALLEL_PARTITIONS: usize = 4;

/// The task of an operator in a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MendRequest {
    /// The name of the topic.
    pub topic: String,
    /// The partition; `None` for all.
    pub partition: Option<i32>,
    /// The task.
    pub task: Mend,
}

fn topic_named(state: &CoordinatorState, name: &str) -> Result<Arc<TopicImage>, Error> {
    let topic = state.image().topic(name).cloned();
    topic.ok_or_else(|| Error::NotFound(format!("there is no topic {name}")))
}

/// The local and offloaded sizes of the partitions of a topic whose leaders answer.
pub(super) async fn sizes(
    state: &Arc<CoordinatorState>,
    topic: &str,
) -> Result<Vec<TieredPartition>, Error> {
    let request = RemoteRequest::Sizes(topic_named(state, topic)?.id);
    let mut sizes = Vec::new();
    for (_, answer) in ask_all(state, Purpose::Figures, &request, SIZES_TIMEOUT).await {
        if let Some(RemoteAnswer::Sizes(led)) = answer {
            sizes.extend(led);
        }
    }
    sizes.sort_by_key(|it| it.partition);
    sizes.dedup_by_key(|it| it.partition);
    Ok(sizes)
}

pub(super) async fn mend(
    state: &Arc<CoordinatorState>,
    request: MendRequest,
) -> Result<Vec<(i32, Result<Mended, String>)>, Error> {
    state.cluster.catch_up_for_command().await;
    let topic = topic_named(state, &request.topic)?;
    let indexes: Vec<i32> = match request.partition {
        Some(index) if topic.partition(index).is_none() => {
            let name = &topic.name;
            return Err(Error::NotFound(format!(
                "the topic {name} has no partition {index}"
            )));
        }
        Some(index) => vec![index],
        None => (0..).take(topic.partitions.len()).collect(),
    };
    let mut results = Vec::new();
    for indexes in indexes.chunks(PARALLEL_PARTITIONS) {
        let asked = indexes.iter();
        let asked = asked.map(|index| ask_leader(state, topic.id, *index, request.task.clone()));
        let answers = join_all(asked.collect::<Vec<_>>()).await;
        results.extend(indexes.iter().copied().zip(answers));
    }
    Ok(results)
}

async fn ask_leader(
    state: &Arc<CoordinatorState>,
    topic: Uuid,
    index: i32,
    task: Mend,
) -> Result<Mended, String> {
    let image = state.image();
    let leader = image
        .topic_by_id(topic)
        .and_then(|it| it.partition(index)?.leader);
    let leader = leader.ok_or("it has no leader: `dlog cluster status` shows why")?;
    let request = RemoteRequest::Mend((topic, index).into(), task);
    match ask(state, leader, Purpose::Repairs, request, MEND_TIMEOUT).await {
        Some(RemoteAnswer::Mended(result)) => result,
        _ => Err(format!(
            "its leader, node {leader}, did not respond: try again"
        )),
    }
}

/// Reports the unknown topics that a cleaning has found, and lets the metadata forget the deleted topics that it has marked.
pub(super) async fn note_found_topics(
    state: &CoordinatorState,
    found: FoundTopics,
) -> Result<(), Error> {
    let unknown = found.unknown.first().map(|(id, name)| {
        let (id, count) = (id.simple(), found.unknown.len());
        format!("object storage contains {count} tiered topics that are not in the metadata, for example {name}. They are kept: restore them with `dlog topic restore {name}`, then discard the originals with `dlog remote forget {id}`")
    });
    state.remote.report(UNKNOWN_TOPICS, unknown);
    if !found.marked.is_empty() {
        let marked = Command::Tiering(TieringStep::Marked(found.marked));
        let submitted = state.cluster.submit(marked).await;
        submitted.map_err(|error| Error::Refused(error.to_string()))?;
    }
    Ok(())
}

/// Describes a tiered topic that the metadata do not know. If the operator `forgets` it, cleaning deletes it as a deleted one.
pub(super) async fn unknown_topic(
    state: &Arc<CoordinatorState>,
    id: Uuid,
    forgets: bool,
) -> Result<StoreResult, Error> {
    let session = session(state)?;
    if !state.cluster.catch_up().await {
        return Err(Error::Refused(
            "there is no controller at the moment: a majority of the voters must be running"
                .to_owned(),
        ));
    }
    if let Some(topic) = state.image().topic_by_id(id) {
        return Err(Error::Refused(format!(
            "this is the id of the topic {}: give its name to forget lost records, or delete the topic",
            topic.name
        )));
    }
    let manifests = session.background.unmarked_tiered(id).await?;
    let manifests = manifests.ok_or_else(|| {
        Error::NotFound(
            "object storage contains no unknown tiered topic with this id: `dlog remote status` lists the unknown topics"
                .to_owned(),
        )
    })?;
    if forgets {
        let marked = session.background.mark_deleted(id, session.now_ms(state));
        marked.await?;
        state.remote.forget(UNKNOWN_TOPICS);
    }
    let name = manifests
        .first()
        .map(|(_, it)| it.origin.topic.name.clone());
    let offsets = (manifests.iter()).map(|(index, it)| (*index, it.log_start()..it.remote_end()));
    Ok(StoreResult::UnknownTopic(
        name.unwrap_or_default(),
        offsets.collect(),
    ))
}

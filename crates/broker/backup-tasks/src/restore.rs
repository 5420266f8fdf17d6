//! Begins the restore of one topic.
//!
//! *A restore counts as complete only if the source proves it: a backup, a final manifest, or the current leader's offsets.*

use std::sync::Arc;

use dlog_backup::Error;
use dlog_backup::recovered_metadata::LEADER_EPOCH_GAP;
use dlog_backup::topic::{self, Found, Source};
use dlog_broker_cluster::Command;
use dlog_broker_cluster::plan::TopicError;
use dlog_broker_cluster::restore::{RestoreStep, check_new_topic};
use dlog_broker_coordinators::{CoordinatorState, internal_topics};
use dlog_broker_uploads::{Session, last_leader, periods, sleep_ms};
use dlog_metadata::restore::Restore;
use dlog_remote::{PartitionCopy, PartitionId};
use futures_util::future::try_join_all;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{is_uploaded, make, session};

/// The choices for the restore of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The name that the topic had.
    pub topic: String,
    /// The state of it.
    pub source: Source,
    /// The name of the new topic.
    pub new_name: String,
    /// Each partition ends before its first batch with a later timestamp, in Unix ms.
    pub until_ms: Option<i64>,
    /// Settings that replace those that the topic had.
    pub configs: Vec<(String, String)>,
}

/// A restore that has begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoring {
    /// Whether the records are those of a topic that was deleted.
    pub is_of_deleted: bool,
    /// Their size.
    pub size_bytes: u64,
    /// The partitions that stay empty, because their manifest is missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_manifests: Vec<i32>,
    /// The other partitions that lack records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with_gaps: Vec<i32>,
    /// The other partitions that are not proven complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unproven: Vec<i32>,
    /// How long retention by age stays suspended after the restore, in ms. `None` if the topic has no such retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_pause_ms: Option<i64>,
}

impl Restoring {
    /// Whether the plan of the restore is proven to contain all records.
    pub fn is_complete(&self) -> bool {
        self.without_manifests.is_empty() && self.with_gaps.is_empty() && self.unproven.is_empty()
    }
}

/// Creates the topic with this id.
pub(super) async fn begin(
    state: &Arc<CoordinatorState>,
    id: Uuid,
    request: RestoreRequest,
) -> Result<Restoring, TopicError> {
    let RestoreRequest {
        topic: name,
        source,
        new_name,
        until_ms,
        configs,
    } = request;
    let session = session(state)?;
    state.cluster.catch_up_for_command().await;
    let (archive, image) = (&session.background, state.image());
    match image.topic(&new_name) {
        Some(topic) if topic.id == id => return Ok(begun_before(state, &session, id).await?),
        _ if internal_topics::is_internal(&new_name) => {
            let message = format!(
                "{new_name} is an internal topic: restore it under another name with --as NAME"
            );
            return Err(TopicError::new(
                ResponseError::InvalidTopicException,
                message,
            ));
        }
        Some(_) => {
            let message = format!(
                "the topic {new_name} exists: restore under another name with --as NAME. `dlog topic restore {name} --list` shows the deleted topics, and --id ID chooses one"
            );
            return Err(TopicError::new(ResponseError::TopicAlreadyExists, message));
        }
        None => {}
    }
    let mut found = find(state, &session, &name, &source).await?;
    found.facts.name.clone_from(&new_name);
    found.facts.configs.extend(configs);
    let settings: Vec<_> = found.facts.configs.clone().into_iter().collect();
    let image = state.remote.image_for_topic(&settings, false).await?;
    check_new_topic(&state.cluster.planner(&image), &found.facts)?;

    let restoring = Restoring {
        is_of_deleted: found.is_deleted,
        size_bytes: found.partitions.iter().map(PartitionCopy::size_bytes).sum(),
        without_manifests: found.without_manifests,
        with_gaps: found.with_gaps,
        unproven: found.unproven,
        retention_pause_ms: state.remote.retention_pause_ms(&found.facts.configs),
    };
    for copy in &mut found.partitions {
        let lists = [
            &restoring.without_manifests,
            &restoring.with_gaps,
            &restoring.unproven,
        ];
        copy.lacks_records = lists.iter().any(|it| it.contains(&copy.id.partition));
    }
    let epochs = found.partitions.iter().map(|copy| copy.leader_epoch);
    let leader_epoch = epochs.max().unwrap_or(0);
    let staying_brokers = image.brokers().filter(|it| !it.is_leaving).count();
    let restore = Restore {
        url: archive.store.url().to_owned(),
        cluster: state.identity.cluster_id.clone(),
        backup: topic::write_plan(archive, id, found.partitions, session.now_ms(state)).await?,
        topic: found.id,
        until_ms,
        // Consumers have positions only under the old name.
        leaves_gap: new_name == name,
        replicas: found
            .facts
            .replicas
            .filter(|count| usize::from(*count) <= staying_brokers),
        nodes: 1,
        planned: None,
    };
    let begin = RestoreStep::Begin {
        id,
        topic: found.facts,
        leader_epoch: leader_epoch.saturating_add(LEADER_EPOCH_GAP),
        restore,
    };
    state.cluster.submit(Command::Restore(begin)).await?;
    // A node that does not list the restore yet would make it look finished.
    state.cluster.until_spread().await;
    Ok(restoring)
}

/// The result of a repeated request, according to the plan that the first one wrote.
async fn begun_before(
    state: &CoordinatorState,
    session: &Session,
    id: Uuid,
) -> Result<Restoring, Error> {
    let (planned, image) = (
        topic::read_plan(&session.background, id).await?,
        state.image(),
    );
    let lacking = planned.iter().filter(|copy| copy.lacks_records);
    let new = image.topic_by_id(id);
    Ok(Restoring {
        is_of_deleted: (planned.first()).is_some_and(|it| image.topic_by_id(it.id.topic).is_none()),
        size_bytes: planned.iter().map(PartitionCopy::size_bytes).sum(),
        unproven: lacking.map(|copy| copy.id.partition).collect(),
        retention_pause_ms: new.and_then(|it| state.remote.retention_pause_ms(&it.configs)),
        ..Restoring::default()
    })
}

/// Finds the records of a topic, after its leaders have uploaded all that they can.
async fn find(
    state: &Arc<CoordinatorState>,
    session: &Session,
    name: &str,
    source: &Source,
) -> Result<Found, Error> {
    let archive = &session.background;
    if matches!(source, Source::Backup(_) | Source::Lost) {
        return topic::find(archive, &state.image(), name, source).await;
    }
    until_deleted_are_uploaded(state, session, name).await?;
    let image = state.image();
    let existing = image.topic(name).filter(|it| match source {
        Source::Id(id) => *id == it.id,
        source => *source != Source::Deleted,
    });
    let Some(existing) = existing.filter(|it| is_uploaded(state, &image, it)) else {
        return topic::find(archive, &image, name, source).await;
    };
    if *source == Source::Newest {
        match topic::find(archive, &image, name, &Source::Deleted).await {
            Err(Error::NotFound(_)) => {}
            found => return found,
        }
    }
    let confirmed = match make::upload_topic(state, session, existing.id).await {
        // Object storage may still contain most records. The restore reports that it is unproven.
        Err(Error::Refused(_)) => Vec::new(),
        confirmed => confirmed?,
    };
    let mut found = topic::find(archive, &image, name, source).await?;
    found.confirm(&confirmed);
    Ok(found)
}

/// Waits while running nodes make progress with the last uploads of deleted topics with this name.
async fn until_deleted_are_uploaded(
    state: &CoordinatorState,
    session: &Session,
    name: &str,
) -> Result<(), Error> {
    let mut waiting = Vec::new();
    let image = state.image();
    for topic in image.deleted_topics() {
        if *topic.name == *name && is_uploaded(state, &image, topic) {
            waiting.extend(
                (0..)
                    .zip(topic.partitions.iter())
                    .filter_map(|(index, it)| {
                        Some((PartitionId::from((topic.id, index)), last_leader(it)?))
                    }),
            );
        }
    }
    let (mut last_changes, mut changed_ms) = (Vec::new(), state.monotonic_ms());
    loop {
        let (image, periods) = (state.image(), periods(state));
        waiting.retain(|(id, node)| {
            image.has_folders(id.topic, *node) && state.cluster.is_there(&image, *node)
        });
        let reads = waiting.iter().map(|&(id, _)| async move {
            match session.background.read_manifest(id).await {
                Err(error) if error.is_damage() => Ok((Uuid::nil(), false)),
                manifest => manifest.map(|it| (it.change(), it.origin.is_final)),
            }
        });
        let changes = try_join_all(reads.collect::<Vec<_>>()).await?;
        let mut are_final = changes.iter().map(|(_, is_final)| *is_final);
        waiting.retain(|_| are_final.next() == Some(false));
        if changes != last_changes {
            (last_changes, changed_ms) = (changes, state.monotonic_ms());
        }
        if waiting.is_empty() || state.monotonic_ms() - changed_ms >= periods.backup_patience_ms() {
            return Ok(());
        }
        sleep_ms(periods.tick_ms() / 4 + 1).await;
    }
}

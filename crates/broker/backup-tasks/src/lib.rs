//! Runs backups and the other tasks that involve the whole cluster's data in object storage (the *store*).
//!
//! * `make` runs the steps of a backup on the node that received the request, and `steps` is each node's part in them.
//! * `duties` runs on the controller: it uploads the metadata, makes automatic backups, and deletes unused objects.
//! * `tasks` handles `dlog remote`, `dlog backup` and `dlog topic restore`, with `restore`, `status`, `tiered` and `audit`.
//!
//! A backup only refers to objects that [`dlog_broker_uploads`] has uploaded. [`dlog_backup`] defines its format.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod audit;
pub mod compat;
mod duties;
mod make;
mod restore;
mod status;
mod steps;
mod tasks;
mod tiered;

use std::sync::Arc;
use std::time::Duration;

use dlog_backup::{Archive, Error};
use dlog_broker_cluster::message::uploads::{RemoteAnswer, RemoteRequest};
use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_uploads::Session;
use dlog_metadata::{MetadataImage, TopicImage};
use futures_util::future::join_all;
use parking_lot::Mutex;

pub use self::duties::run;
pub use self::restore::{RestoreRequest, Restoring};
pub use self::status::{CopiesStatus, PausedRetention, RestoringTopic};
pub use self::steps::answer_node;
pub use self::tasks::work_on;
pub use self::tasks::work_on_further;
pub use self::tasks::{StoreResult, StoreTask};
pub use self::tiered::MendRequest;

/// The backups of the cluster, as far as this node takes part.
#[derive(Default)]
pub struct Backups {
    /// The time of the newest backup that lacks no records, by the store's clock, or else the time since which there is none.
    /// Only the controller knows it.
    newest_ms: Mutex<Option<i64>>,
    tasks: tasks::Tasks,
}

impl Backups {
    /// The age of the newest backup in ms, on the controller of a cluster with a store.
    pub fn age_ms(&self, state: &CoordinatorState) -> Option<i64> {
        let newest_ms = (*self.newest_ms.lock())?;
        Some(state.remote.session()?.now_ms(state) - newest_ms)
    }
}

/// The use of the store, for work that needs one.
fn session(state: &CoordinatorState) -> Result<Arc<Session>, Error> {
    state.remote.session().ok_or_else(|| {
        Error::Refused(match state.settings().remote.dlog_read_only {
            true => "this cluster is read-only, and does not write to object storage".to_owned(),
            false => format!(
                "node {} has no object storage: set dlog.remote.url on all nodes, and send them SIGHUP",
                state.node_id()
            ),
        })
    })
}

/// Whether a topic is uploaded, according to this metadata.
fn is_uploaded(state: &CoordinatorState, image: &MetadataImage, topic: &TopicImage) -> bool {
    state.remote.topic_settings(image, &topic.configs).is_copied
}

/// The metadata of this node, and the index of their last entry.
fn applied_metadata(state: &CoordinatorState) -> (Arc<MetadataImage>, u64) {
    let applied = state.cluster.controller.state();
    (
        applied.image.clone(),
        applied.last_applied.map_or(0, |last| last.index),
    )
}

/// Writes the metadata as of an entry. Each node may do that: an index always stands for the same content.
async fn write_metadata(
    state: &CoordinatorState,
    archive: &Archive,
    image: Arc<MetadataImage>,
    index: u64,
) -> Result<(), Error> {
    let object = state
        .run_blocking(move || Archive::metadata_object(&image))
        .await;
    let object = object.map_err(|error| Error::Refused(error.to_string()))??;
    archive.write_metadata(index, object).await
}

/// The answer of a node, which may be this one. `None` if it is not there or does not answer in time.
async fn ask(
    state: &Arc<CoordinatorState>,
    node: i32,
    purpose: Purpose,
    request: RemoteRequest,
    time_limit: Duration,
) -> Option<RemoteAnswer> {
    if node == state.node_id() {
        return Some(Box::pin(answer_node(state, request)).await);
    }
    if !state.cluster.is_there(&state.image(), node) {
        return None;
    }
    match state
        .cluster
        .ask_node(node, purpose, &PeerRequest::Remote(request), time_limit)
        .await
    {
        Ok(PeerAnswer::Remote(answer)) => Some(answer),
        _ => None,
    }
}

/// As [`ask`], for all registered nodes at once.
async fn ask_all(
    state: &Arc<CoordinatorState>,
    purpose: Purpose,
    request: &RemoteRequest,
    time_limit: Duration,
) -> Vec<(i32, Option<RemoteAnswer>)> {
    let nodes: Vec<_> = state
        .image()
        .brokers()
        .map(|broker| broker.node_id)
        .collect();
    let answers = join_all(
        nodes
            .iter()
            .map(|node| ask(state, *node, purpose, request.clone(), time_limit)),
    )
    .await;
    nodes.into_iter().zip(answers).collect()
}

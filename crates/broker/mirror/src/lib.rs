//! Mirrors: topics that are copied from another cluster, the *source*, with their offsets and those of their groups.
//!
//! * `source`: the connections to the source. `survey`: its topics. `describe`: its settings. `source_groups`: its groups.
//! * `copy`: the task of each node. It sends the fetches of `round`. `lane` applies an answer to one log, and `batches` reads it.
//!   `gap` handles offsets that the source has deleted too early.
//! * `leader`: what a leader reports, and its steps of a cut-over.
//! * `groups`: the copy of group offsets, which `commit` stores. `share_starts`: those of share groups. `group_settings`: their settings.
//! * `inventory`: what the source has and the mirror leaves out; `servers` and `facilities` cover the whole cluster,
//!   and `omissions` describes them to operators.
//! * `control`: the task of the controller's node. `cutover`: its part in a cut-over.
//!   `tombstones`: whether the source may have compacted tombstones away before they were copied.
//! * `operator`: the requests of `dlog mirror`. `check` and `access` precede a cut-over. `status` and `metrics` show the progress.
//!
//! Invariants:
//! 1. Until its cut-over, a partition has only the records of the source, at their offsets.
//! 2. The mirror and producers never append in the same leader epoch.
//! 3. The mirror deletes only records that the same topic has deleted at the source. Any doubt stops the partition.
//! 4. The end of the log is the only stored position.
//! 5. Whatever the source describes is copied, or named by the status and the checks.
//!
//! This crate is internal to `dlog-broker`, and its API can change in any release.

#![allow(missing_docs, reason = "an internal crate has no public API")]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod access;
mod batches;
mod check;
mod commit;
mod control;
mod copy;
mod cutover;
mod describe;
mod facilities;
mod gap;
mod group_settings;
mod groups;
mod inventory;
mod lane;
mod leader;
mod metrics;
mod omissions;
mod operator;
mod round;
mod servers;
mod share_starts;
mod source;
mod source_groups;
mod status;
mod survey;
mod tombstones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dlog_broker_cluster::message::mirror::{Findings, MirrorAnswer, MirrorRequest, NodeReport};
use dlog_broker_cluster::message::{PeerAnswer, PeerRequest};
use dlog_broker_cluster::mirror_commands::{MirrorChange, MirrorStep, Planning};
use dlog_broker_cluster::{Command, Purpose};
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::partitions::PartitionKey;
use dlog_env::task::{BoxFuture, boxed};
use dlog_metadata::MetadataImage;
use dlog_metadata::mirror::Mirror;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use uuid::Uuid;

use leader::Slot;
use metrics::MirrorMetrics;
pub use operator::{Cutover, MirrorQuestion, MirrorReply, MirrorTask};
pub use source::allowlist;
pub use source::{ReadSourceFile, ReadSourceTokens, SourceFile, SourceWithTokens};

/// Time limit of another node for a request. It may have to reach the source.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);

/// The mirrors of one node.
pub struct Mirrors {
    state: Arc<CoordinatorState>,
    /// Reads the file of a source, if the program has set it.
    pub read_file: OnceLock<ReadSourceFile>,
    /// As `read_file`, for files that may have client credentials. It takes precedence.
    pub read_file_with_tokens: OnceLock<ReadSourceTokens>,
    /// What the node knows of the mirrored partitions that it leads or has led.
    slots: Mutex<BTreeMap<PartitionKey, Arc<Mutex<Slot>>>>,
    /// The findings of each mirror, while this node is the controller.
    findings: Mutex<BTreeMap<Uuid, Findings>>,
    metrics: MirrorMetrics,
}

/// One mirror on this node.
#[derive(Clone)]
struct Handle {
    all: Arc<Mirrors>,
    name: Arc<str>,
    id: Uuid,
}

impl Mirrors {
    pub fn new(state: Arc<CoordinatorState>) -> Arc<Self> {
        let metrics = MirrorMetrics::new(&mut state.metrics.registry().lock());
        Arc::new(Self {
            state,
            read_file: OnceLock::new(),
            read_file_with_tokens: OnceLock::new(),
            slots: Mutex::default(),
            findings: Mutex::default(),
            metrics,
        })
    }

    /// Runs the tasks of each mirror, until the server stops. Without a mirror it only watches the metadata.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut metadata = self.state.cluster.controller.watch();
            let (mut tasks, mut started) = (JoinSet::new(), BTreeSet::new());
            loop {
                let image = self.state.image();
                started.retain(|id| image.mirrors().any(|(_, mirror)| mirror.id == *id));
                for (name, mirror) in image.mirrors().filter(|(_, it)| started.insert(it.id)) {
                    let handle = self.handle(name, mirror);
                    tasks.spawn(boxed(copy::run(handle.clone())));
                    tasks.spawn(boxed(control::run(handle)));
                }
                self.slots
                    .lock()
                    .retain(|(topic, _), _| image.mirrored(*topic).is_some());
                while tasks.try_join_next().is_some() {}
                drop(image);
                tokio::select! {
                    biased;
                    () = self.state.stopping.cancelled() => return,
                    changed = metadata.changed() => if changed.is_err() { return },
                }
            }
        })
    }

    fn handle(self: &Arc<Self>, name: &str, mirror: &Mirror) -> Handle {
        Handle {
            all: self.clone(),
            name: name.into(),
            id: mirror.id,
        }
    }

    /// Answers a node, which may be this one.
    pub fn answer_node(self: &Arc<Self>, request: MirrorRequest) -> BoxFuture<'_, MirrorAnswer> {
        Box::pin(async move {
            match request {
                MirrorRequest::Try(source) => {
                    MirrorAnswer::Tried(source::try_all(self, &source).await)
                }
                MirrorRequest::Commit(all) => {
                    MirrorAnswer::Committed(commit::commit_all(&self.state, all).await)
                }
                MirrorRequest::Copied(name) => {
                    MirrorAnswer::Copied(commit::copied(&self.state, &name).await)
                }
                MirrorRequest::Report(name) => {
                    MirrorAnswer::Report(self.blocking(move |it| it.report(&name)).await)
                }
                MirrorRequest::Expired(topics) => {
                    MirrorAnswer::Expired(self.blocking(move |it| it.expired(&topics)).await)
                }
                MirrorRequest::Seal(attempt, ends) => {
                    MirrorAnswer::Ready(self.blocking(move |it| it.seal(attempt, &ends)).await)
                }
                MirrorRequest::Close(keys) => {
                    MirrorAnswer::Ready(self.blocking(move |it| it.close(&keys)).await)
                }
            }
        })
    }

    /// Runs work that may wait for the disk. A runtime that shuts down gives the default.
    async fn blocking<T: Default + Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let this = self.clone();
        let working = self.state.run_blocking(move || work(&this));
        working.await.unwrap_or_default()
    }

    /// Asks a node, which may be this one. Returns `None` if it does not answer.
    async fn ask(self: &Arc<Self>, node: i32, request: MirrorRequest) -> Option<MirrorAnswer> {
        let cluster = &self.state.cluster;
        if node == self.state.node_id() {
            return Some(Box::pin(self.answer_node(request)).await);
        }
        if !cluster.is_there(&cluster.image(), node) {
            return None;
        }
        let request = PeerRequest::Mirror(request);
        match cluster
            .ask_node(node, Purpose::Mirrors, &request, NODE_TIMEOUT)
            .await
        {
            Ok(PeerAnswer::Mirror(answer)) => Some(answer),
            _ => None,
        }
    }

    /// Asks all nodes at once.
    async fn ask_all(
        self: &Arc<Self>,
        request: &MirrorRequest,
    ) -> Vec<(i32, Option<MirrorAnswer>)> {
        let nodes: Vec<_> = self.state.image().brokers().map(|it| it.node_id).collect();
        join_all(
            nodes
                .into_iter()
                .map(|node| async move { (node, self.ask(node, request.clone()).await) }),
        )
        .await
    }
}

impl Handle {
    fn state(&self) -> &Arc<CoordinatorState> {
        &self.all.state
    }

    /// Returns the mirror in these metadata, unless it was deleted.
    fn mirror<'a>(&self, image: &'a MetadataImage) -> Option<&'a Mirror> {
        image.mirror(&self.name).filter(|it| it.id == self.id)
    }

    /// Plans with the newest metadata of this node. `mirror` stands in for one that they lack.
    fn planning<T>(&self, mirror: &Mirror, plan: impl FnOnce(&Planning<'_>) -> T) -> T {
        let image = self.state().image();
        plan(&Planning {
            planner: &self.state().cluster.planner(&image),
            name: &self.name,
            mirror: self.mirror(&image).unwrap_or(mirror),
        })
    }

    async fn submit(&self, step: MirrorStep) -> Result<(), TopicError> {
        let change = MirrorChange {
            name: self.name.to_string(),
            id: self.id,
            step,
        };
        self.state()
            .cluster
            .submit(Command::Mirror(change))
            .await
            .map(drop)
    }

    /// Returns the joined reports of all nodes that answer.
    async fn reports(&self) -> leader::Reports {
        let mut all = NodeReport::default();
        for (_, answer) in self
            .all
            .ask_all(&MirrorRequest::Report(self.name.to_string()))
            .await
        {
            if let Some(MirrorAnswer::Report(report)) = answer {
                all.partitions.extend(report.partitions);
                all.findings = all.findings.or(report.findings);
            }
        }
        let mut partitions = BTreeMap::new();
        partitions.extend(all.partitions.into_iter().map(|it| (it.key, it)));
        leader::Reports {
            partitions,
            findings: all.findings,
        }
    }
}

//! The tasks of operators in the cluster's store.
//!
//! A task may take longer than a request may. So it runs on its own, and the operator repeats the request until it has a result.
//! *A task that is begun again with the same id, also on another node, changes nothing more.*

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dlog_backup::deleted;
use dlog_backup::{BackupList, Error};
use dlog_broker_cluster::Purpose;
use dlog_broker_cluster::message::uploads::{Mended, RemoteAnswer, RemoteRequest, TieredPartition};
use dlog_broker_cluster::plan::TopicError;
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_uploads::periods;
use dlog_env::task::{BoxFuture, boxed};
use dlog_objects::Checked;
use dlog_remote::{Backup, BackupKind, TailEnd};
use dlog_security::acl::Operation;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::compat::{FurtherStoreResult, FurtherStoreTask};
use super::restore::{self, RestoreRequest, Restoring};
use super::status::{CopiesStatus, status, tail_ends};
use super::tiered::{self, MendRequest};
use super::{Backups, ask_all, audit, make, session};

/// How long a request waits for the result of its task.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// Largest number of tasks that run on one node.
const MAX_TASKS: usize = 32;

/// Time limit for the check of a node. Each of its requests may take half a minute.
const CHECK_TIMEOUT: Duration = Duration::from_secs(90);

/// A task of an operator. New tasks go into [`FurtherStoreTask`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreTask {
    /// Return the state of the copies.
    Status,
    /// Have each node try the operations of its store.
    Check,
    /// List the backups.
    ListBackups,
    /// Make a backup with this name.
    CreateBackup(String),
    /// Delete the backup with this name.
    DeleteBackup(String),
    /// Create a topic, and begin to restore it.
    RestoreTopic(RestoreRequest),
    /// Return the offsets up to which the store has confirmed the records of each partition.
    TailEnds,
    /// Return the local and offloaded sizes of the partitions of the topic with this name.
    Sizes(String),
    /// Have leaders inspect, repair or give up the released segments of a topic.
    Mend(MendRequest),
    /// Return the offsets of the tiered topic with this id, which the metadata do not know. With `true`, also mark it as deleted.
    UnknownTopic(Uuid, bool),
}

/// The result of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreResult {
    /// Of `Status`.
    Status(CopiesStatus),
    /// Of `Check`, for each node; `None` if it did not answer.
    Checked(Vec<(i32, Option<Checked>)>),
    /// Of `ListBackups`.
    Backups(BackupList),
    /// Of `CreateBackup`.
    Created(Backup),
    /// Of `DeleteBackup`.
    Deleted,
    /// Of `RestoreTopic`.
    Restoring(Restoring),
    /// Of `TailEnds`, for each node; `None` if it did not answer.
    TailEnds(Vec<(i32, Option<Vec<TailEnd>>)>),
    /// Of `Sizes`, for the partitions whose leaders have answered.
    Sizes(Vec<TieredPartition>),
    /// Of `Mend`, for each partition.
    Mended(Vec<(i32, Result<Mended, String>)>),
    /// Of `UnknownTopic`: its name, and the offsets of its partitions.
    UnknownTopic(String, Vec<(i32, Range<i64>)>),
}

impl StoreTask {
    /// The operation on the cluster that the task needs. A restore shows old records of any topic under a new name, so it needs the
    /// right that also changes ACLs.
    pub fn operation(&self) -> Operation {
        match self {
            Self::Status | Self::ListBackups | Self::TailEnds | Self::Sizes(_) => {
                Operation::Describe
            }
            Self::Check
            | Self::CreateBackup(_)
            | Self::DeleteBackup(_)
            | Self::RestoreTopic(_)
            | Self::Mend(_)
            | Self::UnknownTopic(..) => Operation::Alter,
        }
    }
}

type Outcome<R = StoreResult> = Result<R, TopicError>;

/// The place of a task's outcome.
type Slot<R> = Arc<SetOnce<Outcome<R>>>;

/// The tasks that run, or whose results were not fetched yet.
#[derive(Default)]
pub(super) struct Tasks(Mutex<BTreeMap<Uuid, Begun>>);

struct Begun {
    /// A pair of the task and its [`Slot`]. Their types depend on the kind of task.
    task_and_slot: Box<dyn Any + Send>,
    running: JoinHandle<()>,
}

/// Begins a task unless it runs, and waits briefly for its result.
pub async fn work_on(
    state: &Arc<CoordinatorState>,
    backups: &Arc<Backups>,
    id: Uuid,
    task: StoreTask,
) -> Option<Outcome> {
    if task == StoreTask::Status {
        return Some(Ok(StoreResult::Status(status(state).await)));
    }
    let audit = audit::of_store_task(&task);
    let work = {
        let (state, backups, task) = (state.clone(), backups.clone(), task.clone());
        boxed(async move { run(&state, &backups, id, task).await })
    };
    let begun = begin(state, backups, id, task, work, audit);
    wait_briefly(backups, id, begun).await
}

/// As [`work_on`]. These tasks change nothing, so they have no line in the audit log.
pub async fn work_on_further(
    state: &Arc<CoordinatorState>,
    backups: &Backups,
    id: Uuid,
    task: FurtherStoreTask,
) -> Option<Outcome<FurtherStoreResult>> {
    let work = boxed(run_further(state.clone(), task.clone()));
    let begun = begin(state, backups, id, task, work, |_| {});
    wait_briefly(backups, id, begun).await
}

/// Takes the outcome of a task. `None` if the task still runs.
async fn wait_briefly<R: Clone>(
    backups: &Backups,
    id: Uuid,
    begun: Result<Slot<R>, TopicError>,
) -> Option<Outcome<R>> {
    let outcome = match begun {
        Ok(outcome) => outcome,
        Err(error) => return Some(Err(error)),
    };
    let result = tokio::time::timeout(ANSWER_TIME, outcome.wait())
        .await
        .ok()?
        .clone();
    backups.tasks.0.lock().remove(&id);
    Some(result)
}

/// Spawns `work`, unless the task has begun.
fn begin<T: PartialEq + Send + 'static, R: Send + Sync + 'static>(
    state: &CoordinatorState,
    backups: &Backups,
    id: Uuid,
    task: T,
    work: BoxFuture<'static, Outcome<R>>,
    audit: impl FnOnce(&Outcome<R>) + Send + 'static,
) -> Result<Slot<R>, TopicError> {
    let mut tasks = backups.tasks.0.lock();
    let begun = tasks.get(&id);
    match begun.map(|it| it.task_and_slot.downcast_ref::<(T, Slot<R>)>()) {
        Some(Some((known, outcome))) if *known == task => return Ok(outcome.clone()),
        Some(_) => {
            return Err(TopicError::new(
                ResponseError::InvalidRequest,
                "another task has this id",
            ));
        }
        None if tasks.len() >= MAX_TASKS => tasks.retain(|_, it| !it.running.is_finished()),
        None => {}
    }
    if tasks.len() >= MAX_TASKS {
        let message = format!(
            "this node is already running {MAX_TASKS} object storage tasks: wait until some have finished"
        );
        return Err(TopicError::new(ResponseError::PolicyViolation, message));
    }
    let outcome: Slot<R> = Arc::new(SetOnce::new());
    let (stopping, own) = (state.stopping.clone(), outcome.clone());
    let running = tokio::spawn(boxed(async move {
        let stopped = || {
            Err(TopicError::new(
                ResponseError::RequestTimedOut,
                "this node is stopping: ask another node",
            ))
        };
        let ended = stopping.run_until_cancelled(work).await;
        let ended = ended.unwrap_or_else(stopped);
        audit(&ended);
        let _ = own.set(ended);
    }));
    let begun = Begun {
        task_and_slot: Box::new((task, outcome.clone())),
        running,
    };
    tasks.insert(id, begun);
    Ok(outcome)
}

async fn run(
    state: &Arc<CoordinatorState>,
    backups: &Arc<Backups>,
    id: Uuid,
    task: StoreTask,
) -> Outcome {
    Ok(match task {
        StoreTask::Status => StoreResult::Status(status(state).await),
        StoreTask::Check => {
            let answers =
                ask_all(state, Purpose::Checks, &RemoteRequest::Check, CHECK_TIMEOUT).await;
            let checked = answers.into_iter().map(|(node, answer)| match answer {
                Some(RemoteAnswer::Checked(checked)) => (node, Some(checked)),
                _ => (node, None),
            });
            StoreResult::Checked(checked.collect())
        }
        StoreTask::TailEnds => StoreResult::TailEnds(tail_ends(state).await),
        StoreTask::Sizes(topic) => StoreResult::Sizes(tiered::sizes(state, &topic).await?),
        StoreTask::Mend(request) => StoreResult::Mended(tiered::mend(state, request).await?),
        StoreTask::UnknownTopic(id, forgets) => tiered::unknown_topic(state, id, forgets).await?,
        StoreTask::ListBackups => {
            let session = session(state)?;
            let mut list = session.background.list_backups_as_kept().await?;
            // This node's tails may not report a new delay yet.
            list.limit_life(periods(state).backup_life_ms());
            list.withdraw_expired(session.now_ms(state));
            StoreResult::Backups(list)
        }
        StoreTask::CreateBackup(name) => {
            let backup =
                make::make(state, &*session(state)?, id, &name, BackupKind::Manual).await?;
            let mut newest_ms = backups.newest_ms.lock();
            if backup.lacking_partitions == 0 {
                *newest_ms = newest_ms.map(|ms| ms.max(backup.created_ms));
            }
            StoreResult::Created(backup)
        }
        StoreTask::DeleteBackup(name) => {
            if let Some((topic, _)) = state
                .image()
                .restores()
                .find(|(_, restore)| restore.backup == name)
            {
                return Err(Error::Refused(format!(
                    "the restore of {} needs {name}: wait until the restore has finished",
                    topic.name
                ))
                .into());
            }
            session(state)?.background.delete_backup(&name).await?;
            tracing::info!(
                event = "backup_deleted",
                backup = name,
                "a backup was deleted"
            );
            StoreResult::Deleted
        }
        StoreTask::RestoreTopic(request) => {
            StoreResult::Restoring(restore::begin(state, id, request).await?)
        }
    })
}

async fn run_further(
    state: Arc<CoordinatorState>,
    task: FurtherStoreTask,
) -> Outcome<FurtherStoreResult> {
    match task {
        FurtherStoreTask::DeletedTopics(name) => {
            state.cluster.catch_up_for_command().await;
            let (session, image) = (session(&state)?, state.image());
            let topics = deleted::list(&session.background, &image, name.as_deref()).await?;
            Ok(FurtherStoreResult::DeletedTopics(topics))
        }
    }
}

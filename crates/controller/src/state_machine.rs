//! The metadata as a state machine: committed entries are applied to an immutable image, which is published.
//!
//! Invariants:
//! - The records of a change are applied all or none, with the same outcome on every node.
//! - When a caller gets the answer to a change, the published state includes it.
//! - The image, the last applied entry and the membership are one value, and one snapshot file.
//! - A snapshot replaces an older one when it is complete and on the disk. It is written from an immutable image, so entries
//!   are applied at the same time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use dlog_env::task::run_blocking;
use dlog_metadata::{MetadataError, MetadataImage, renewal, snapshot};
use dlog_storage::LogEnv;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, OptionalSend, Snapshot};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::Touched;
use crate::codec::SnapshotAbout;
use crate::error::{Result, failed};
use crate::log::offset;
use crate::observer::{Content, Observer, Transition};
use crate::types::{Change, Entry, LogId, Outcome, RaftTypes, SnapshotMeta, StoredMembership};

/// The state after all applied entries. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataState {
    /// The metadata.
    pub image: Arc<MetadataImage>,
    /// The last entry that `image` includes.
    pub last_applied: Option<LogId>,
    /// The last membership that was applied.
    pub membership: StoredMembership,
}

impl MetadataState {
    /// Offset behind the last entry.
    fn end(&self) -> i64 {
        self.last_applied.map_or(0, |last| offset(last.index + 1))
    }

    fn snapshot(&self) -> MetadataSnapshot {
        let meta = SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
        };
        Snapshot {
            meta,
            snapshot: self.image.clone(),
        }
    }

    /// The state after one more entry.
    pub(crate) fn after(&self, entry: &Entry) -> (Self, Outcome) {
        let mut next = self.clone();
        next.last_applied = Some(entry.log_id);
        let outcome = match &entry.payload {
            EntryPayload::Blank => Outcome::Applied,
            EntryPayload::Membership(membership) => {
                next.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                Outcome::Applied
            }
            EntryPayload::Normal(change) => match changed(&self.image, change) {
                Ok(image) => {
                    next.image = Arc::new(image);
                    Outcome::Applied
                }
                Err(error) => Outcome::Refused(error.to_string()),
            },
        };
        (next, outcome)
    }
}

fn changed(image: &MetadataImage, change: &Change) -> Result<MetadataImage, MetadataError> {
    let mut next = image.clone();
    for record in &change.records {
        next.apply(record)?;
    }
    Ok(next)
}

type MetadataSnapshot = SnapshotOf<RaftTypes, Arc<MetadataImage>>;

/// The newest state, for all readers in this process.
pub struct Published {
    env: LogEnv,
    /// The image of the newest state, for readers that must not wait for each other.
    pub(crate) image: ArcSwap<MetadataImage>,
    /// Whether that image has quotas.
    pub(crate) has_quotas: AtomicBool,
    states: watch::Sender<Arc<MetadataState>>,
    /// Locked while a state is published, so that [`take_touched`](Self::take_touched) returns an image that includes the
    /// changes.
    touched: Mutex<Touched>,
    /// Number of entries that were applied, without renewals of run ids.
    changes: AtomicU64,
    observer: OnceLock<Observer>,
}

impl Published {
    fn new(env: &LogEnv, state: Arc<MetadataState>) -> Self {
        Self {
            env: env.clone(),
            image: ArcSwap::new(state.image.clone()),
            has_quotas: AtomicBool::new(state.image.security().has_quotas()),
            states: watch::Sender::new(state),
            touched: Mutex::default(),
            changes: AtomicU64::new(0),
            observer: OnceLock::new(),
        }
    }

    /// Number of entries that this process has applied, without those that only renew the run id of a broker.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    fn publish(&self, state: MetadataState, note: impl FnOnce(&mut Touched)) {
        let mut touched = self.touched.lock();
        note(&mut touched);
        self.image.store(state.image.clone());
        self.has_quotas
            .store(state.image.security().has_quotas(), Ordering::Relaxed);
        self.states.send_replace(Arc::new(state));
    }

    /// The index of the last entry that any reader can have seen. The image is published a moment before its state.
    pub(crate) fn newest_visible_entry(&self) -> u64 {
        let _publishing = self.touched.lock();
        self.state().last_applied.map_or(0, |last| last.index)
    }

    /// Sets the observer of all later entries. Only the first call has an effect.
    pub(crate) fn observe(&self, observer: Observer) {
        drop(self.observer.set(observer));
    }

    /// Shows the observer the step from the published state to the next one.
    fn announce(&self, next: &MetadataState, content: Content<'_>) {
        let (Some(observer), Some(last)) = (self.observer.get(), next.last_applied) else {
            return;
        };
        let before = self.state();
        observer(Transition {
            entries: (before.last_applied.map_or(0, |it| it.index + 1), last.index),
            before: &before.image,
            after: &next.image,
            content,
        });
    }

    pub(crate) fn env(&self) -> &LogEnv {
        &self.env
    }

    /// The state as of the last applied entry.
    pub fn state(&self) -> Arc<MetadataState> {
        self.states.borrow().clone()
    }

    /// Follows the state. A slow receiver gets the newest state, and may miss states in between.
    pub fn watch(&self) -> watch::Receiver<Arc<MetadataState>> {
        self.states.subscribe()
    }

    /// The parts that have changed since the last call, and metadata that include the changes.
    pub fn take_touched(&self) -> (Touched, Arc<MetadataImage>) {
        let mut touched = self.touched.lock();
        (std::mem::take(&mut touched), self.image.load_full())
    }
}

/// Applies committed entries. Only Raft calls it; all other code reads the published state.
pub struct StateMachine {
    published: Arc<Published>,
    snapshots: Arc<Snapshots>,
}

/// The snapshots in a controller's folder.
pub(crate) struct Snapshots {
    env: LogEnv,
    dir: PathBuf,
    /// Locked while a snapshot is written.
    writing: Mutex<()>,
    /// The newest one on the disk. Its image shares the unchanged parts with the current image.
    newest: Mutex<Option<Arc<MetadataState>>>,
    stopping: AtomicBool,
}

/// Writes a snapshot of the state at the time when the builder was created.
pub struct SnapshotBuilder {
    state: Arc<MetadataState>,
    snapshots: Arc<Snapshots>,
}

impl StateMachine {
    /// Reads the newest snapshot in a controller's folder. The log brings the state up to date.
    pub(crate) fn open(env: &LogEnv, dir: &Path) -> Result<Self> {
        let disk = &*env.disk;
        let newest = match snapshot::list(disk, dir)?.pop() {
            Some(found) => Some(Arc::new(read(env, &found.path)?)),
            None => None,
        };
        let snapshots = Snapshots {
            env: env.clone(),
            dir: dir.to_path_buf(),
            writing: Mutex::default(),
            newest: Mutex::new(newest.clone()),
            stopping: AtomicBool::new(false),
        };
        snapshots.remove_leftovers(newest.as_deref())?;
        Ok(Self {
            published: Arc::new(Published::new(env, newest.unwrap_or_default())),
            snapshots: Arc::new(snapshots),
        })
    }

    /// The state as of the last applied entry.
    pub fn state(&self) -> Arc<MetadataState> {
        self.published.state()
    }

    pub(crate) fn snapshots(&self) -> &Arc<Snapshots> {
        &self.snapshots
    }

    /// The published state.
    pub fn published(&self) -> &Arc<Published> {
        &self.published
    }
}

impl Drop for StateMachine {
    fn drop(&mut self) {
        self.snapshots.stopping.store(true, Ordering::Release);
    }
}

fn read(env: &LogEnv, path: &Path) -> Result<MetadataState> {
    let damaged = |reason: String| MetadataError::DamagedSnapshot {
        path: path.to_path_buf(),
        reason,
    };
    let (image, about) = snapshot::read(&*env.disk, path)?;
    let about = about
        .ok_or_else(|| damaged("it does not name the last entry that it contains".to_owned()))?;
    let about: SnapshotAbout = serde_json::from_value(about).map_err(|e| damaged(e.to_string()))?;
    let (last_applied, membership) = about.read().map_err(damaged)?;
    Ok(MetadataState {
        image: Arc::new(image),
        last_applied,
        membership,
    })
}

impl Snapshots {
    /// The newest snapshot on the disk.
    pub(crate) fn newest(&self) -> Option<Arc<MetadataState>> {
        self.newest.lock().clone()
    }

    /// Writes a snapshot, unless one of the same or a later entry exists. Blocks on the disk.
    fn keep(&self, state: &Arc<MetadataState>) -> Result<()> {
        let _writing = self.writing.lock();
        let newest = self.newest.lock().clone();
        if newest.is_some_and(|newest| newest.last_applied >= state.last_applied) {
            return Ok(());
        }
        let about = SnapshotAbout::new(state.last_applied, &state.membership);
        let about = serde_json::to_value(about)
            .map_err(io::Error::other)
            .map_err(failed("describe a snapshot in", &self.dir))?;
        let stop = || self.stopping.load(Ordering::Acquire);
        let (disk, end) = (&*self.env.disk, state.end());
        let written = snapshot::write(disk, &self.dir, &state.image, end, Some(about), stop)?;
        if written.is_none() {
            let stopped = io::Error::from(io::ErrorKind::Interrupted);
            return Err(failed("finish a snapshot in", &self.dir)(stopped));
        }
        *self.newest.lock() = Some(state.clone());
        if let Err(error) = self.remove_leftovers(Some(state)) {
            tracing::warn!(event = "metadata_log", %error, "cannot remove an old metadata snapshot");
        }
        Ok(())
    }

    /// Removes older snapshots, and unfinished ones that a crash has left.
    fn remove_leftovers(&self, newest: Option<&MetadataState>) -> Result<()> {
        let disk = &*self.env.disk;
        let end = newest.map_or(0, MetadataState::end);
        let older = snapshot::list(disk, &self.dir)?.into_iter();
        let older = older.filter(|found| found.offset < end);
        let entries = disk.list(&self.dir).map_err(failed("list", &self.dir))?;
        let unfinished = entries.into_iter().filter(|entry| {
            entry.name.starts_with("snapshot-") && entry.name.ends_with(".jsonl.tmp")
        });
        let unfinished = unfinished.map(|entry| self.dir.join(entry.name));
        for path in older.map(|found| found.path).chain(unfinished) {
            disk.remove_file(&path).map_err(failed("remove", &path))?;
        }
        Ok(())
    }
}

/// Calls [`Snapshots::keep`] without blocking other tasks.
async fn keep(snapshots: &Arc<Snapshots>, state: Arc<MetadataState>) -> io::Result<()> {
    let (threads, snapshots) = (snapshots.env.threads.clone(), snapshots.clone());
    let done = run_blocking(&threads, move || snapshots.keep(&state)).await;
    Ok(done.map_err(io::Error::other)??)
}

impl RaftSnapshotBuilder<RaftTypes> for SnapshotBuilder {
    type SnapshotData = Arc<MetadataImage>;

    async fn build_snapshot(&mut self) -> io::Result<MetadataSnapshot> {
        keep(&self.snapshots, self.state.clone()).await?;
        Ok(self.state.snapshot())
    }
}

impl RaftStateMachine<RaftTypes> for StateMachine {
    /// The image itself. It is encoded while it is sent, and no file is read.
    type SnapshotData = Arc<MetadataImage>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.state();
        Ok((state.last_applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<RaftTypes>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let before = self.state();
            let is_renewal = match &entry.payload {
                EntryPayload::Normal(change) => renewal::is_renewal(&before.image, &change.records),
                _ => false,
            };
            let (state, outcome) = before.after(&entry);
            if !is_renewal {
                self.published.changes.fetch_add(1, Ordering::Relaxed);
            }
            if let Outcome::Refused(reason) = &outcome {
                tracing::warn!(event = "metadata_change_refused", entry = %entry.log_id, reason, "a metadata change contradicts the metadata and was not applied");
            }
            let content = match (&entry.payload, &outcome) {
                (EntryPayload::Normal(change), Outcome::Applied) => {
                    Content::Records(&change.records)
                }
                (EntryPayload::Blank, _) => Content::Election,
                _ => Content::Records(&[]),
            };
            self.published.announce(&state, content);
            let image = state.image.clone();
            self.published.publish(state, |touched| {
                if let Content::Records(records) = content {
                    for record in records {
                        touched.note(record, &image);
                    }
                }
            });
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            state: self.state(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Arc<MetadataImage>,
    ) -> io::Result<()> {
        let state = Arc::new(MetadataState {
            image: snapshot,
            last_applied: meta.last_log_id,
            membership: meta.last_membership.clone(),
        });
        keep(&self.snapshots, state.clone()).await?;
        self.published.changes.fetch_add(1, Ordering::Relaxed);
        self.published.announce(&state, Content::Snapshot);
        self.published.publish((*state).clone(), |touched| {
            touched.everything = true;
        });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<MetadataSnapshot>> {
        let newest = self.snapshots.newest.lock();
        Ok(newest.as_deref().map(MetadataState::snapshot))
    }
}

//! The member of the metadata quorum on this node: it reads and changes the metadata.
//!
//! The Raft leader plans each change on the metadata with all changes that it has proposed, committed or not. So it never
//! proposes two changes that contradict each other, and no change waits for the disk write of another.
//!
//! Invariants:
//! - When a caller gets the answer to a change, the published metadata of this node include it.
//! - A refusal is answered only when the changes on which it is based are committed.
//! - No change is planned on a proposal that Raft has dropped.
//! - A new leader plans changes only after it has applied all entries that earlier leaders committed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dlog_env::Random;
use dlog_env::task::{BoxFuture, boxed, run_blocking};
use dlog_metadata::checksum::Checksum;
use dlog_metadata::{MetadataError, MetadataImage, MetadataRecord};
use dlog_storage::{Log, LogEnv, Threads};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::impls::{ProgressResponder, TokioRuntime};
use openraft::raft::ReadPolicy;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::{Config, ConfigError, Instant, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::candidacy::Candidacy;
use crate::error::{ControllerError, Result};
use crate::network::{Network, Transport};
use crate::past::MetadataHistory;
use crate::proposals::{PendingProposal, ProposalCounts, ProposalResult, follow_proposals};
use crate::serving::DiskWait;
use crate::state_machine::{MetadataState, Published};
use crate::succession::LostLeader;
use crate::succession::end_restored_lease;
use crate::types::{Change, RaftTypes, VoterId};
use crate::wire::Answer;
use crate::{Start, StateMachine, Touched, stop};

/// Raft with the types of this crate.
pub(crate) type Node = Raft<RaftTypes, StateMachine>;

/// A leader that gets no confirmation from a majority for longer than this no longer acts as the leader.
const LEADER_LEASE: Duration = Duration::from_secs(2);

/// Entries between two snapshots.
pub const ENTRIES_PER_SNAPSHOT: u64 = 10_000;

/// Parameters for starting a controller.
pub struct Settings {
    /// The environment of its logs.
    pub env: LogEnv,
    /// Its folder.
    pub dir: PathBuf,
    /// Its identity.
    pub voter: VoterId,
    /// Whether it has run before.
    pub start: Start,
    /// Sends requests to other controllers.
    pub transport: Arc<dyn Transport>,
    /// Source of Raft's random timeouts.
    pub random: Random,
    /// Number of entries between two snapshots. [`ENTRIES_PER_SNAPSHOT`], except in tests.
    pub entries_per_snapshot: u64,
}

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError<E> {
    /// The deciding function refused.
    #[error("{0}")]
    Refused(E),
    /// Another controller leads, or none at the moment. Nothing was decided.
    #[error("{}", no_leader(*.0))]
    NotLeader(Option<VoterId>),
    /// This controller has stopped: its disk failed, or the server is shutting down.
    #[error("the controller of this node has stopped: {0}")]
    Stopped(String),
    /// The change contradicts the metadata.
    #[error(transparent)]
    Failed(#[from] MetadataError),
    /// The change was planned on metadata with an earlier change, and that one failed. This change was not made, and must be
    /// planned again.
    #[error("an earlier change, on which this one is based, failed: {0}")]
    StalePlan(String),
    /// The change was proposed, and then another controller took over. It may or may not be committed.
    #[error("another controller took over during the change: it may or may not have been applied")]
    Unknown,
}

fn no_leader(leader: Option<VoterId>) -> String {
    match leader {
        Some(leader) => format!("the controller is node {}", leader.node),
        None => "no controller leads at the moment: a majority of the controllers must be running"
            .to_owned(),
    }
}

/// The member of the metadata quorum on this node.
pub struct Controller {
    node: Node,
    voter: VoterId,
    log: Arc<Log>,
    published: Arc<Published>,
    history: MetadataHistory,
    planned: tokio::sync::Mutex<Planned>,
    pending: mpsc::UnboundedSender<PendingProposal>,
    counts: watch::Receiver<ProposalCounts>,
    /// The last leader that has resigned, or whose process has ended.
    pub(crate) lost: Mutex<Option<LostLeader>>,
    /// Notified when the leader reports its resignation.
    pub(crate) leader_resigned: Notify,
    /// The last other leader, and the time of its last request.
    pub(crate) last_contact: Mutex<Option<(VoterId, tokio::time::Instant)>>,
    pub(crate) disk_wait: Mutex<Option<DiskWait>>,
    pub(crate) candidacy: Arc<Candidacy>,
    /// Raft has a runtime of its own, so that a busy broker causes no election. `None` in a simulation.
    _runtime: Option<OwnRuntime>,
}

/// The metadata with all proposed changes, committed or not.
#[derive(Default)]
struct Planned {
    image: Arc<MetadataImage>,
    term: u64,
    /// Number of changes that were proposed.
    proposed: u64,
    /// Number of proposals that had finished when `image` was copied from the published metadata. If a later proposal fails,
    /// plans based on `image` are invalid.
    finished_at_copy: u64,
}

impl Controller {
    /// Opens the folder and joins the quorum. Blocks on the disk for a short time.
    ///
    /// # Errors
    /// When the folder cannot be used.
    pub async fn start(settings: Settings) -> Result<Self> {
        Self::open_boxed(settings).await
    }

    /// Boxed, so that only this crate compiles Raft.
    fn open_boxed(settings: Settings) -> BoxFuture<'static, Result<Self>> {
        Box::pin(Self::open(settings))
    }

    async fn open(settings: Settings) -> Result<Self> {
        let Settings {
            env,
            dir,
            voter,
            start,
            transport,
            random,
            entries_per_snapshot,
        } = settings;
        let runtime = match env.threads {
            Threads::System => Some(OwnRuntime::new().map_err(|source| ControllerError::Io {
                operation: "start the controller of",
                path: dir.clone(),
                source,
            })?),
            Threads::Simulated(_) => None,
        };
        let (log, state_machine) = crate::open(&env, &dir, voter, start)?;
        let (records, published) = (log.log().clone(), state_machine.published().clone());
        let history = MetadataHistory {
            reader: log.reader(),
            snapshots: state_machine.snapshots().clone(),
        };
        let (pending, proposals) = mpsc::unbounded_channel();
        let (ends, counts) = watch::channel(ProposalCounts::default());
        let seed = random.uuid().as_u64_pair().0;
        let candidacy = log.candidacy().clone();
        let network = Network {
            transport,
            candidacy: candidacy.clone(),
        };
        let starting = async move {
            let config = Arc::new(config(entries_per_snapshot));
            let node = Raft::new(voter, config, network, log, state_machine);
            let node = DeterministicRng::<TokioRuntime>::scope(seed, node).await?;
            tokio::spawn(boxed(follow_proposals(node.clone(), proposals, ends)));
            // Raft's metrics do not contain the voters yet.
            let is_only_voter = node.with_raft_state(move |state| {
                let membership = state.membership_state.effective();
                membership.voter_ids().eq([voter])
            });
            let is_only_voter = is_only_voter.await?;
            // No other voter can lead, so the election starts without a timeout.
            if is_only_voter {
                node.trigger().elect(false).await?;
            } else {
                end_restored_lease(&node, voter).await?;
            }
            Ok::<(Node, bool), RaftError<RaftTypes, ConfigError>>((node, is_only_voter))
        };
        let failed = |reason: String| ControllerError::Incomplete {
            dir: dir.clone(),
            reason,
        };
        let started = match &runtime {
            Some(runtime) => {
                let started = runtime.handle().spawn(starting).await;
                started.map_err(|error| failed(error.to_string()))?
            }
            None => starting.await,
        };
        let (node, is_only_voter) = started.map_err(|error| failed(error.to_string()))?;
        let controller = Self {
            node,
            voter,
            log: records,
            published,
            history,
            planned: tokio::sync::Mutex::default(),
            pending,
            counts,
            lost: Mutex::default(),
            leader_resigned: Notify::new(),
            last_contact: Mutex::default(),
            disk_wait: Mutex::default(),
            candidacy,
            _runtime: runtime,
        };
        if is_only_voter {
            controller.until_it_leads().await;
        }
        Ok(controller)
    }

    /// Waits until this controller leads, or has stopped.
    async fn until_it_leads(&self) {
        let (mut metrics, mut states) = (self.node.metrics(), self.watch());
        while !self.leads() && self.stopped().is_none() {
            tokio::select! {
                biased;
                // Only a panic ends Raft without a reason.
                changed = metrics.changed() => if changed.is_err() { return },
                _ = states.changed() => {}
            }
        }
    }

    /// The identity of this controller.
    pub fn voter(&self) -> VoterId {
        self.voter
    }

    /// The newest metadata on this node.
    #[inline]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.published.image.load_full()
    }

    /// Whether the newest metadata have quotas. Each request asks, so this loads no image.
    #[inline]
    pub fn has_quotas(&self) -> bool {
        self.published
            .has_quotas
            .load(std::sync::atomic::Ordering::Relaxed)
    }

    /// The newest metadata with the id of the last applied entry.
    pub fn state(&self) -> Arc<MetadataState> {
        self.published.state()
    }

    /// The index of the last entry in any image that this process has used so far.
    pub fn newest_visible_entry(&self) -> u64 {
        self.published.newest_visible_entry()
    }

    /// Follows the metadata. A slow receiver gets the newest state, and may miss states in between.
    pub fn watch(&self) -> watch::Receiver<Arc<MetadataState>> {
        self.published.watch()
    }

    /// The parts that have changed since the last call, and metadata that include the changes.
    pub fn take_touched(&self) -> (Touched, Arc<MetadataImage>) {
        self.published.take_touched()
    }

    /// Sets the observer of all later entries. Only the first call has an effect.
    pub fn observe(&self, observer: crate::Observer) {
        self.published.observe(observer);
    }

    /// Number of entries that this process has applied, without those that only renew the run id of a broker.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.published.changes()
    }

    /// Index of the next entry.
    pub fn end_offset(&self) -> i64 {
        self.log.log_end_offset()
    }

    /// Whether entries are waiting for a sync.
    pub(crate) fn has_unflushed_entries(&self) -> bool {
        self.log.durable_end() < self.log.log_end_offset()
    }

    /// Raft itself, for its metrics.
    pub fn raft(&self) -> &Raft<RaftTypes, StateMachine> {
        &self.node
    }

    /// The current leader, as far as this controller knows. A controller that has resigned does not name itself.
    pub fn leader(&self) -> Option<VoterId> {
        let leader = self.node.metrics().borrow_watched().current_leader;
        self.unless_resigned(leader)
    }

    fn unless_resigned(&self, leader: Option<VoterId>) -> Option<VoterId> {
        leader.filter(|leader| *leader != self.voter || self.resigned_term().is_none())
    }

    /// Waits until [`leader`](Self::leader) meets a condition. The condition is checked whenever Raft's leader changes.
    pub async fn until_leader(&self, is_wanted: impl Fn(Option<VoterId>) -> bool + Send) {
        let mut metrics = self.node.server_metrics();
        loop {
            let leader = metrics.borrow_watched().current_leader;
            if is_wanted(self.unless_resigned(leader)) {
                return;
            }
            if metrics.changed().await.is_err() {
                // Raft has stopped, so its leader stays the same.
                std::future::pending::<()>().await;
            }
        }
    }

    /// The leader before this one, if it has not answered since, and the time since its last request.
    pub fn silent_leader(&self) -> Option<(VoterId, Duration)> {
        let answered = self.answered();
        let mut followed = self.last_contact.lock();
        // After its first answer the time is measured from its answers, also when this controller leads again later.
        *followed = followed.filter(|(leader, _)| !answered.contains_key(leader));
        followed.map(|(leader, at)| (leader, at.elapsed()))
    }

    /// Time since the last request of `leader`, if it is the leader that this controller follows.
    pub fn time_since_contact(&self, leader: VoterId) -> Option<Duration> {
        let followed = self.last_contact.lock().filter(|(last, _)| *last == leader);
        followed.map(|(_, at)| at.elapsed())
    }

    /// The reason why this controller has stopped; `None` while it runs.
    pub fn stopped(&self) -> Option<String> {
        stop::reason(&self.node)
    }

    /// Waits until this controller has stopped, and returns the reason.
    pub async fn until_stopped(&self) -> String {
        stop::until_stopped(&self.node).await
    }

    /// Whether this controller leads and has applied all committed entries of earlier leaders.
    pub fn leads(&self) -> bool {
        self.leading_term().is_ok()
    }

    /// The term in which this controller leads. `Ok(None)` until it has applied all committed entries of earlier leaders.
    ///
    /// # Errors
    /// The current leader, if another controller leads and is known.
    fn term(&self) -> Result<Option<u64>, Option<VoterId>> {
        let (leader, term, confirmed) = {
            let metrics = self.node.metrics();
            let metrics = metrics.borrow_watched();
            let confirmed = metrics.last_quorum_acked.map(|at| at.elapsed());
            (metrics.current_leader, metrics.current_term, confirmed)
        };
        if self.unless_resigned(leader) != Some(self.voter) || self.stopped().is_some() {
            return Err(leader.filter(|leader| *leader != self.voter));
        }
        let is_alone = self.node.voter_ids().eq([self.voter]);
        // A resignation ends the lease: the others may have elected a successor at once.
        let is_outdated =
            |since: Duration| since > LEADER_LEASE || self.candidacy.has_resumed_within(since);
        if !is_alone && confirmed.is_none_or(is_outdated) {
            return Err(None);
        }
        // A leader begins its term with an entry. When this entry is applied, all earlier ones are applied, too.
        let applied = self.published.state().last_applied;
        let is_current = applied.is_some_and(|last| last.leader_id.term == term);
        Ok(is_current.then_some(term))
    }

    fn leading_term(&self) -> Result<u64, Option<VoterId>> {
        self.term()?.ok_or(None)
    }

    /// The index of the last entry that was committed at the time of the call. A majority confirms that this controller leads.
    ///
    /// # Errors
    /// The current leader, if another controller leads and is known.
    pub async fn read_index(&self) -> Result<u64, Option<VoterId>> {
        let confirmed = self.node.ensure_linearizable(ReadPolicy::ReadIndex);
        let confirmed = tokio::select! {
            biased;
            () = self.until_resigned() => return Err(self.leader()),
            confirmed = stop::unless_stopped(&self.node, confirmed) => confirmed,
        };
        match confirmed {
            Ok(Ok(read)) => Ok(read.log_id().index),
            Ok(Err(error)) => Err(error.forward_to_leader().and_then(|to| to.leader_id)),
            Err(_) => Err(None),
        }
    }

    /// Plans a change on the newest metadata, and commits it. `decide` returns the records and a result for the caller. Without
    /// records there is no change.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change<T: Send, E: Send>(
        &self,
        decide: impl FnOnce(&MetadataImage) -> Result<(Vec<MetadataRecord>, T), E> + Send,
    ) -> Result<T, ChangeError<E>> {
        if self.resigned_term().is_some() && self.stopped().is_none() {
            return Err(ChangeError::NotLeader(self.leader()));
        }
        tokio::select! {
            biased;
            changed = self.plan_and_commit(decide) => changed,
            // Raft may never learn the result: its disk is frozen, or the next leader cannot reach it.
            () = self.until_resigned() => Err(ChangeError::Unknown),
        }
    }

    async fn plan_and_commit<T: Send, E: Send>(
        &self,
        decide: impl FnOnce(&MetadataImage) -> Result<(Vec<MetadataRecord>, T), E> + Send,
    ) -> Result<T, ChangeError<E>> {
        let (decided, based_on, proposed) = {
            let mut planned = self.planned.lock().await;
            let ready = self.bring_up_to_date(&mut planned).await;
            ready.map_err(|leader| match self.stopped() {
                Some(reason) => ChangeError::Stopped(reason),
                None => ChangeError::NotLeader(leader),
            })?;
            let based_on = planned.proposed;
            match decide(&planned.image) {
                Err(refusal) => (Err(refusal), based_on, None),
                Ok((records, answer)) if records.is_empty() => (Ok(answer), based_on, None),
                Ok((records, answer)) => {
                    let proposed = self.propose(&mut planned, records).await?;
                    (Ok(answer), based_on, Some(proposed))
                }
            }
        };
        match proposed {
            Some(ended) => match ended.await {
                Ok(ProposalResult::Applied) => {}
                Ok(ProposalResult::Refused(reason)) => return Err(ChangeError::StalePlan(reason)),
                Ok(ProposalResult::NotLeader(leader)) => {
                    return Err(ChangeError::NotLeader(leader));
                }
                Ok(ProposalResult::Unknown) | Err(_) => return Err(ChangeError::Unknown),
            },
            None => self.wait_for_proposals(based_on).await?,
        }
        decided.map_err(ChangeError::Refused)
    }

    /// Makes the planned metadata valid for the next change. Without pending proposals they are replaced by the published ones.
    /// With pending proposals they stay as they are, once Raft has appended all of these. After a failed proposal or in a new term,
    /// this waits until no proposal is pending.
    async fn bring_up_to_date(&self, planned: &mut Planned) -> Result<(), Option<VoterId>> {
        let mut counts = self.counts.clone();
        loop {
            let now = *counts.borrow_and_update();
            let Some(term) = self.term()? else {
                self.wait_for_term().await?;
                continue;
            };
            if now.finished == planned.proposed {
                planned.image = self.image();
                planned.term = term;
                planned.finished_at_copy = now.finished;
                return Ok(());
            }
            let are_in_log =
                now.handled == planned.proposed && now.last_failed <= planned.finished_at_copy;
            if planned.term == term && are_in_log {
                return Ok(());
            }
            if counts.changed().await.is_err() {
                return Err(None);
            }
        }
    }

    /// Waits for the entry with which this leader begins its term.
    async fn wait_for_term(&self) -> Result<(), Option<VoterId>> {
        let mut state = self.watch();
        state.mark_unchanged();
        if self.term()?.is_some() {
            return Ok(());
        }
        // The time limit lets the caller notice that another controller leads.
        let _ = tokio::time::timeout(Duration::from_millis(50), state.changed()).await;
        Ok(())
    }

    async fn propose<E>(
        &self,
        planned: &mut Planned,
        records: Vec<MetadataRecord>,
    ) -> Result<oneshot::Receiver<ProposalResult>, ChangeError<E>> {
        let mut next = MetadataImage::clone(&planned.image);
        for record in &records {
            next.apply(record)?;
        }
        let (responder, result) = ProgressResponder::complete_only();
        let sent = self
            .node
            .client_write_ff(Change { records }, Some(responder));
        sent.await.map_err(|_| ChangeError::NotLeader(None))?;
        planned.image = Arc::new(next);
        planned.proposed += 1;
        let (caller, ended) = oneshot::channel();
        // The task that receives it lives as long as Raft.
        let _ = self.pending.send(PendingProposal { result, caller });
        Ok(ended)
    }

    /// Waits until the first `proposed` proposals have finished.
    async fn wait_for_proposals<E>(&self, proposed: u64) -> Result<(), ChangeError<E>> {
        let before = *self.counts.borrow();
        if before.finished >= proposed {
            return Ok(());
        }
        let mut counts = self.counts.clone();
        let now = counts.wait_for(|now| now.finished >= proposed).await;
        match now {
            Ok(now) if now.last_failed <= before.finished => Ok(()),
            // The answer was based on a change that failed.
            _ => Err(ChangeError::Unknown),
        }
    }

    /// The checksum of the metadata at an entry. `None` if the entry is not applied here, or is older than the newest snapshot.
    pub async fn checksum_at(&self, entry: u64) -> Option<Checksum> {
        let (history, now) = (self.history.clone(), self.state());
        let threads = &self.published.env().threads;
        let summed = run_blocking(threads, move || history.checksum_at(&now, entry));
        match summed.await {
            Ok(Ok(checksum)) => checksum,
            Ok(Err(error)) => {
                tracing::debug!(%error, entry, "cannot compute the checksum of the metadata at an earlier entry");
                None
            }
            // Only a runtime that shuts down drops blocking work.
            Err(_) => None,
        }
    }

    /// Waits until this node has applied the entry with this index.
    pub async fn applied(&self, index: u64) {
        let mut state = self.watch();
        let is_there =
            |state: &Arc<MetadataState>| state.last_applied.is_some_and(|last| last.index >= index);
        // An error means that Raft has stopped, which also ends the wait.
        let _ = state.wait_for(is_there).await;
    }

    /// Leaves Raft and closes the log.
    ///
    /// # Errors
    /// When the log cannot be closed cleanly.
    pub async fn close(&self) -> Result<()> {
        if let Err(error) = self.node.shutdown().await {
            tracing::warn!(event = "stop_cut_short", %error, "the controller did not shut down cleanly");
        }
        let log = self.log.clone();
        crate::log::blocking_close(&self.published.env().threads, log).await
    }
}

/// The answer of a node that cannot hand a request to Raft.
pub fn cannot_answer(reason: &str) -> Vec<u8> {
    // Cannot fail: the answer is a text.
    serde_json::to_vec(&Answer::Failed(reason.to_owned())).unwrap_or_default()
}

/// A runtime that may be dropped in any context, also in an async task. The drop cancels its tasks and does not wait for them.
struct OwnRuntime(Option<Runtime>);

impl OwnRuntime {
    fn new() -> std::io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("dlog-controller")
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    fn handle(&self) -> &Handle {
        let runtime = self.0.as_ref();
        runtime
            .expect("it is taken only when this is dropped")
            .handle()
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

fn config(entries_per_snapshot: u64) -> Config {
    Config {
        cluster_name: "dlog".to_owned(),
        enable_pre_vote: Some(true),
        // A restarted leader would start an election without a pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1_200,
        install_snapshot_timeout: 10_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(entries_per_snapshot),
        // For followers that are a little behind.
        max_in_snapshot_log_to_keep: entries_per_snapshot / 5,
        ..Config::default()
    }
}

//! The shell around a coordinator's state machine, the same for groups, transactions and the state of share groups:
//! callers that wait, writes to the coordinator's topic, time.
//!
//! Names (of groups, of transactional ids) are spread over the partitions of an internal topic by the hash that Kafka uses. The
//! leader of a partition coordinates its names, with a state machine behind a lock of its own: a [`Shard`]. A step takes the
//! lock, runs the pure core, appends what must be written, and releases it; what depends on a write goes on when the append is
//! committed.
//!
//! * `coordinators`: the shards on this node, and where the other names are coordinated.
//! * `load`: a new shard reads its partition in small steps, and serves when all that it read is committed. Until then the state
//!   machine answers requests with the error that it is loading.
//! * `append` writes records to the log, `time` handles deadlines.
//!
//! Invariants: a shard belongs to one leader epoch, and so does all that it appends. It ends when this node leads in another
//! epoch, or no longer leads. Records are appended in the order of the decisions. Nothing waits for a disk or for another lock
//! while a shard is locked. A caller gets one answer, or the error that the server stops.

mod append;
mod coordinators;
mod load;
#[cfg(test)]
mod tests;
mod time;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::plan::NewTopic;
use dlog_broker_node::partitions::Partition;
use dlog_coordination::{Action, LogEntry, PersistError, StateMachine, Time, Token, WriteId};
use dlog_metadata::MetadataImage;
use dlog_storage::planted::{Fault, is_planted};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{SetOnce, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::state::CoordinatorState;
pub use append::end_marker;
pub use coordinators::{Coordinators, Place};
pub use load::Stored;

/// How long clients wait for a write of a coordinator, as in Kafka (`offsets.commit.timeout.ms`).
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// One kind of coordinator: its state machine, its topic, and its part of the work.
pub trait Kind: Sized + Send + Sync + 'static {
    /// The state machine.
    type Machine: StateMachine;
    /// The error that callers get.
    type Error: Copy + Send;
    /// Data that the shell keeps for each state machine.
    type Extra: Default + Send + Sync;

    /// The topic that the state is kept in.
    const TOPIC: &'static str;
    /// The coordinator cannot be reached; try again.
    const UNAVAILABLE: Self::Error;
    /// Another node is the coordinator.
    const NOT_COORDINATOR: Self::Error;

    /// The topic as it is created.
    fn new_topic(state: &CoordinatorState) -> NewTopic;

    /// The coordinators of this kind.
    fn all_of(state: &CoordinatorState) -> &Coordinators<Self>;

    /// A new state machine for this leader epoch of its partition. The entries of the log are applied to it next.
    fn machine(state: &CoordinatorState, leader_epoch: i32) -> Self::Machine;

    /// Applies an entry of the log to the machine. An entry that cannot be used is logged and skipped.
    fn apply(machine: &mut Self::Machine, partition: &Partition, stored: Stored<'_>);

    /// Called after all entries were applied, before the machine serves.
    fn applied(_state: &CoordinatorState, _machine: &mut Self::Machine) {}

    /// Called when a new shard begins to serve. It catches up on changes that were made while no coordinator had its names.
    fn begins(_state: &Arc<CoordinatorState>, _shard: &Arc<Shard<Self>>) {}

    /// Whether a reply refuses a write because of the machine's state, so that the client does not repeat it.
    fn is_final_refusal(_reply: &<Self::Machine as StateMachine>::Reply) -> bool {
        false
    }

    /// Does work that the machine requests besides answers and writes. The shard is locked meanwhile: work that takes time is
    /// only started here, and continues elsewhere until the shard ends.
    fn work(
        state: &Arc<CoordinatorState>,
        shard: &Arc<Shard<Self>>,
        work: <Self::Machine as StateMachine>::Work,
    );
}

type Reply<K> = <<K as Kind>::Machine as StateMachine>::Reply;
type Effect<K> = <<K as Kind>::Machine as StateMachine>::Effect;
type Work<K> = <<K as Kind>::Machine as StateMachine>::Work;

/// The coordinator of one partition of the topic, in one leader epoch.
pub struct Shard<K: Kind> {
    partition: Arc<Partition>,
    /// Each append contains it, so the log refuses the writes of a deposed coordinator.
    leader_epoch: i32,
    inner: Mutex<Inner<K>>,
    /// Set when the partition was read to its end, and all of it is committed.
    loaded: SetOnce<()>,
    /// Cancelled when this node no longer leads the partition, or leads it in another epoch.
    over: CancellationToken,
    /// Data of this kind of coordinator.
    pub extra: K::Extra,
}

struct Inner<K: Kind> {
    machine: K::Machine,
    callers: HashMap<Token, oneshot::Sender<Reply<K>>>,
    next_token: Token,
    /// Effects of loading, which are carried out with the first step.
    effects: Vec<Effect<K>>,
}

impl<K: Kind> Shard<K> {
    /// A shard whose partition has not been read yet.
    fn new(state: &CoordinatorState, partition: Arc<Partition>, leader_epoch: i32) -> Arc<Self> {
        let inner = Inner {
            machine: K::machine(state, leader_epoch),
            callers: HashMap::new(),
            next_token: 0,
            effects: Vec::new(),
        };
        Arc::new(Self {
            partition,
            leader_epoch,
            inner: Mutex::new(inner),
            loaded: SetOnce::new(),
            over: CancellationToken::new(),
            extra: K::Extra::default(),
        })
    }

    /// Waits until the shard serves.
    pub async fn is_loaded(&self) {
        self.loaded.wait().await;
    }

    /// Waits until the shard serves or has ended, but not longer than `until`.
    async fn wait_briefly(&self, until: Instant) {
        if self.loaded.initialized() {
            return;
        }
        let served = async {
            tokio::select! {
                biased;
                () = self.ended() => {}
                () = self.is_loaded() => {}
            }
        };
        // After a timeout the machine itself answers that it is loading.
        let _ = timeout_at(until, served).await;
    }

    /// The partition that holds the state.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The leader epoch that it belongs to.
    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    /// Whether this node leads the partition in this shard's epoch, according to these metadata.
    pub fn is_current(&self, image: &MetadataImage) -> bool {
        self.partition.is_in_epoch(image, self.leader_epoch)
    }

    /// Has the controller confirm that no other node coordinates by now. A node that was paused or cut off lacks the changes of its
    /// successor. A write would reveal that, but a refusal writes nothing.
    pub(crate) async fn confirm(&self, state: &CoordinatorState) -> Result<(), K::Error> {
        let is_alone = self.partition.standing().state.replicas.len() < 2;
        if (is_alone || state.cluster.catch_up().await) && self.is_current(&state.image()) {
            return Ok(());
        }
        Err(K::NOT_COORDINATOR)
    }

    /// Waits until this node no longer leads the partition, or leads it in another epoch.
    pub async fn ended(&self) {
        self.over.cancelled().await;
    }

    /// Whether a deadline has passed, or effects of loading are left.
    fn is_due(&self, time: Time) -> bool {
        let inner = self.inner.lock();
        let due_ms = inner.machine.next_deadline_ms();
        !inner.effects.is_empty() || due_ms.is_some_and(|due_ms| due_ms <= time.monotonic_ms)
    }

    /// Reads the state.
    pub fn read<T>(&self, f: impl FnOnce(&K::Machine) -> T) -> T {
        f(&self.inner.lock().machine)
    }

    /// Runs a step that returns its answer at once.
    pub fn step<T>(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        f: impl FnOnce(&mut K::Machine, Time, &mut Vec<Effect<K>>) -> T,
    ) -> T {
        let mut inner = self.inner.lock();
        let before_ms = inner.machine.next_deadline_ms();
        let mut effects = std::mem::take(&mut inner.effects);
        let result = f(&mut inner.machine, state.time(), &mut effects);
        self.carry_out(state, &mut inner, effects);
        let after_ms = inner.machine.next_deadline_ms();
        drop(inner);
        if after_ms.is_some_and(|after| before_ms.is_none_or(|before| after < before)) {
            K::all_of(state).tick_sooner();
        }
        result
    }

    /// Runs a step that is answered later, and waits for the answer.
    ///
    /// # Errors
    /// [`Kind::UNAVAILABLE`] when the server stops first, [`Kind::NOT_COORDINATOR`] when this node is deposed.
    pub async fn ask(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        f: impl FnOnce(&mut K::Machine, Time, Token, &mut Vec<Effect<K>>),
    ) -> Result<Reply<K>, K::Error> {
        let answer = self.submit(state, f);
        tokio::select! {
            biased;
            answer = answer => answer.map_err(|_| K::UNAVAILABLE),
            _ = self.partition.deposed(self.leader_epoch) => Err(K::NOT_COORDINATOR),
            () = state.stopping.cancelled() => Err(K::UNAVAILABLE),
        }
    }

    /// As [`ask`](Self::ask), for steps that wait for nothing but their write.
    ///
    /// # Errors
    /// [`Kind::UNAVAILABLE`] also when the write takes long: in-sync replicas may be cut off from this node, and another node may
    /// coordinate by now. Clients then look for the coordinator again. The write itself goes on.
    /// [`Kind::NOT_COORDINATOR`] replaces a [final refusal](Kind::is_final_refusal) if this node may be deposed.
    pub async fn ask_briefly(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        f: impl FnOnce(&mut K::Machine, Time, Token, &mut Vec<Effect<K>>),
    ) -> Result<Reply<K>, K::Error> {
        let answer = tokio::time::timeout(WRITE_TIMEOUT, self.ask(state, f)).await;
        let reply = answer.unwrap_or(Err(K::UNAVAILABLE))?;
        if K::is_final_refusal(&reply) {
            Box::pin(self.confirm(state)).await?;
        }
        Ok(reply)
    }

    /// As [`ask`](Self::ask), with the step taken when this returns: steps that are submitted one after
    /// the other are taken in that order.
    pub fn submit(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        f: impl FnOnce(&mut K::Machine, Time, Token, &mut Vec<Effect<K>>),
    ) -> oneshot::Receiver<Reply<K>> {
        let (caller, answer) = oneshot::channel();
        let token = {
            let mut inner = self.inner.lock();
            inner.next_token += 1;
            let token = inner.next_token;
            inner.callers.insert(token, caller);
            token
        };
        self.step(state, |machine, time, effects| {
            f(machine, time, token, effects);
        });
        answer
    }

    /// Carries out the effects that the core requested, and those that follow from them.
    fn carry_out(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        inner: &mut Inner<K>,
        mut effects: Vec<Effect<K>>,
    ) {
        while !effects.is_empty() {
            for effect in std::mem::take(&mut effects) {
                let action: Action<Reply<K>, Work<K>> = effect.into();
                match action {
                    Action::Reply { token, reply } => {
                        // A caller that went away needs no answer.
                        if let Some(caller) = inner.callers.remove(&token) {
                            let _ = caller.send(reply);
                        }
                    }
                    Action::Append { write, entry } => {
                        let written = self.write(state, &mut inner.machine, write, &entry);
                        let Some(result) = written else { continue };
                        if result == Err(PersistError::NotLeader) {
                            self.end(state, inner, &mut effects);
                        }
                        let time = state.time();
                        inner.machine.persisted(time, write, result, &mut effects);
                    }
                    Action::Work(_) if self.over.is_cancelled() => {}
                    Action::Work(work) => K::work(state, self, work),
                }
            }
        }
    }

    /// Appends an entry. `None` when the write is not committed yet: the core gets the result later.
    fn write(
        self: &Arc<Self>,
        state: &Arc<CoordinatorState>,
        machine: &mut K::Machine,
        write: WriteId,
        entry: &LogEntry,
    ) -> Option<Result<(), PersistError>> {
        if self.over.is_cancelled() {
            return Some(Err(PersistError::NotLeader));
        }
        // The write is for a client, to which compaction gives way.
        state.compaction.client_served();
        let appended = append::entry(&self.partition, self.leader_epoch, entry, state.now_ms());
        let (first_offset, committed) = match appended {
            Ok(appended) => appended,
            Err(error) => return Some(Err(error)),
        };
        machine.appended(write, first_offset);
        let Some(mut committed) = committed.filter(|_| !is_planted(Fault::EarlyCoordinator)) else {
            return Some(Ok(()));
        };
        if let Some(result) = (&mut committed).now_or_never() {
            return Some(result.map_err(|error| append::not_committed(&self.partition, &error)));
        }
        let (shard, state) = (self.clone(), state.clone());
        tokio::spawn(async move {
            let result = tokio::select! {
                biased;
                error = shard.partition.deposed(shard.leader_epoch) => Err(error),
                result = committed => result,
                () = shard.ended() => return,
            };
            match result.map_err(|error| append::not_committed(&shard.partition, &error)) {
                Err(PersistError::NotLeader) => shard.resign(&state),
                result => shard.step(&state, |machine, time, effects| {
                    machine.persisted(time, write, result, effects);
                }),
            }
        });
        None
    }

    /// Ends the shard, because this node no longer leads the partition in its epoch. Waiting callers get an error.
    fn resign(self: &Arc<Self>, state: &Arc<CoordinatorState>) {
        let mut inner = self.inner.lock();
        let mut effects = Vec::new();
        self.end(state, &mut inner, &mut effects);
        self.carry_out(state, &mut inner, effects);
    }

    fn end(
        self: &Arc<Self>,
        state: &CoordinatorState,
        inner: &mut Inner<K>,
        effects: &mut Vec<Effect<K>>,
    ) {
        if self.over.is_cancelled() {
            return;
        }
        self.over.cancel();
        K::all_of(state).remove(self);
        inner.effects.clear();
        inner.machine.resign(state.time(), effects);
        tracing::info!(
            topic = K::TOPIC,
            partition = self.partition.index,
            leader_epoch = self.leader_epoch,
            "this node is no longer the coordinator for this partition"
        );
    }
}

//! The role of this node in a partition: it leads, follows a leader, or waits until there is one.
//!
//! `dlog-replication` decides, and this module applies its decisions to the log. *The log changes its role before other
//! nodes learn of it, and refuses changes of an older leader epoch.*
//!
//! | lock | held |
//! |---|---|
//! | `changing` | while the role changes, and while a follower's log is truncated: both may wait for the disk |
//! | `role_state` | for moments, also by threads that append and flush. No method of the log is called meanwhile |

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use arc_swap::{ArcSwap, Guard};
use dlog_metadata::MetadataImage;
use dlog_replication::quorum::{CommitRule, Requests};
use dlog_replication::{IsrChange, Leadership, NodeId, PartitionState, Rank, ReplicaRole};
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::record::RecordError;
use dlog_storage::{FlushPolicy, Journal, Log, Role, StorageError};
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::deposed::Deposal;
use super::followers::Followers;
use super::{Held, Partition, Upstream};

/// The state of a partition in the metadata, as far as this node has applied it.
#[derive(Clone, Debug)]
pub struct Standing {
    /// The role of this node.
    pub part: ReplicaRole,
    /// Leader, replicas and epochs.
    pub state: PartitionState,
    /// Number of in-sync replicas that `acks=all` needs, if there are as many replicas.
    pub min_insync: usize,
}

impl Standing {
    /// Whether enough running replicas are in sync for `acks=all`.
    pub fn has_enough_in_sync(&self, is_there: impl Fn(NodeId) -> bool) -> bool {
        self.state.has_enough_in_sync(self.min_insync, is_there)
    }

    /// Whether a node is in the ISR.
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.state.isr.contains(&node)
    }
}

/// The replicas that may serve a request of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServedBy {
    /// Only the leader.
    #[default]
    Leader,
    /// Also this node as a follower, while it is in the ISR (KIP-392). Outside of it, the client would get committed
    /// records late or never.
    InSyncFollower(NodeId),
    /// Also each follower, for tools that compare replicas.
    AnyReplica,
}

/// Channels on which a partition reports problems.
#[derive(Clone, Debug)]
pub struct PartitionAlerts {
    /// Partitions whose records may wait for a follower for too long.
    pub uncommitted: UnboundedSender<Uncommitted>,
    /// Partitions that cannot be written here any more, and have other replicas.
    pub broken: UnboundedSender<Arc<Partition>>,
    /// Partitions whose log is damaged, failing or offline here.
    pub damaged: UnboundedSender<Arc<Partition>>,
}

/// A partition with records that may wait for a follower for too long.
#[derive(Debug)]
pub struct Uncommitted {
    /// The partition.
    pub partition: Arc<Partition>,
    /// Its log end offset at that time.
    pub end: i64,
    /// The time when it was reported.
    pub since: Instant,
}

/// The facts about brokers from which a leader plans its ISR.
pub trait Brokers {
    /// Whether a broker serves in the epoch of this registration.
    fn can_join(&self, node: NodeId, registered: i64) -> bool;

    /// The rank of a broker; `None` if it does not serve.
    fn rank(&self, node: NodeId) -> Option<Rank>;
}

/// The parts of the metadata that determine when a leader commits.
#[derive(Clone, Debug)]
pub struct CommitPolicy {
    /// Number of in-sync replicas that `acks=all` needs, if there are as many replicas.
    pub min_insync: usize,
    /// The replicas that a commit needs.
    pub rule: CommitRule,
    /// The changes that the controller has asked the leader to propose.
    pub requests: Requests,
}

/// Actions that a leader requests after a step.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct NextStep {
    /// Propose this change of the ISR to the controller.
    pub proposal: Option<IsrChange>,
    /// The next leader in that proposal.
    pub successor: Option<NodeId>,
    /// A follower can join the ISR after a change of a broker's state or rank: look again then.
    pub awaits_broker: bool,
    /// A change may be due after this node's next flush: look again then.
    pub awaits_flush: bool,
}

/// The role of a partition among its replicas.
#[derive(Debug)]
pub(super) struct Roles {
    standing: ArcSwap<Standing>,
    changing: Mutex<()>,
    role_state: Mutex<RoleState>,
    /// The log end offsets that followers reported last, for metrics. Decisions use those in [`Leadership`], which
    /// leave out records that may still have to be truncated.
    reported_ends: Mutex<Vec<(NodeId, i64)>>,
    /// The followers that fetch from here.
    pub(super) followers: Followers,
    pub(super) deposal: Deposal,
    pub(super) alerts: PartitionAlerts,
    /// Whether a check for late followers is planned.
    is_watched: AtomicBool,
    /// The leader epoch in which that check was planned.
    watched_epoch: AtomicI32,
    /// Whether a progress report to the leader is queued.
    is_reporting: AtomicBool,
    /// No progress reports to the leader: this log is about to be deleted.
    reports_paused: AtomicBool,
}

/// The state that belongs to a role.
#[derive(Debug)]
enum RoleState {
    /// The node leads without followers, or there is no leader.
    Nothing,
    Lead(Box<Leadership>),
    Follow(Following),
}

#[derive(Debug)]
struct Following {
    leader: Arc<Upstream>,
    epoch: i32,
    /// Whether the leader has confirmed in this epoch that it has all records of this log. Records that may still have
    /// to be truncated are not reported.
    agrees: bool,
}

impl Roles {
    pub(super) fn new(state: PartitionState, alerts: PartitionAlerts) -> Self {
        let standing = Standing {
            part: ReplicaRole::Wait,
            state,
            min_insync: 1,
        };
        Self {
            standing: ArcSwap::from_pointee(standing),
            changing: Mutex::default(),
            role_state: Mutex::new(RoleState::Nothing),
            reported_ends: Mutex::default(),
            followers: Followers::default(),
            deposal: Deposal::default(),
            alerts,
            is_watched: AtomicBool::new(false),
            watched_epoch: AtomicI32::new(0),
            is_reporting: AtomicBool::new(false),
            reports_paused: AtomicBool::new(false),
        }
    }
}

/// Whether records count as soon as they are appended, by the topic's flush policy.
fn counts_before_flush(log: &Log) -> bool {
    log.flush_policy() != FlushPolicy::Always
}

/// Records before this offset are as safe in this log as the topic's flush policy asks for.
pub(super) fn safe_end(log: &Log) -> i64 {
    let (durable_end, end) = (log.durable_end(), log.log_end_offset());
    if durable_end != end && counts_before_flush(log) {
        end
    } else {
        durable_end
    }
}

/// The proposal of [`Fault::EarlyIsrShrink`].
fn early_shrink(now: &PartitionState, requests: &Requests) -> Option<IsrChange> {
    let staying = now.isr.difference(&requests.evicted);
    let isr: Vec<_> = staying.map(|node| (*node, -1)).collect();
    let keeps_leader = isr.iter().any(|(node, _)| now.leader == Some(*node));
    (keeps_leader && isr.len() == now.isr.len() - 1).then_some(IsrChange {
        leader_epoch: now.leader_epoch,
        partition_epoch: now.partition_epoch,
        isr,
    })
}

impl Partition {
    /// The state of the partition in the metadata, as far as this node has applied it.
    pub fn standing(&self) -> Guard<Arc<Standing>> {
        self.roles.standing.load()
    }

    /// Whether this node leads the partition.
    pub fn leads(&self) -> bool {
        self.standing().part == ReplicaRole::Lead
    }

    /// The newest leader epoch that this node knows.
    pub fn leader_epoch(&self) -> i32 {
        self.standing().state.leader_epoch
    }

    /// Whether the partition is in this leader epoch in these metadata. Then the leader of that epoch still leads.
    pub fn is_in_epoch(&self, image: &MetadataImage, epoch: i32) -> bool {
        let topic = image.topic_by_id(self.topic_id);
        let now = topic.and_then(|topic| topic.partition(self.index));
        now.is_some_and(|now| now.leader_epoch == epoch)
    }

    /// Checks that this node leads, and that the client has the current leader epoch; -1 skips that check (KIP-320).
    ///
    /// # Errors
    /// `FENCED_LEADER_EPOCH` when it is older, `UNKNOWN_LEADER_EPOCH` when it is newer, `NOT_LEADER_OR_FOLLOWER`.
    pub fn check_leader(&self, believed: i32) -> Result<(), ResponseError> {
        self.check_readable(believed, ServedBy::Leader)
    }

    /// As `check_leader`, for requests that a follower may serve.
    ///
    /// # Errors
    /// As `check_leader`.
    pub fn check_readable(&self, believed: i32, served_by: ServedBy) -> Result<(), ResponseError> {
        let standing = self.standing();
        let current = standing.state.leader_epoch;
        let can_be_read = match standing.part {
            ReplicaRole::Lead => self.roles.deposal.successor_of(current).is_none(),
            ReplicaRole::Follow(_) => match served_by {
                ServedBy::Leader => false,
                ServedBy::InSyncFollower(node) => standing.state.isr.contains(&node),
                ServedBy::AnyReplica => true,
            },
            ReplicaRole::Wait => false,
        };
        match believed {
            0.. if believed < current => Err(ResponseError::FencedLeaderEpoch),
            0.. if believed > current => Err(ResponseError::UnknownLeaderEpoch),
            _ if !can_be_read => Err(ResponseError::NotLeaderOrFollower),
            _ => Ok(()),
        }
    }

    /// The follower with the most records, of these nodes, that can be read from at an offset. `None` when this node
    /// does not lead.
    pub fn most_caught_up(&self, nodes: &[NodeId], offset: i64) -> Option<NodeId> {
        if nodes.is_empty() {
            return None;
        }
        let RoleState::Lead(leads) = &*self.roles.role_state.lock() else {
            return None;
        };
        leads.most_caught_up(nodes, offset)
    }

    /// Whether the end that consumers ask for is known. After an election that takes a moment.
    pub fn is_settled(&self) -> bool {
        let epoch_start = match &*self.roles.role_state.lock() {
            RoleState::Lead(leads) => leads.epoch_start(),
            RoleState::Nothing | RoleState::Follow(_) => return true,
        };
        // The high watermark that readers see moves a moment after the decision.
        self.log()
            .is_ok_and(|log| log.high_watermark() >= epoch_start)
    }

    /// Whether records are committed only when followers have them. On a node that does not lead, the leader decides.
    pub fn needs_followers(&self) -> bool {
        match &*self.roles.role_state.lock() {
            RoleState::Lead(leads) => leads.needs_followers(),
            RoleState::Nothing | RoleState::Follow(_) => !self.leads(),
        }
    }

    /// Whether all running in-sync followers have deleted the records before an offset.
    pub fn is_deleted_by_followers(&self, offset: i64, is_there: impl Fn(NodeId) -> bool) -> bool {
        match &*self.roles.role_state.lock() {
            RoleState::Lead(leads) => leads.is_deleted_by_followers(offset, is_there),
            RoleState::Nothing | RoleState::Follow(_) => true,
        }
    }

    /// Whether records up to the high watermark may be deleted now. See [`Leadership::may_delete_records`].
    pub fn may_delete_records(&self) -> bool {
        match &*self.roles.role_state.lock() {
            RoleState::Lead(leads) => {
                leads.may_delete_records() || is_planted(Fault::DeletionWhileDiverged)
            }
            RoleState::Nothing | RoleState::Follow(_) => true,
        }
    }

    /// Notifies the waiting fetches of followers that records were deleted.
    pub fn notify_deletion(&self) {
        self.roles.followers.wake(self.key());
    }

    fn set_standing(&self, part: ReplicaRole, state: &PartitionState, min_insync: usize) {
        let standing = Standing {
            part,
            state: state.clone(),
            min_insync,
        };
        self.roles.standing.store(Arc::new(standing));
        // Fetches may have to be refused now.
        self.wake();
    }

    /// Leads in the epoch of `now`, or continues to lead with its other changes. `own` is this node, and the epoch of
    /// its registration.
    pub fn lead(
        self: &Arc<Self>,
        own: (NodeId, i64),
        now: &PartitionState,
        policy: CommitPolicy,
        brokers: &dyn Brokers,
    ) -> Result<NextStep, StorageError> {
        let CommitPolicy {
            min_insync,
            rule,
            requests,
        } = policy;
        let _changing = self.roles.changing.lock();
        let (epoch, is_replicated) = (now.leader_epoch, now.replicas.len() > 1);
        if let Ok(log) = self.log()
            && (log.role() != Role::Leader { epoch } || log.is_replicated() != is_replicated)
        {
            let start = log.lead(epoch, is_replicated)?;
            let ((node, registered), known) = (own, log.high_watermark());
            self.change_role_state(match is_replicated {
                true => {
                    let start = start
                        - i64::from(
                            rule == CommitRule::Quorum && is_planted(Fault::QuorumOfEarlierEpoch),
                        );
                    let mut leads = Leadership::new(node, registered, now.clone(), start, known);
                    leads.configure(rule, min_insync, requests);
                    RoleState::Lead(Box::new(leads))
                }
                false => RoleState::Nothing,
            });
            // The new leadership has not seen flushes since the log changed its role.
            self.with_leadership(|leads| leads.flushed(safe_end(log)));
            self.set_standing(ReplicaRole::Lead, now, min_insync);
            self.watch();
            return Ok(NextStep::default());
        }
        self.set_standing(ReplicaRole::Lead, now, min_insync);
        if self.offline_reason().is_some() && !is_planted(Fault::OfflineReplicaRejoins) {
            self.give_up();
        }
        let early = is_planted(Fault::EarlyIsrShrink).then(|| early_shrink(now, &requests));
        let mut next = self.step(brokers, i64::MIN, |leads| {
            leads.learned(now.clone());
            leads.configure(rule, min_insync, requests);
        });
        next.proposal = next.proposal.or(early.flatten());
        Ok(next)
    }

    /// Follows a leader in the epoch of `now`.
    pub fn follow(
        self: &Arc<Self>,
        leader: &Arc<Upstream>,
        now: &PartitionState,
        min_insync: usize,
    ) -> Result<(), StorageError> {
        let _changing = self.roles.changing.lock();
        let epoch = now.leader_epoch;
        let follows = matches!(&*self.roles.role_state.lock(), RoleState::Follow(known) if known.epoch == epoch);
        if let Ok(log) = self.log()
            && !follows
        {
            log.follow(epoch)?;
            self.change_role_state(RoleState::Follow(Following {
                leader: leader.clone(),
                epoch,
                agrees: false,
            }));
            leader.copy(self, epoch);
        }
        self.set_standing(ReplicaRole::Follow(leader.node()), now, min_insync);
        self.roles.followers.wake(self.key());
        Ok(())
    }

    /// Waits for a leader. Nothing is appended until there is one.
    pub fn wait(&self, now: &PartitionState, min_insync: usize) -> Result<(), StorageError> {
        let _changing = self.roles.changing.lock();
        if let Ok(log) = self.log() {
            log.follow(now.leader_epoch)?;
        }
        self.change_role_state(RoleState::Nothing);
        self.set_standing(ReplicaRole::Wait, now, min_insync);
        self.roles.followers.wake(self.key());
        Ok(())
    }

    /// Closes a partition that this node no longer has. Its records are not needed, so nothing is flushed.
    pub fn leave(&self, journal: &Journal) {
        self.abandon();
        journal.discard_log(&self.dir);
    }

    /// Closes the partition as a crash would. The journal keeps its records for the next open.
    pub fn abandon(&self) {
        let _changing = self.roles.changing.lock();
        self.change_role_state(RoleState::Nothing);
        // Otherwise its coordinator would continue.
        let before = self.standing().clone();
        self.set_standing(ReplicaRole::Wait, &before.state, before.min_insync);
        if let Ok(log) = self.log() {
            log.abandon();
        }
        self.roles.followers.wake(self.key());
    }

    fn change_role_state(&self, next: RoleState) {
        // Reports to an earlier leadership are out of date.
        self.roles.reported_ends.lock().clear();
        let before = std::mem::replace(&mut *self.roles.role_state.lock(), next);
        if let RoleState::Follow(before) = before {
            before.leader.forget(self.key());
        }
    }

    /// Changes a follower's log in a way that waits for the disk. The role does not change meanwhile.
    ///
    /// # Errors
    /// [`RecordError::FencedLeaderEpoch`] when the epoch is over, or the error of `act`.
    pub fn while_following<T>(
        &self,
        epoch: i32,
        act: impl FnOnce(&Log) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let _changing = self.roles.changing.lock();
        let log = self.online_log()?;
        let role = log.role();
        if role == (Role::Follower { epoch }) {
            return act(log);
        }
        Err(StorageError::Record(RecordError::FencedLeaderEpoch {
            got: epoch,
            current: role.epoch().unwrap_or(-1),
        }))
    }

    /// As [`Self::while_following`], for a leader's log. `None` when the epoch is over.
    pub fn while_leading<T>(
        &self,
        epoch: i32,
        act: impl FnOnce(&Log) -> Result<T, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        let _changing = self.roles.changing.lock();
        let log = self.online_log()?;
        (log.role() == Role::Leader { epoch })
            .then(|| act(log))
            .transpose()
    }

    /// Runs a step of the leader's state, and advances the high watermark accordingly. `None` when this node does not
    /// lead with followers.
    pub(super) fn with_leadership<T>(&self, act: impl FnOnce(&mut Leadership) -> T) -> Option<T> {
        let (result, high_watermark) = {
            let mut role_state = self.roles.role_state.lock();
            let RoleState::Lead(leads) = &mut *role_state else {
                return None;
            };
            let before = leads.high_watermark();
            let result = act(leads);
            let now = leads.high_watermark();
            (result, (now > before).then_some(now))
        };
        if let (Some(high_watermark), Ok(log)) = (high_watermark, self.log()) {
            if let Err(error) = log.advance_high_watermark(high_watermark) {
                tracing::warn!(event = "high_watermark_stuck", topic = %self.topic, partition = self.index, %error, "the high watermark cannot advance");
            }
            self.roles.followers.committed();
        }
        Some(result)
    }

    /// Runs a step like `with_leadership`, and returns the change of the ISR that the leader proposes after it. A follower that lacks
    /// records before the offset `overdue` leaves the ISR.
    fn step(
        &self,
        brokers: &dyn Brokers,
        overdue: i64,
        act: impl FnOnce(&mut Leadership),
    ) -> NextStep {
        let min_insync = self.standing().min_insync;
        let awaits_broker = Cell::new(false);
        let can_join = |node: NodeId, registered: i64| {
            let can = brokers.can_join(node, registered);
            awaits_broker.set(awaits_broker.get() || !can);
            can
        };
        let rank = |node: NodeId| {
            let rank = brokers.rank(node);
            awaits_broker.set(awaits_broker.get() || rank.is_some_and(Rank::is_degraded));
            rank
        };
        let next = self.with_leadership(|leads| {
            act(leads);
            let proposal = leads.propose_ranked(overdue, min_insync, can_join, rank);
            let successor = proposal.as_ref().and_then(|_| leads.proposed_successor());
            if is_planted(Fault::ProposalForgotten) {
                proposal.iter().for_each(|it| leads.refused(it));
            }
            NextStep {
                successor,
                proposal,
                awaits_broker: awaits_broker.get(),
                awaits_flush: leads.awaits_own_flush(),
            }
        });
        next.unwrap_or_default()
    }

    /// Handles the progress report of a follower.
    pub fn reported(
        &self,
        node: NodeId,
        registered: i64,
        held: &Held,
        brokers: &dyn Brokers,
    ) -> NextStep {
        {
            let mut reported_ends = self.roles.reported_ends.lock();
            match reported_ends.iter_mut().find(|(known, _)| *known == node) {
                Some((_, end)) => *end = held.end,
                None => reported_ends.push((node, held.end)),
            }
        }
        let mut has_deleted = false;
        let next = self.step(brokers, i64::MIN, |leads| {
            if leads.epoch() == held.leader_epoch {
                leads.reported(node, registered, held.end);
                has_deleted = leads.deleted(node, held.start);
            }
        });
        if is_planted(Fault::EarlyHighWatermark)
            && self.check_leader(held.leader_epoch).is_ok()
            && let Ok(log) = self.log()
        {
            let _ = log.advance_high_watermark(held.end.min(safe_end(log)));
            self.roles.followers.committed();
        }
        if has_deleted {
            // Requests may wait for the deletion.
            self.wake();
        }
        next
    }

    /// Number of records that the slowest replica lacks; 0 if this node does not lead, or there are no followers.
    pub fn replication_lag(&self) -> i64 {
        let began = match &*self.roles.role_state.lock() {
            RoleState::Lead(leads) => leads.epoch_start(),
            RoleState::Nothing | RoleState::Follow(_) => return 0,
        };
        let standing = self.standing();
        let reported_ends = self.roles.reported_ends.lock();
        let (state, is_leader) = (&standing.state, |node: &NodeId| {
            standing.state.leader == Some(*node)
        });
        let followers = state.replicas.iter().filter(|node| !is_leader(node));
        let ends = followers.map(|node| {
            let known = reported_ends.iter().find(|(known, _)| known == node);
            // A follower without a report lacks at least the records since the epoch began.
            known.map_or(began, |(_, end)| *end)
        });
        let furthest = ends.min();
        let end = self.log().map_or(0, |log| log.log_end_offset());
        furthest.map_or(0, |furthest| (end - furthest).max(0))
    }

    /// See [`Leadership::trailing_members`]. Empty if this node does not lead.
    pub fn isr_lags(&self) -> Vec<(NodeId, i64)> {
        match &*self.roles.role_state.lock() {
            RoleState::Lead(leads) => leads.trailing_members(),
            RoleState::Nothing | RoleState::Follow(_) => Vec::new(),
        }
    }

    /// Handles a change of the ISR that the controller refused. `now` is the partition in the metadata that the refusal
    /// is based on.
    pub fn refused(
        &self,
        now: Option<&PartitionState>,
        change: &IsrChange,
        brokers: &dyn Brokers,
    ) -> NextStep {
        self.step(brokers, i64::MIN, |leads| {
            if let Some(now) = now {
                leads.refused_in(now, change);
            }
        })
    }

    /// Checks the partition after brokers came or went: a follower may be able to join the ISR now, or to lead in place
    /// of a broken disk.
    pub fn check_after_broker_change(self: &Arc<Self>, brokers: &dyn Brokers) -> NextStep {
        if self.leads()
            && self.offline_reason().is_some()
            && !is_planted(Fault::OfflineReplicaRejoins)
        {
            self.give_up();
        }
        self.check_followers(brokers)
    }

    /// Checks whether a follower can join the ISR now.
    pub fn check_followers(&self, brokers: &dyn Brokers) -> NextStep {
        self.step(brokers, i64::MIN, |_| ())
    }

    /// Takes followers out of the ISR that lack records before `overdue`, which were appended long enough ago.
    pub fn expire_followers(self: &Arc<Self>, overdue: i64, brokers: &dyn Brokers) -> NextStep {
        let planned_in = self.roles.watched_epoch.load(Ordering::SeqCst);
        // First: an append during this check has to schedule the next one.
        self.roles.is_watched.store(false, Ordering::SeqCst);
        if !matches!(&*self.roles.role_state.lock(), RoleState::Lead(_)) {
            // Another node leads it, or it was deleted. Nothing becomes committed here any more.
            return NextStep::default();
        }
        if planned_in != self.leader_epoch() {
            // The followers may have had no time to report in this epoch.
            self.watch();
            return NextStep::default();
        }
        if self.log().is_ok_and(|log| safe_end(log) < overdue) {
            // The flushes of this node are too slow. Another replica should lead.
            self.give_up();
        }
        if self.has_failed_reads() && !self.lagging_followers(planned_in, overdue).is_empty() {
            // The followers may lag because of this disk, and must not leave it with the only copy of new records.
            self.give_up();
            self.watch();
            return NextStep::default();
        }
        let next = self.step(brokers, overdue, |_| ());
        let is_replicated = |log: &Arc<Log>| {
            let end = log.log_end_offset();
            log.high_watermark() >= end && self.lagging_followers(planned_in, end).is_empty()
        };
        if !self.log().is_ok_and(is_replicated) {
            self.watch();
        }
        next
    }

    /// See [`Leadership::pace_late_members`]. `due` is the log end from the planning of the pending check for late followers.
    pub fn pace_late_members(&self, due: i64) -> bool {
        let planned_in = self.roles.watched_epoch.load(Ordering::SeqCst);
        self.with_leadership(|leads| leads.epoch() == planned_in && leads.pace_late_members(due))
            .unwrap_or(false)
    }

    /// See [`Leadership::check_pace`].
    pub fn check_pace(&self) -> bool {
        self.with_leadership(Leadership::check_pace)
            .unwrap_or(false)
    }

    /// The followers in the ISR that lack records before `overdue`. Empty unless this node leads in `epoch`.
    pub fn lagging_followers(&self, epoch: i32, overdue: i64) -> Vec<NodeId> {
        match &*self.roles.role_state.lock() {
            RoleState::Lead(leads) if leads.epoch() == epoch => leads.lagging(overdue),
            _ => Vec::new(),
        }
    }

    /// Has the other replicas take over, since this node cannot write to the partition any more.
    pub fn give_up(self: &Arc<Self>) {
        if self.has_other_replicas() {
            // The receiver ends with the server.
            let _ = self.roles.alerts.broken.send(self.clone());
        }
    }

    /// Pauses the progress reports to the leader, or resumes them.
    pub fn set_reports_paused(self: &Arc<Self>, reports_paused: bool) {
        self.roles
            .reports_paused
            .store(reports_paused, Ordering::SeqCst);
        self.report();
    }

    /// Schedules a check after `replica.lag.time.max.ms`: followers that lack the present records then leave the ISR.
    fn watch(self: &Arc<Self>) {
        let roles = &self.roles;
        // Under load a check is planned already, and this is all it costs.
        if roles.is_watched.load(Ordering::SeqCst) || !self.leads() {
            return;
        }
        if !roles.is_watched.swap(true, Ordering::SeqCst)
            && let Ok(log) = self.log()
        {
            let epoch = self.leader_epoch();
            roles.watched_epoch.store(epoch, Ordering::SeqCst);
            // The receiver ends with the server.
            let _ = roles.alerts.uncommitted.send(Uncommitted {
                partition: self.clone(),
                end: log.log_end_offset(),
                since: Instant::now(),
            });
        }
    }

    /// Handles an append to a log with other replicas: it has the records before `end`.
    pub(super) fn end_advanced(self: &Arc<Self>, end: i64) {
        self.roles.followers.wake(self.key());
        self.watch();
        if self.log().is_ok_and(|log| counts_before_flush(log)) {
            self.safe_end_advanced(end);
        } else if is_planted(Fault::ReportBeforeFlush) {
            self.report();
        }
    }

    /// Handles progress: records before `end` are as safe in this log as the flush policy asks for.
    pub(super) fn safe_end_advanced(self: &Arc<Self>, end: i64) {
        if self.with_leadership(|leads| leads.flushed(end)).is_none() {
            self.report();
        }
    }

    /// Queues a progress report to the leader, if that is known to have all records of this log.
    pub fn report(self: &Arc<Self>) {
        if let RoleState::Follow(Following {
            leader,
            agrees: true,
            ..
        }) = &*self.roles.role_state.lock()
            && !self.roles.is_reporting.swap(true, Ordering::SeqCst)
        {
            leader.report(self);
        }
    }

    /// Notes that the leader has all records of this log.
    pub fn agrees(self: &Arc<Self>, epoch: i32) {
        match &mut *self.roles.role_state.lock() {
            RoleState::Follow(following) if following.epoch == epoch => following.agrees = true,
            _ => return,
        }
        // A report may still be queued for an earlier leader that does not answer. The new leader's commits must not wait for it.
        self.roles.is_reporting.store(false, Ordering::SeqCst);
        self.report();
    }

    /// The progress report for a leader; `None` when there is nothing to report to that one any more.
    pub fn held(self: &Arc<Self>, own: NodeId, leader: NodeId) -> Option<Held> {
        // This comes first, so that a later flush queues the next report.
        self.roles.is_reporting.store(false, Ordering::SeqCst);
        let log = self.log().ok()?;
        let is_unfit = log.offline_reason().is_some()
            || (self.lasting_failure().is_some() && !self.standing().is_in_sync(own));
        if is_unfit && !is_planted(Fault::OfflineReplicaRejoins) {
            // A report would bring the replica back into the ISR.
            return None;
        }
        // This is read before the end: once the leader has confirmed the records, none before the end are truncated in
        // this epoch.
        let (epoch, follows) = match &*self.roles.role_state.lock() {
            RoleState::Follow(known) if known.agrees => (known.epoch, known.leader.node()),
            _ => return None,
        };
        let (start, mut end) = (log.log_start_offset(), safe_end(log));
        if is_planted(Fault::ReportBeforeFlush) {
            end = log.log_end_offset();
        }
        // The role is checked after the end was read: the end must not include records of a newer epoch, which an older
        // leader would take for its own.
        if log.role() != (Role::Follower { epoch })
            || self.roles.reports_paused.load(Ordering::SeqCst)
        {
            return None;
        }
        if follows != leader {
            // Another leader took over while the report was queued. It needs the report, because there may be no
            // further writes.
            self.report();
            return None;
        }
        Some(Held {
            topic: self.topic_id,
            partition: self.index,
            leader_epoch: epoch,
            end,
            start,
        })
    }
}

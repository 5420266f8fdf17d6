//! Three replicas of a partition and its controller, as one value that can be copied. It has the state of each node, and
//! computes all possible next steps. The controller always knows its own state, but may be wrong about which nodes are alive.

mod votes;

use std::collections::BTreeSet;

use dlog_replication::{
    IsrChange, Leadership, NodeId, PartitionState, ReplicaRole, truncation_offset,
};

const NODES: usize = 3;
const MIN_INSYNC: usize = 2;

/// A rule that a test can disable, to check that the search finds a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Rule {
    /// A follower truncates its log where it diverges from the leader's.
    Truncation,
    /// After a restart of the leader a new leader epoch begins.
    NewEpoch,
    /// A follower counts only when it has all records that the leader had at the start of its epoch.
    CaughtUp,
    /// A record needs the old and the new ISR until the change is decided.
    BothIsrs,
    /// Changes that were planned from older metadata are dropped.
    PartitionEpoch,
    /// The ISR has a minimum size.
    MinIsrSize,
    /// A replica that lost its data leaves the ISR.
    LostData,
    /// A replica cannot join the ISR with an older registration.
    Registration,
    /// A node whose disk has returned to an earlier state leaves the ISR.
    RolledBack,
    /// A refusal in a later leader epoch does not end the wait for a proposed member.
    UnknownOutcome,
    /// The refusal of a replica raises the partition epoch.
    FinalRefusal,
    /// A replica that has crashed is not appointed as the leader.
    Unverified,
    /// The vote of one unverified replica is not enough.
    SecondVote,
    /// A replica stops following the old leader before it votes.
    Fencing,
    /// A follower is verified only when it has reported the leader's high watermark.
    Verification,
    /// A vote expires when its replica registers again.
    VoteExpiry,
    /// A verification expires when its replica registers again.
    VerificationExpiry,
    /// A timed election includes the replicas outside the ISR.
    AllReplicasVote,
}

impl Rule {
    pub const ALL: [Self; 18] = [
        Self::Truncation,
        Self::NewEpoch,
        Self::CaughtUp,
        Self::BothIsrs,
        Self::PartitionEpoch,
        Self::MinIsrSize,
        Self::LostData,
        Self::Registration,
        Self::RolledBack,
        Self::UnknownOutcome,
        Self::FinalRefusal,
        Self::Unverified,
        Self::SecondVote,
        Self::Fencing,
        Self::Verification,
        Self::VoteExpiry,
        Self::VerificationExpiry,
        Self::AllReplicasVote,
    ];
}

/// Limits for the number of events in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Bounds {
    pub records: u8,
    /// Changes of the metadata.
    pub changes: u8,
    pub crashes: u8,
    /// Disks that are replaced by empty ones or by their own backups.
    pub disks: u8,
    /// Proposals that a leader sends again, because it got no answer.
    pub repetitions: u8,
    /// Crashes that remove a flushed record unnoticed, or make a log unreadable. With `None`, no replica is ever unverified, as in a
    /// cluster of mixed releases.
    pub silent_losses: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Append(usize),
    Flush(usize),
    Learn(usize),
    Truncate(usize),
    Fetch(usize),
    Report(usize),
    ProposeToJoin(usize),
    ProposeToLeave(usize),
    /// A leader sends its proposal again. The first request is delayed.
    Repeat(usize),
    /// The controller decides on the proposal of a leader, and answers.
    Decide(usize, Suspected),
    /// The controller decides on the delayed request. Its answer is lost.
    DecideDelayed(Suspected),
    Suspect(usize),
    Elect,
    Kill(usize),
    PowerLoss(usize),
    LoseDisk(usize),
    /// Copies the disk of a running node.
    BackUp(usize),
    /// Kills a node, and replaces its disk by the backup.
    RollBack(usize),
    Restart(usize),
    /// Kills a node, and removes its last flushed record.
    Shorten(usize),
    /// Kills a node. From then on, reads of its log fail.
    FailReads(usize),
    Vote(usize),
    Tally,
    /// The controller stops waiting for votes.
    TimedTally,
    /// The leader sends the verification of this follower.
    Confirm(usize),
    /// The controller receives that verification.
    Verify,
}

/// The node that the controller takes for dead during a decision.
pub type Suspected = Option<usize>;

/// Leader epoch and number of a record.
type Record = (i32, u8);

/// The data that the disk of a node has lost since the node ran.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Lost {
    #[default]
    Nothing,
    Everything,
    /// The records after the backup.
    Recent,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    up: bool,
    lost: Lost,
    log: Vec<Record>,
    /// An earlier state of the log.
    backup: Vec<Record>,
    durable: usize,
    /// The leader epoch in which the log leads or follows.
    epoch: i32,
    /// Index of the newest metadata on this node.
    image: usize,
    /// The leader epoch at the time of the last registration.
    registered_in: Option<i32>,
    registration: i64,
    leads: Option<Leadership>,
    /// A proposal that the controller has not decided yet.
    proposal: Option<IsrChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    bounds: Bounds,
    disabled: Option<Rule>,
    replicas: [Replica; NODES],
    /// The metadata, oldest first.
    images: Vec<PartitionState>,
    /// A request that is still on its way to the controller, with its sender.
    delayed: Option<(usize, IsrChange)>,
    /// Records that consumers have read.
    seen: Vec<Record>,
    /// The newest epoch in which a leader acknowledged, and the leader.
    acknowledged: (i32, usize),
    appended: u8,
    voting: votes::Voting,
    loss_recorded: bool,
    violation: Option<&'static str>,
}

fn node(replica: usize) -> NodeId {
    replica as NodeId + 1
}

fn replica(node: NodeId) -> usize {
    node as usize - 1
}

/// Same as the log's `end_offset_for_epoch`. `current` is the leader's epoch.
fn end_of_epoch(log: &[Record], current: i32, epoch: i32) -> (i32, i64) {
    let newer = log.iter().position(|(wrote, _)| *wrote > epoch);
    let end = newer.unwrap_or(log.len());
    let written = log[..end].last().map_or(epoch, |(wrote, _)| *wrote);
    let found = if current <= epoch { current } else { written };
    (found, end as i64)
}

impl World {
    pub fn new(bounds: Bounds, disabled: Option<Rule>) -> Self {
        let state = PartitionState {
            leader_epoch: 1,
            partition_epoch: 1,
            ..PartitionState::new((0..NODES).map(node).collect())
        };
        let replicas = std::array::from_fn(|_| Replica {
            up: true,
            epoch: 1,
            ..Replica::default()
        });
        let mut world = Self {
            bounds,
            disabled,
            replicas,
            images: vec![state],
            delayed: None,
            seen: Vec::new(),
            acknowledged: (0, 0),
            appended: 0,
            voting: votes::Voting::default(),
            loss_recorded: false,
            violation: None,
        };
        world.begin_to_lead(0);
        world
    }

    fn holds(&self, rule: Rule) -> bool {
        self.disabled != Some(rule)
    }

    fn min_insync(&self) -> usize {
        if self.holds(Rule::MinIsrSize) {
            MIN_INSYNC
        } else {
            1
        }
    }

    fn now(&self) -> &PartitionState {
        self.images.last().unwrap()
    }

    fn known(&self, r: usize) -> &PartitionState {
        &self.images[self.replicas[r].image]
    }

    pub fn leader(&self) -> Option<usize> {
        self.now().leader.map(replica)
    }

    pub fn violation(&self) -> Option<String> {
        self.violation.map(str::to_owned)
    }

    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        change(&mut next);
        next.settle();
        next
    }

    /// All possible next steps, with the state after each.
    pub fn steps(&self) -> Vec<(Step, Self)> {
        let mut steps = Vec::new();
        if self.loss_recorded {
            return steps;
        }
        for r in 0..NODES {
            if !self.replicas[r].up {
                steps.push((Step::Restart(r), self.with(|next| next.restart(r))));
                continue;
            }
            self.steps_of(r, &mut steps);
            self.crashes(r, &mut steps);
        }
        if self.changes_left() {
            self.steps_of_controller(&mut steps);
            self.steps_of_voting(&mut steps);
        }
        steps
    }

    fn changes_left(&self) -> bool {
        self.now().partition_epoch <= i32::from(self.bounds.changes)
    }

    fn steps_of(&self, r: usize, steps: &mut Vec<(Step, Self)>) {
        let me = &self.replicas[r];
        if me.durable < me.log.len() {
            steps.push((Step::Flush(r), self.with(|next| next.flush(r))));
        }
        if me.image + 1 < self.images.len() {
            steps.push((Step::Learn(r), self.with(|next| next.learn(r))));
        }
        if me.leads.is_some() {
            if self.appended < self.bounds.records {
                steps.push((Step::Append(r), self.with(|next| next.append(r))));
            }
            let joins = self.with(|next| next.propose(r, i64::MIN));
            if joins.replicas[r].proposal.is_some() && me.proposal.is_none() {
                steps.push((Step::ProposeToJoin(r), joins));
            }
            let leaves = self.with(|next| next.propose(r, me.log.len() as i64));
            if leaves.replicas[r].proposal.is_some() && me.proposal.is_none() {
                steps.push((Step::ProposeToLeave(r), leaves));
            }
            if me.proposal.is_some() && self.delayed.is_none() && self.bounds.repetitions > 0 {
                steps.push((Step::Repeat(r), self.with(|next| next.repeat(r))));
            }
        } else if let Some(leader) = self.leader_of(r) {
            self.steps_of_follower(r, leader, steps);
        }
    }

    /// The leader that answers a follower's requests.
    fn leader_of(&self, r: usize) -> Option<usize> {
        let state = self.known(r);
        let ReplicaRole::Follow(leader) = ReplicaRole::of(node(r), state, None) else {
            return None;
        };
        let leads = self.replicas[replica(leader)].leads.as_ref()?;
        let is_newest = self.replicas[r].epoch <= state.leader_epoch;
        (leads.epoch() == state.leader_epoch && is_newest).then_some(replica(leader))
    }

    fn steps_of_follower(&self, r: usize, leader: usize, steps: &mut Vec<(Step, Self)>) {
        let (me, from) = (&self.replicas[r], &self.replicas[leader]);
        if me.epoch < from.epoch {
            steps.push((Step::Truncate(r), self.with(|next| next.follow(r, leader))));
            return;
        }
        if me.log.len() < from.log.len() {
            let fetched = from.log[me.log.len()];
            steps.push((
                Step::Fetch(r),
                self.with(|next| next.replicas[r].log.push(fetched)),
            ));
        }
        let reported = self.with(|next| next.report(r, leader));
        if reported != *self {
            steps.push((Step::Report(r), reported));
        }
    }

    fn crashes(&self, r: usize, steps: &mut Vec<(Step, Self)>) {
        let me = &self.replicas[r];
        if self.bounds.crashes == 0 {
            return;
        }
        let killed = self.with(|next| {
            next.bounds.crashes -= 1;
            let me = &mut next.replicas[r];
            (me.up, me.leads, me.proposal) = (false, None, None);
        });
        if me.durable < me.log.len() {
            let lost = killed.with(|next| next.replicas[r].log.truncate(me.durable));
            steps.push((Step::PowerLoss(r), lost));
        }
        if self.bounds.disks > 0 {
            let lost = killed.with(|next| {
                next.bounds.disks -= 1;
                let me = &mut next.replicas[r];
                (me.lost, me.durable) = (Lost::Everything, 0);
                me.log.clear();
            });
            steps.push((Step::LoseDisk(r), lost));
            if me.backup != me.log {
                let backed_up = self.with(|next| {
                    let me = &mut next.replicas[r];
                    me.backup = me.log.clone();
                });
                steps.push((Step::BackUp(r), backed_up));
                let rolled_back = killed.with(|next| {
                    next.bounds.disks -= 1;
                    let me = &mut next.replicas[r];
                    (me.lost, me.log) = (Lost::Recent, me.backup.clone());
                    me.durable = me.log.len();
                });
                steps.push((Step::RollBack(r), rolled_back));
            }
        }
        if self.bounds.silent_losses > Some(0) && me.durable > 0 {
            steps.push((Step::Shorten(r), killed.with(|next| next.shorten(r))));
            steps.push((Step::FailReads(r), killed.with(|next| next.fail_reads(r))));
        }
        steps.push((Step::Kill(r), killed));
    }

    fn steps_of_controller(&self, steps: &mut Vec<(Step, Self)>) {
        let now = self.now();
        let is_up = |node| self.replicas[replica(node)].up;
        for suspected in (0..NODES).map(Some).chain([None]) {
            self.decisions(suspected, steps);
        }
        for r in 0..NODES {
            let without = self.restricted(now.without(node(r), self.min_insync(), is_up), Some(r));
            if without != *now {
                steps.push((
                    Step::Suspect(r),
                    self.with(|next| next.images.push(without)),
                ));
            }
        }
        let elected = self.restricted(now.elect(is_up), None);
        if now.leader.is_none() && elected.leader.is_some() {
            steps.push((Step::Elect, self.with(|next| next.images.push(elected))));
        }
    }

    fn decisions(&self, suspected: Suspected, steps: &mut Vec<(Step, Self)>) {
        for r in (0..NODES).filter(|r| self.replicas[*r].proposal.is_some()) {
            let answered = self.with(|next| next.answer(r, suspected));
            steps.push((Step::Decide(r, suspected), answered));
        }
        if let Some((r, change)) = &self.delayed {
            let decided = self.with(|next| {
                next.delayed = None;
                next.decide(*r, change, suspected);
            });
            steps.push((Step::DecideDelayed(suspected), decided));
        }
    }

    fn append(&mut self, r: usize) {
        self.appended += 1;
        let record = (self.replicas[r].epoch, self.appended);
        self.replicas[r].log.push(record);
    }

    fn flush(&mut self, r: usize) {
        let me = &mut self.replicas[r];
        me.durable = me.log.len();
        if let Some(leads) = &mut me.leads {
            leads.flushed(me.durable as i64);
        }
    }

    fn learn(&mut self, r: usize) {
        self.replicas[r].image += 1;
        let state = self.known(r).clone();
        let me = &mut self.replicas[r];
        if let Some(leads) = &mut me.leads
            && leads.epoch() == state.leader_epoch
        {
            leads.learned(state);
            return;
        }
        (me.leads, me.proposal) = (None, None);
        self.begin_to_lead(r);
    }

    /// Makes the node the leader, if its metadata say so.
    fn begin_to_lead(&mut self, r: usize) {
        let state = self.known(r).clone();
        let starts_late = self.holds(Rule::CaughtUp);
        let me = &mut self.replicas[r];
        if ReplicaRole::of(node(r), &state, me.registered_in) != ReplicaRole::Lead
            || state.leader_epoch < me.epoch
        {
            return;
        }
        me.epoch = state.leader_epoch;
        let start = if starts_late { me.log.len() as i64 } else { 0 };
        let mut leads = Leadership::new(node(r), me.registration, state, start, 0);
        leads.flushed(me.durable as i64);
        me.leads = Some(leads);
    }

    /// Starts to follow: truncates the log until the leader finds no divergence.
    fn follow(&mut self, r: usize, leader: usize) {
        let from = self.replicas[leader].clone();
        let truncates = self.holds(Rule::Truncation);
        let me = &mut self.replicas[r];
        while let Some((last_epoch, _)) = me.log.last().copied().filter(|_| truncates) {
            let diverging = end_of_epoch(&from.log, from.epoch, last_epoch);
            let end = me.log.len() as i64;
            if diverging.0 == last_epoch && diverging.1 >= end {
                break;
            }
            let log = &me.log;
            let own = |epoch| Some(end_of_epoch(log, i32::MAX, epoch));
            let offset = truncation_offset(diverging, end, own);
            assert!(offset < end, "{diverging:?} of {from:?} for {me:?}");
            me.log.truncate(offset as usize);
        }
        me.durable = me.durable.min(me.log.len());
        me.epoch = from.epoch;
    }

    fn report(&mut self, r: usize, leader: usize) {
        let (durable, registration) = (self.replicas[r].durable, self.replicas[r].registration);
        let leads = self.replicas[leader].leads.as_mut().unwrap();
        leads.reported(node(r), registration, durable as i64);
    }

    /// Proposes an ISR change. Followers that lack records before `overdue` leave the ISR.
    fn propose(&mut self, r: usize, overdue: i64) {
        let (min_insync, waits) = (self.min_insync(), self.holds(Rule::BothIsrs));
        let me = &mut self.replicas[r];
        let leads = me.leads.as_mut().unwrap();
        if let Some(change) = leads.propose(overdue, min_insync, |_, _| true) {
            if !waits {
                leads.refused(&change);
            }
            me.proposal = Some(change);
        }
    }

    fn repeat(&mut self, r: usize) {
        self.bounds.repetitions -= 1;
        self.delayed = self.replicas[r].proposal.clone().map(|change| (r, change));
    }

    /// Decides on a proposal. Returns whether the metadata have changed.
    fn decide(&mut self, r: usize, change: &IsrChange, suspected: Suspected) -> bool {
        let (now, mut change) = (self.now(), change.clone());
        if !self.holds(Rule::PartitionEpoch) {
            (change.partition_epoch, change.leader_epoch) = (now.partition_epoch, now.leader_epoch);
        }
        let registration = |of: NodeId| {
            let it = &self.replicas[replica(of)];
            let named = change.isr.iter().find(|(node, _)| *node == of);
            let named = named.filter(|_| !self.holds(Rule::Registration));
            // The controller notices a death late, so only its suspicion counts.
            (suspected != Some(replica(of))).then(|| named.map_or(it.registration, |it| it.1))
        };
        let next = now.after_proposal(node(r), &change, self.min_insync(), registration);
        let next = next.filter(|next| self.holds(Rule::FinalRefusal) || next.isr != now.isr);
        let next = next
            .map(|next| self.restricted(next, suspected))
            .filter(|next| next != now);
        next.map(|next| self.images.push(next)).is_some()
    }

    /// Decides on the proposal of a leader. A refusal reaches the leader with the newest metadata.
    fn answer(&mut self, r: usize, suspected: Suspected) {
        let change = self.replicas[r].proposal.take().unwrap();
        if self.decide(r, &change, suspected) {
            return;
        }
        let (now, is_careful) = (self.now().clone(), self.holds(Rule::UnknownOutcome));
        if let Some(leads) = &mut self.replicas[r].leads {
            leads.refused_in(&now, &change);
            if !is_careful {
                leads.refused(&change);
            }
        }
    }

    fn restart(&mut self, r: usize) {
        let up: BTreeSet<_> = (0..NODES)
            .filter(|other| self.replicas[*other].up)
            .collect();
        let now = self.now().clone();
        let is_up = |node| up.contains(&replica(node));
        let lost = match self.replicas[r].lost {
            Lost::Everything if !self.holds(Rule::LostData) => Lost::Nothing,
            Lost::Recent if !self.holds(Rule::RolledBack) => Lost::Nothing,
            lost => lost,
        };
        let (mut next, is_lossy) = match lost {
            Lost::Nothing => now.registered(node(r), false, is_up),
            Lost::Everything => now.registered(node(r), true, is_up),
            Lost::Recent => now.rolled_back(node(r), is_up),
        };
        let renews = self.holds(Rule::NewEpoch);
        let newest = self.images.len() - 1;
        let me = &mut self.replicas[r];
        (me.up, me.lost) = (true, Lost::Nothing);
        me.registration += 1;
        me.image = newest;
        me.epoch = me.log.last().map_or(0, |(epoch, _)| *epoch);
        me.registered_in = renews.then_some(now.leader_epoch);
        if !renews && lost == Lost::Nothing {
            next = now.clone();
        }
        self.loss_recorded |= is_lossy;
        if is_lossy && !self.seen.is_empty() {
            self.violation =
                Some("fewer disks than min.insync.replicas took acknowledged records with them");
        }
        self.mark_unverified(r);
        let next = self.restricted(next, None);
        if next != now {
            self.images.push(next);
        }
        self.begin_to_lead(r);
    }

    /// Checks the committed records of all leaders, and drops metadata that all nodes have replaced.
    fn settle(&mut self) {
        self.drop_obsolete_flags();
        for r in 0..NODES {
            let Some(leads) = self.replicas[r]
                .leads
                .as_ref()
                .filter(|_| self.violation.is_none())
            else {
                continue;
            };
            let (epoch, committed) = (leads.epoch(), leads.high_watermark() as usize);
            let log = self.replicas[r].log.clone();
            let both = committed.min(self.seen.len());
            if log.get(..both) != self.seen.get(..both) {
                self.violation = Some("what a consumer saw has changed");
                return;
            }
            if committed > self.seen.len() {
                let Some(committed) = log.get(..committed) else {
                    self.violation = Some("the high watermark is behind the log");
                    return;
                };
                self.seen = committed.to_vec();
                if self.acknowledged.0 == epoch && self.acknowledged.1 != r {
                    self.violation = Some("two leaders acknowledged in one epoch");
                }
                self.acknowledged = self.acknowledged.max((epoch, r));
            }
            if epoch >= self.acknowledged.0 && !log.starts_with(&self.seen) {
                self.violation = Some("a later leader lacks an acknowledged record");
            }
        }
        let oldest = self.replicas.iter().map(|me| me.image).min().unwrap();
        self.images.drain(..oldest);
        self.replicas.iter_mut().for_each(|me| me.image -= oldest);
    }

    /// Whether another record is acknowledged after the faults end.
    pub fn recovers(&self) -> bool {
        let mut world = self.clone();
        world.bounds = Bounds {
            records: world.appended + 1,
            changes: 250,
            crashes: 0,
            disks: 0,
            repetitions: 0,
            ..self.bounds
        };
        for _ in 0..300 {
            let last = world.seen.last().map_or(0, |(_, number)| *number);
            if world.loss_recorded || last > self.appended {
                return true;
            }
            let rank = |step: &Step| match step {
                Step::Learn(_) => 0,
                Step::Restart(_) => 1,
                Step::Decide(_, None) => 2,
                Step::Elect | Step::Vote(_) | Step::Tally => 3,
                Step::Truncate(_) => 4,
                Step::Fetch(_) => 5,
                Step::Flush(_) => 6,
                Step::Report(_) => 7,
                Step::ProposeToJoin(_) => 8,
                Step::Append(_) => 9,
                _ => 99,
            };
            let next = world.steps().into_iter().min_by_key(|(step, _)| rank(step));
            match next {
                Some((step, next)) if rank(&step) < 99 => world = next,
                // The last record went to a deposed leader.
                _ if world.appended == world.bounds.records => world.bounds.records += 1,
                _ => return false,
            }
        }
        false
    }
}

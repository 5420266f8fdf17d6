//! The replicas of a partition that can commit by quorum, and its controller, as one value that can be copied.
//!
//! The functions of the crate make all decisions. This module connects them as the broker does: `controller` corresponds to the
//! commands in `dlog-broker-cluster`, and `replica` to the roles in `dlog-broker-node`.

mod checks;
mod controller;
mod election;
mod faults;
mod log;
mod metadata;
mod milestones;
mod replica;
mod scenario;
mod step;

use std::rc::Rc;

use dlog_replication::NodeId;

pub use checks::Violation;
pub use milestones::{Milestone, Milestones};
pub use scenario::{Budget, Defect, Scenario};
pub use step::Step;

use checks::Commit;
use metadata::Metadata;
use replica::Replica;
use step::Voters;

/// Copies of a world share the replicas and the metadata until they change them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    budget: Budget,
    defect: Option<Defect>,
    slow_node: Option<NodeId>,
    /// The controller's metadata.
    metadata: Rc<Metadata>,
    replicas: Vec<Rc<Replica>>,
    /// The committed records, by offset.
    commits: Vec<Commit>,
    appended: u8,
    /// The milestones of the step that is in progress.
    milestones: Milestones,
}

/// The result of a possible step.
pub struct Outcome {
    pub world: World,
    pub milestones: Milestones,
    pub violation: Option<Violation>,
}

impl World {
    pub fn new(scenario: &Scenario, defect: Option<Defect>) -> Self {
        let metadata = Rc::new(Metadata::new(scenario));
        let replica = Rc::new(Replica::new(metadata.clone()));
        let mut world = Self {
            budget: scenario.budget,
            defect,
            slow_node: scenario.slow_node,
            metadata,
            replicas: vec![replica; scenario.nodes as usize],
            commits: Vec::new(),
            appended: 0,
            milestones: Milestones::default(),
        };
        world.assume_role(0);
        world
    }

    /// Runs a step on a copy. `None` if the step is impossible or has no effect.
    pub fn after(&self, step: Step) -> Option<Outcome> {
        let mut world = self.clone();
        world.run(step)?;
        world.drop_outdated_messages();
        let violation = world.check().err();
        let milestones = std::mem::take(&mut world.milestones);
        let has_effect = world.metadata != self.metadata || world.replicas != self.replicas;
        has_effect.then_some(Outcome {
            world,
            milestones,
            violation,
        })
    }

    /// Returns `None` if the step is impossible. The caller must then discard the world.
    fn run(&mut self, step: Step) -> Option<()> {
        match step {
            Step::Append(node) => self.append(node),
            Step::Flush(node) => self.flush(node),
            Step::Fetch(node) => self.fetch(node),
            Step::SendReport(node) => self.send_report(node),
            Step::DeliverReport(node) => self.deliver_report(node),
            Step::DeliverOldReport(node) => self.deliver_old_report(node),
            Step::ReceiveMetadata(node) => self.receive_metadata(node),
            Step::ApplyMetadata(node) => self.apply_metadata(node),
            Step::ExpireFollowers(node) => self.expire_followers(node),
            Step::DeleteRecords(node) => self.delete_records(node),
            Step::SendVerification(node) => self.send_verification(node),
            Step::DeliverVerification(node) => self.deliver_verification(node),
            Step::Vote(node) => self.vote(node),
            Step::Kill(node) => self.kill(node),
            Step::PowerLoss(node) => self.lose_power(node),
            Step::LoseLog(node) => self.lose_log(node),
            Step::BackUp(node) => self.back_up(node),
            Step::Shorten(node) => self.shorten(node),
            Step::FailReads(node) => self.fail_reads(node),
            Step::Register(node) => self.register(node),
            Step::Admit(node) => self.admit(node),
            Step::Fence(node) => self.fence(node),
            Step::Evict(node) => self.evict(node),
            Step::GiveUp(node) => self.give_up(node),
            Step::Prefer(node) => self.prefer(node),
            Step::Decide(node) => self.decide_and_respond(node),
            Step::DecideWithoutResponse(node) => self.decide_without_response(node),
            Step::Tally => self.tally(false),
            Step::TimedTally => self.tally(true),
            Step::SwitchRule => self.switch_rule(),
            Step::SetMinInsync(value) => self.set_min_insync(value),
            Step::Reassign(target) => self.reassign(target),
            Step::Write(node) => self.append(node).and_then(|()| self.flush(node)),
            Step::Learn(node) => self.learn(node),
            Step::Replicate(node) => self.replicate(node),
            Step::Verify(node) => {
                self.send_verification(node)?;
                self.deliver_verification(node)
            }
            Step::Restart(node) => {
                if self.replica(node).is_up {
                    self.kill(node)?;
                }
                self.register(node)?;
                self.admit(node)?;
                self.learn(node)
            }
            Step::Elect(voters) => self.elect(voters),
        }
    }

    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    fn nodes(&self) -> std::ops::Range<NodeId> {
        0..self.replicas.len() as NodeId
    }

    fn replica(&self, node: NodeId) -> &Replica {
        &self.replicas[node as usize]
    }

    fn replica_mut(&mut self, node: NodeId) -> &mut Replica {
        Rc::make_mut(&mut self.replicas[node as usize])
    }

    /// Removes the messages that can have no effect, so that equivalent worlds are equal.
    fn drop_outdated_messages(&mut self) {
        for node in self.nodes() {
            let (replica, now) = (self.replica(node), &self.metadata.state);
            let is_outdated = |epoch| epoch != now.leader_epoch;
            let proposal = replica.proposal.as_ref();
            let drops_proposal = proposal.is_some_and(|it| is_outdated(it.change.leader_epoch));
            let vote = replica.vote.as_ref();
            let drops_vote = vote.is_some_and(|(origin, _)| !self.is_current(node, *origin));
            if drops_proposal {
                self.replica_mut(node).proposal = None;
            }
            if drops_vote {
                self.replica_mut(node).vote = None;
            }
        }
    }
}

/// Continues a step only if its precondition holds.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

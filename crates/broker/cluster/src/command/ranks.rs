//! Brings leaders and ISRs in line with verdicts and demotions: pure functions of the metadata.
//!
//! The plan of each command passes [`adjust`], so the single elections need not know the ranks. `dlog-replication` decides for
//! one partition.
//!
//! *[`Command::ApplyVerdicts`] is repeated, so it makes no change that a node would undo:*
//! - A leader of an earlier release readmits each follower that has caught up. Only a new verdict shrinks its ISRs.
//! - A replica whose log is broken stays in an ISR of the minimum size, and would give the leadership back. There the leader
//!   changes only with a verdict, a demotion, a returning node or another change of the partition.

#[cfg(test)]
mod tests;

use dlog_broker_node::partitions::TopicSettings;
use dlog_controller::elections;
use dlog_metadata::record::{BrokerLife, PartitionState, VERDICT_VERSION};
use dlog_metadata::verdicts::{self, Verdict};
use dlog_metadata::{MetadataImage, MetadataRecord, TopicImage};
use dlog_replication::Rank;
use kafka_protocol::ResponseError;

use super::{Command, Registration};
use crate::plan::{Planner, TopicError};

/// The record that stores or removes a verdict. `None` if nothing changes, or the node was removed meanwhile.
pub(super) fn judge(
    image: &MetadataImage,
    node: i32,
    verdict: Option<Verdict>,
) -> Option<MetadataRecord> {
    let verdict = image.broker(node).and(verdict);
    (verdicts::verdict(image, node) != verdict).then(|| verdicts::set_verdict(node, verdict))
}

/// The records that demote a node, or end its demotion and its verdict.
pub(super) fn demote(
    image: &MetadataImage,
    node: i32,
    is_demoted: bool,
) -> Result<Vec<MetadataRecord>, TopicError> {
    if image.broker(node).is_none() {
        let code = ResponseError::BrokerIdNotRegistered;
        return Err(TopicError::new(code, format!("there is no node {node}")));
    }
    if !is_demoted {
        return Ok(clear(image, node));
    }
    Ok(Vec::from_iter(change_demotion(image, node, true)))
}

fn change_demotion(image: &MetadataImage, node: i32, is_demoted: bool) -> Option<MetadataRecord> {
    (verdicts::is_demoted(image, node) != is_demoted)
        .then(|| verdicts::set_demoted(node, is_demoted))
}

/// The records that end the verdict and the demotion of a node.
pub(super) fn clear(image: &MetadataImage, node: i32) -> Vec<MetadataRecord> {
    let records = [
        judge(image, node, None),
        change_demotion(image, node, false),
    ];
    records.into_iter().flatten().collect()
}

/// The records that end a verdict or demotion that does not apply to a new registration.
pub(super) fn clear_outdated(
    image: &MetadataImage,
    new: &Registration,
    has_new_disk: bool,
) -> Vec<MetadataRecord> {
    if image.broker(new.node_id).is_none() {
        // A controller of an earlier release leaves both behind when it removes a node.
        return clear(image, new.node_id);
    }
    // A node of an earlier release sends no reports, so it would never recover.
    if has_new_disk || new.reads < VERDICT_VERSION {
        return Vec::from_iter(judge(image, new.node_id, None));
    }
    Vec::new()
}

/// Changes the planned records of a command, so that their partitions obey the ranks of the nodes. A command that changes ranks
/// gets further records for all other partitions.
pub(super) fn adjust(planner: &Planner<'_>, command: &Command, records: &mut Vec<MetadataRecord>) {
    let has_ranks = verdicts::any_avoids_leading(planner.image)
        || matches!(command, Command::Judge { .. } | Command::Demote { .. });
    let is_repeatable = matches!(command, Command::ApplyVerdicts | Command::Demote { .. });
    if !has_ranks || (records.is_empty() && !is_repeatable) {
        return;
    }
    let mut after = planner.image.clone();
    if records.iter().any(|record| after.apply(record).is_err()) {
        // The controller refuses these records for the same reason.
        return;
    }
    let ranking = Ranking {
        planner,
        command,
        after: &after,
    };
    match command {
        Command::Judge { .. }
        | Command::Demote { .. }
        | Command::ApplyVerdicts
        | Command::Verify(_)
        | Command::ChangeLife {
            life: BrokerLife::Active,
            ..
        } => records.extend(elections::change_partitions(&after, |topic, now| {
            ranking.ranked(topic, now, now)
        })),
        // Only the winner is known to have all committed records.
        Command::ElectByVotes(_) => {}
        _ if command.is_unclean_election() => {}
        _ => {
            for record in records {
                ranking.rewrite(record);
            }
        }
    }
}

/// The ranks of the nodes after a command.
struct Ranking<'a> {
    planner: &'a Planner<'a>,
    command: &'a Command,
    /// The metadata with the planned records.
    after: &'a MetadataImage,
}

impl Ranking<'_> {
    fn rank(&self, node: i32) -> Option<Rank> {
        match self.command {
            Command::GiveUp { node: broken, .. } if *broken == node => None,
            _ => verdicts::rank(self.after, node),
        }
    }

    /// Ranks the partitions in a record. Their planned states were never published, so their new epochs are still unused.
    fn rewrite(&self, record: &mut MetadataRecord) -> Option<()> {
        match record {
            MetadataRecord::PartitionsAdded {
                topic_id,
                partitions,
                ..
            } => {
                let topic = self.after.topic_by_id(*topic_id)?;
                for state in partitions {
                    let next = self.ranked(topic, state, state);
                    (state.leader, state.isr) = (next.leader, next.isr);
                }
            }
            MetadataRecord::PartitionsChanged {
                topic_id,
                partitions,
            } => {
                let topic = self.planner.image.topic_by_id(*topic_id)?;
                for change in partitions {
                    let (before, state) = (topic.partition(change.index)?, &mut change.state);
                    let next = self.ranked(topic, before, state);
                    if state.leader_epoch == before.leader_epoch {
                        state.leader_epoch = next.leader_epoch;
                    }
                    (state.leader, state.isr) = (next.leader, next.isr);
                }
            }
            _ => {}
        }
        Some(())
    }

    /// The `planned` state of a partition with its best leader, and without spare members. A member that was not in the ISR `before`
    /// stays: its leader would propose it again at once.
    fn ranked(
        &self,
        topic: &TopicImage,
        before: &PartitionState,
        planned: &PartitionState,
    ) -> PartitionState {
        let rank = |node: i32| self.rank(node);
        let is_degraded = |node: &i32| rank(*node).is_some_and(Rank::is_degraded);
        let has_healthy_leader = planned.leader.and_then(rank) == Some(Rank::Healthy);
        if has_healthy_leader && !planned.isr.iter().any(is_degraded) {
            return planned.clone();
        }
        let min_insync = self.planner.min_insync(topic, planned);
        let is_minimal = planned.isr.len() <= planned.min_isr_size(min_insync);
        if is_minimal && matches!(self.command, Command::ApplyVerdicts) {
            return planned.clone();
        }
        let led = planned.elect_best(rank);
        let is_verdict = matches!(self.command, Command::Judge { .. });
        let may_shrink = |leader: &i32| is_verdict || verdicts::are_known_to(self.after, *leader);
        let Some(leader) = led.leader.filter(may_shrink) else {
            return led;
        };
        // The leader's node may have a higher minimum than this one.
        let given = &self.planner.settings.given;
        let of_leader = TopicSettings::min_insync(&topic.configs, self.after, leader, given, &led);
        let was_member = |node: i32| before.isr.contains(&node);
        led.without_spare(min_insync.max(of_leader), rank, was_member)
    }
}

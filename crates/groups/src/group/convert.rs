//! Conversion of a group between the classic and the consumer protocol: always if it has no members,
//! otherwise if the migration policy allows it (KIP-848). Members keep their partitions.

use crate::classic::Classic;
use crate::codec::kind;
use crate::consumer::{ConsumerGroup, ConsumerHeartbeat, Ctx};
use crate::error::GroupError;
use crate::modern::{PendingRecords, Refused, StateKey};
use crate::step::Step;

use super::{Group, Kind};

impl Group {
    /// Converts a classic group to a consumer group: always if it has no members, otherwise if the
    /// migration policy allows it (online upgrade).
    pub(super) fn become_consumer(
        &mut self,
        request: &ConsumerHeartbeat,
        step: &mut Step<'_>,
    ) -> Result<(), Refused> {
        let Kind::Classic(classic) = &mut self.kind else {
            return Ok(());
        };
        let was_blank = classic.is_blank();
        let consumer = if classic.has_members() {
            let refuse = |why: &str| {
                let message = format!(
                    "Cannot upgrade classic group {} to consumer group because {why}",
                    self.id
                );
                Err(Refused::new(GroupError::GroupIdNotFound, message))
            };
            if !step.config.consumer.migration.upgrades() {
                return refuse("the migration policy does not allow it.");
            }
            if !classic.is_consumer_group() {
                return refuse("the group does not use the consumer embedded protocol.");
            }
            if classic.member_count() >= step.config.consumer.max_size {
                return refuse("the group size exceeds the maximum of consumer groups.");
            }
            let (generation, members) = (classic.generation, classic.snapshot());
            // The marks are thrown away, because all keys of the new group are marked below.
            let mut ctx = Ctx {
                config: &step.config.consumer,
                topics: step.topics,
                time: step.time,
                pending: &mut PendingRecords::default(),
            };
            let id = self.id.clone();
            let settings = request.settings;
            match ConsumerGroup::from_classic(id, generation, members, settings, &mut ctx) {
                Ok(consumer) => consumer,
                Err(_) => return refuse("its members' metadata cannot be read."),
            }
        } else {
            ConsumerGroup::new(self.id.clone(), request.settings)
        };
        classic.dismiss(step);
        // A group without members has no records yet.
        let keys = (!consumer.is_blank()).then(|| consumer.keys());
        for key in keys.into_iter().flatten() {
            self.pending.mark(key);
        }
        if !was_blank {
            self.pending.mark(StateKey::of_group(kind::CLASSIC_GROUP));
        }
        self.kind = Kind::Consumer(Box::new(consumer));
        Ok(())
    }

    pub(super) fn empty_becomes_classic(&mut self, step: &mut Step<'_>) {
        self.mark_all();
        self.kind = Kind::Classic(Box::new(Classic::new(self.id.clone(), Some(step.time))));
        self.flush(step);
    }

    /// Called after members left a consumer group. It computes a new assignment, or is converted to a
    /// classic group if only classic members are left (online downgrade).
    pub(super) fn departed(&mut self, step: &mut Step<'_>) {
        let Kind::Consumer(consumer) = &mut self.kind else {
            return;
        };
        let becomes_classic = consumer.is_all_classic()
            && step.config.consumer.migration.downgrades()
            && consumer.member_count() <= step.config.max_group_size;
        if !becomes_classic {
            let mut ctx = Ctx {
                config: &step.config.consumer,
                topics: step.topics,
                time: step.time,
                pending: &mut self.pending,
            };
            consumer.after_departure(&mut ctx);
            return;
        }
        let members = consumer.to_classic(step.topics);
        let classic = Classic::adopt(self.id.clone(), consumer.epoch(), members, step);
        for key in consumer.keys() {
            self.pending.mark(key);
        }
        self.pending.mark(StateKey::of_group(kind::CLASSIC_GROUP));
        self.kind = Kind::Classic(Box::new(classic));
        // Write the members' present assignments, which stay valid until the next generation.
        self.flush(step);
        if let Kind::Classic(classic) = &mut self.kind {
            classic.rebalance_after_downgrade(step);
        }
    }
}

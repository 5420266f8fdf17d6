//! Writing the group's records, and loading them.

use std::sync::Arc;

use bytes::Bytes;

use super::member::Member;
use super::tasks::{Role, Tasks, each_task, from_lists, ids, lists};
use super::{Basis, CheckedTopology, MEMBER_RECORDS, StreamsGroup};
use crate::api::Time;
use crate::codec::kind;
use crate::codec::streams::{
    CurrentValue, GroupValue, HeldTasks, KeyValue, TaskLists, decode, encode,
};
use crate::error::CodecError;
use crate::modern::{MemberState, StateKey, encoded, rebalance_deadline_ms, records};

/// The name of [`Basis::standby_replicas`] in the group's record.
const STANDBY_REPLICAS: &str = "num.standby.replicas";

impl StreamsGroup {
    /// The value of a record from the present state; `None` for a tombstone.
    pub(crate) fn value_of(&self, key: &StateKey) -> Option<Bytes> {
        Some(encoded(match key.kind {
            kind::STREAMS_GROUP => encode(&self.group_value()),
            kind::STREAMS_TOPOLOGY => encode(&self.topology.as_ref()?.value),
            kind::STREAMS_TARGET => Ok(self.target.epoch_record()),
            kind::STREAMS_TARGET_MEMBER => encode(&lists(self.target.get(&key.part)?)),
            kind::STREAMS_MEMBER => encode(&self.members.get(&key.part)?.metadata),
            kind::STREAMS_CURRENT => encode(&self.members.get(&key.part)?.current()),
            _ => return None,
        }))
    }

    fn group_value(&self) -> GroupValue {
        let validated = self.topology.as_ref().filter(|_| self.basis.is_ready);
        let standby = KeyValue {
            key: STANDBY_REPLICAS.to_owned(),
            value: self.basis.standby_replicas.to_string(),
        };
        GroupValue {
            epoch: self.target.group_epoch,
            metadata_hash: self.target.metadata_hash,
            validated_topology_epoch: validated.map_or(-1, |it| it.value.epoch),
            assignment_settings: Some(vec![standby]),
        }
    }

    /// The keys of all records that the group may have.
    pub(crate) fn keys(&self) -> Vec<StateKey> {
        let own = [
            kind::STREAMS_GROUP,
            kind::STREAMS_TOPOLOGY,
            kind::STREAMS_TARGET,
        ]
        .map(StateKey::of_group);
        let members = self
            .members
            .keys()
            .chain(self.target.members().map(|(id, _)| id));
        let of_members =
            members.flat_map(|id| MEMBER_RECORDS.map(|kind| StateKey::of_part(kind, id)));
        own.into_iter().chain(of_members).collect()
    }

    /// Applies a record from the log. [`Self::finish_loading`] restores the holders of tasks.
    pub(crate) fn restore(
        &mut self,
        kind: i16,
        part: &str,
        value: Option<&[u8]>,
    ) -> Result<(), CodecError> {
        match (kind, value) {
            (kind::STREAMS_GROUP, Some(value)) => self.restore_group(&decode(value)?),
            (kind::STREAMS_GROUP, None) => self.target.group_epoch = 0,
            (kind::STREAMS_TOPOLOGY, value) => {
                // The next member that joins replaces a topology that this release refuses.
                let topology = value.map(decode).transpose()?;
                self.topology = topology.and_then(|it| CheckedTopology::new(it).ok());
            }
            (kind::STREAMS_TARGET, value) => self.target.restore_epoch(value)?,
            (kind::STREAMS_TARGET_MEMBER, Some(value)) => {
                let value: TaskLists = decode(value)?;
                self.target
                    .set(part.into(), from_lists(&value.active, &value.standby));
            }
            (kind::STREAMS_TARGET_MEMBER, None) => drop(self.target.remove(part)),
            (kind::STREAMS_MEMBER, Some(value)) => {
                self.restored_member(part).metadata = decode(value)?;
            }
            (kind::STREAMS_MEMBER, None) => drop(self.members.remove(part)),
            (kind::STREAMS_CURRENT, Some(value)) => {
                let value = decode(value)?;
                self.restored_member(part).restore_current(&value);
            }
            (kind::STREAMS_CURRENT, None) => {
                if let Some(member) = self.members.get_mut(part) {
                    member.restore_current(&CurrentValue::default());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn restore_group(&mut self, value: &GroupValue) {
        self.target.group_epoch = value.epoch;
        self.target.metadata_hash = value.metadata_hash;
        let standby = value
            .assignment_settings
            .iter()
            .flatten()
            .find(|it| it.key == STANDBY_REPLICAS);
        self.basis = Basis {
            is_ready: value.validated_topology_epoch >= 0,
            standby_replicas: standby.and_then(|it| it.value.parse().ok()).unwrap_or(0),
        };
    }

    fn restored_member(&mut self, id: &str) -> &mut Member {
        records::restored_member(&mut self.members, id, Member::new)
    }

    /// Called when all records were applied. Restores the holders of tasks, and starts all sessions.
    pub(crate) fn finish_loading(&mut self, time: Time) {
        self.target.retain(|id| self.members.contains_key(id));
        for (id, mut member) in std::mem::take(&mut self.members) {
            if member.state == MemberState::Unrevoked {
                member.revocation_deadline_ms =
                    rebalance_deadline_ms(member.metadata.rebalance_timeout_ms, time);
            }
            self.attach(member);
            self.refresh_session(&id, time);
        }
    }
}

impl Member {
    fn current(&self) -> CurrentValue {
        CurrentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            // The states of streams groups begin with 1.
            state: self.state.number() + 1,
            active: self.stored(&self.assigned, Role::Active),
            standby: self.stored(&self.assigned, Role::Standby),
            revoking_active: self.stored(&self.revoking, Role::Active),
            revoking_standby: self.stored(&self.revoking, Role::Standby),
            ..CurrentValue::default()
        }
    }

    fn stored(&self, tasks: &Tasks, role: Role) -> Vec<HeldTasks> {
        let held = ids(tasks, role).into_iter().map(|ids| {
            let epochs = each_task(std::slice::from_ref(&ids));
            let epochs =
                epochs.map(|task| self.active_since.get(&task).copied().unwrap_or(self.epoch));
            HeldTasks {
                epochs: (role == Role::Active).then(|| epochs.collect()),
                subtopology: ids.subtopology,
                partitions: ids.partitions,
            }
        });
        held.collect()
    }

    fn restore_current(&mut self, value: &CurrentValue) {
        (self.epoch, self.previous_epoch) = (value.epoch, value.previous_epoch);
        // For a state of a later version, the next heartbeat reconciles the member.
        self.state = MemberState::from_number(value.state.wrapping_sub(1))
            .unwrap_or(MemberState::Unreleased);
        self.active_since.clear();
        self.assigned = self.restored(&value.active, &value.standby);
        self.revoking = self.restored(&value.revoking_active, &value.revoking_standby);
    }

    /// Also notes the epochs of the active tasks.
    fn restored(&mut self, active: &[HeldTasks], standby: &[HeldTasks]) -> Tasks {
        let mut tasks = Tasks::new();
        for (role, all) in [(Role::Standby, standby), (Role::Active, active)] {
            for held in all {
                let subtopology: Arc<str> = held.subtopology.as_str().into();
                for (at, &partition) in held.partitions.iter().enumerate() {
                    let task = (subtopology.clone(), partition);
                    if role == Role::Active {
                        let since = held.epochs.as_ref().and_then(|it| it.get(at));
                        self.active_since
                            .insert(task.clone(), *since.unwrap_or(&self.epoch));
                    }
                    tasks.insert(task, role);
                }
            }
        }
        tasks
    }
}

//! Writing the group's records, and loading them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::api::{Protocol, Time};
use crate::codec::{
    ClassicMemberValue, CurrentValue, GroupEpochValue, HeldPartitions, MemberValue, RegexValue,
    kind,
};
use crate::error::CodecError;
use crate::modern::records::{self, MemberRecords, RecordKinds};
use crate::modern::{
    Assignor, Expression, OwnedPartitions, Resolved, StateKey, encoded, shared_names,
};

use super::member::{ClassicData, Member, MemberState, RequiredStep};
use super::{ConsumerGroup, MemberId};

impl ConsumerGroup {
    /// The value of a record from the present state; `None` for a tombstone.
    pub(crate) fn value_of(&self, key: &StateKey) -> Option<Bytes> {
        match key.kind {
            kind::CONSUMER_GROUP => {
                let value = GroupEpochValue {
                    epoch: self.target.group_epoch,
                    metadata_hash: self.target.metadata_hash,
                };
                Some(value.encode())
            }
            kind::CONSUMER_REGEX => {
                let resolved = self.subscriptions.matched_by(&key.part)?;
                let value = RegexValue {
                    topics: resolved.topics().map(str::to_owned).collect(),
                    version: i64::try_from(resolved.version).unwrap_or(i64::MAX),
                    timestamp_ms: resolved.timestamp_ms,
                };
                Some(encoded(value.encode()))
            }
            _ => records::value_of(key, &self.target, &self.members),
        }
    }

    /// The keys of all records that the group has.
    pub(crate) fn keys(&self) -> Vec<StateKey> {
        let old_partitions = self.has_old_partitions.then_some(kind::CONSUMER_PARTITIONS);
        let mut keys = records::keys(old_partitions, &self.target, &self.members);
        let regexes = self.subscriptions.resolved.keys();
        keys.extend(regexes.map(|known| StateKey::of_part(kind::CONSUMER_REGEX, &known.regex)));
        keys
    }

    /// Applies a record from the log. Assignments are restored in [`Self::finish_loading`], when all
    /// records were applied.
    pub(crate) fn restore(
        &mut self,
        kind: i16,
        part: &str,
        value: Option<&[u8]>,
    ) -> Result<(), CodecError> {
        match (kind, value) {
            (kind::CONSUMER_GROUP, Some(value)) => {
                let value = GroupEpochValue::decode(value)?;
                self.target.group_epoch = value.epoch;
                self.target.metadata_hash = value.metadata_hash;
            }
            (kind::CONSUMER_MEMBER, Some(value)) => {
                let value = MemberValue::decode(value)?;
                // Check that the value can be encoded again.
                value.encode()?;
                let names = self.restored_names(value.topic_names.clone());
                self.restored_member(part).restore_metadata(value, names);
            }
            (kind::CONSUMER_CURRENT, Some(value)) => {
                let value = CurrentValue::decode(value)?;
                self.restored_member(part).restore_current(&value);
            }
            (kind::CONSUMER_REGEX, Some(value)) => {
                let value = RegexValue::decode(value)?;
                let resolved = Resolved::restored(value.topics, value.timestamp_ms);
                let expression = Expression::unlimited(part.into());
                self.subscriptions.resolved.insert(expression, resolved);
            }
            (kind::CONSUMER_REGEX, None) => {
                let expression = Expression::unlimited(part.into());
                self.subscriptions.resolved.remove(&expression);
            }
            (kind::CONSUMER_PARTITIONS, value) => self.has_old_partitions = value.is_some(),
            _ => records::restore(kind, part, value, &mut self.target, &mut self.members)?,
        }
        Ok(())
    }

    fn restored_member(&mut self, id: &str) -> &mut Member {
        records::restored_member(&mut self.members, id, Member::new)
    }

    fn restored_names(&self, names: Vec<String>) -> Arc<[Arc<str>]> {
        let last = self.members.values().next_back();
        shared_names(names, last.iter().map(|member| &member.topic_names))
    }

    /// Whether the group has no records.
    pub(crate) fn is_bare(&self) -> bool {
        self.is_blank() && self.target.members().next().is_none() && !self.has_old_partitions
    }

    /// Called when all records were applied. Restores the assignments, and starts all sessions.
    pub(crate) fn finish_loading(&mut self, time: Time) {
        let ids = records::finish_loading(&mut self.target, &self.members);
        for id in &ids {
            self.restore_member(id);
            if let Some(member) = self.members.get_mut(id)
                && member.state == MemberState::Unrevoked
            {
                member.require_step(RequiredStep::Revoke, time);
            }
            self.refresh_session(id, time);
        }
        let mut wanted: BTreeMap<Expression, Resolved> = BTreeMap::new();
        for (expression, resolved) in std::mem::take(&mut self.subscriptions.resolved) {
            if self.subscriptions.has_expression(&expression) {
                wanted.insert(expression, resolved);
            }
        }
        self.subscriptions.resolved = wanted;
    }

    fn restore_member(&mut self, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        self.subscriptions
            .add(&member.topic_names, member.topic_regex.as_ref());
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
        // If the log is wrong and assigns a partition to two members, only the first one gets it.
        let holders = &mut self.holders;
        let mut take = |held: &OwnedPartitions| -> OwnedPartitions {
            let entries = held
                .entries()
                .filter(|(part, _)| holders.entry(*part).or_insert_with(|| id.clone()) == id);
            entries.collect()
        };
        member.assigned = take(&member.assigned);
        member.revoking = take(&member.revoking);
        member.assigned = {
            let revoking = &member.revoking;
            let entries = member.assigned.entries();
            entries
                .filter(|(part, _)| !revoking.contains(part))
                .collect()
        };
    }
}

impl MemberRecords for Member {
    const KINDS: RecordKinds = RecordKinds {
        group: kind::CONSUMER_GROUP,
        target: kind::CONSUMER_TARGET,
        member: kind::CONSUMER_MEMBER,
        current: kind::CONSUMER_CURRENT,
        target_member: kind::CONSUMER_TARGET_MEMBER,
    };

    fn metadata_record(&self) -> Result<Bytes, CodecError> {
        self.value().encode()
    }

    fn current_record(&self) -> Result<Bytes, CodecError> {
        self.current().encode()
    }

    fn clear_current(&mut self) {
        self.assigned = OwnedPartitions::new();
        self.revoking = OwnedPartitions::new();
        (self.epoch, self.previous_epoch) = (0, 0);
        self.state = MemberState::Stable;
    }
}

impl Member {
    fn value(&self) -> MemberValue {
        let owned = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
        MemberValue {
            instance_id: owned(&self.instance_id),
            rack_id: owned(&self.rack_id),
            client_id: self.client_id.to_string(),
            client_host: self.client_host.to_string(),
            topic_names: self.topic_names.iter().map(ToString::to_string).collect(),
            // Kafka writes an empty string for no expression.
            topic_regex: Some(
                self.topic_regex
                    .as_ref()
                    .map(|known| known.regex.to_string())
                    .unwrap_or_default(),
            ),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            server_assignor: self.assignor.map(|assignor| assignor.name().to_owned()),
            classic: self.classic.as_ref().map(|classic| ClassicMemberValue {
                session_timeout_ms: classic.session_timeout_ms,
                protocols: classic
                    .protocols
                    .iter()
                    .map(|protocol| (protocol.name.clone(), protocol.metadata.clone()))
                    .collect(),
            }),
        }
    }

    fn restore_metadata(&mut self, value: MemberValue, names: Arc<[Arc<str>]>) {
        self.instance_id = value.instance_id.map(Arc::from);
        self.rack_id = value.rack_id.map(Arc::from);
        self.client_id = value.client_id.into();
        self.client_host = value.client_host.into();
        self.topic_names = names;
        self.topic_regex = value
            .topic_regex
            .filter(|regex| !regex.is_empty())
            .map(|regex| Expression::unlimited(regex.into()));
        self.rebalance_timeout_ms = value.rebalance_timeout_ms;
        self.assignor = value.server_assignor.as_deref().and_then(Assignor::find);
        self.classic = value.classic.map(|classic| {
            let protocols = classic.protocols.into_iter();
            Box::new(ClassicData {
                session_timeout_ms: classic.session_timeout_ms,
                protocols: protocols
                    .map(|(name, metadata)| Protocol { name, metadata })
                    .collect(),
            })
        });
    }

    fn current(&self) -> CurrentValue {
        CurrentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: self.state.number(),
            assigned: stored(&self.assigned),
            revoking: stored(&self.revoking),
        }
    }

    fn restore_current(&mut self, value: &CurrentValue) {
        self.epoch = value.epoch;
        self.previous_epoch = value.previous_epoch;
        // For a state of a later version, the next heartbeat reconciles the member.
        self.state = MemberState::from_number(value.state).unwrap_or(MemberState::Unreleased);
        let held = |topics: &[HeldPartitions]| -> OwnedPartitions {
            let entries = topics.iter().flat_map(|topic| {
                let epochs = topic.epochs.as_deref().unwrap_or_default();
                let parts = topic.partitions.iter().enumerate();
                parts.map(|(at, &partition)| {
                    let epoch = epochs.get(at).copied().unwrap_or(value.epoch);
                    ((topic.topic_id, partition), epoch)
                })
            });
            entries.collect()
        };
        self.assigned = held(&value.assigned);
        self.revoking = held(&value.revoking);
    }
}

fn stored(held: &OwnedPartitions) -> Vec<HeldPartitions> {
    let mut topics: Vec<HeldPartitions> = Vec::new();
    for ((topic_id, partition), epoch) in held.entries() {
        if topics.last().is_none_or(|last| last.topic_id != topic_id) {
            topics.push(HeldPartitions {
                topic_id,
                partitions: Vec::new(),
                epochs: Some(Vec::new()),
            });
        }
        if let Some(topic) = topics.last_mut() {
            topic.partitions.push(partition);
            topic.epochs.get_or_insert_default().push(epoch);
        }
    }
    topics
}

//! Writing the group's records, and loading them.

use std::sync::Arc;

use bytes::Bytes;

use crate::api::Time;
use crate::codec::{
    ShareCurrentValue, ShareEpochValue, ShareMemberValue, ShareStatePartitionsValue, kind,
};
use crate::error::CodecError;
use crate::modern::records::{self, MemberRecords, RecordKinds};
use crate::modern::{Assignment, StateKey, encoded};

use super::{Member, ShareGroup};

impl ShareGroup {
    /// The value of a record from the present state; `None` for a tombstone.
    pub(crate) fn value_of(&self, key: &StateKey) -> Option<Bytes> {
        match key.kind {
            kind::SHARE_GROUP => {
                let value = ShareEpochValue {
                    epoch: self.target.group_epoch,
                    metadata_hash: self.target.metadata_hash,
                };
                Some(value.encode())
            }
            kind::SHARE_STATE_PARTITIONS if self.state_partitions.is_stored => {
                Some(encoded(self.state_partitions.value().encode()))
            }
            _ => records::value_of(key, &self.target, &self.members),
        }
    }

    /// The keys of all records that the group has.
    pub(crate) fn keys(&self) -> Vec<StateKey> {
        records::keys(
            Some(kind::SHARE_STATE_PARTITIONS),
            &self.target,
            &self.members,
        )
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
            (kind::SHARE_GROUP, Some(value)) => {
                let value = ShareEpochValue::decode(value)?;
                self.target.group_epoch = value.epoch;
                self.target.metadata_hash = value.metadata_hash;
            }
            (kind::SHARE_MEMBER, Some(value)) => {
                let value = ShareMemberValue::decode(value)?;
                // Check that the value can be encoded again.
                value.encode()?;
                let names = self.shared_names(value.topic_names.clone());
                self.restored_member(part).restore_metadata(value, names);
            }
            (kind::SHARE_CURRENT, Some(value)) => {
                let value = ShareCurrentValue::decode(value)?;
                let topics = value.assigned.iter().map(|(id, parts)| (*id, &**parts));
                let assigned = Assignment::from_topics(topics);
                let member = self.restored_member(part);
                (member.epoch, member.previous_epoch) = (value.epoch, value.previous_epoch);
                member.assigned = assigned;
            }
            (kind::SHARE_STATE_PARTITIONS, value) => {
                let value = value.map(ShareStatePartitionsValue::decode).transpose()?;
                self.state_partitions.restore(value);
            }
            _ => records::restore(kind, part, value, &mut self.target, &mut self.members)?,
        }
        Ok(())
    }

    fn restored_member(&mut self, id: &str) -> &mut Member {
        records::restored_member(&mut self.members, id, Member::new)
    }

    /// Whether the group has no records.
    pub(crate) fn is_bare(&self) -> bool {
        self.is_blank()
            && self.target.members().next().is_none()
            && !self.state_partitions.is_stored
    }

    /// Called when all records were applied. Restores the assignments, and starts all sessions.
    pub(crate) fn finish_loading(&mut self, time: Time) {
        let ids = records::finish_loading(&mut self.target, &self.members);
        for id in &ids {
            if let Some(member) = self.members.get(id) {
                self.subscriptions.add(&member.topic_names, None);
            }
            self.refresh_session(id, time);
        }
    }
}

impl MemberRecords for Member {
    const KINDS: RecordKinds = RecordKinds {
        group: kind::SHARE_GROUP,
        target: kind::SHARE_TARGET,
        member: kind::SHARE_MEMBER,
        current: kind::SHARE_CURRENT,
        target_member: kind::SHARE_TARGET_MEMBER,
    };

    fn metadata_record(&self) -> Result<Bytes, CodecError> {
        self.value().encode()
    }

    fn current_record(&self) -> Result<Bytes, CodecError> {
        self.current().encode()
    }

    fn clear_current(&mut self) {
        (self.epoch, self.previous_epoch) = (0, 0);
        self.assigned = Assignment::new();
    }
}

impl Member {
    fn value(&self) -> ShareMemberValue {
        ShareMemberValue {
            rack_id: self.rack_id.as_deref().map(str::to_owned),
            client_id: self.client_id.to_string(),
            client_host: self.client_host.to_string(),
            topic_names: self.topic_names.iter().map(ToString::to_string).collect(),
        }
    }

    fn restore_metadata(&mut self, value: ShareMemberValue, names: Arc<[Arc<str>]>) {
        self.rack_id = value.rack_id.map(Arc::from);
        self.client_id = value.client_id.into();
        self.client_host = value.client_host.into();
        self.topic_names = names;
    }

    fn current(&self) -> ShareCurrentValue {
        ShareCurrentValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: 0,
            assigned: self.assigned.by_topic(),
        }
    }
}

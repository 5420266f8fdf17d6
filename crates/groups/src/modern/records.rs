//! The records that consumer groups and share groups have in common: their keys, and how they are written and applied.
//!
//! Each group type has its own record kinds, and its own formats for the group epoch and for members. The group applies those
//! values itself, and passes all other records to this module.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{StateKey, Target, encoded};
use crate::error::CodecError;

type MemberId = Arc<str>;

/// The kinds of the common records for one group type.
pub(crate) struct RecordKinds {
    /// The group epoch.
    pub(crate) group: i16,
    /// The epoch of the target assignment.
    pub(crate) target: i16,
    /// A member's metadata and subscription.
    pub(crate) member: i16,
    /// A member's epoch and current assignment.
    pub(crate) current: i16,
    /// A member's target assignment.
    pub(crate) target_member: i16,
}

/// A member that is stored in two records: its metadata, and its current assignment.
pub(crate) trait MemberRecords {
    const KINDS: RecordKinds;

    fn metadata_record(&self) -> Result<Bytes, CodecError>;

    fn current_record(&self) -> Result<Bytes, CodecError>;

    /// Applies the tombstone of its current assignment.
    fn clear_current(&mut self);
}

/// The value of a record about the target assignment or a member. `None` for a tombstone, and for all other kinds.
pub(crate) fn value_of<M: MemberRecords>(
    key: &StateKey,
    target: &Target,
    members: &BTreeMap<MemberId, M>,
) -> Option<Bytes> {
    let part = &*key.part;
    Some(encoded(match key.kind {
        kind if kind == M::KINDS.target => Ok(target.epoch_record()),
        kind if kind == M::KINDS.member => members.get(part)?.metadata_record(),
        kind if kind == M::KINDS.current => members.get(part)?.current_record(),
        kind if kind == M::KINDS.target_member => target.member_record(part)?,
        _ => return None,
    }))
}

/// The keys of the common records. The key of the group-level record `extra_kind` precedes those of the members.
pub(crate) fn keys<M: MemberRecords>(
    extra_kind: Option<i16>,
    target: &Target,
    members: &BTreeMap<MemberId, M>,
) -> Vec<StateKey> {
    let of_group = [M::KINDS.group, M::KINDS.target]
        .into_iter()
        .chain(extra_kind);
    let mut keys: Vec<_> = of_group.map(StateKey::of_group).collect();
    for id in members.keys() {
        keys.push(StateKey::of_part(M::KINDS.member, id));
        keys.push(StateKey::of_part(M::KINDS.current, id));
    }
    let targets = target.members();
    keys.extend(targets.map(|(id, _)| StateKey::of_part(M::KINDS.target_member, id)));
    keys
}

/// Applies a record about the target assignment, or the tombstone of a common record. Ignores all other records.
pub(crate) fn restore<M: MemberRecords>(
    kind: i16,
    part: &str,
    value: Option<&[u8]>,
    target: &mut Target,
    members: &mut BTreeMap<MemberId, M>,
) -> Result<(), CodecError> {
    match value {
        _ if kind == M::KINDS.target => target.restore_epoch(value)?,
        _ if kind == M::KINDS.target_member => target.restore_member(part, value)?,
        None if kind == M::KINDS.group => target.group_epoch = 0,
        None if kind == M::KINDS.member => drop(members.remove(part)),
        None if kind == M::KINDS.current => {
            if let Some(member) = members.get_mut(part) {
                member.clear_current();
            }
        }
        _ => {}
    }
    Ok(())
}

/// The member that a record describes. `new` creates it if this is its first record.
pub(crate) fn restored_member<'a, M>(
    members: &'a mut BTreeMap<MemberId, M>,
    id: &str,
    new: impl FnOnce(MemberId) -> M,
) -> &'a mut M {
    members
        .entry(id.into())
        .or_insert_with_key(|id| new(id.clone()))
}

/// Removes the target assignments of members that have no record, after all records were applied. Returns the ids of the members.
pub(crate) fn finish_loading<M>(
    target: &mut Target,
    members: &BTreeMap<MemberId, M>,
) -> Vec<MemberId> {
    target.retain(|id| members.contains_key(id));
    members.keys().cloned().collect()
}

//! The encoding of entries, log ids and memberships.
//!
//! An entry is the value of one record: a byte with the version (1), one with the kind (0 blank, 1 change, 2
//! membership), the term as 8 bytes, big-endian, and the JSON of the change or membership. Its index is the record's
//! offset; the batch around it has the checksum.
//!
//! *Nodes of older releases read and write these types during a rolling upgrade.* The documentation of `tests/messages` lists the
//! compatible changes. Its samples show the JSON that older releases read.

use std::collections::{BTreeMap, BTreeSet};

use dlog_metadata::record::{decode_change, encode_change};
use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Serialize};

use crate::error::{ControllerError, Result};
use crate::types::{
    Change, Entry, LogId, Membership, Payload, SnapshotMeta, StoredMembership, VoterId,
};

const VERSION: u8 = 1;
const BLANK: u8 = 0;
const CHANGE: u8 = 1;
const MEMBERSHIP: u8 = 2;
/// Version, kind and term.
const HEAD: usize = 10;

/// A log id as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WrittenId {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl From<LogId> for WrittenId {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

impl From<WrittenId> for LogId {
    fn from(id: WrittenId) -> Self {
        Self::new_term_index(id.term, id.index)
    }
}

/// A membership as JSON. During a change it has two sets of voters, and an entry needs a majority of each.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct WrittenMembership {
    voters: Vec<BTreeSet<VoterId>>,
    /// Voters and learners.
    members: Vec<WrittenMember>,
}

#[derive(Debug, Serialize, Deserialize)]
struct WrittenMember {
    #[serde(flatten)]
    id: VoterId,
    address: String,
}

impl From<&Membership> for WrittenMembership {
    fn from(membership: &Membership) -> Self {
        let members = membership.nodes().map(|(id, node)| WrittenMember {
            id: *id,
            address: node.addr.clone(),
        });
        Self {
            voters: membership.get_joint_config().clone(),
            members: members.collect(),
        }
    }
}

impl WrittenMembership {
    pub(crate) fn read(self) -> Result<Membership, String> {
        let mut members = BTreeMap::new();
        for member in self.members {
            members.insert(member.id, BasicNode::new(member.address));
        }
        if self.voters.is_empty() && members.is_empty() {
            // The state before the first membership entry.
            return Ok(Membership::default());
        }
        Membership::new(self.voters, members).map_err(|error| error.to_string())
    }
}

/// The description in a snapshot: its last entry and the membership.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotAbout {
    v: u32,
    last: Option<WrittenId>,
    /// The entry that the membership comes from.
    membership_at: Option<WrittenId>,
    membership: WrittenMembership,
}

impl SnapshotAbout {
    pub(crate) fn new(last: Option<LogId>, membership: &StoredMembership) -> Self {
        Self {
            v: 1,
            last: last.map(Into::into),
            membership_at: membership.log_id().map(Into::into),
            membership: membership.membership().into(),
        }
    }

    /// The description as Raft's type.
    pub(crate) fn read_meta(self) -> Result<SnapshotMeta, String> {
        let (last_log_id, last_membership) = self.read()?;
        Ok(SnapshotMeta {
            last_log_id,
            last_membership,
        })
    }

    pub(crate) fn read(self) -> Result<(Option<LogId>, StoredMembership), String> {
        if self.v != 1 {
            return Err(format!("it has the unknown version {}", self.v));
        }
        let membership = self.membership.read()?;
        let membership = StoredMembership::new(self.membership_at.map(Into::into), membership);
        Ok((self.last.map(Into::into), membership))
    }
}

fn broken(index: u64) -> impl Fn(String) -> ControllerError {
    move |reason| ControllerError::Entry { index, reason }
}

/// The value of an entry's record.
pub(crate) fn encode(entry: &Entry) -> Result<Vec<u8>> {
    let failed = broken(entry.log_id.index);
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => (BLANK, Vec::new()),
        EntryPayload::Normal(change) => (CHANGE, encode_change(&change.records)?),
        EntryPayload::Membership(membership) => {
            let written = serde_json::to_vec(&WrittenMembership::from(membership));
            (MEMBERSHIP, written.map_err(|e| failed(e.to_string()))?)
        }
    };
    let mut value = Vec::with_capacity(HEAD + payload.len());
    value.extend([VERSION, kind]);
    value.extend(entry.log_id.leader_id.term.to_be_bytes());
    value.extend(payload);
    Ok(value)
}

/// The entry at `index`, from its record's value.
pub(crate) fn decode(index: u64, value: &[u8]) -> Result<Entry> {
    let failed = broken(index);
    let Some((&[version, kind, ref term @ ..], payload)) = value.split_first_chunk::<HEAD>() else {
        return Err(failed("it is too short".to_owned()));
    };
    if version != VERSION {
        return Err(failed(format!(
            "it was written by a newer release (version {version}, known {VERSION})"
        )));
    }
    let payload: Payload = match kind {
        BLANK => EntryPayload::Blank,
        CHANGE => EntryPayload::Normal(Change {
            records: decode_change(payload)?,
        }),
        MEMBERSHIP => {
            let written: WrittenMembership =
                serde_json::from_slice(payload).map_err(|e| failed(e.to_string()))?;
            EntryPayload::Membership(written.read().map_err(failed)?)
        }
        unknown => return Err(failed(format!("it has the unknown kind {unknown}"))),
    };
    Ok(Entry {
        log_id: LogId::new_term_index(u64::from_be_bytes(*term), index),
        payload,
    })
}

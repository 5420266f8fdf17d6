//! The metadata in a voter's folder, read before Raft starts on it.

use std::collections::BTreeMap;
use std::path::Path;

use dlog_metadata::MetadataRecord;
use dlog_metadata::checksum::Checksum;
use dlog_storage::LogEnv;
use openraft::{BasicNode, EntryPayload};

use crate::error::Result;
use crate::types::{LogId, Membership, StoredMembership, VoterId};
use crate::{MetadataState, Start};

/// The metadata in a voter's folder.
#[derive(Clone, Debug)]
pub struct StoredMetadata {
    /// The voter.
    pub voter: VoterId,
    /// The metadata after all entries, committed or not.
    pub newest: MetadataState,
    /// The last entry that is known to be committed, and the checksum of the metadata at that entry.
    pub committed: Option<(LogId, Checksum)>,
}

impl StoredMetadata {
    /// Reads the folder. `look` gets the records of each change in the log, with the state before the change. Blocks on the disk.
    ///
    /// # Errors
    /// When the folder cannot be read.
    pub fn read(
        env: &LogEnv,
        dir: &Path,
        voter: VoterId,
        mut look: impl FnMut(&MetadataState, &[MetadataRecord]),
    ) -> Result<Self> {
        let (log, states) = crate::open(env, dir, voter, Start::Again)?;
        let mut state = MetadataState::clone(&states.state());
        let hint = log.committed()?;
        // The entries of a snapshot are committed.
        let mut committed = state.clone();
        loop {
            let next = state.last_applied.map_or(0, |last| last.index + 1);
            let entries = log.read_from(next)?;
            if entries.is_empty() {
                break;
            }
            for entry in &entries {
                if let EntryPayload::Normal(change) = &entry.payload {
                    look(&state, &change.records);
                }
                state = state.after(entry).0;
                if state.last_applied == hint {
                    committed = state.clone();
                }
            }
        }
        log.log().close()?;
        let checksum = Checksum::of(&committed.image)?;
        let committed = committed.last_applied.map(|last| (last, checksum));
        Ok(Self {
            voter,
            newest: state,
            committed,
        })
    }

    /// Stands in for metadata that cannot be read. It contains only these members with their peer addresses, all as voters.
    pub fn of_members(voter: VoterId, members: Vec<(VoterId, String)>) -> Self {
        let mut nodes = BTreeMap::new();
        for (id, address) in members {
            nodes.insert(id, BasicNode::new(address));
        }
        // This fails only without members.
        let membership =
            Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap_or_default();
        let newest = MetadataState {
            membership: StoredMembership::new(None, membership),
            ..MetadataState::default()
        };
        Self {
            voter,
            newest,
            committed: None,
        }
    }

    /// Number of entries that are known to be committed.
    pub fn committed_end(&self) -> u64 {
        let committed = self.committed.as_ref();
        committed.map_or(0, |(last, _)| last.index + 1)
    }

    /// Number of entries, including those in snapshots.
    pub fn end(&self) -> u64 {
        self.newest.last_applied.map_or(0, |last| last.index + 1)
    }
}

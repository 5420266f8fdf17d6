//! A new quorum of one voter: for a new cluster, for the metadata of a release without Raft, and for a cluster that lost
//! most of its voters.
//!
//! The metadata becomes the voter's first snapshot. *In an empty folder the file `voter` is written last: while it is missing,
//! the quorum does not exist, and founding starts again. In the folder of an older quorum the file is written first, and the
//! next open finishes the work.*

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use dlog_metadata::{MetadataImage, snapshot};
use dlog_storage::LogEnv;
use openraft::{BasicNode, Membership};

use crate::codec::SnapshotAbout;
use crate::error::{ControllerError, Result, failed};
use crate::log::{self, offset};
use crate::types::{LogId, StoredMembership, Vote, VoterId};
use crate::voter::{self, VoterFile};
use crate::{MetadataState, StoredMetadata};

/// Distance between the last index of an old quorum and the first index of the new one. It is so large that no node has an old
/// entry in the new range. Otherwise a node with more entries of the old quorum than the survivor could have another entry at
/// the same index, which Raft treats as a violation of its guarantees.
const QUORUM_INDEX_GAP: u64 = 1 << 32;

/// Number of quorums that a new one has replaced ([`found_quorum`]), computed from the number of entries in a metadata log.
pub fn replaced_quorums(entries: u64) -> u64 {
    entries / QUORUM_INDEX_GAP
}

/// The voter that owns a controller's folder; `None` if the folder never had one.
///
/// # Errors
/// When the file that names the voter is damaged or cannot be read.
pub fn voter_of(env: &LogEnv, dir: &Path) -> Result<Option<VoterId>> {
    Ok(VoterFile::read(&*env.disk, dir)?.map(|file| file.voter))
}

/// The metadata of the newest snapshot in a controller's folder. The log may have newer entries. Blocks on the disk.
///
/// # Errors
/// When it cannot be read.
pub fn newest_snapshot(env: &LogEnv, dir: &Path) -> Result<MetadataImage> {
    let disk = &*env.disk;
    match snapshot::list(disk, dir)?.pop() {
        Some(found) => Ok(snapshot::read(disk, &found.path)?.0),
        None => Ok(MetadataImage::default()),
    }
}

/// The metadata after all entries in a voter's folder, committed or not. Blocks on the disk.
///
/// # Errors
/// When the folder cannot be read.
pub fn replay(env: &LogEnv, dir: &Path, voter: VoterId) -> Result<MetadataState> {
    Ok(StoredMetadata::read(env, dir, voter, |_, _| ())?.newest)
}

/// Creates the folder of the only voter of a new quorum, with the metadata `image`. `after` is the state of an older quorum.
/// Its learners become members of the new quorum. Its voters do not, because they may still vote in the old one. Blocks on the
/// disk.
///
/// # Errors
/// An I/O error. The quorum does not exist then, or the next open completes it.
pub fn found_quorum(
    env: &LogEnv,
    dir: &Path,
    voter: VoterId,
    address: &str,
    image: &MetadataImage,
    after: Option<&MetadataState>,
) -> Result<()> {
    let disk = &*env.disk;
    disk.create_dir_all(dir).map_err(failed("create", dir))?;
    let last = after.and_then(|old| old.last_applied);
    let last = last.map_or(LogId::new_term_index(1, 0), |last| {
        LogId::new_term_index(last.leader_id.term + 1, last.index + QUORUM_INDEX_GAP)
    });
    let mut members = BTreeMap::new();
    members.insert(voter, BasicNode::new(address));
    if let Some(old) = after {
        let membership = old.membership.membership();
        let voted: BTreeSet<_> = membership.voter_ids().collect();
        let learners = membership.nodes().filter(|(id, _)| !voted.contains(id));
        members.extend(learners.map(|(id, node)| (*id, node.clone())));
    }
    let membership = Membership::new(vec![BTreeSet::from([voter])], members).map_err(|error| {
        ControllerError::Incomplete {
            dir: dir.to_path_buf(),
            reason: error.to_string(),
        }
    })?;
    let membership = StoredMembership::new(Some(last), membership);
    let about = serde_json::to_value(SnapshotAbout::new(Some(last), &membership))
        .map_err(std::io::Error::other)
        .map_err(failed("describe a snapshot in", dir))?;
    let end = offset(last.index + 1);
    snapshot::write(disk, dir, image, end, Some(about), || false)?;
    let vote = Vote::new_committed(last.leader_id.term, voter);
    let file = VoterFile::new(voter).with_vote(&vote).with_purged(last);
    if VoterFile::read(disk, dir)?.is_some() {
        // An open moves the beginning of the log to the index in this file. In the other order, a crash between the two steps
        // would leave a log that contradicts the file.
        file.write(disk, dir)?;
        log::reset(env, dir, last.index + 1)?;
    } else {
        log::create(env, dir, last.index + 1)?;
        file.write(disk, dir)?;
    }
    disk.sync_dir(dir.parent().unwrap_or(dir))
        .map_err(failed("name", &voter::path(dir)))
}

//! The file `voter`: the owner of the folder, its vote, and the first index of its log.
//!
//! One line: the CRC32C of the rest as 8 hexadecimal digits, a space, and JSON. The file is replaced atomically. A change
//! takes effect only when the new file is on the disk.

use std::io;
use std::path::{Path, PathBuf};

use dlog_storage::disk::{self, Disk};
use serde::{Deserialize, Serialize};

use crate::codec::WrittenId;
use crate::error::{ControllerError, Result, failed};
use crate::types::{LogId, Vote, VoterId};

const VERSION: u32 = 1;

/// Upper bound of the file's size, in bytes.
const LIMIT: u64 = 64 << 10;

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterFile {
    v: u32,
    pub(crate) voter: VoterId,
    vote: Option<WrittenVote>,
    /// Index of the first entry of the log. Set before the log is purged, so that the next start can finish an interrupted purge.
    pub(crate) log_begins: u64,
    /// The last purged entry; `None` if no entry was ever purged.
    purged: Option<WrittenId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WrittenVote {
    term: u64,
    voted_for: VoterId,
    /// A quorum has voted for the same candidate: it leads this term.
    elected: bool,
}

impl From<&Vote> for WrittenVote {
    fn from(vote: &Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            voted_for: vote.leader_id.voted_for,
            elected: vote.committed,
        }
    }
}

impl From<WrittenVote> for Vote {
    fn from(vote: WrittenVote) -> Self {
        match vote.elected {
            true => Self::new_committed(vote.term, vote.voted_for),
            false => Self::new(vote.term, vote.voted_for),
        }
    }
}

pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join("voter")
}

impl VoterFile {
    pub(crate) fn new(voter: VoterId) -> Self {
        Self {
            v: VERSION,
            voter,
            vote: None,
            log_begins: 0,
            purged: None,
        }
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.vote.map(Into::into)
    }

    pub(crate) fn with_vote(self, vote: &Vote) -> Self {
        Self {
            vote: Some(vote.into()),
            ..self
        }
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.purged.map(Into::into)
    }

    /// Sets the first index of a log that never had an entry.
    pub(crate) fn beginning_at(self, first: u64) -> Self {
        Self {
            log_begins: first,
            ..self
        }
    }

    pub(crate) fn with_purged(self, last: LogId) -> Self {
        Self {
            log_begins: last.index + 1,
            purged: Some(last.into()),
            ..self
        }
    }

    /// Reads the file; `None` if it does not exist.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>> {
        let path = path(dir);
        let bytes = match disk::read_file(disk, &path, LIMIT) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(failed("read", &path))?,
        };
        match parse(&bytes) {
            Ok(found) => Ok(Some(found)),
            Err(reason) => Err(ControllerError::DamagedVote { path, reason }),
        }
    }

    /// Replaces the file. The new one is on the disk when this returns.
    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<()> {
        let path = path(dir);
        let json = serde_json::to_string(self)
            .map_err(io::Error::other)
            .map_err(failed("write", &path))?;
        let line = format!("{:08x} {json}\n", crc32c::crc32c(json.as_bytes()));
        disk::replace_file(disk, &path, line.as_bytes()).map_err(failed("replace", &path))
    }
}

fn parse(bytes: &[u8]) -> Result<VoterFile, String> {
    let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
    let (crc, json) = text
        .strip_suffix('\n')
        .and_then(|line| line.split_once(' '))
        .ok_or("it is cut off")?;
    if crc != format!("{:08x}", crc32c::crc32c(json.as_bytes())) {
        return Err("its checksum is wrong".to_owned());
    }
    let found: VoterFile = serde_json::from_str(json).map_err(|error| error.to_string())?;
    if found.v != VERSION {
        return Err(format!("it has the unknown version {}", found.v));
    }
    Ok(found)
}

//! The file that `dlog recover` writes into the data directory before it founds the new cluster.

use std::path::Path;

use dlog_broker_node::error::{BrokerError, Result};
use dlog_storage::disk::{self, Disk};
use serde::{Deserialize, Serialize};

use super::{has_served, io};

/// Name of the file in the data directory.
pub(crate) const FILE: &str = "recovery";

/// The content of the file `recovery`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begun {
    /// The URL of the store.
    pub url: String,
    /// The id of the lost cluster.
    pub old_cluster: String,
    /// The id of the new one.
    pub new_cluster: String,
}

/// Returns the content of the file, or `None` if it does not exist.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Begun>> {
    let path = dir.join(FILE);
    match disk::read_file(disk, &path, 64 << 10) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        bytes => bytes
            .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
            .map(Some)
            .map_err(io("read", &path)),
    }
}

/// Keeps a server from founding an empty cluster in the directory of an interrupted recovery.
pub(super) fn check_none_begun(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let begun = read(disk, dir);
    if !matches!(begun, Ok(None)) && has_served(disk, dir)? {
        return Ok(());
    }
    match begun? {
        Some(begun) => Err(BrokerError::Identity {
            path: dir.join(FILE),
            reason: format!(
                "a recovery into this directory was interrupted: run `dlog recover {}` again",
                begun.url
            ),
        }),
        None => Ok(()),
    }
}

//! Lets a node whose metadata is damaged rejoin its cluster, with its logs and without its vote.
//!
//! The file `peers` contains the addresses of the members, because the damaged metadata may not reveal them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dlog_broker_cluster::Cluster;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::identity::{self, Identity};
use dlog_controller::{ControllerError, StoredMetadata, VoterId};
use dlog_env::task::run_blocking;
use dlog_metadata::MetadataError;
use dlog_storage::disk::{self, Disk};
use dlog_storage::{LogEnv, integrity};
use serde::{Deserialize, Serialize};

const PEERS_FILE: &str = "peers";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The content of the file `peers`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Peers {
    /// Whether another node is a voter. A sole voter has no cluster to rejoin.
    has_other_voter: bool,
    members: Vec<(VoterId, String)>,
}

impl Peers {
    fn read(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        serde_json::from_slice(&disk::read_file(disk, &dir.join(PEERS_FILE), MAX_FILE_BYTES).ok()?)
            .ok()
    }
}

/// Whether the data directory belongs to a cluster in which another node is a voter.
pub(super) fn has_other_voter(disk: &dyn Disk, dir: &Path) -> bool {
    Peers::read(disk, dir).is_some_and(|it| it.has_other_voter)
}

/// The recorded peer addresses of the other nodes.
pub(super) fn other_addresses(disk: &dyn Disk, dir: &Path, own: i32) -> Vec<String> {
    let members = Peers::read(disk, dir).unwrap_or_default().members;
    let others = members.into_iter().filter(|(member, _)| member.node != own);
    others.map(|(_, address)| address).collect()
}

/// Keeps the file `peers` up to date until Raft stops. A node that has never had a peer writes no file.
pub(super) async fn record_peers(cluster: Arc<Cluster>, logs: LogEnv, dir: PathBuf) {
    let (controller, mut recorded) = (&cluster.controller, None);
    let mut metadata = controller.watch();
    loop {
        let peers = Peers {
            has_other_voter: controller
                .voters()
                .iter()
                .any(|voter| *voter != controller.voter()),
            members: controller.members(),
        };
        if recorded.as_ref() != Some(&peers) {
            let (disk, dir) = (logs.disk.clone(), dir.clone());
            let written = run_blocking(&logs.threads, move || {
                let stored = Peers::read(&*disk, &dir).unwrap_or_default();
                if stored != peers && (stored.has_other_voter || peers.has_other_voter) {
                    disk::replace_file(
                        &*disk,
                        &dir.join(PEERS_FILE),
                        &serde_json::to_vec(&peers).ok()?,
                    )
                    .ok()?;
                }
                Some(peers)
            });
            // The next change of the metadata repeats a failed write.
            recorded = written.await.ok().flatten();
        }
        if metadata.changed().await.is_err() {
            return;
        }
    }
}

/// Metadata that cannot be used, on a node that can get it from other voters.
#[derive(Clone)]
pub(super) struct DamagedMetadata {
    pub(super) identity: Identity,
    pub(super) reason: String,
    /// Contains only the members.
    pub(super) substitute: Arc<StoredMetadata>,
}

impl DamagedMetadata {
    /// `None` if the data directory names no other voter.
    fn new(disk: &dyn Disk, dir: &Path, reason: String) -> Option<Self> {
        let peers = Peers::read(disk, dir).filter(|it| it.has_other_voter)?;
        let identity = identity::read(disk, dir)?;
        let substitute = Arc::new(StoredMetadata::of_members(identity.voter(), peers.members));
        Some(Self {
            identity,
            reason,
            substitute,
        })
    }

    /// Handles an error from reading the metadata.
    ///
    /// # Errors
    /// The same error, if it does not indicate damage or the node cannot rejoin.
    pub(super) fn from_error(disk: &dyn Disk, dir: &Path, error: BrokerError) -> Result<Self> {
        describe_damage(&error)
            .and_then(|reason| Self::new(disk, dir, reason))
            .ok_or(error)
    }
}

/// The damage that an error reports, without its advice for operators.
fn describe_damage(error: &BrokerError) -> Option<String> {
    use dlog_storage::StorageError::Damaged;
    let BrokerError::Controller(error) = error else {
        return None;
    };
    match error {
        ControllerError::DamagedVote { path, reason }
        | ControllerError::Incomplete { dir: path, reason }
        | ControllerError::Storage(Damaged { path, reason, .. })
        | ControllerError::Metadata(MetadataError::DamagedSnapshot { path, reason }) => {
            Some(format!("{}: {reason}", path.display()))
        }
        ControllerError::MissingVote { path } => Some(format!("{} is missing", path.display())),
        ControllerError::Storage(cause) if integrity::is_unreadable(cause) => {
            Some(error.to_string())
        }
        ControllerError::Io {
            operation: "read" | "open",
            source,
            ..
        }
        | ControllerError::Metadata(MetadataError::Snapshot {
            operation: "read" | "open",
            source,
            ..
        }) if integrity::is_media_error(source) => Some(error.to_string()),
        _ => None,
    }
}

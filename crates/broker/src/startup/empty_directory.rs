//! Log lines about a data directory that was empty.
//!
//! An empty directory belongs to a new node, or it is the mount point of a data disk that is not mounted. Nothing on the
//! machine tells the two apart, so the log names the directory in each case. The log line
//! is a warning if an operator has chosen the directory and it may be a mount point. For the default directory it is not: a first
//! start of the server creates that.

use std::io::ErrorKind;
use std::path::Path;

use dlog_broker_cluster::bootstrap::Entrance;
use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::identity::Identity;
use dlog_storage::disk::Disk;

/// Whether an empty data folder may belong to a disk that is not mounted. Call it before the folder is created.
///
/// The mount point is the folder itself, or an empty folder above it.
pub(super) fn may_be_unmounted(disk: &dyn Disk, dir: &Path) -> bool {
    // The current folder is no mount point: a relative path comes from a person.
    let folders = dir
        .ancestors()
        .filter(|folder| !matches!(folder.to_str(), Some("" | ".")));
    for folder in folders {
        match disk.list(folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            listed => return folder == dir || listed.is_ok_and(|entries| entries.is_empty()),
        }
    }
    false
}

/// Reports that a node founds a cluster in an empty folder.
pub(super) fn report_founded(config: &BrokerConfig, may_be_unmounted: bool) {
    let dir = config.data_dir.display();
    if config.settings.contains_key("data.dir") && may_be_unmounted {
        tracing::warn!(
            event = "data_folder_empty",
            %dir,
            "the data directory was empty: this node creates a new cluster without data in it. If the node had data before, stop this \
             server, mount the disk with the data, and start the server again"
        );
    } else {
        tracing::info!(event = "data_folder_empty", %dir, "this node creates a new cluster in this directory");
    }
}

/// Reports that a node has entered a cluster with an empty folder.
pub(super) fn report_joined(config: &BrokerConfig, entrance: &Entrance, identity: &Identity) {
    let (dir, node) = (config.data_dir.display(), identity.node_id);
    match entrance {
        // The other nodes of `--join` may have had data.
        Entrance::Found { .. } => report_founded(config, true),
        Entrance::Joined { had_data: true, .. } => tracing::warn!(
            event = "data_folder_empty",
            %dir,
            node,
            "the data directory was empty, but this node had data before: it copies all of it from the other nodes. Check that its disk \
             is mounted; see docs/RUNBOOKS.md#the-data-disk-was-not-mounted"
        ),
        Entrance::Joined { .. } => tracing::info!(
            event = "data_folder_empty",
            %dir,
            node,
            "a new node joins the cluster with this directory"
        ),
    }
}

//! Opens the data directory: takes its lock, reads the identity of its node, and replays its journal.

use std::path::Path;
use std::sync::Arc;

use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::disk_space;
use dlog_broker_node::disk_watch::DiskWatch;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::identity::{self, Identity};
use dlog_broker_node::metrics::Metrics;
use dlog_broker_node::partitions::{FlushedPartitions, directories};
use dlog_controller::elections::LostData;
use dlog_controller::{ControllerError, Start, VoterId};
use dlog_env::Env;
use dlog_metadata::configs::broker::BrokerValues;
use dlog_metadata::{MetadataImage, MetadataRecord, before_raft};
use dlog_storage::disk::{DirLock, Disk};
use dlog_storage::{Journal, LogEnv, lock_dir};

use super::damaged_metadata::{self, DamagedMetadata};
use super::running::Mark;
use super::security::first_image;
use super::{empty_directory, io, journal, log_limits, recovery_file, rejoin};

/// A locked data folder with its owner.
pub(crate) struct Folder {
    pub(super) process: Env,
    pub(super) logs: LogEnv,
    pub(super) config: BrokerConfig,
    /// The largest number of connections that the limit of open files allows.
    pub(super) most_connections: u32,
    pub(super) metrics: Arc<Metrics>,
    pub(super) journal: Arc<Journal>,
    pub(crate) disk_watch: Arc<DiskWatch>,
    pub(super) lost: LostData,
    /// Whether the last server closed all its logs, and their list is intact.
    pub(super) stopped_cleanly: bool,
    pub(super) lock: Box<dyn DirLock>,
    pub(super) owner: Owner,
    /// Set if the vote or the snapshot of the metadata cannot be used.
    pub(super) damage: Option<DamagedMetadata>,
}

/// The owner of a data folder.
pub(super) enum Owner {
    /// A node that has a cluster.
    Member(Identity, Start),
    /// None yet: a node with an empty folder has to enter a cluster first.
    Unclaimed,
}

impl Folder {
    /// Locks the data folder, determines its owner, and replays its journal. Waits for the disk.
    pub(crate) fn open(
        process: &Env,
        config: BrokerConfig,
        most_connections: u32,
        metrics: Arc<Metrics>,
        flush_metrics: Arc<dyn dlog_storage::FlushObserver>,
        peer: Option<&str>,
    ) -> Result<Self> {
        let values = BrokerValues::given(&config.settings);
        let logs = process.for_logs(usize::from(values.upkeep.flusher_threads));
        log_limits(&logs, values.clients.max_connections.min(most_connections));
        let dir = config.data_dir.clone();
        let may_be_unmounted = empty_directory::may_be_unmounted(&*logs.disk, &dir);
        logs.disk.create_dir_all(&dir).map_err(io("create", &dir))?;
        let lock = lock_dir(&*logs.disk, &dir)?;
        close_subdirectories(&*logs.disk, &dir)?;
        disk_space::make_room_to_open(&*logs.disk, &dir, &values.disk);
        logs.flusher.observe(flush_metrics);
        let peer = peer.unwrap_or_default();
        let (owner, damage) = match find_owner(process, &logs, &config, peer, may_be_unmounted) {
            Err(error) if config.peer.is_some() => {
                let damage = DamagedMetadata::from_error(&*logs.disk, &dir, error)?;
                (
                    Owner::Member(damage.identity.clone(), Start::Again),
                    Some(damage),
                )
            }
            owner => (owner?, None),
        };
        let stopped_cleanly = Mark::read(&*logs.disk, &dir)?.is_none()
            && FlushedPartitions::is_intact(&*logs.disk, &dir);
        let (journal, lost) = journal::start(&logs, &dir, &process.boot, &config.settings)?;
        let disk_watch = Arc::new(DiskWatch::open(&logs, &dir));
        Ok(Self {
            process: process.clone(),
            logs,
            config,
            most_connections,
            metrics,
            journal: Arc::new(journal),
            disk_watch,
            lost,
            stopped_cleanly,
            lock,
            owner,
            damage,
        })
    }
}

/// Closes the directories with records to other accounts: releases up to 0.4.0 created them for all to read.
///
/// An existing data directory keeps its own mode, because it may be a mount point or contain files of other programs.
fn close_subdirectories(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let contains_records = |name: &str| match name.rsplit_once('-') {
        _ if ["journal", "key-index"].contains(&name) => true,
        Some((_, ending)) => ["delete", "stray"].contains(&ending) || ending.parse::<u32>().is_ok(),
        None => false,
    };
    let mut failure = None;
    for entry in disk.list(dir).map_err(io("list", dir))? {
        if contains_records(&entry.name)
            && let Err(error) = disk.make_private(&dir.join(&entry.name))
        {
            failure.get_or_insert((dir.join(entry.name), error));
        }
    }
    if let Some((dir, error)) = failure {
        tracing::warn!(event = "folder_not_private", dir = %dir.display(), %error, "other users of this machine can read a directory that contains records or password hashes: set its mode to 0700");
    }
    Ok(())
}

/// Whether a server has run on the data directory, which has partitions or knows other voters then. Does not need `raft/`.
pub(crate) fn has_served(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    if damaged_metadata::has_other_voter(disk, dir) {
        return Ok(true);
    }
    let partition = directories::any_partition(disk, dir).map_err(io("list", dir))?;
    Ok(partition.is_some())
}

/// Determines the owner of the data folder. Without `--join`, a node with an empty folder founds a cluster of its own.
fn find_owner(
    process: &Env,
    logs: &LogEnv,
    config: &BrokerConfig,
    peer: &str,
    may_be_unmounted: bool,
) -> Result<Owner> {
    let dir = &config.data_dir;
    let raft = dir.join(dlog_controller::FOLDER);
    let values = BrokerValues::given(&config.settings).server;
    let node_id = config
        .settings
        .contains_key("node.id")
        .then_some(values.node_id);
    let cluster_id = values.cluster_id.as_deref();
    let disk = &*logs.disk;
    let identify = |image: &MetadataImage, voter: Option<VoterId>| {
        identity::load_or_create(
            disk,
            dir,
            node_id,
            cluster_id,
            image,
            voter,
            &process.random,
        )
    };
    let voter = dlog_controller::voter_of(logs, &raft)?;
    if voter.is_none()
        && !rejoin::is_admitted(disk, dir)
        && damaged_metadata::has_other_voter(disk, dir)
    {
        let path = raft.join("voter");
        return Err(ControllerError::MissingVote { path }.into());
    }
    if voter.is_none()
        && let Some(identity) = rejoin::new_identity(disk, dir)
    {
        // The controller has admitted the node, but has not sent the metadata yet.
        return Ok(Owner::Member(identity, Start::First));
    }
    if let Some(voter) = voter {
        // A crash may have come before `meta.properties` was written.
        identity::adopt(disk, dir, voter)?;
        let image = dlog_controller::newest_snapshot(logs, &raft)?;
        if damaged_metadata::has_other_voter(disk, dir) {
            identity::repair(disk, dir, &image, voter)?;
        }
        let identity = identify(&image, Some(voter))?;
        return Ok(Owner::Member(identity, Start::Again));
    }
    recovery_file::check_none_begun(disk, dir)?;
    let old = before_raft::read(logs, dir)?;
    let image = old.unwrap_or_default();
    if image.cluster_id().is_none() {
        let found = directories::any_partition(disk, dir).map_err(io("list", dir))?;
        if let Some(partition) = found {
            return Err(BrokerError::MetadataLost {
                metadata: raft,
                partition,
            });
        }
        if !config.join.is_empty() {
            return Ok(Owner::Unclaimed);
        }
    }
    let is_new = image.cluster_id().is_none();
    let image = match is_new {
        true => first_image(config)?,
        false => image,
    };
    let identity = identify(&image, None)?;
    found_cluster(logs, &raft, &identity, peer, image)?;
    if is_new {
        empty_directory::report_founded(config, may_be_unmounted);
    }
    Ok(Owner::Member(identity, Start::Again))
}

/// Makes this node the only member of a cluster with these metadata.
pub(crate) fn found_cluster(
    logs: &LogEnv,
    raft: &Path,
    identity: &Identity,
    address: &str,
    mut image: MetadataImage,
) -> Result<()> {
    let cluster_id = identity.cluster_id.clone();
    image.apply(&MetadataRecord::ClusterId { cluster_id })?;
    let voter = identity.voter();
    Ok(dlog_controller::found_quorum(
        logs, raft, voter, address, &image, None,
    )?)
}

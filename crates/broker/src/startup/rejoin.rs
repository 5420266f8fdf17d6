//! Joins the cluster again with a data folder that is older than the state that the node had confirmed: it was restored
//! from a backup, or its [metadata is damaged](super::damaged_metadata).
//!
//! The node keeps its logs, but its old votes must not count. So it joins the cluster under a new directory id, as a
//! node with an empty folder does. It has no vote until it has caught up. When it registers, it leaves each ISR that
//! has another member, and then copies the records that its logs lack from the leaders.
//!
//! A process that ends before step 3 is complete leaves a directory that cannot be told from a backup of that time. The next one
//! therefore starts again with another id:
//! 1. The file [`REJOIN_FILE`] names the new directory id. From here on the old votes are not used.
//! 2. A controller admits the new id, and removes the old one.
//! 3. The old metadata are moved aside. They may be the newest that are left, so they stay until a majority has
//!    admitted the node.
//! 4. The node registers with [`LostData::RolledBack`](dlog_controller::elections::LostData::RolledBack). Then the file
//!    is removed.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dlog_broker_cluster::bootstrap::{self, OwnHosts};
use dlog_broker_cluster::outdated::{KnownEnds, Newest, SaveNewer, Split, Starting, Verdict};
use dlog_broker_cluster::{Joining, Links, bracketed};
use dlog_broker_node::config::ListenerConfig;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::identity::{self, Identity};
use dlog_broker_node::run_history::Runs;
use dlog_controller::{FOLDER, Start, StoredMetadata};
use dlog_metadata::Endpoint;
use dlog_metadata::record::ENCODING_VERSION;
use dlog_storage::LogEnv;
use dlog_storage::disk::{self, Disk};

use super::damaged_metadata::{self, DamagedMetadata};
use super::data_directory::Owner;
use super::{Folder, blocking};
use crate::startup::peer_port::PeerPort;

/// File with the new identity of the node, in the format of `meta.properties`.
const REJOIN_FILE: &str = "rejoin.properties";

/// File with the node that has newer metadata than this folder ([`Newest`]). It keeps an operator from continuing with
/// this folder by mistake. Removed when the node registers.
const NEWER_FILE: &str = "newer-metadata";

/// File with a description of the damage, if only damaged metadata has made the node rejoin. Its logs then stay in their ISRs.
const DAMAGE_FILE: &str = "rejoin-reason";

/// Folder that keeps the old metadata.
const OUTDATED_FOLDER: &str = "raft-outdated";

/// The metadata and run ids in a data folder at the start.
#[derive(Default)]
pub(super) struct History {
    pub(super) runs: Runs,
    /// The metadata, which is empty until a controller has sent some. `None` if the directory has no owner.
    pub(super) stored: Option<Arc<StoredMetadata>>,
    /// Peer addresses to ask besides those in the metadata: those of `--join`, and while the metadata is empty, those in the file `peers`.
    pub(super) seeds: Vec<String>,
    /// The new identity, if an earlier process has begun to join again.
    pub(super) new_identity: Option<Identity>,
    /// Why the metadata cannot be read. `stored` is then a substitute.
    pub(super) damage: Option<String>,
}

impl History {
    /// Reads the history. Nothing else has the folder open.
    pub(super) async fn read(folder: &Folder) -> Result<Self> {
        let (voter, mut stored) = match &folder.owner {
            Owner::Member(identity, Start::Again) => (Some(identity.voter()), None),
            // The node was admitted but has no metadata yet. This may be a backup, so it is compared like any other directory.
            Owner::Member(identity, Start::First) => {
                let empty = StoredMetadata::of_members(identity.voter(), Vec::new());
                (None, Some(Arc::new(empty)))
            }
            Owner::Unclaimed => (None, None),
        };
        let (logs, dir) = (folder.logs.clone(), folder.config.data_dir.clone());
        let (mut damage, mut seeds) = (folder.damage.clone(), folder.config.join.clone());
        blocking(&folder.process, move || {
            let disk = &*logs.disk;
            if let (Some(voter), None) = (voter, &damage) {
                match StoredMetadata::read(&logs, &dir.join(FOLDER), voter, |_, _| ()) {
                    Ok(read) => stored = Some(Arc::new(read)),
                    Err(error) => {
                        damage = Some(DamagedMetadata::from_error(disk, &dir, error.into())?);
                    }
                }
            }
            if let Some(empty) = stored.as_ref().filter(|it| it.end() == 0) {
                let own = empty.voter.node;
                seeds.extend(damaged_metadata::other_addresses(disk, &dir, own));
            }
            let (substitute, damage) = damage.map(|it| (it.substitute, it.reason)).unzip();
            Ok(Self {
                runs: Runs::read(disk, &dir)?,
                stored: stored.or(substitute),
                seeds,
                new_identity: new_identity(disk, &dir),
                damage,
            })
        })
        .await
    }

    /// The damage to the metadata, if that is the only reason why the node has a new identity.
    pub(super) async fn rejoin_reason(&self, folder: &Folder) -> Result<Option<String>> {
        if self.new_identity.is_none() {
            return Ok(None);
        }
        let (disk, path) = (
            folder.logs.disk.clone(),
            folder.config.data_dir.join(DAMAGE_FILE),
        );
        let text = blocking(&folder.process, move || {
            Ok(disk::read_file(&*disk, &path, 64 << 10).ok())
        })
        .await?;
        Ok(text.map(|it| String::from_utf8_lossy(&it).into_owned()))
    }

    /// Chooses the run id with which this process registers.
    pub(super) async fn begin_run(mut self, folder: &Folder) -> Result<Self> {
        let (logs, dir) = (folder.logs.clone(), folder.config.data_dir.clone());
        let run = folder.process.random.uuid();
        blocking(&folder.process, move || {
            self.runs.begin(&*logs.disk, &dir, run)?;
            Ok(self)
        })
        .await
    }

    /// Notes that the process is registered. From now on an earlier state of the folder does not matter, so the old
    /// metadata are removed.
    pub(super) async fn registered(mut self, folder: &Folder, epoch: i64) -> Result<Runs> {
        let (logs, dir) = (folder.logs.clone(), folder.config.data_dir.clone());
        blocking(&folder.process, move || {
            let disk = &*logs.disk;
            self.runs.confirm(disk, &dir, epoch)?;
            remove_file(disk, &dir, NEWER_FILE)?;
            if self.new_identity.is_some() {
                remove_folder(disk, &dir.join(OUTDATED_FOLDER))?;
                finish(disk, &dir)?;
            }
            Ok(self.runs)
        })
        .await
    }
}

/// The new identity of a node that has begun to join again.
pub(super) fn new_identity(disk: &dyn Disk, data_dir: &Path) -> Option<Identity> {
    identity::read_file(disk, &data_dir.join(REJOIN_FILE))
}

/// Whether a controller has admitted the new identity, and the old metadata has been moved aside.
pub(super) fn is_admitted(disk: &dyn Disk, data_dir: &Path) -> bool {
    new_identity(disk, data_dir).is_some_and(|new| Some(new) == identity::read(disk, data_dir))
}

/// A node that starts with metadata in its folder.
pub(super) struct Returning<'a> {
    pub(super) folder: &'a Folder,
    pub(super) links: &'a Links,
    pub(super) port: &'a PeerPort,
    pub(super) stored: &'a Arc<StoredMetadata>,
    pub(super) history: &'a History,
    /// The endpoint of its peer port.
    pub(super) peer: &'a Endpoint,
    /// The hosts under which other nodes may reach it.
    pub(super) hosts: &'a OwnHosts,
    /// The metadata that other nodes were found to have.
    pub(super) ends: &'a KnownEnds,
}

/// Returns the function that notes in the data folder which node has newer metadata.
pub(super) fn newer_note(folder: &Folder) -> SaveNewer {
    let (process, disk) = (folder.process.clone(), folder.logs.disk.clone());
    let path = folder.config.data_dir.join(NEWER_FILE);
    Box::new(move |newest| {
        let (process, disk, path) = (process.clone(), disk.clone(), path.clone());
        let write = move || {
            let text = serde_json::to_vec(&newest).map_err(io::Error::other);
            let written = text.and_then(|text| disk::replace_file(&*disk, &path, &text));
            written.map_err(super::io("write", &path))
        };
        Box::pin(async move {
            if let Err(error) = blocking(&process, write).await {
                tracing::debug!(%error, "the node with newer metadata is not recorded in the data directory");
            }
        })
    })
}

/// The node that is known to have newer metadata than this data folder.
pub(crate) fn newer(disk: &dyn Disk, data_dir: &Path) -> Option<Newest> {
    let text = disk::read_file(disk, &data_dir.join(NEWER_FILE), 1 << 10).ok()?;
    serde_json::from_slice(&text).ok()
}

/// The result of the check whether a data folder is outdated.
pub(super) enum Returned {
    /// The node keeps its identity. Unless a controller has confirmed that the folder is up to date, it is compared
    /// again later.
    Unchanged { has_controller: bool },
    /// The node is a new member, which others reach at this host.
    Renewed(Identity, String),
}

/// The error for nodes that disagree on the metadata, with the steps that an operator has to take.
pub(super) fn explain(data_dir: &Path, own: i32, split: Split) -> BrokerError {
    let dir = data_dir.display();
    let runbook = "docs/RUNBOOKS.md#restoring-a-cluster-from-backups";
    let reason = match split {
        Split::Newest => format!(
            "most voters were restored from older backups, and this node, {own}, has the newest metadata. To continue with this \
             metadata, run `dlog cluster force-quorum --others-are-lost --data-dir {dir}`; see {runbook}"
        ),
        Split::Contradiction {
            controller,
            is_newer,
        } => format!(
            "the metadata in {dir} contradicts that of node {controller}, the controller: one of the two was restored from a backup. No \
             record was removed. Node {newest} has the newest metadata; see {runbook}",
            newest = if is_newer { own } else { controller },
        ),
        Split::OldQuorum { controller } => format!(
            "node {controller} still leads the quorum that this node replaced (dlog cluster force-quorum). Stop the nodes of that quorum, start this node, and then start them again: they join it by themselves, and keep their logs"
        ),
    };
    BrokerError::Split { reason }
}

impl Returning<'_> {
    /// Joins the cluster again if the folder is outdated.
    ///
    /// # Errors
    /// When the cluster refuses the node, or the folder cannot be written.
    pub(super) async fn join_if_outdated(&self, identity: &Identity) -> Result<Returned> {
        let (process, logs) = (&self.folder.process, &self.folder.logs);
        let dir = &self.folder.config.data_dir;
        let starting = Starting {
            links: self.links,
            stored: self.stored,
            runs: &self.history.runs,
            join: &self.history.seeds,
            ends: self.ends,
            save_newer: &newer_note(self.folder),
        };
        let next = match (self.history.new_identity.clone(), &self.history.damage) {
            // An earlier process has begun to rejoin. If this directory is a backup, that identity may have voted since.
            (Some(next), _) if next != *identity => {
                let reason = self.history.rejoin_reason(self.folder).await?;
                self.begin(identity, reason).await?
            }
            (earlier, Some(damage)) => {
                // Nothing is written before that, so the next start can use the metadata if the fault was temporary.
                starting.until_controller(damage).await;
                let is_only_reason = earlier.is_none();
                self.begin(identity, is_only_reason.then(|| damage.clone()))
                    .await?
            }
            // An admitted identity is compared too: a backup can date from before its registration.
            (_, None) => {
                let (verdict, has_controller) = starting.compare().await;
                let outdated = match verdict {
                    Verdict::Current => return Ok(Returned::Unchanged { has_controller }),
                    Verdict::Outdated(outdated) => outdated,
                    Verdict::Split(split) => return Err(explain(dir, identity.node_id, split)),
                };
                tracing::warn!(
                    event = "folder_outdated",
                    folder = %dir.display(),
                    reason = outdated.reason(),
                    "the data directory is outdated: this node joins its cluster again, keeps its logs, and copies missing records from \
                     other nodes"
                );
                self.begin(identity, None).await?
            }
        };
        let host = self.host(identity).await;
        self.port.renew(next.clone());
        let joining = Joining {
            cluster_id: Some(next.cluster_id.clone()),
            node_id: Some(next.node_id),
            directory_id: next.directory_id,
            address: format!("{}:{}", bracketed(&host), self.peer.port),
            reads: ENCODING_VERSION,
        };
        let joined = starting.join_again(&joining).await;
        joined.map_err(|reason| BrokerError::Refused { reason })?;
        let (logs, dir, joined) = (logs.clone(), dir.clone(), next.clone());
        blocking(process, move || move_metadata_aside(&logs, &dir, &joined)).await?;
        Ok(Returned::Renewed(next, host))
    }

    /// Chooses and stores a new identity.
    async fn begin(&self, old: &Identity, damage: Option<String>) -> Result<Identity> {
        let (disk, dir) = (
            self.folder.logs.disk.clone(),
            self.folder.config.data_dir.clone(),
        );
        let next = Identity {
            directory_id: self.folder.process.random.uuid(),
            ..old.clone()
        };
        blocking(&self.folder.process, move || {
            let path = dir.join(DAMAGE_FILE);
            match damage {
                Some(text) => disk::replace_file(&*disk, &path, text.as_bytes())
                    .map_err(super::io("write", &path))?,
                None => remove_file(&*disk, &dir, DAMAGE_FILE)?,
            }
            identity::write_file(&*disk, &dir.join(REJOIN_FILE), &next)?;
            Ok(next)
        })
        .await
    }

    /// The host under which other nodes reach this one.
    async fn host(&self, identity: &Identity) -> String {
        let peer = self.folder.config.peer.as_ref();
        if !peer.is_some_and(ListenerConfig::has_no_host) {
            return self.peer.host.clone();
        }
        let membership = self.stored.newest.membership.membership();
        let recorded = membership.get_node(&self.stored.voter);
        let recorded = recorded.and_then(|own| bootstrap::host_of(&own.addr));
        let hosts = self.hosts.clone();
        let host = hosts.choose(self.links, identity, recorded, self.peer.port);
        host.await.unwrap_or_else(|| self.peer.host.clone())
    }
}

/// Moves the old metadata aside: the controller begins with an empty folder.
fn move_metadata_aside(logs: &LogEnv, dir: &Path, identity: &Identity) -> Result<()> {
    let disk = &*logs.disk;
    let (raft, outdated) = (dir.join(FOLDER), dir.join(OUTDATED_FOLDER));
    let entries = disk.list(dir).map_err(super::io("list", dir))?;
    let is_new =
        dlog_controller::voter_of(logs, &raft).is_ok_and(|it| it == Some(identity.voter()));
    if !is_new && entries.iter().any(|entry| entry.name == FOLDER) {
        remove_folder(disk, &outdated)?;
        let moved = disk.rename(&raft, &outdated);
        let moved = moved.and_then(|()| disk.sync_dir(dir));
        moved.map_err(super::io("move aside", &raft))?;
    }
    identity::write(disk, dir, identity)
}

fn remove_folder(disk: &dyn Disk, folder: &Path) -> Result<()> {
    match disk.remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(super::io("remove", folder)(error))
        }
        _ => Ok(()),
    }
}

/// Removes the notes about joining again: the node has joined, or an operator has chosen its metadata.
///
/// # Errors
/// When the folder cannot be written.
pub(crate) fn finish(disk: &dyn Disk, dir: &Path) -> Result<()> {
    remove_file(disk, dir, REJOIN_FILE)?;
    remove_file(disk, dir, DAMAGE_FILE)?;
    remove_file(disk, dir, NEWER_FILE)
}

fn remove_file(disk: &dyn Disk, dir: &Path, name: &str) -> Result<()> {
    let path = dir.join(name);
    match disk.remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| disk.sync_dir(dir))
            .map_err(super::io("remove", &path)),
    }
}

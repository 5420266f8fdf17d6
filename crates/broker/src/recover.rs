//! Founds a new cluster in an empty data folder, from the copies of a lost one. `dlog recover` is the caller.
//!
//! 1. The file `recovery` gets the id of the new cluster.
//! 2. The store gets the mark that the old cluster was recovered, and the plan.
//! 3. The folder gets the metadata, in which all partitions wait for their restore.
//!
//! *An interrupted recovery is repeated with the same folder, and only with that one.* Until step 3 no server starts on the folder.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dlog_backup::Archive;
use dlog_backup::recovery::Recovery;
use dlog_broker_cluster::{Links, bootstrap};
use dlog_broker_node::certificates::NodeTls;
use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_env::Env;
use dlog_metadata::configs::broker::BrokerValues;
use dlog_storage::disk::{self, DirLock};
use dlog_storage::lock_dir;
// The paths of version 0.1.
#[doc(hidden)]
pub use crate::force_quorum::{Recovered, force_quorum as recover, peers};
use dlog_broker_node::identity::{self, Identity};

pub use crate::startup::recovery_file::Begun;
use crate::startup::{self, recovery_file};

/// Entries that an empty data folder may have.
const NO_DATA: [&str; 4] = [".lock", ".reserve", "lost+found", "recovery.tmp"];

/// Pause before [`is_cluster_lost`] asks the other nodes again.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// A locked data folder that is empty, or has the work of an earlier recovery.
pub struct RecoveryFolder {
    env: Env,
    config: BrokerConfig,
    begun: Option<Begun>,
    is_founded: bool,
    _lock: Box<dyn DirLock>,
}

fn io(operation: &'static str, path: PathBuf) -> impl FnOnce(std::io::Error) -> BrokerError {
    move |source| BrokerError::Io {
        operation,
        path,
        source,
    }
}

/// Whether the first node of `join` has to recover its cluster: no node has data, or a recovery was interrupted here. Waits until a
/// node with a cluster answers, or all others answer without one. `waiting` gets the nodes that do not answer. Blocks on the disk.
///
/// # Errors
/// When the data folder or the certificates cannot be read.
pub async fn is_cluster_lost(
    env: &Env,
    config: &BrokerConfig,
    mut waiting: impl FnMut(&[String]),
) -> Result<bool> {
    let (disk, dir) = (&*env.disk, &config.data_dir);
    // The content does not matter here, so a damaged file does not keep a recovered node from starting.
    if !matches!(recovery_file::read(disk, dir), Ok(None)) {
        return Ok(!is_founded(env, dir)?);
    }
    match disk.list(dir) {
        Ok(entries) if entries.iter().any(|it| !NO_DATA.contains(&&*it.name)) => return Ok(false),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(io("list", dir.clone())(error));
        }
        _ => {}
    }
    let net = NodeTls::open(config, (env.clock)())?.network(env.net.clone());
    let (links, others) = (Links::new(net), config.join.get(1..).unwrap_or_default());
    let mut roll_call = bootstrap::RollCall::default();
    loop {
        let (answers, missing) = bootstrap::ask_all(&links, others).await;
        if answers.iter().any(|(_, hello)| hello.member.is_some()) {
            return Ok(false);
        }
        if roll_call.is_complete(&answers, &missing, tokio::time::Instant::now()) {
            return Ok(true);
        }
        if !missing.is_empty() {
            waiting(&missing);
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

/// Whether a cluster was founded in a data directory. If its metadata was damaged later, the server must get it from the other
/// nodes: a second recovery would go back to the backup.
fn is_founded(env: &Env, dir: &Path) -> Result<bool> {
    if startup::has_served(&*env.disk, dir)? {
        return Ok(true);
    }
    let raft = dir.join(dlog_controller::FOLDER);
    Ok(dlog_controller::voter_of(&env.for_logs(1), &raft)?.is_some())
}

impl RecoveryFolder {
    /// Locks the data folder, and creates it if it is missing. Blocks on the disk.
    ///
    /// # Errors
    /// When the settings are not valid, or the folder has other data, is in use or cannot be read.
    pub fn open(env: &Env, config: &BrokerConfig) -> Result<Self> {
        startup::check(config)?;
        let (disk, dir) = (&*env.disk, &config.data_dir);
        disk.create_dir_all(dir)
            .map_err(io("create", dir.clone()))?;
        let lock = lock_dir(disk, dir)?;
        let begun = recovery_file::read(disk, dir)?;
        let entries = disk.list(dir).map_err(io("list", dir.clone()))?;
        if let Some(entry) = entries
            .iter()
            .find(|entry| begun.is_none() && !NO_DATA.contains(&&*entry.name))
        {
            return Err(BrokerError::Identity {
                path: dir.clone(),
                reason: format!(
                    "a recovery needs an empty data directory, and this one contains {}: choose another one with --data-dir. To restore \
                     one topic into a running cluster, use `dlog topic restore`",
                    entry.name
                ),
            });
        }
        if BrokerValues::given(&config.settings)
            .server
            .cluster_id
            .is_some_and(|id| begun.as_ref().is_none_or(|it| it.new_cluster != id))
        {
            let reason = "a recovered cluster gets a new id, so that old nodes cannot join it: remove this setting on all nodes".to_owned();
            return Err(BrokerError::Config {
                name: "cluster.id",
                reason,
            });
        }
        Ok(Self {
            env: env.clone(),
            config: config.clone(),
            begun,
            is_founded: is_founded(env, dir)?,
            _lock: lock,
        })
    }

    /// The recovery that an earlier command has begun in this folder.
    pub fn begun(&self) -> Option<&Begun> {
        self.begun.as_ref()
    }

    /// Whether that recovery has founded its cluster, so that a server can start.
    pub fn is_founded(&self) -> bool {
        self.is_founded
    }

    /// Founds the new cluster, and returns its id. `store_ms` is the time of the store. Blocks on the disk.
    ///
    /// # Errors
    /// When another recovery came first, or the store or the disk fails.
    pub async fn found(mut self, recovery: Recovery, store_ms: i64) -> Result<String> {
        let cluster_id = self.note(recovery.archive())?;
        let (env, dir) = (&self.env, &self.config.data_dir);
        let image = recovery
            .begin(&cluster_id, env.random.uuid(), store_ms)
            .await?;
        let node_id = BrokerValues::given(&self.config.settings).server.node_id;
        let identity = Identity {
            cluster_id,
            node_id,
            directory_id: env.random.uuid(),
        };
        identity::write(&*env.disk, dir, &identity)?;
        // The controller records the peer address when the node has registered.
        startup::found_cluster(
            &env.for_logs(1),
            &dir.join(dlog_controller::FOLDER),
            &identity,
            "",
            image,
        )?;
        Ok(identity.cluster_id)
    }

    /// Writes the id of the new cluster into the folder, unless an earlier attempt has chosen one.
    fn note(&mut self, archive: &Archive) -> Result<String> {
        let new_cluster = self.begun.take().map_or_else(
            || identity::kafka_uuid(self.env.random.uuid()),
            |begun| begun.new_cluster,
        );
        let begun = Begun {
            url: archive.store.url().to_owned(),
            old_cluster: archive.names.cluster().to_owned(),
            new_cluster,
        };
        let path = self.config.data_dir.join(recovery_file::FILE);
        let json = serde_json::to_vec(&begun).map_err(std::io::Error::from);
        json.and_then(|json| disk::replace_file(&*self.env.disk, &path, &json))
            .map_err(io("write", path))?;
        Ok(begun.new_cluster)
    }
}

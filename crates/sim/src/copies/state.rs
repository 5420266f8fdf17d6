//! A state to recover: its plan, its records, and the recovery that `dlog recover` makes of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dlog_backup::recovery::{Recovery, Request};
use dlog_broker::BrokerConfig;
use dlog_broker::recover::RecoveryFolder;
use dlog_broker_context::BrokerState;
use dlog_env::Env;
use dlog_remote::{Backup, PartitionId};
use parking_lot::Mutex;

use super::Bucket;
use crate::ledger::{self, Entries};

/// Delay before an operator repeats a recovery that has failed.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The entries of all partitions, each with the offset at which they begin. Earlier ones are offloaded.
pub type Contents = BTreeMap<PartitionId, (i64, Entries)>;

/// The promises of a recovery.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The offset after the last record of each partition.
    pub ends: BTreeMap<PartitionId, i64>,
    /// The backup; `None` for the newest state.
    pub backup: Option<Backup>,
    /// The state has all records that were committed before this time, in Unix ms.
    pub complete_until_ms: Option<i64>,
    /// Whether the plan says that it leaves out topics which its metadata lack.
    pub skips_topics: bool,
}

impl Plan {
    fn of(recovery: &Recovery) -> Self {
        let copies = recovery.partitions.iter();
        let atomic = recovery.backup.as_ref().filter(|backup| backup.is_atomic);
        Self {
            ends: copies.map(|copy| (copy.id, copy.offsets.end)).collect(),
            backup: recovery.backup.clone(),
            skips_topics: recovery.skipped_topics > 0,
            complete_until_ms: (recovery.complete_until_ms)
                .or(atomic.map(|backup| backup.created_ms)),
        }
    }

    /// Whether each partition has a leader among these servers that has committed its records.
    pub fn is_led(&self, servers: &[Arc<BrokerState>]) -> bool {
        let leads = |server: &BrokerState, id: &PartitionId| {
            let topic = server.partitions.topic_by_id(id.topic)?;
            let partition = topic.partition(id.partition).filter(|one| one.leads())?;
            let log = partition.log().ok()?;
            Some(log.high_watermark() == log.log_end_offset())
        };
        let mut ids = self.ends.keys();
        ids.all(|id| servers.iter().any(|server| leads(server, id) == Some(true)))
    }

    /// The records that a server has in the partitions of this plan, as far as it leads them.
    pub fn read_led(&self, server: &BrokerState) -> Result<Contents> {
        let mut contents = Contents::new();
        for topic in server.partitions.topics().iter() {
            for partition in topic.partitions().iter().filter(|one| one.leads()) {
                let id = partition.key().into();
                if self.ends.contains_key(&id) {
                    let log = partition.log()?;
                    contents.insert(id, (log.local_start_offset(), ledger::read(log, 0)?));
                }
            }
        }
        Ok(contents)
    }
}

/// The recovery of a cluster.
#[derive(Debug)]
pub struct Recover {
    bucket: Arc<Bucket>,
    cluster: String,
    request: Request,
    /// The plan of the last attempt.
    plan: Mutex<Option<Plan>>,
}

impl Recover {
    /// The recovery of a backup, or of the newest state, for this number of nodes.
    pub fn new(bucket: &Arc<Bucket>, cluster: &str, backup: Option<String>, nodes: u16) -> Self {
        Self {
            bucket: bucket.clone(),
            cluster: cluster.to_owned(),
            request: Request {
                backup,
                nodes,
                old_cluster_is_gone: true,
                // The loss of the disks may interrupt uploads. The judge checks what the plan lacks.
                accepts_loss: true,
                ..Request::default()
            },
            plan: Mutex::default(),
        }
    }

    /// The plan with which the new cluster was founded.
    pub fn plan(&self) -> Result<Plan> {
        self.plan.lock().clone().context("nothing was recovered")
    }

    async fn prepare(&self, earlier_attempt: Option<String>) -> Result<Recovery> {
        let request = Request {
            earlier_attempt,
            ..self.request.clone()
        };
        let archive = self.bucket.archive(&self.cluster)?;
        Ok(Recovery::prepare(archive, request, self.bucket.now_ms()).await?)
    }

    /// Reads the records that the recovery would restore, and changes nothing.
    pub async fn rehearse(&self) -> Result<(Plan, Contents)> {
        let recovery = self.prepare(None).await?;
        if let Some((id, error)) = recovery.damaged.first() {
            bail!("the copy of {id:?} is damaged: {error}");
        }
        let (archive, mut contents) = (recovery.archive(), Contents::new());
        for copy in &recovery.partitions {
            let (_, entries) = contents.entry(copy.id).or_default();
            for piece in &copy.pieces {
                let bytes = archive.read_bytes(&piece.object, piece.bytes.clone());
                for batch in archive.open_piece(piece, bytes.await?)? {
                    entries.extend(ledger::entries_of(&batch)?);
                }
            }
            entries.retain(|offset, _| *offset >= copy.offsets.start);
        }
        Ok((Plan::of(&recovery), contents))
    }

    /// Founds the new cluster in a data folder, unless that is done. It tries again after each failure, as an operator would.
    pub async fn found(&self, env: &Env, config: &BrokerConfig) {
        while let Err(error) = self.try_to_found(env, config).await {
            tracing::info!("the recovery has failed: {error:#}");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_to_found(&self, env: &Env, config: &BrokerConfig) -> Result<()> {
        let folder = RecoveryFolder::open(env, config)?;
        if !folder.is_founded() {
            let earlier_attempt = folder.begun().map(|begun| begun.new_cluster.clone());
            let recovery = self.prepare(earlier_attempt).await?;
            *self.plan.lock() = Some(Plan::of(&recovery));
            folder.found(recovery, self.bucket.now_ms()).await?;
        }
        Ok(())
    }
}

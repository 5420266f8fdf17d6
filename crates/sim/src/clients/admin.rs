//! An administrator that changes a topic while clients use it.
//!
//! It need not know whether a change has succeeded, because the ledger reads the settings from the servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_backup::topic::Source;
use dlog_broker_backup_tasks::{RestoreRequest, StoreResult, StoreTask};
use dlog_client::{Client, ClientError, ConfigResource, Position, TopicInfo};
use uuid::Uuid;

use super::{Shared, owned, recreated, tiered};
use crate::{Feature, Features};

/// Limit of the partitions of a topic.
const MAX_PARTITIONS: usize = 4;

/// Number of attempts to restore a topic. After them the administrator creates an empty one.
const RESTORE_ATTEMPTS: usize = 4;

type Settings = Vec<(&'static str, &'static str)>;

/// The changes that an administrator may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All.
    All,
    /// Those that a mirror follows, at its source.
    Source,
    /// Those that keep each record, and that a mirrored topic allows.
    Placement,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Cleanup,
    Offloading,
    Retention,
    Growth,
    DeleteRecords,
    Move,
    Recreation,
    Restore,
}

/// Each change with the feature that enables it, its weight, and its scope besides `All`.
const CHANGES: [(Change, Feature, usize, Scope); 9] = [
    (Change::Cleanup, Feature::Compaction, 6, Scope::Source),
    (Change::Cleanup, Feature::Tiering, 4, Scope::All),
    (Change::Offloading, Feature::Tiering, 2, Scope::Placement),
    (Change::Retention, Feature::Retention, 3, Scope::Source),
    (Change::Growth, Feature::Growth, 1, Scope::Source),
    (
        Change::DeleteRecords,
        Feature::DeleteRecords,
        2,
        Scope::Source,
    ),
    (Change::Move, Feature::Moves, 3, Scope::Placement),
    (Change::Recreation, Feature::Recreation, 1, Scope::All),
    (Change::Restore, Feature::Restore, 2, Scope::All),
];

/// See the module's documentation.
pub struct Admin {
    /// The state of the clients.
    pub shared: Arc<Shared>,
    /// The name of the topic.
    pub topic: &'static str,
    /// The features of the run.
    pub features: Features,
    /// The changes that it may make.
    pub scope: Scope,
    /// Whether the topic takes conditional appends in place of transactions.
    pub is_conditional: bool,
}

impl Admin {
    /// Creates the topic with drawn settings, unless it exists.
    pub async fn create(&self) {
        let one_of = |values: &[&'static str]| self.shared.one_of(values);
        // A mirror needs the tombstones for as long as its copy takes.
        let tombstones_ms = match self.scope {
            Scope::Source => "86400000",
            _ => one_of(&["50", "50", "1000", "86400000"]),
        };
        let mut settings = vec![
            ("segment.ms", one_of(&["100", "300", "1000"])),
            ("min.cleanable.dirty.ratio", one_of(&["0.01", "0.3"])),
            ("delete.retention.ms", tombstones_ms),
            ("compression.type", one_of(&["producer", "producer", "lz4"])),
            ("index.interval.bytes", one_of(&["200", "4096"])),
        ];
        settings.extend(self.draw_cleanup());
        if self.features.has(Feature::Retention) {
            settings.extend(self.draw_retention());
        }
        if self.is_conditional {
            settings.push(("dlog.append.condition", "optional"));
        }
        let partitions = self.shared.one_of(&[1, 1, 2]);
        self.shared
            .create_topic(self.topic, partitions, &owned(&settings))
            .await;
    }

    /// Makes changes until the work is over. The topic exists then.
    pub async fn run(self) {
        let allowed = CHANGES.into_iter().filter(|(_, feature, _, scope)| {
            self.features.has(*feature) && [Scope::All, *scope].contains(&self.scope)
        });
        let weighted = allowed.flat_map(|(change, _, weight, _)| vec![change; weight]);
        let changes: Vec<_> = weighted.collect();
        let pause_ms = match self.scope {
            Scope::Placement => 5_000,
            _ => self.shared.one_of(&[600, 1_500, 3_000]),
        };
        loop {
            self.shared.pause(pause_ms).await;
            if self.shared.is_over() || changes.is_empty() {
                return;
            }
            let change = self.shared.one_of(&changes);
            let error = self.make(change).await.err().map(|it| it.to_string());
            tracing::info!(topic = self.topic, ?change, error, "a change has ended");
        }
    }

    async fn make(&self, change: Change) -> Result<(), ClientError> {
        let client = self.shared.connect().await;
        let topic = client.refresh(self.topic, false).await?;
        let count = topic.partitions.len();
        let partition = self.shared.below(count as u64) as i32;
        match change {
            Change::Cleanup => self.change_cleanup(&client).await,
            Change::Offloading => self.configure(&client, self.draw_offloading()).await,
            Change::Retention => self.configure(&client, self.draw_retention()).await,
            Change::Growth if count >= MAX_PARTITIONS => Ok(()),
            Change::Growth => client.add_partitions(self.topic, count as i32 + 1).await,
            Change::DeleteRecords => self.delete_records(&client, partition).await,
            Change::Move => self.move_replicas(&client, partition).await,
            Change::Recreation | Change::Restore => {
                self.replace(&client, &topic, matches!(change, Change::Restore))
                    .await;
                Ok(())
            }
        }
    }

    async fn configure(&self, client: &Client, settings: Settings) -> Result<(), ClientError> {
        tracing::info!(topic = self.topic, ?settings, "settings change");
        let changes = owned(&settings)
            .into_iter()
            .map(|(name, it)| (name, Some(it)));
        let changes: Vec<_> = changes.collect();
        client
            .change_settings(ConfigResource::Topic(self.topic), &changes)
            .await
    }

    fn may_tier(&self) -> bool {
        self.features.has(Feature::Tiering) && self.scope != Scope::Source
    }

    /// The settings of a plain, compacted or tiered topic.
    fn draw_cleanup(&self) -> Settings {
        let policy = match self.shared.below(8) {
            0..=2 if self.may_tier() => {
                return [vec![("cleanup.policy", "delete")], self.draw_offloading()].concat();
            }
            3..=5 if self.features.has(Feature::Compaction) => "compact",
            6 if self.features.has(Feature::Compaction) => "compact,delete",
            _ => "delete",
        };
        let mut settings = vec![("cleanup.policy", policy)];
        if self.may_tier() {
            settings.extend(tiered::SWITCHING_OFF);
        }
        settings
    }

    async fn change_cleanup(&self, client: &Client) -> Result<(), ClientError> {
        self.configure(client, self.draw_cleanup()).await?;
        if self.may_tier() && self.shared.below(3) == 0 {
            // If this comes before the next check of the retention, the offloaded records stay.
            let keeping = vec![("remote.log.delete.on.disable", "false")];
            self.configure(client, keeping).await?;
        }
        Ok(())
    }

    fn draw_offloading(&self) -> Settings {
        vec![
            ("remote.storage.enable", "true"),
            (
                "local.retention.ms",
                self.shared.one_of(&["1", "1000", "-2"]),
            ),
        ]
    }

    fn draw_retention(&self) -> Settings {
        vec![
            (
                "retention.ms",
                self.shared.one_of(&["-1", "-1", "1500", "5000"]),
            ),
            (
                "retention.bytes",
                self.shared.one_of(&["-1", "-1", "10000", "40000"]),
            ),
        ]
    }

    async fn delete_records(&self, client: &Client, partition: i32) -> Result<(), ClientError> {
        let last = Position::Last(self.shared.one_of(&[0, 10, 50, 150]));
        let starts: BTreeMap<_, _> = client
            .offsets(self.topic, &[partition], last, false)
            .await?;
        let deletion = (self.topic.to_owned(), partition, starts[&partition]);
        tracing::info!(?deletion, "records are deleted");
        self.shared.ledger.lock().deletions.insert(deletion);
        client.delete_records(self.topic, &starts).await.map(drop)
    }

    /// Moves a partition to other nodes. With two replicas, it can also move within a cluster of three.
    async fn move_replicas(&self, client: &Client, partition: i32) -> Result<(), ClientError> {
        let mut nodes: Vec<_> = client
            .cluster()
            .await?
            .brokers
            .iter()
            .map(|it| it.id)
            .collect();
        let count = match self.scope {
            Scope::All => self.shared.one_of(&[2, 3]),
            _ => 3,
        };
        if nodes.len() < count {
            return Ok(());
        }
        nodes.sort_by_cached_key(|_| self.shared.below(u64::MAX));
        nodes.truncate(count);
        client
            .move_replicas(self.topic, vec![(partition, Some(nodes))])
            .await
    }

    /// Deletes the topic. Then restores it, or creates an empty one.
    async fn replace(&self, client: &Client, topic: &TopicInfo, restores: bool) {
        recreated::delete_by_id(&self.shared, client, topic.id).await;
        for _ in 0..if restores { RESTORE_ATTEMPTS } else { 0 } {
            self.shared.pause(500).await;
            let result = self.restore(topic.id).await;
            tracing::info!(topic = self.topic, ?result, "a restore was asked for");
            if result.is_ok() {
                return;
            }
        }
        self.create().await;
        self.shared
            .ledger
            .lock()
            .meet(self.topic, Feature::Recreation);
    }

    /// Begins to restore the last state of the deleted topic, or its state in the newest backup.
    async fn restore(&self, id: Uuid) -> Result<StoreResult, ClientError> {
        let ask = |task| tiered::ask(self.shared.clone(), task);
        let mut source = Source::Id(id);
        if self.shared.below(3) == 0
            && let StoreResult::Backups(mut list) = ask(StoreTask::ListBackups).await?
            && let Some(backup) = list.backups.pop()
        {
            source = Source::Backup(backup.name);
        }
        let request = RestoreRequest {
            topic: self.topic.to_owned(),
            source,
            new_name: self.topic.to_owned(),
            until_ms: None,
            configs: Vec::new(),
        };
        ask(StoreTask::RestoreTopic(request)).await
    }
}

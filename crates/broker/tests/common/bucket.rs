//! A store that servers of this process copy to, with short intervals.

use std::path::Path;
use std::sync::Arc;

use dlog_backup::recovery::{Recovery, Request};
use dlog_backup::{Archive, Error};
use dlog_broker::BrokerConfig;
use dlog_broker::backup::{RestoreRequest, StoreResult, StoreTask};
use dlog_broker::observe::admin::{KEY, Question, Reply};
use dlog_broker::recover::RecoveryFolder;
use dlog_env::{Env, Stores};
use dlog_objects::{Backend, SimFaults, SimObjects, Store};
use dlog_storage::record::Record;
use uuid::Uuid;

use super::{Server, TEST_TIMEOUT, now_ms, until};

const URL: &str = "s3://bucket";

/// A store with the settings of its servers.
#[derive(Clone)]
pub struct Bucket {
    pub objects: Arc<SimObjects>,
    pub backend: Arc<dyn Backend>,
    settings: Vec<(&'static str, String)>,
}

impl Bucket {
    /// Tails follow within 0.1 s, and segments have 2 KiB. Nothing else happens within a test, unless it shortens more.
    pub fn new() -> Self {
        let objects = SimObjects::new(1, Arc::new(now_ms));
        let bucket = Self {
            backend: objects.clone(),
            objects,
            settings: Vec::new(),
        };
        let bucket = bucket
            .with("dlog.remote.url", URL)
            .with("dlog.remote.tail.ms", "100");
        bucket
            .with("dlog.remote.copy.buffer.bytes", "4096")
            .with("dlog.backup.interval.ms", "0")
    }

    pub fn with(mut self, name: &'static str, value: &str) -> Self {
        self.settings.push((name, value.to_owned()));
        self
    }

    pub fn set_faults(&self, faults: SimFaults) {
        self.objects.set_faults(faults);
    }

    pub fn env(&self) -> Env {
        Env {
            stores: Stores::Given(self.backend.clone()),
            ..Env::real()
        }
    }

    pub fn config(&self, dir: &Path) -> BrokerConfig {
        let mut config = super::config(dir);
        self.settings
            .iter()
            .for_each(|(name, value)| config.set(name, value));
        config
    }

    pub async fn start(&self) -> Server {
        self.start_in(self.env(), tempfile::tempdir().unwrap())
            .await
    }

    pub async fn start_in(&self, env: Env, dir: tempfile::TempDir) -> Server {
        Server::launch(env, self.config(dir.path()), dir).await
    }

    /// The objects of a server's cluster.
    pub fn archive(&self, server: &Server) -> Archive {
        Archive::new(
            Store::new(URL, self.backend.clone()),
            &server.broker.state().identity.cluster_id,
        )
        .unwrap()
    }

    /// The names of the objects that contain this text.
    pub fn names(&self, part: &str) -> Vec<String> {
        self.objects
            .objects()
            .into_keys()
            .filter(|name| name.contains(part))
            .collect()
    }

    /// Waits until a recovery would get all that the server has.
    pub async fn until_copied(&self, server: &Server) {
        let (archive, state) = (self.archive(server), server.broker.state());
        let is_whole = |plan: &Recovery| {
            let topics = state.partitions.topics();
            let copied = topics
                .iter()
                .filter(|topic| topic.settings.load().is_copied);
            let has_partitions = copied
                .flat_map(|topic| topic.partitions())
                .all(|partition| {
                    let copy = plan
                        .partitions
                        .iter()
                        .find(|copy| copy.id == partition.key().into());
                    let log = partition.log().unwrap();
                    let is_left_out =
                        !dlog_backup::recovered_metadata::is_recovered(&partition.topic);
                    is_left_out
                        || copy.is_some_and(|copy| {
                            copy.offsets == (log.log_start_offset()..log.high_watermark())
                        })
                });
            has_partitions && plan.image.topics().eq(state.image().topics())
        };
        let copied = async {
            while !prepare(archive.clone(), None)
                .await
                .is_ok_and(|plan| is_whole(&plan))
            {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        let waited = tokio::time::timeout(TEST_TIMEOUT, copied).await;
        waited.unwrap_or_else(|_| {
            panic!(
                "the copies are incomplete: {:?}",
                state.remote.status(state)
            )
        });
    }

    /// Starts a new cluster from the copies of a server. Its partitions may still be restoring.
    pub async fn begin_recovery(&self, archive: Archive, backup: Option<&str>) -> Server {
        let (env, dir) = (self.env(), tempfile::tempdir().unwrap());
        let folder = RecoveryFolder::open(&env, &self.config(dir.path())).unwrap();
        folder
            .found(prepare(archive, backup).await.unwrap(), now_ms())
            .await
            .unwrap();
        self.start_in(env, dir).await
    }

    /// Ends a server like a crash, and recovers its cluster in a new folder.
    pub async fn lose_and_recover(&self, lost: Server, backup: Option<&str>) -> Server {
        let archive = self.archive(&lost);
        drop(lost);
        let server = self.begin_recovery(archive, backup).await;
        until_restored(&server).await;
        server
    }
}

pub async fn prepare(archive: Archive, backup: Option<&str>) -> Result<Recovery, Error> {
    let request = Request {
        backup: backup.map(str::to_owned),
        nodes: 1,
        old_cluster_is_gone: true,
        accepts_loss: true,
        ..Request::default()
    };
    Recovery::prepare(archive, request, now_ms()).await
}

pub async fn until_restored(server: &Server) {
    let state = server.broker.state();
    until("all partitions to serve", || {
        let (image, hosted) = (state.image(), state.partitions.topics());
        let led = hosted
            .iter()
            .flat_map(|topic| topic.partitions())
            .filter(|one| one.leads());
        image.restores().next().is_none() && led.count() == image.partition_count()
    })
    .await;
}

/// Asks a server a question of an operator.
pub async fn ask(server: &Server, question: &Question) -> Reply {
    let config = dlog_client::ClientConfig::new(server.address().to_string());
    let client = dlog_client::Client::connect(config).await.unwrap();
    let answer = client.call_own(KEY, serde_json::to_vec(question).unwrap().into());
    serde_json::from_slice(&answer.await.unwrap()).unwrap()
}

/// Has a server do a task of an operator.
pub async fn task(server: &Server, task: StoreTask) -> Result<StoreResult, String> {
    let id = Uuid::new_v4();
    let question = Question::Store { id, task };
    loop {
        match ask(server, &question).await {
            Reply::GoesOn => {}
            Reply::Store(result) => return Ok(*result),
            Reply::Refused { message, .. } => return Err(message),
            other => panic!("{other:?}"),
        }
    }
}

/// Restores a topic, and waits until it serves.
pub async fn restore(server: &Server, request: RestoreRequest) -> Result<(), String> {
    task(server, StoreTask::RestoreTopic(request)).await?;
    until_restored(server).await;
    Ok(())
}

/// The records of the first partition of a topic.
pub fn records_of(server: &Server, topic: &str) -> Vec<Record> {
    let partition = server
        .broker
        .state()
        .partitions
        .partition(topic, 0)
        .unwrap();
    let log = partition.log().unwrap();
    log.read(log.log_start_offset())
        .unwrap()
        .map(Result::unwrap)
        .collect()
}

pub fn problems(server: &Server) -> String {
    let state = server.broker.state();
    state.remote.status(state).problems.join("\n")
}

//! Out of file descriptors for a while: logs that could not be opened, and settings that could not be
//! applied, work later without a restart.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers of its documentation.

use crate::common;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use common::{Client, TEST_TIMEOUT, config, text, topic_name, until};
use dlog_broker::topics::NewTopic;
use dlog_broker::{Broker, BrokerConfig};
use dlog_env::Env;
use dlog_metadata::ConfigResource;
use dlog_storage::FlushPolicy;
use dlog_storage::disk::{DirEntry, DirHandle, DirLock, Disk, DiskFile, OpenMode, SimDisk};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use parking_lot::Mutex;

/// The error of Linux when a process has reached its limit of open files.
const EMFILE: i32 = 24;

/// A disk on which files cannot be opened if their path contains a certain part.
#[derive(Clone, Debug, Default)]
struct ShortDisk {
    disk: SimDisk,
    closed: Arc<Mutex<Option<&'static str>>>,
}

impl ShortDisk {
    fn look(&self, path: &Path) -> io::Result<()> {
        match *self.closed.lock() {
            Some(part) if path.to_string_lossy().contains(part) => {
                Err(io::Error::from_raw_os_error(EMFILE))
            }
            _ => Ok(()),
        }
    }

    async fn start(&self, config: BrokerConfig) -> Broker {
        let env = Env {
            disk: Arc::new(self.clone()),
            ..Env::real()
        };
        common::launch_broker(env, config).await
    }
}

impl Disk for ShortDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.look(path)?;
        self.disk.open(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.look(dir)?;
        self.disk.list(dir)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        self.look(dir)?;
        self.disk.open_dir(dir)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        self.disk.try_lock(path)
    }
}

fn server_config() -> BrokerConfig {
    let mut config = config(Path::new("/"));
    config.set("offsets.topic.num.partitions", 1);
    config.set("dlog.disk.check.interval.ms", 10);
    config
}

fn new_topic(configs: &[(&str, &str)]) -> NewTopic {
    let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    NewTopic {
        name: "t".to_owned(),
        partitions: 1,
        replication_factor: -1,
        configs: configs.iter().map(own).collect(),
        ..NewTopic::default()
    }
}

fn group() -> GroupId {
    GroupId(text("g"))
}

async fn commit(client: &mut Client, offset: i64) -> i16 {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_topics(vec![topic]);
    let answer = client.call(8, &request).await;
    answer.topics[0].partitions[0].error_code
}

async fn committed(client: &mut Client) -> Result<i64, i16> {
    let topic = OffsetFetchRequestTopics::default()
        .with_name(topic_name("t"))
        .with_partition_indexes(vec![0]);
    let asked = OffsetFetchRequestGroup::default()
        .with_group_id(group())
        .with_topics(Some(vec![topic]));
    let request = OffsetFetchRequest::default().with_groups(vec![asked]);
    let answer = client.call(8, &request).await.groups.remove(0);
    match answer.error_code {
        0 => Ok(answer.topics[0].partitions[0].committed_offset),
        code => Err(code),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_served_once_their_partition_could_be_opened() {
    let disk = ShortDisk::default();
    let broker = disk.start(server_config()).await;
    broker
        .state()
        .create_topic(&new_topic(&[]), false)
        .await
        .unwrap();
    let mut client = Client::connect(broker.kafka_addrs()[0].1).await;
    let begun = Instant::now();
    while commit(&mut client, 7).await != 0 {
        assert!(begun.elapsed() < TEST_TIMEOUT);
    }
    broker.shutdown().await.unwrap();
    drop(broker);

    *disk.closed.lock() = Some("__consumer_offsets-0");
    let broker = disk.start(server_config()).await;
    let mut client = Client::connect(broker.kafka_addrs()[0].1).await;
    assert!(committed(&mut client).await.is_err());
    *disk.closed.lock() = None;
    let begun = Instant::now();
    loop {
        match committed(&mut client).await {
            Ok(offset) => break assert_eq!(offset, 7),
            Err(code) => assert!(begun.elapsed() < TEST_TIMEOUT, "still error {code}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_a_log_could_not_take_over_holds_later() {
    let disk = ShortDisk::default();
    let broker = disk.start(server_config()).await;
    let state = broker.state().clone();
    let topic = new_topic(&[("dlog.flush", "os")]);
    state.create_topic(&topic, false).await.unwrap();
    let partition = state.partitions.partition("t", 0).unwrap();
    let log = partition.log().unwrap().clone();
    log.append(None, Some(b"not on the disk")).unwrap();

    *disk.closed.lock() = Some("t-0");
    let always = ("dlog.flush".to_owned(), Some("always".to_owned()));
    let resource = ConfigResource::Topic("t".to_owned());
    state
        .change_configs(&resource, &[always], false)
        .await
        .unwrap();
    assert_eq!(
        log.config().flush,
        FlushPolicy::Os,
        "nothing can be flushed"
    );
    *disk.closed.lock() = None;
    until("the log to flush before it acknowledges", || {
        log.config().flush == FlushPolicy::Always
    })
    .await;
    assert_eq!(log.durable_end(), 1);
}

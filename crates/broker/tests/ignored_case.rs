//! Topics whose names differ only in case, on a disk that ignores case as that of macOS does.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dlog_broker::topics::NewTopic;
use dlog_env::Env;
use dlog_storage::disk::{DirEntry, DirHandle, DirLock, Disk, DiskFile, OpenMode, RealDisk};
use kafka_protocol::ResponseError;
use tempfile::TempDir;

use crate::common::{Server, batch, config, records, until};

/// A disk on which each spelling of a name finds the file. Files keep the spelling with which they were created.
#[derive(Debug, Default)]
struct CaseInsensitiveDisk {
    /// Lets the node accept twins, as another node of its cluster would.
    claims_to_be_sensitive: AtomicBool,
}

fn spelled(path: &Path) -> PathBuf {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return path.to_owned();
    };
    if path.exists() {
        return path.to_owned();
    }
    let parent = spelled(parent);
    let entries = std::fs::read_dir(&parent).into_iter().flatten().flatten();
    let mut names = entries.map(|entry| entry.file_name());
    let found = names.find(|other| other.eq_ignore_ascii_case(name));
    parent.join(found.as_deref().unwrap_or(name))
}

impl Disk for CaseInsensitiveDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(&spelled(path), mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(&spelled(from), &spelled(to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(&spelled(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(&spelled(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(&spelled(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        RealDisk.list(&spelled(dir))
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Box<dyn DirHandle>> {
        RealDisk.open_dir(&spelled(dir))
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        RealDisk.try_lock(&spelled(path))
    }

    fn ignores_case(&self, _: &Path) -> bool {
        !self.claims_to_be_sensitive.load(Ordering::Relaxed)
    }
}

async fn start(disk: &Arc<CaseInsensitiveDisk>, dir: TempDir) -> Server {
    let env = Env {
        disk: disk.clone(),
        ..Env::real()
    };
    let mut config = config(dir.path());
    config.set("log.segment.delete.delay.ms", 0);
    Server::launch(env, config, dir).await
}

fn topic(name: &str) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor: -1,
        ..NewTopic::default()
    }
}

/// Whether a record can be written to the topic.
async fn takes_record(server: &Server, topic: &str) -> bool {
    let mut client = server.client().await;
    client.produce(topic, 0, batch(&[topic])).await.error == 0
}

async fn values(server: &Server, topic: &str) -> Vec<String> {
    let fetched = server.client().await.fetch(topic, 0, 0).await;
    records(fetched)
        .into_iter()
        .map(|(_, value)| value)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_twin_is_refused_until_the_first_topic_is_deleted() {
    let server = start(&Arc::default(), TempDir::new().unwrap()).await;
    let state = server.broker.state();
    let first = state.create_topic(&topic("Orders"), false).await.unwrap();
    assert!(takes_record(&server, "Orders").await);
    for name in ["orders", "__CLUSTER_METADATA"] {
        let error = state.create_topic(&topic(name), false).await.unwrap_err();
        assert_eq!(error.code, ResponseError::InvalidTopicException);
        assert!(error.message.contains("ignores case"), "{error}");
    }
    state.delete_topic(first.id).await.unwrap();
    state.create_topic(&topic("orders"), false).await.unwrap();
    assert!(takes_record(&server, "orders").await);
    assert_eq!(values(&server, "orders").await, ["orders"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_twin_from_elsewhere_never_touches_the_folder() {
    for (first, twin) in [("Orders", "orders"), ("orders", "Orders")] {
        let disk = Arc::<CaseInsensitiveDisk>::default();
        let server = start(&disk, TempDir::new().unwrap()).await;
        let state = server.broker.state().clone();
        state.create_topic(&topic(first), false).await.unwrap();
        assert!(takes_record(&server, first).await);
        disk.claims_to_be_sensitive.store(true, Ordering::Relaxed);
        let id = state.create_topic(&topic(twin), false).await.unwrap().id;
        disk.claims_to_be_sensitive.store(false, Ordering::Relaxed);
        assert!(!takes_record(&server, twin).await);

        server.broker.shutdown().await.unwrap();
        drop((state, server.broker));
        // The folder then names no owner, and stays with the topic that has flushed records.
        let owner = format!("data/{first}-0/partition.metadata");
        std::fs::remove_file(server.dir.path().join(owner)).unwrap();
        let server = start(&disk, server.dir).await;
        assert!(!takes_record(&server, twin).await);
        let state = server.broker.state().clone();
        state.delete_topic(id).await.unwrap();
        let is_removed = || state.image().deleted_topic(id).is_none();
        until("the folders of the twin to be removed", is_removed).await;

        server.broker.shutdown().await.unwrap();
        drop((state, server.broker));
        let server = start(&disk, server.dir).await;
        assert_eq!(values(&server, first).await, [first]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_twins_without_a_folder_gets_it() {
    let server = crate::common::start().await;
    for name in ["orders", "Orders"] {
        let state = server.broker.state();
        state.create_topic(&topic(name), false).await.unwrap();
    }
    server.broker.shutdown().await.unwrap();
    drop(server.broker);
    let data = server.dir.path().join("data");
    for name in ["orders-0", "Orders-0"] {
        drop(std::fs::remove_dir_all(data.join(name)));
    }
    drop(std::fs::remove_file(data.join("flushed-partitions")));
    let server = start(&Arc::default(), server.dir).await;
    assert!(!takes_record(&server, "orders").await);
    assert!(takes_record(&server, "Orders").await);
    assert_eq!(values(&server, "Orders").await, ["Orders"]);
}

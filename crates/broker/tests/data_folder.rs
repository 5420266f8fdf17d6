//! Starts with a data folder in which files or folders are missing, or that has foreign ones.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers of its documentation.

use crate::common;

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use common::{Server, batch, config, records, start, until};
use dlog_broker::Broker;
use dlog_env::Env;
use dlog_metadata::ConfigResource;

fn names(data: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}

/// A server that was stopped after records were written to topic `t`.
async fn stopped() -> (tempfile::TempDir, PathBuf) {
    let server = start().await;
    let mut client = server.client().await;
    client.topic("t").await;
    client.produce("t", 0, batch(&["a"])).await;
    server.broker.shutdown().await.unwrap();
    let data = server.dir.path().join("data");
    (server.dir, data)
}

async fn restarted(dir: tempfile::TempDir) -> Server {
    Server::launch(Env::real(), config(dir.path()), dir).await
}

fn metrics(server: &Server) -> String {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &server.broker.registry().lock()).unwrap();
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_with_records_are_closed_to_other_accounts() {
    let (dir, data) = stopped().await;
    let mode = |name: &str| data.join(name).metadata().unwrap().mode() & 0o7777;
    assert_eq!(["", "raft", "t-0"].map(mode), [0o700; 3]);

    let stray = format!("old-0.{}-stray", uuid::Uuid::nil().simple());
    let before_and_after = [
        ("", 0o755, 0o755),
        ("notes", 0o755, 0o755),
        ("key-index", 0o755, 0o700),
        (&stray, 0o750, 0o700),
        // As Kubernetes leaves it for an `fsGroup`.
        ("t-0", 0o2775, 0o2770),
    ];
    for (name, before, _) in before_and_after {
        std::fs::create_dir_all(data.join(name)).unwrap();
        std::fs::set_permissions(data.join(name), Permissions::from_mode(before)).unwrap();
    }
    let _server = restarted(dir).await;
    for (name, _, after) in before_and_after {
        assert_eq!(mode(name), after, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserve_file_that_occupies_no_space_is_created_again() {
    let (dir, data) = stopped().await;
    let path = data.join(".reserve");
    let len = 1 << 20;
    std::fs::File::create(&path).unwrap().set_len(len).unwrap();
    let mut config = config(dir.path());
    let reserve_bytes = (16 * len).to_string();
    config
        .settings
        .insert("dlog.disk.reserve.bytes".to_owned(), reserve_bytes);
    let _server = Server::launch(Env::real(), config, dir).await;
    let metadata = path.metadata().unwrap();
    assert_eq!(metadata.len(), len);
    assert!(metadata.blocks() * 512 >= len);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_identity_is_made_again_from_the_metadata() {
    let (dir, data) = stopped().await;
    let file = data.join("meta.properties");
    let before = std::fs::read_to_string(&file).unwrap();
    std::fs::remove_file(&file).unwrap();

    let mut other_node = config(dir.path());
    other_node.set("node.id", 7);
    let error = Broker::start(other_node).await.err().unwrap().to_string();
    assert!(error.contains("belongs to node 1"), "{error}");

    let server = restarted(dir).await;
    assert_eq!(std::fs::read_to_string(&file).unwrap(), before);
    let mut client = server.client().await;
    assert_eq!(
        records(client.fetch("t", 0, 0).await),
        [(0, "a".to_owned())]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_without_metadata_are_no_new_cluster() {
    let (dir, data) = stopped().await;
    let metadata = data.join("raft");
    let away = dir.path().join("away");
    std::fs::rename(&metadata, &away).unwrap();
    std::fs::remove_file(data.join("meta.properties")).unwrap();
    let before = names(&data.join("t-0"));
    let error = Broker::start(config(dir.path())).await.err().unwrap();
    let error = error.to_string();
    assert!(error.contains(metadata.to_str().unwrap()), "{error}");
    assert!(error.contains("backup"), "{error}");
    assert_eq!(names(&data.join("t-0")), before);

    // The way out that the message names works.
    assert!(!metadata.exists(), "nothing was begun in its place");
    std::fs::rename(&away, &metadata).unwrap();
    let server = restarted(dir).await;
    let mut client = server.client().await;
    assert_eq!(records(client.fetch("t", 0, 0).await).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_of_an_unknown_topic_is_moved_aside() {
    let (dir, data) = stopped().await;
    // One folder at the path of a partition, another one elsewhere, and some that do not belong to the
    // server.
    let unknown = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAACQ\n";
    for name in ["t-0", "u-3"] {
        std::fs::create_dir_all(data.join(name)).unwrap();
        std::fs::write(data.join(name).join("partition.metadata"), unknown).unwrap();
    }
    std::fs::write(data.join("u-3/00000000000000000000.log"), "precious").unwrap();
    std::fs::create_dir(data.join("lost+found")).unwrap();
    std::fs::create_dir(data.join("notes-2")).unwrap();

    let server = restarted(dir).await;
    let id = "00000000000000000000000000000009";
    let kept = std::fs::read(data.join(format!("u-3.{id}-stray/00000000000000000000.log")));
    assert_eq!(kept.unwrap(), b"precious");
    let found = names(&data);
    assert!(found.contains(&format!("t-0.{id}-stray")), "{found:?}");
    assert!(!found.contains(&"u-3".to_owned()), "{found:?}");
    for untouched in ["lost+found", "notes-2"] {
        assert!(found.contains(&untouched.to_owned()), "{found:?}");
    }
    assert!(metrics(&server).contains("dlog_stray_folders 2"));

    // They are reported for as long as they are there.
    let server = server.restart().await;
    assert!(metrics(&server).contains("dlog_stray_folders 2"));
    assert!(names(&data).contains(&format!("u-3.{id}-stray")));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_folders_of_deleted_partitions_are_removed() {
    let (dir, data) = stopped().await;
    let deleted = data.join("z-3.00000000000000000000000000000009-delete");
    let others = ["backup-delete", "notes.2-delete"].map(|name| data.join(name));
    for folder in others.iter().chain([&deleted]) {
        std::fs::create_dir(folder).unwrap();
    }
    let _server = restarted(dir).await;
    // They are removed in the order of their names.
    until("the partition's folder to go", || !deleted.exists()).await;
    assert_eq!(others.map(|folder| folder.exists()), [true; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folders_of_a_deleted_topic_stay_for_their_time() {
    let server = start().await;
    let data = server.dir.path().join("data");
    let mut client = server.client().await;
    let state = server.broker.state().clone();
    let mut ids = Vec::new();
    for name in ["kept", "gone"] {
        ids.push(client.topic(name).await);
        client.produce(name, 0, batch(&["a"])).await;
    }

    let at_once = [("file.delete.delay.ms".to_owned(), Some("0".to_owned()))];
    let gone = ConfigResource::Topic("gone".to_owned());
    state.change_configs(&gone, &at_once, false).await.unwrap();
    for id in ids {
        state.delete_topic(id).await.unwrap();
    }
    let with = |name: &str| names(&data).iter().any(|found| found.starts_with(name));
    until("the folder to go", || !with("gone-0")).await;
    assert!(with("kept-0.") && !names(&data).contains(&"kept-0".to_owned()));
    let state = server.broker.state();
    until("the topic to be forgotten", || {
        state.image().deleted_topics().count() == 1
    })
    .await;

    // After a restart, too.
    let server = server.restart().await;
    assert!(with("kept-0."));
    let deleted = server.broker.state().image();
    let deleted: Vec<_> = deleted.deleted_topics().map(|t| t.name.clone()).collect();
    assert_eq!(deleted.len(), 1);
    assert_eq!(&*deleted[0], "kept");
}

/// As after a `chown` that was forgotten: something that is not damaged cannot be read.
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_could_not_be_opened_is_served_once_it_can() {
    let (dir, data) = stopped().await;
    let file = data.join("t-0/partition.metadata");
    let away = data.join("t-0/away");
    std::fs::rename(&file, &away).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    let server = restarted(dir).await;
    let partition = server.broker.state().partitions.partition("t", 0).unwrap();
    assert!(partition.offline_reason().is_some());
    std::fs::remove_file(&file).unwrap();
    std::fs::rename(&away, &file).unwrap();
    until("the partition", || partition.log().is_ok()).await;
    let mut client = server.client().await;
    assert_eq!(client.produce("t", 0, batch(&["b"])).await.error, 0);
    let found = records(client.fetch("t", 0, 0).await);
    assert_eq!(found, [(0, "a".to_owned()), (1, "b".to_owned())]);
}

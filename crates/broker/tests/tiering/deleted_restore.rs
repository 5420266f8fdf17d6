//! The deletion of a tiered topic during its restore.

use std::sync::Arc;

use bytes::Bytes;
use dlog_backup::topic::Source;
use dlog_objects::{Backend, Listed, Object, Pending, SimObjects, Version};
use tokio::sync::watch;

use super::*;
use crate::restores::{backup, delete_topic, request};

/// A store that can delay the response that a manifest does not exist.
#[derive(Debug)]
struct PausingStore {
    inner: Arc<SimObjects>,
    /// Each delayed read holds a receiver.
    is_paused: watch::Sender<bool>,
}

impl Backend for PausingStore {
    fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Pending<Object> {
        Box::pin(async move {
            let result = self.inner.clone().get(name.clone(), range).await;
            if result.is_err() && name.ends_with("/manifest") {
                let mut is_paused = self.is_paused.subscribe();
                is_paused.wait_for(|it| !it).await.unwrap();
            }
            result
        })
    }

    fn put(self: Arc<Self>, name: String, bytes: Bytes, old: Option<Version>) -> Pending<Version> {
        self.inner.clone().put(name, bytes, old)
    }

    fn list(self: Arc<Self>, prefix: String) -> Pending<Vec<Listed>> {
        self.inner.clone().list(prefix)
    }

    fn folders(self: Arc<Self>, prefix: String) -> Pending<Vec<String>> {
        self.inner.clone().folders(prefix)
    }

    fn delete(self: Arc<Self>, name: String) -> Pending<()> {
        self.inner.clone().delete(name)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_written_after_the_deletion_keeps_the_replication_factor() {
    let mut bucket = bucket();
    let store = Arc::new(PausingStore {
        inner: bucket.objects.clone(),
        is_paused: watch::Sender::new(false),
    });
    bucket.backend = store.clone();
    let nodes = replicas::with_follower(&bucket).await;
    let server = nodes.node(0);
    write(&mut nodes.client(0).await, "t", 0..30).await;
    offload(server, "t").await;
    backup(server, "b").await;
    let original = manifest_name(&bucket, server);

    // A node may cancel its restore before it writes the manifest, so one attempt is not always enough.
    for _ in 0..50 {
        until("the end of the pause", || store.is_paused.is_closed()).await;
        store.is_paused.send_replace(true);
        let restore = StoreTask::RestoreTopic(request(Source::Backup("b".to_owned()), "new"));
        task(server, restore).await.unwrap();
        until("a delayed read", || !store.is_paused.is_closed()).await;
        nodes
            .until_metadata("the new topic", |it| it.topic("new").is_some())
            .await;
        delete_topic(server, "new").await;
        nodes
            .until_metadata("the deletion", |it| it.topic("new").is_none())
            .await;
        store.is_paused.send_replace(false);

        if let Some(name) = bucket.names("/manifest").iter().find(|it| **it != original) {
            let manifest = object::open::<Manifest>(&bucket.objects.objects()[name])
                .unwrap()
                .0;
            assert_eq!(manifest.origin.topic.replicas, Some(2));
            return;
        }
    }
    panic!("no restore wrote a manifest");
}

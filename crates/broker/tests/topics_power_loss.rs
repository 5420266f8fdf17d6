//! Power that fails at any change of the disk, while topics are created, written to, deleted and created again.
#![allow(missing_docs, clippy::unwrap_used)] // A test program has no readers of its documentation.

use crate::common;

use std::path::Path;
use std::sync::Arc;

use common::{TEST_TIMEOUT, config, until};
use dlog_broker::Broker;
use dlog_broker::topics::NewTopic;
use dlog_env::Env;
use dlog_storage::disk::{Disk, SimDisk, SimFault};
use uuid::Uuid;

/// A failed disk must end each call, with an error.
async fn in_time<T>(what: &str, call: impl Future<Output = T>) -> T {
    let ended = tokio::time::timeout(TEST_TIMEOUT, call).await;
    ended.unwrap_or_else(|_| panic!("{what} does not end"))
}

async fn start(disk: &SimDisk) -> dlog_broker::error::Result<Broker> {
    let env = Env {
        disk: Arc::new(disk.clone()),
        ..Env::real()
    };
    in_time("a start", Broker::start_in(env, config(Path::new("/")))).await
}

/// What was acknowledged, by topic: its id, and the value of the record in its partition 0.
#[derive(Clone, Debug, Default)]
struct Acknowledged {
    topics: Vec<(String, Uuid, Option<String>)>,
    /// Whether the last step, whose result was not received, may have happened or not.
    deleting: Option<String>,
}

/// Runs until the power fails; returns true if it did not fail.
async fn live(broker: &Broker, acknowledged: &mut Acknowledged, life: usize) -> bool {
    let state = broker.state();
    for (step, name) in ["a", "b", "a"].into_iter().enumerate() {
        if let Some(at) = acknowledged.topics.iter().position(|one| one.0 == name) {
            acknowledged.deleting = Some(name.to_owned());
            let deleting = state.delete_topic(acknowledged.topics[at].1);
            if in_time("a deletion", deleting).await.is_err() {
                return false;
            }
            acknowledged.deleting = None;
            acknowledged.topics.remove(at);
        }
        let new = NewTopic {
            name: name.to_owned(),
            partitions: 2,
            replication_factor: -1,
            configs: vec![("file.delete.delay.ms".to_owned(), "0".to_owned())],
            ..NewTopic::default()
        };
        let Ok(topic) = in_time("a creation", state.create_topic(&new, false)).await else {
            return false;
        };
        acknowledged.topics.push((name.to_owned(), topic.id, None));
        let partition = state.partitions.partition(name, 0).unwrap();
        let Ok(log) = partition.log() else {
            return false;
        };
        let value = format!("{life}-{step}");
        if log.append(None, Some(value.as_bytes())).is_err() {
            return false;
        }
        acknowledged.topics.last_mut().unwrap().2 = Some(value);
    }
    true
}

async fn check(disk: &SimDisk, acknowledged: &Acknowledged, what: &str) {
    let broker = start(disk)
        .await
        .unwrap_or_else(|error| panic!("{what}: a crash never needs an operator: {error}"));
    let state = broker.state();
    for hosted in state.partitions.topics() {
        for partition in hosted.partitions() {
            let offline = partition.offline_reason();
            assert_eq!(offline, None, "{what}: {} {}", hosted.name, partition.index);
        }
    }
    for (name, id, value) in &acknowledged.topics {
        let Some(hosted) = state.partitions.topic_by_id(*id) else {
            assert_eq!(
                acknowledged.deleting.as_ref(),
                Some(name),
                "{what}: {name} is gone"
            );
            continue;
        };
        let log = hosted.partitions()[0].log().unwrap();
        let records = log.read(0).unwrap().map(|record| record.unwrap().value);
        let records: Vec<_> = records
            .map(|value| String::from_utf8(value.unwrap().to_vec()))
            .collect();
        if let Some(value) = value {
            assert_eq!(records, [Ok(value.clone())], "{what}: {name}");
        }
    }
    // Nothing is left of what was deleted, and nothing was taken for a stray.
    let image = state.image();
    until("deletions to end", || {
        state.image().deleted_topics().count() == 0
    })
    .await;
    let mut expected: Vec<_> = image
        .topics()
        .flat_map(|topic| (0..topic.partitions.len()).map(|at| format!("{}-{at}", topic.name)))
        // The second one keeps the first release from taking this folder for an empty one.
        .chain(["raft", "__cluster_metadata-0"].map(str::to_owned))
        .collect();
    expected.sort();
    let folders = disk.list(Path::new("/data")).unwrap().into_iter();
    let folders = folders.filter(|entry| entry.is_dir).map(|entry| entry.name);
    assert_eq!(folders.collect::<Vec<_>>(), expected, "{what}");
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_whole_whenever_the_power_fails() {
    // With a topic to delete from the beginning.
    let begin = SimDisk::new();
    let broker = start(&begin).await.unwrap();
    let mut at_first = Acknowledged::default();
    assert!(live(&broker, &mut at_first, 0).await);
    broker.shutdown().await.unwrap();
    drop(broker);
    let mut fails_after = 0;
    loop {
        let disk = begin.process_kill();
        disk.set_fault(SimFault {
            power_fails_after: Some(fails_after),
            ..SimFault::default()
        });
        let mut acknowledged = at_first.clone();
        let mut is_done = false;
        if let Ok(broker) = start(&disk).await {
            is_done = live(&broker, &mut acknowledged, 1).await;
        }
        let what = format!("power failed after {fails_after} changes");
        check(&disk.power_loss(fails_after), &acknowledged, &what).await;
        if is_done {
            assert!(fails_after > 50, "there were {fails_after} changes");
            return;
        }
        fails_after += 1;
    }
}

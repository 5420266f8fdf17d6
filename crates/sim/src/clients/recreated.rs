//! A topic that is deleted and created again all the time, while clients write to it and read it.
//!
//! Each life of the topic has its own id, and its own logs in the history. Producers send the id. A reader sends the name, so the
//! leaders must confirm the id before and after. *A life whose deletion was acknowledged never comes back.*
//!
//! The first life is created with deletion protection. *No node deletes it before the client has removed the protection.*
//!
//! In a cluster, a node that is cut off still lists a deleted topic, as with Kafka. A client that gets such metadata asks again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Client, ClientError, ConfigResource, Consumer, Position, TopicInfo};
use dlog_history::{Event, Op, Phase};
use dlog_storage::record::BatchBuilder;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{DeleteTopicsRequest, FetchRequest, ProduceRequest};
use parking_lot::Mutex;
use uuid::Uuid;

use super::read::{config, poll, read_to};
use super::{Shared, batch_for, log_name, numbered, owned};

/// Number of partitions of each life.
const PARTITIONS: i32 = 2;

/// Longest life, in ms.
const MAX_LIFE_MS: u64 = 4_000;

/// Limit of records in one request.
const MAX_RECORDS: u64 = 6;

/// Interval at which a reader that has not reached its end offsets checks whether its life was deleted.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_secs(60);

const PROTECTION: &str = "dlog.deletion.protection";

/// A topic that is deleted and created again.
#[derive(Debug)]
pub struct RecreatedTopic {
    name: &'static str,
    /// Ids whose deletion was acknowledged.
    dead: Mutex<BTreeSet<Uuid>>,
}

impl RecreatedTopic {
    /// A topic that has not existed yet.
    pub fn new(name: &'static str) -> Arc<Self> {
        Arc::new(Self {
            name,
            dead: Mutex::default(),
        })
    }

    /// The metadata of the current life.
    async fn life(&self, shared: &Shared, client: &Client) -> Result<TopicInfo, ClientError> {
        let dead = self.dead.lock().clone();
        let info = client.refresh(self.name, false).await?;
        if !dead.contains(&info.id) {
            return Ok(info);
        }
        assert!(
            shared.replicas > 1,
            "the topic {} {} was deleted, and exists again",
            self.name,
            info.id
        );
        Err(ClientError::Usage("the metadata is stale".to_owned()))
    }

    async fn until_deleted(&self, life: Uuid) {
        loop {
            tokio::time::sleep(DELETION_CHECK_INTERVAL).await;
            if self.dead.lock().contains(&life) {
                return;
            }
        }
    }

    /// The name of one life in the history.
    fn log_name(&self, life: Uuid) -> String {
        format!("{}-{life}", self.name)
    }

    async fn delete(&self, shared: &Shared, is_protected: bool) {
        let client = shared.connect().await;
        let life = shared.retry(|| self.life(shared, &client)).await;
        let mut is_deleted = try_to_delete(shared, &client, life.id).await;
        assert!(
            !(is_protected && is_deleted),
            "the protected topic {} was deleted",
            self.name
        );
        // A delayed request to create the first life can also produce a later one.
        while !is_deleted {
            let topic = ConfigResource::Topic(self.name);
            let changes = [(PROTECTION.to_owned(), None)];
            // The next attempt shows whether this has succeeded.
            _ = client.change_settings(topic, &changes).await;
            shared.pause(100).await;
            is_deleted = try_to_delete(shared, &client, life.id).await;
        }
        self.dead.lock().insert(life.id);
    }
}

/// Deletes one life of a topic. A delayed request cannot delete the next one.
pub(super) async fn delete_by_id(shared: &Shared, client: &Client, id: Uuid) {
    let is_deleted = try_to_delete(shared, client, id).await;
    assert!(is_deleted, "the topic {id} is protected without a reason");
}

/// Repeats the request until the topic is deleted, or returns `false` if it is protected.
async fn try_to_delete(shared: &Shared, client: &Client, id: Uuid) -> bool {
    let topic = DeleteTopicState::default().with_topic_id(id);
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(4_000);
    shared
        .retry(|| async {
            let answer = client.call_controller(&request, 6).await?;
            let code = answer.responses.first().map_or(0, |one| one.error_code);
            match ClientError::check(code, || format!("delete {id}"), None) {
                // An earlier attempt deleted it.
                Err(error) if is_unknown(&error) => Ok(true),
                Err(_) if code == ResponseError::TopicDeletionDisabled.code() => Ok(false),
                deleted => deleted.map(|()| true),
            }
        })
        .await
}

fn is_unknown(error: &ClientError) -> bool {
    error.response_error() == Some(ResponseError::UnknownTopicId)
}

/// Creates and deletes the topic until the work is over. The last life stays.
pub async fn recreate(shared: Arc<Shared>, topic: Arc<RecreatedTopic>) {
    let mut settings = owned(&[(PROTECTION, "true")]);
    loop {
        shared.create_topic(topic.name, PARTITIONS, &settings).await;
        shared.pause(MAX_LIFE_MS).await;
        if shared.is_over() {
            return;
        }
        topic.delete(&shared, !settings.is_empty()).await;
        settings.clear();
        shared.pause(200).await;
    }
}

/// Writes to the current life. Records without an answer are not sent again.
pub async fn produce(shared: Arc<Shared>, process: u32, topic: Arc<RecreatedTopic>) {
    while !shared.is_over() {
        let client = shared.connect().await;
        while !shared.is_over() {
            let sent = send_some(&shared, process, &topic, &client).await;
            if sent.is_err() {
                shared.crash(process);
                shared.pause(100).await;
                break;
            }
            shared.pause(100).await;
        }
    }
}

async fn send_some(
    shared: &Shared,
    process: u32,
    topic: &RecreatedTopic,
    client: &Client,
) -> Result<(), ClientError> {
    let life = topic.life(shared, client).await?.id;
    let partition = shared.below(PARTITIONS as u64) as i32;
    let log = log_name(&topic.log_name(life), partition);
    let sent = |value, offset| Op::Send {
        log: log.clone(),
        value,
        offset,
        source: None,
        key: None,
    };
    let count = 0..=shared.below(MAX_RECORDS);
    let values: Vec<_> = count.map(|_| shared.next_value()).collect();
    let data = batch_for(partition, BatchBuilder::new(), &numbered(&values))?;
    let data = TopicProduceData::default()
        .with_topic_id(life)
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(4_000)
        .with_topic_data(vec![data]);
    let leader = client.leader(topic.name, partition).await?;
    let begun = values.iter();
    let begun = begun.map(|value| Event::new(process, Phase::Invoke, sent(*value, None)));
    shared.recorder.record_all(begun);
    // The first version that names topics by their id.
    let answer = leader.call(&request, 13).await?;
    let topics = answer.responses.into_iter();
    let mut partitions = topics.flat_map(|topic| topic.partition_responses);
    let what = || format!("produce to {log}");
    let answer = partitions.next();
    let answer = answer.ok_or_else(|| ClientError::Incomplete { what: what() })?;
    ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
    let done = (answer.base_offset..).zip(values);
    let done =
        done.map(|(offset, value)| Event::new(process, Phase::Ok, sent(value, Some(offset))));
    shared.recorder.record_all(done);
    Ok(())
}

/// Reads each life to its end, again and again, until the work is over.
pub async fn read(shared: Arc<Shared>, process: u32, topic: Arc<RecreatedTopic>) {
    while !shared.is_over() {
        // Ignore an error here: the topic may be deleted.
        let _ = read_life(&shared, process, &topic, false).await;
        shared.pause(300).await;
    }
}

/// Reads the last life to its end.
pub async fn read_last(shared: Arc<Shared>, process: u32, topic: Arc<RecreatedTopic>) {
    shared
        .retry(|| read_life(&shared, process, &topic, true))
        .await;
}

/// Checks that the leaders of all partitions have this life of the topic. Only a fetch by id can tell.
async fn confirm(client: &Client, topic: &TopicInfo) -> Result<(), ClientError> {
    for partition in &topic.partitions {
        let asked = FetchPartition::default()
            .with_partition(partition.index)
            .with_partition_max_bytes(1);
        let asked = FetchTopic::default()
            .with_topic_id(topic.id)
            .with_partitions(vec![asked]);
        let request = FetchRequest::default()
            .with_max_bytes(1)
            .with_topics(vec![asked]);
        let leader = client.broker(partition.leader).await?;
        let answer = leader.call(&request, 13).await?;
        let what = || format!("{}-{}", topic.name, partition.index);
        ClientError::check(answer.error_code, what, None)?;
        let topics = answer.responses.iter();
        let mut answers = topics.flat_map(|topic| &topic.partitions);
        answers.try_for_each(|answer| ClientError::check(answer.error_code, what, None))?;
    }
    Ok(())
}

async fn read_life(
    shared: &Shared,
    process: u32,
    topic: &RecreatedTopic,
    is_last: bool,
) -> Result<(), ClientError> {
    let client = shared.connect().await;
    let known = topic.life(shared, &client).await?;
    let life = known.id;
    confirm(&client, &known).await?;
    shared.crash(process);
    let nothing = poll(false, BTreeMap::new(), Vec::new());
    shared.recorder.record(process, Phase::Invoke, nothing);
    let begin = Position::Beginning;
    let consumer = Consumer::new(client.clone(), topic.name, &[], begin, config(false));
    let mut consumer = consumer.await?;
    let ends = consumer.find(Position::End).await?;
    let name = topic.log_name(life);
    let all = tokio::select! {
        biased;
        all = read_to(&mut consumer, &ends, &name) => all?,
        // The consumer then fetches from the next life, which may never reach these offsets.
        () = topic.until_deleted(life) => {
            return Err(ClientError::Usage("the topic was deleted".to_owned()));
        }
    };
    // The metadata that the consumer used.
    let read = client.topic(topic.name).await?;
    let leaders = |topic: &TopicInfo| {
        let partitions = topic.partitions.iter();
        partitions.map(|one| one.leader).collect::<Vec<_>>()
    };
    if read.id != life || leaders(&read) != leaders(&known) {
        return Err(ClientError::Usage(
            "another incarnation of the topic was read".to_owned(),
        ));
    }
    confirm(&client, &read).await?;
    // During faults, the end offset may come from a former leader that does not know its successor.
    let knows_end = is_last || shared.replicas == 1;
    let logs = ends.keys().filter(|_| knows_end);
    let logs = logs.map(|partition| log_name(&name, *partition));
    let op = poll(false, all, logs.collect());
    shared.recorder.record(process, Phase::Ok, op);
    Ok(())
}

//! Fetches without a session, which their connection caches. The first fetch of a connection is never cached, so a new connection
//! provides the expected response.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use dlog_broker::partitions::TopicRef;
use dlog_metadata::MetadataRecord;
use dlog_security::AccessMode;
use dlog_security::acl::{Acl, Operation, Permission, ResourceType};
use dlog_storage::disk::{SplitMix, each_seed};
use dlog_storage::record::Batch;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, EndTxnRequest, FetchRequest, FetchResponse,
    InitProducerIdRequest, TransactionalId,
};
use kafka_protocol::protocol::Decodable;
use uuid::Uuid;

use crate::common::metadata::allow_anonymous;
use crate::common::{
    Client, Produced, Server, batch, builder, fetch_request, produce_request, start_with, text,
    topic_name, until,
};

const TOPICS: [&str; 2] = ["orders", "users"];
const PARTITIONS: i32 = 4;
const VERSIONS: [i16; 8] = [4, 5, 7, 11, 12, 13, 16, 18];
const STEPS: usize = 120;

/// A topic and a partition.
type Key = (&'static str, i32);

async fn create_topic(client: &mut Client, name: &str, partitions: i32) -> Uuid {
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(60_000)
        .with_topics(vec![topic]);
    let created = client.call(7, &request).await.topics.remove(0);
    assert_eq!(created.error_code, 0);
    created.topic_id
}

/// A fetch that waits for 1 ms. Neighbours of the same topic share an entry.
fn request_for(positions: impl Iterator<Item = (Key, Uuid, i64)>) -> FetchRequest {
    let mut request = fetch_request("", Uuid::nil(), 0, 0).with_topics(Vec::new());
    for ((name, index), id, offset) in positions {
        let mut topic = fetch_request(name, id, index, offset).topics.remove(0);
        match request.topics.last_mut() {
            Some(last) if last.topic == topic.topic => {
                last.partitions.append(&mut topic.partitions);
            }
            _ => request.topics.push(topic),
        }
    }
    request.with_max_wait_ms(1)
}

/// The next response without its header.
async fn receive(client: &mut Client, version: i16) -> Bytes {
    let mut frame = client.receive_frame().await.unwrap();
    frame.advance(if version >= 12 { 5 } else { 4 });
    frame
}

/// A server, and a consumer that keeps its connection.
struct World {
    server: Server,
    admin: Client,
    consumer: Client,
    random: SplitMix,
    ids: BTreeMap<&'static str, Uuid>,
    offsets: BTreeMap<Key, i64>,
    /// The partitions in the order of the last fetch.
    order: Vec<Key>,
    /// The id and epoch of the transactional producer, and its sequences in the open transaction.
    producer: (i64, i16),
    sequences: BTreeMap<Key, i32>,
    is_denied: bool,
}

impl World {
    async fn start(seed: u64) -> Self {
        // Without flushes, a partition wakes its fetches on the only thread of the runtime, before the producer gets its response.
        let server = start_with(|config| {
            config.set("log.flush", "os");
            config.set("allow.everyone.if.no.acl.found", true);
        })
        .await;
        let mode = AccessMode::On;
        let enforce = MetadataRecord::AccessModeChanged { mode };
        server.change_metadata(vec![enforce]).await;
        let mut admin = server.client().await;
        let mut ids = BTreeMap::new();
        for name in TOPICS {
            ids.insert(name, create_topic(&mut admin, name, PARTITIONS).await);
        }
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text("writer"))))
            .with_transaction_timeout_ms(600_000)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let producer = loop {
            let response = admin.call(5, &init).await;
            if response.error_code == 0 {
                break (response.producer_id.0, response.producer_epoch);
            }
        };
        let keys = TOPICS.map(|name| (0..PARTITIONS).map(move |index| (name, index)));
        Self {
            consumer: server.client().await,
            server,
            admin,
            random: SplitMix(seed),
            ids,
            offsets: BTreeMap::new(),
            order: keys.into_iter().flatten().collect(),
            producer,
            sequences: BTreeMap::new(),
            is_denied: false,
        }
    }

    fn any_key(&mut self) -> Key {
        self.order[self.random.index(self.order.len())]
    }

    async fn change_something(&mut self) {
        let key = self.any_key();
        match self.random.below(20) {
            0..=5 => self.produce(key).await,
            6..=8 => self.produce_in_transaction(key).await,
            9 | 10 => self.end_transaction().await,
            11 => self.delete_records(key).await,
            12 => self.toggle_acl().await,
            13 if self.sequences.is_empty() => self.replace_topic(key.0).await,
            14 => drop(self.offsets.insert(key, self.random.below(4) as i64)),
            _ => {}
        }
    }

    async fn produce(&mut self, (name, index): Key) {
        let produced = self.admin.produce(name, index, batch(&["a", "b"])).await;
        assert_eq!(produced.error, 0);
    }

    async fn produce_in_transaction(&mut self, key: Key) {
        let sequence = self.sequences.entry(key).or_default();
        let (id, epoch) = self.producer;
        let records = builder(&["t"]).producer(id, epoch, *sequence);
        let records = records.transactional(true).build().unwrap();
        *sequence += 1;
        let request = produce_request(key.0, Uuid::nil(), key.1, records, -1)
            .with_transactional_id(Some(TransactionalId(text("writer"))));
        loop {
            let error = Produced::of(&self.admin.call(12, &request).await).error;
            if error != ResponseError::ConcurrentTransactions.code() {
                return assert_eq!(error, 0);
            }
        }
    }

    async fn end_transaction(&mut self) {
        if self.sequences.is_empty() {
            return;
        }
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text("writer")))
            .with_producer_id(self.producer.0.into())
            .with_producer_epoch(self.producer.1)
            .with_committed(self.random.chance(50));
        let ended = self.admin.call(5, &request).await;
        assert_eq!(ended.error_code, 0);
        self.producer = (ended.producer_id.0, ended.producer_epoch);
        for (name, index) in std::mem::take(&mut self.sequences).into_keys() {
            let found = self
                .server
                .broker
                .state()
                .find_partition(TopicRef::Name(name), index);
            let log = found.unwrap().1.log().unwrap().clone();
            until("the marker", || {
                log.last_stable_offset() == log.high_watermark()
            })
            .await;
        }
    }

    async fn delete_records(&mut self, (name, _): Key) {
        let found = self
            .server
            .broker
            .state()
            .find_partition(TopicRef::Name(name), 0);
        let end = found.unwrap().1.log().unwrap().high_watermark();
        self.admin.delete_before(name, end).await;
    }

    async fn toggle_acl(&mut self) {
        let allow = allow_anonymous(ResourceType::Topic, TOPICS[0], Operation::All);
        let acl = Acl {
            operation: Operation::Read,
            permission: Permission::Deny,
            ..allow.clone()
        };
        self.is_denied = !self.is_denied;
        let records = if self.is_denied {
            [allow, acl].map(|acl| MetadataRecord::AclAdded { acl })
        } else {
            [allow, acl].map(|acl| MetadataRecord::AclRemoved { acl })
        };
        self.server.change_metadata(records.into()).await;
    }

    async fn replace_topic(&mut self, name: &'static str) {
        let request = DeleteTopicsRequest::default()
            .with_timeout_ms(60_000)
            .with_topic_names(vec![topic_name(name)]);
        assert_eq!(
            self.admin.call(5, &request).await.responses[0].error_code,
            0
        );
        let id = create_topic(&mut self.admin, name, PARTITIONS).await;
        self.ids.insert(name, id);
    }

    /// The next request, in an order like that of librdkafka (rotated) or of Sarama (random).
    fn next_request(&mut self) -> FetchRequest {
        self.order.rotate_left(1);
        if self.random.chance(20) {
            self.order.sort_by_cached_key(|_| self.random.next());
        }
        let mut named = self.order.clone();
        match self.random.below(30) {
            0..=2 => named.truncate(2 + self.random.index(5)),
            3 => named.push(named[0]),
            4 => named.push((TOPICS[1], PARTITIONS)),
            _ => {}
        }
        let offset = |key| self.offsets.get(&key).copied().unwrap_or(0);
        let mut request = request_for(named.into_iter().map(|it| (it, self.ids[it.0], offset(it))));
        if self.random.chance(10) {
            request.topics[0].partitions[0].current_leader_epoch = self.random.index(2) as i32;
        }
        request
            .with_max_bytes([1, 200, 1 << 20][self.random.index(3)])
            .with_isolation_level(self.random.chance(50).into())
    }

    /// Compares the consumer's next response with that of a new connection, and advances its offsets. Returns whether the response
    /// had neither records nor errors.
    async fn compare(&mut self, version: i16, request: &FetchRequest) -> bool {
        let mut cached = receive(&mut self.consumer, version).await;
        let mut fresh = self.server.client().await;
        fresh.send(version, request).await;
        assert_eq!(cached, receive(&mut fresh, version).await, "{request:?}");
        let mut is_empty = true;
        for topic in FetchResponse::decode(&mut cached, version)
            .unwrap()
            .responses
        {
            let is_it = |name: &&str| *topic.topic == **name || topic.topic_id == self.ids[name];
            let name = TOPICS.into_iter().find(is_it).unwrap();
            for partition in topic.partitions {
                let mut records = partition.records.unwrap_or_default();
                is_empty &= records.is_empty() && partition.error_code == 0;
                let offset = self.offsets.entry((name, partition.partition_index));
                let offset = offset.or_default();
                while let Some(batch) = Batch::split_first(&mut records).unwrap() {
                    *offset = batch.header().next_offset();
                }
                if partition.error_code == ResponseError::OffsetOutOfRange.code() {
                    let state = self.server.broker.state();
                    let found =
                        state.find_partition(TopicRef::Name(name), partition.partition_index);
                    *offset = found.unwrap().1.log().unwrap().log_start_offset();
                }
            }
        }
        is_empty
    }
}

async fn run_history(seed: u64) {
    let mut world = World::start(seed).await;
    let version = VERSIONS[seed as usize % VERSIONS.len()];
    let mut cached_steps = 0;
    for _ in 0..STEPS {
        world.change_something().await;
        let request = world.next_request();
        world.consumer.send(version, &request).await;
        let is_empty = world.compare(version, &request).await;
        cached_steps +=
            usize::from(world.server.broker.state().fetch_sessions.implicit_bytes() > 0);
        if is_empty && request.isolation_level == 0 {
            // The next fetch waits until one of its partitions gets a record. Its last partition is read from the start.
            let mut request = request.with_max_wait_ms(300_000);
            let last = request.topics.last_mut().unwrap().partitions.last_mut();
            last.unwrap().partition_max_bytes -= 1;
            world.consumer.send(version, &request).await;
            let topic = &request.topics[world.random.index(request.topics.len())];
            let name = TOPICS.into_iter().find(|name| *topic.topic == **name);
            let index = topic.partitions[0].partition;
            world.produce((name.unwrap(), index)).await;
            world.compare(version, &request).await;
        }
    }
    assert!(cached_steps > STEPS / 2, "only {cached_steps} were cached");

    // A change of the leader that the metadata does not show yet.
    let request = world.next_request();
    let state = world.server.broker.state();
    for topic in state.partitions.topics() {
        topic.partitions().iter().for_each(|it| it.depose(i32::MAX));
    }
    world.consumer.send(version, &request).await;
    assert!(!world.compare(version, &request).await);
}

#[test]
fn a_cached_response_has_the_same_bytes_as_an_uncached_one() {
    each_seed(0..VERSIONS.len() as u64, |seed| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(run_history(seed));
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_fetches_stay_within_their_budget_and_idle_connections_release_it() {
    let server = start_with(|config| {
        config.set("max.incremental.fetch.session.cache.slots", 1);
    })
    .await;
    let id = create_topic(&mut server.client().await, TOPICS[0], 20).await;
    let request = request_for((0..20).map(|index| ((TOPICS[0], index), id, 0)));
    let used_bytes = || server.broker.state().fetch_sessions.implicit_bytes();
    let (mut clients, mut most_bytes) = (Vec::new(), 0);
    for _ in 0..30 {
        let mut client = server.client().await;
        for _ in 0..3 {
            let response = client.call(16, &request).await;
            assert_eq!(response.responses[0].partitions.len(), 20);
            most_bytes = most_bytes.max(used_bytes());
        }
        clients.push(client);
    }
    assert!((1..=64 << 10).contains(&most_bytes), "{most_bytes} bytes");
    until("the idle connections to release their caches", || {
        used_bytes() == 0
    })
    .await;
}

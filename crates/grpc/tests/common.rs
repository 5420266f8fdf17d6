//! A broker with two gRPC ports, which stand for two nodes.

#[path = "../../broker/tests/common/launch.rs"]
mod launch;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker::{Broker, BrokerState};
use dlog_client::{
    Client, ClientConfig, Consumer, ConsumerConfig, Outgoing, Position, Producer, ProducerConfig,
};
use dlog_env::Env;
use dlog_grpc::v1::admin_service_client::AdminServiceClient;
use dlog_grpc::v1::consumer_service_client::ConsumerServiceClient;
use dlog_grpc::v1::producer_service_client::ProducerServiceClient;
use dlog_grpc::v1::{CreateTopicRequest, OutgoingRecord, Record};
use dlog_grpc::{Answer, Backend, GrpcPort, GrpcServer, RecordLimits};
use dlog_security::act_for::ActFor;
use dlog_security::http::{HttpLogin, Refusal};
use dlog_storage::record::Compression;
use tonic::transport::{Channel, Endpoint};

/// Time limit for every expected event.
pub const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The default message limit of the client.
pub const MESSAGE_LIMIT: i32 = 4 << 20;

pub struct Node {
    pub broker: Broker,
    pub ports: Vec<GrpcServer>,
    _dir: tempfile::TempDir,
}

/// A broker without logins.
struct Open {
    broker: Arc<BrokerState>,
    kafka: String,
}

impl dlog_grpc::Node for Open {
    fn admit<'a>(&'a self, _: &'a HttpLogin) -> Answer<'a, Result<ClientConfig, Refusal>> {
        Box::pin(async { Ok(ClientConfig::new(&self.kafka)) })
    }

    fn until_ended<'a>(&'a self, _: &'a ActFor) -> Answer<'a, ()> {
        Box::pin(std::future::pending())
    }

    fn metadata_version(&self) -> u64 {
        self.broker.cluster.applied_index()
    }

    fn controller(&self) -> Option<i32> {
        let leader = self.broker.cluster.controller.leader();
        leader.map(|leader| leader.node)
    }

    fn kafka_address(&self, _: i32) -> Option<String> {
        Some(self.kafka.clone())
    }

    fn record_limits(&self, topic: &str) -> RecordLimits {
        let image = self.broker.image();
        let configs = image.topic(topic).map(|topic| topic.configs.clone());
        let configs = configs.unwrap_or_default();
        let max_batch_bytes = configs.get("max.message.bytes");
        let policy = configs.get("cleanup.policy");
        RecordLimits {
            max_batch_bytes: max_batch_bytes.map_or(1 << 20, |bytes| bytes.parse().unwrap()),
            needs_keys: policy.is_some_and(|policy| policy.contains("compact")),
            has_conditions: configs.contains_key("dlog.append.condition"),
        }
    }
}

impl Node {
    pub async fn start() -> Self {
        Self::start_with_limit(None).await
    }

    /// A node that limits the connections of one address.
    pub async fn start_with_limit(limit: Option<usize>) -> Self {
        Self::start_with(limit, &[]).await
    }

    /// A node with these settings of its broker.
    pub async fn start_with(limit: Option<usize>, settings: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = launch::default_config(dir.path());
        for (name, value) in settings {
            config.set(name, value);
        }
        let server = launch::Server::launch(Env::real(), config, dir).await;
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut ports = Vec::new();
        for _ in 0..2 {
            let port = GrpcPort::bind(anywhere).await.unwrap();
            let backend = Backend::new(Open {
                broker: server.broker.state().clone(),
                kafka: server.address().to_string(),
            });
            ports.push(port.with_max_per_address(limit).serve(backend, None).await);
        }
        Self {
            broker: server.broker,
            ports,
            _dir: server.dir,
        }
    }

    pub async fn channel(&self, port: usize) -> Channel {
        let address = self.ports[port].address();
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        endpoint.connect().await.unwrap()
    }

    pub async fn producer(&self, port: usize) -> ProducerServiceClient<Channel> {
        ProducerServiceClient::new(self.channel(port).await)
    }

    pub async fn consumer(&self, port: usize) -> ConsumerServiceClient<Channel> {
        ConsumerServiceClient::new(self.channel(port).await)
    }

    pub async fn admin(&self) -> AdminServiceClient<Channel> {
        AdminServiceClient::new(self.channel(0).await)
    }

    pub async fn create(&self, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(k, v)| (k.to_string(), v.to_string()));
        let request = CreateTopicRequest {
            name: topic.to_owned(),
            partitions,
            replicas: 0,
            configs: configs.collect(),
        };
        self.admin().await.create_topic(request).await.unwrap();
    }

    pub async fn kafka(&self) -> Client {
        let address = self.broker.kafka_addrs()[0].1.to_string();
        Client::connect(ClientConfig::new(address)).await.unwrap()
    }

    /// Writes values of these sizes with the key `k`. They are compressed, so they can exceed the topic's size limit.
    pub async fn write_zeros(&self, topic: &str, sizes: &[usize]) {
        let config = ProducerConfig {
            compression: Compression::Zstd,
            ..ProducerConfig::default()
        };
        let producer = Producer::new(self.kafka().await, topic, config);
        let mut producer = producer.await.unwrap();
        for &size in sizes {
            let value = vec![0; size];
            let record = Outgoing {
                key: Some(b"k"),
                value: Some(&value),
                ..Outgoing::default()
            };
            producer.send(record).await.unwrap();
        }
        producer.flush().await.unwrap();
    }

    /// The values of each partition, as a Kafka consumer reads them.
    pub async fn read(&self, topic: &str, partition: i32) -> Vec<String> {
        let (client, partitions) = (self.kafka().await, [partition]);
        let ends = client.offsets(topic, &partitions, Position::End, false);
        let end = ends.await.unwrap()[&partition];
        let (from, config) = (Position::Beginning, ConsumerConfig::default());
        let consumer = Consumer::new(client, topic, &partitions, from, config);
        let mut consumer = consumer.await.unwrap();
        let mut values = Vec::new();
        while consumer.positions().next().unwrap().1 < end {
            for fetched in consumer.poll().await.unwrap() {
                for record in fetched.records(topic) {
                    let value = record.unwrap().value.unwrap_or_default();
                    values.push(String::from_utf8(value.to_vec()).unwrap());
                }
            }
        }
        values
    }
}

pub fn value(value: impl Into<String>) -> OutgoingRecord {
    OutgoingRecord {
        value: Some(value.into().into()),
        ..OutgoingRecord::default()
    }
}

pub fn keyed(key: &str, value: &str) -> OutgoingRecord {
    OutgoingRecord {
        key: Some(key.to_owned().into()),
        ..self::value(value)
    }
}

/// The size of a record's value; `None` if the record is reported as oversized.
pub fn value_size(record: &Record) -> Option<usize> {
    assert_eq!(record.oversized.is_some(), record.key.is_none());
    record.value.as_ref().map(bytes::Bytes::len)
}

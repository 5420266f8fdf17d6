//! Queues over the wire: share groups with dead letters, backoff, order per key and delays.
#![allow(clippy::unwrap_used, reason = "a test may fail that way")]

mod automatic;
mod damage;
mod leaders;
mod letters;
mod monitoring;
mod order;
mod retention;
mod settings;
mod workers;

use bytes::Bytes;
use dlog_storage::record::{Batch, BatchBuilder, Compression, Header, Record};
use uuid::Uuid;

use crate::common::{self, Client, Server, now_ms};
use crate::copies::TOPIC;
use crate::share_groups::{FULL_FETCHES, GROUP, Member, NO_BACKOFF, initialize, ranges};

/// Kafka's number for groups among the resources with settings.
const GROUP_RESOURCE: i8 = 32;

const TARGET: (&str, &str) = ("errors.deadletterqueue.topic.name", "dlq.jobs");
const COPY: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");
const DISCARD: (&str, &str) = ("dlog.share.auto.dead.letters.enable", "false");
const ORDER: (&str, &str) = ("dlog.share.order", "key");
const DELAY: (&str, &str) = ("dlog.share.delay.header", "due");

const NOTHING: [i64; 0] = [];

/// A server with the topic `jobs`, and a group that begins at its first record.
struct Queue {
    server: Server,
    client: Client,
    topic: Uuid,
}

impl Queue {
    async fn start(settings: &[(&str, &str)]) -> Self {
        Self::on(common::start().await, settings).await
    }

    async fn on(server: Server, settings: &[(&str, &str)]) -> Self {
        Self::with_only(server, &[settings, &[FULL_FETCHES]].concat()).await
    }

    async fn with_only(server: Server, settings: &[(&str, &str)]) -> Self {
        let mut queue = Self::with_defaults(server).await;
        assert_eq!(queue.configure(&[NO_BACKOFF]).await, Ok(()));
        assert_eq!(queue.configure(settings).await, Ok(()));
        queue
    }

    async fn with_defaults(server: Server) -> Self {
        let mut client = server.client().await;
        let topic = client.topic("jobs").await;
        assert_eq!(initialize(&mut client, topic, 0, 0).await, 0);
        Self {
            server,
            client,
            topic,
        }
    }

    async fn configure(&mut self, settings: &[(&str, &str)]) -> Result<(), (i16, String)> {
        self.client.try_alter(GROUP_RESOURCE, GROUP, settings).await
    }

    async fn restart(self) -> Self {
        let server = self.server.restart().await;
        let (client, topic) = (server.client().await, self.topic);
        Self {
            server,
            client,
            topic,
        }
    }

    async fn member(&self, name: &'static str) -> Member {
        Member::join(&self.server, name, self.topic).await
    }

    /// Writes one compressed batch with a record for each key. `-` is a null key.
    async fn produce(&mut self, keys: &str) {
        self.produce_due(&Vec::from_iter(keys.chars().map(|key| (key, None))))
            .await;
    }

    /// As [`Self::produce`], with the values of the header `due`.
    async fn produce_due(&mut self, records: &[(char, Option<String>)]) {
        let mut batch = BatchBuilder::new().compression(Compression::Lz4, None);
        for (key, due) in records {
            let headers = Vec::from_iter(due.clone().map(|due| Header {
                key: "due".into(),
                value: Some(due.into()),
            }));
            let (key, value) = (key.to_string(), format!("{key:>500}"));
            let key = Some(key.as_bytes()).filter(|key| *key != b"-");
            batch
                .push(now_ms(), key, Some(value.as_bytes()), &headers)
                .unwrap();
        }
        assert_eq!(
            self.client
                .produce("jobs", 0, batch.build().unwrap())
                .await
                .error,
            0
        );
    }

    async fn create_target(&mut self, name: &str) {
        self.client.topic(name).await;
        self.client
            .alter(TOPIC, name, "errors.deadletterqueue.group.enable", "true")
            .await;
    }

    /// Waits for this number of letters, and returns all.
    async fn letters(&mut self, count: i64) -> Vec<Record> {
        self.letters_in(TARGET.1, count).await
    }

    async fn letters_in(&mut self, topic: &str, count: i64) -> Vec<Record> {
        let partitions = &self.server.broker.state().partitions;
        let end = || Some(partitions.partition(topic, 0)?.log().ok()?.high_watermark());
        common::until("the letters", || end() >= Some(count)).await;
        records(self.client.fetch(topic, 0, 0).await)
    }

    fn metrics(&self) -> String {
        crate::metrics::encoded(&self.server.broker.state().metrics.registry())
    }

    /// Waits until the metrics have this line.
    async fn until_metric(&self, line: &str) {
        common::until(line, || self.metrics().lines().any(|it| it == line)).await;
    }
}

fn records(mut bytes: Bytes) -> Vec<Record> {
    let batches = std::iter::from_fn(|| Batch::split_first(&mut bytes).unwrap());
    let checked = batches.inspect(|batch| batch.verify_crc().unwrap());
    checked
        .flat_map(|batch| batch.records().unwrap().map(Result::unwrap))
        .collect()
}

/// Fetches for at most this time, and returns the acquired offsets.
async fn take(member: &mut Member, wait_ms: i32) -> Vec<i64> {
    let id = member.send(wait_ms, 500, &[]).await;
    let got = ranges(&member.receive(id).await);
    got.into_iter()
        .flat_map(|(first, last, _)| first..=last)
        .collect()
}

/// Waits for records, and returns their offsets.
async fn next(member: &mut Member) -> Vec<i64> {
    take(member, 60_000).await
}

/// The value of a header of a letter.
fn about(letter: &Record, name: &str) -> String {
    let header = letter
        .headers
        .iter()
        .find(|it| it.key == format!("__dlq.errors.{name}"));
    String::from_utf8(header.unwrap().value.clone().unwrap().into()).unwrap()
}

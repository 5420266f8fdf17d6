//! Writers that increase one counter with conditional appends. Each record has the next number, and the id of its step.
//!
//! *The numbers have no gap and no repetition. An acknowledged step is in the log, and a refused one is not.*

use std::collections::BTreeSet;
use std::sync::Arc;

use dlog_client::{
    ClientError, Conditional, Consumer, Outgoing, Position, Producer, ProducerConfig,
};
use parking_lot::Mutex;

use super::read::config;
use super::{Shared, fetch, owned};

const TOPIC: &str = "counter";

/// The results that the writers have got.
#[derive(Debug, Default)]
pub struct Counter {
    written: Mutex<BTreeSet<i64>>,
    refused: Mutex<BTreeSet<i64>>,
}

/// Reads the log, and checks its numbers.
struct Reader {
    consumer: Consumer,
    /// The ids of all steps so far.
    steps: Vec<i64>,
}

impl Reader {
    async fn open(shared: &Shared) -> Result<Self, ClientError> {
        let client = shared.connect().await;
        let consumer =
            Consumer::new(client, TOPIC, &[], Position::Beginning, config(false)).await?;
        Ok(Self {
            consumer,
            steps: Vec::new(),
        })
    }

    fn position(&self) -> i64 {
        self.consumer.positions().map(|(_, next)| next).sum()
    }

    async fn read_to(&mut self, end: i64) -> Result<(), ClientError> {
        while self.position() < end {
            for fetched in fetch(&mut self.consumer).await? {
                for record in fetched.records(TOPIC) {
                    let record = record?;
                    let expected = (self.steps.len() + 1).to_string();
                    assert!(
                        record.value.as_deref() == Some(expected.as_bytes()),
                        "the counter has {:?} in place of {expected}",
                        record.value
                    );
                    self.steps.push(record.timestamp_ms);
                }
            }
        }
        Ok(())
    }

    async fn catch_up(&mut self) -> Result<(), ClientError> {
        let ends = self.consumer.find(Position::End).await?;
        self.read_to(ends.values().sum()).await
    }
}

impl Counter {
    /// Creates the topic.
    pub async fn set_up(shared: Arc<Shared>) {
        let settings = [
            ("dlog.append.condition", "required"),
            ("retention.ms", "-1"),
        ];
        shared.create_topic(TOPIC, 1, &owned(&settings)).await;
    }

    /// Increases the counter until the work is over.
    pub async fn count(self: Arc<Self>, shared: Arc<Shared>) {
        shared.retry(|| self.count_until_error(&shared)).await;
    }

    async fn count_until_error(&self, shared: &Shared) -> Result<(), ClientError> {
        let mut reader = Reader::open(shared).await?;
        let client = shared.connect().await;
        let mut producer = Producer::new(client, TOPIC, ProducerConfig::default()).await?;
        while !shared.is_over() {
            reader.catch_up().await?;
            let (step, number) = (shared.next_value(), (reader.steps.len() + 1).to_string());
            let record = Outgoing {
                value: Some(number.as_bytes()),
                timestamp_ms: step,
                ..Outgoing::default()
            };
            let results = match producer.append_at(reader.position(), &[record]).await {
                Ok(Conditional::Written) => &self.written,
                Ok(Conditional::Refused { .. }) => &self.refused,
                Err(ClientError::Usage(wrong)) => panic!("a step of the counter: {wrong}"),
                Err(error) => return Err(error),
            };
            results.lock().insert(step);
            shared.pause(400).await;
        }
        Ok(())
    }

    /// Reads the whole log, and compares it with the results of the writers.
    pub async fn check(self: Arc<Self>, shared: Arc<Shared>) {
        let read = || async {
            let mut reader = Reader::open(&shared).await?;
            reader.catch_up().await?;
            Ok(reader.steps)
        };
        let steps = BTreeSet::from_iter(shared.retry(read).await);
        let (written, refused) = (self.written.lock(), self.refused.lock());
        let lost: Vec<_> = written.difference(&steps).collect();
        assert!(
            lost.is_empty(),
            "acknowledged steps of the counter are lost: {lost:?}"
        );
        let doubled: Vec<_> = refused.intersection(&steps).collect();
        assert!(
            doubled.is_empty(),
            "refused steps of the counter are in its log: {doubled:?}"
        );
    }
}

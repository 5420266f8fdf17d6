//! A worker that reads a topic as a group member, and writes one output for each input exactly once: the outputs and the
//! committed offsets are in one transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{Client, ClientError, Consumer, Position};
use dlog_history::{Event, Op, Phase};
use kafka_protocol::ResponseError;

use super::member::Member;
use super::read::{config, poll};
use super::streams_member::StreamsState;
use super::transaction::Transactional;
use super::{Shared, fetch, log_name, numbered, records_of};
use crate::Feature;

const GROUP: &str = "workers";

/// The topics and the group of a worker.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The topic to read.
    pub input: &'static str,
    /// The topic to write to.
    pub output: &'static str,
    /// Whether the workers form a streams group. Otherwise they form a consumer group.
    pub is_streams: bool,
}

/// The partition and the offset of an input, and the output value for it.
type Output = (String, i64, i64);

/// Transforms records until the work is over. After an error it restarts, like a process that has died.
pub async fn transform(shared: Arc<Shared>, process: u32, route: Route) {
    while !shared.is_over() {
        // Ignore the error: open operations are recorded as unknown.
        let _ = run_once(&shared, process, route).await;
        shared.crash(process);
        shared.pause(100).await;
    }
    // Abort the transaction that the last run may have left open. Otherwise readers would wait for it.
    shared
        .retry(|| async {
            let client = shared.connect().await;
            open(&client, process).await.map(drop)
        })
        .await;
}

async fn open(client: &Client, process: u32) -> Result<Transactional, ClientError> {
    Transactional::open(
        client,
        &format!("worker-{process}"),
        process.is_multiple_of(2),
    )
    .await
}

async fn run_once(shared: &Shared, process: u32, route: Route) -> Result<(), ClientError> {
    let client = shared.connect().await;
    let mut producer = open(&client, process).await?;
    let mut member = Member::new(shared, &client, GROUP, route.input).await?;
    // Two workers are threads of one instance.
    let streams = || StreamsState::new((process / 2).to_string(), route.input, shared.replicas);
    member.streams = route.is_streams.then(streams);
    let begin = Consumer::new(client, route.input, &[], Position::Beginning, config(true));
    let mut consumer = begin.await?;
    while !shared.is_over() {
        if member.heartbeat_until_stable().await? {
            let logs = member.owned.iter();
            let logs = logs.map(|partition| log_name(route.input, *partition));
            let op = Op::Rebalance {
                logs: logs.collect(),
            };
            shared.recorder.record(process, Phase::Ok, op);
            consumer = resume(shared, process, route, &member).await?;
        }
        if member.owned.is_empty() {
            tokio::time::sleep(Duration::from_millis(300)).await;
            continue;
        }
        let fetched = fetch(&mut consumer).await?;
        let records = records_of(route.input, &fetched)?;
        let next: BTreeMap<i32, i64> = consumer.positions().collect();
        if records.is_empty() {
            continue;
        }
        let op = poll(true, records.clone(), Vec::new());
        shared.recorder.record(process, Phase::Ok, op);
        let is_committed = shared.below(8) > 0;
        let work = Work {
            shared,
            process,
            route,
        };
        work.write(&mut producer, records).await?;
        work.advance(&producer, &member, &next).await?;
        work.end(&mut producer, is_committed).await?;
        if is_committed && route.is_streams {
            for topic in [route.input, route.output] {
                shared.ledger.lock().meet(topic, Feature::StreamsGroups);
            }
        }
        if !is_committed {
            consumer = resume(shared, process, route, &member).await?;
        }
    }
    member.leave().await
}

/// A consumer of the member's partitions, which starts at the committed offsets.
async fn resume(
    shared: &Shared,
    process: u32,
    route: Route,
    member: &Member,
) -> Result<Consumer, ClientError> {
    let committed = loop {
        match member.committed().await {
            // A transaction is being ended.
            Err(error) if error.response_error() == Some(ResponseError::UnstableOffsetCommit) => {
                tracing::debug!(process, %error, "a worker waits for its committed offsets");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            committed => break committed?,
        }
    };
    for (partition, offset) in &committed {
        let op = Op::Seek {
            log: log_name(route.input, *partition),
            offset: Some(*offset),
        };
        shared.recorder.record(process, Phase::Ok, op);
    }
    let client = shared.connect().await;
    let owned = &member.owned;
    let consumer = Consumer::new(
        client,
        route.input,
        owned,
        Position::Beginning,
        config(true),
    );
    let mut consumer = consumer.await?;
    if owned.is_empty() {
        // An empty list stands for all partitions, so drop them.
        for partition in consumer.positions().map(|(at, _)| at).collect::<Vec<_>>() {
            consumer.drop_partition(partition);
        }
    }
    consumer.seek(&committed);
    Ok(consumer)
}

/// One transaction.
struct Work<'a> {
    shared: &'a Shared,
    process: u32,
    route: Route,
}

impl Work<'_> {
    fn record(&self, phase: Phase, op: Op) {
        self.shared.recorder.record(self.process, phase, op);
    }

    fn sent(&self, partition: i32, output: &Output, offset: Option<i64>) -> Op {
        Op::Send {
            log: log_name(self.route.output, partition),
            value: output.2,
            offset,
            source: Some((output.0.clone(), output.1)),
            key: None,
        }
    }

    /// Begins the transaction, and writes an output for each input.
    async fn write(
        &self,
        producer: &mut Transactional,
        records: BTreeMap<String, Vec<(i64, i64)>>,
    ) -> Result<(), ClientError> {
        self.record(Phase::Invoke, Op::Begin);
        self.record(Phase::Ok, Op::Begin);
        let mut outputs: BTreeMap<i32, Vec<Output>> = BTreeMap::new();
        for (log, records) in records {
            for (offset, _) in records {
                let output = (log.clone(), offset, self.shared.next_value());
                let partition = self.shared.below(2) as i32;
                outputs.entry(partition).or_default().push(output);
            }
        }
        let output = self.route.output;
        producer
            .add(output, outputs.keys().copied().collect())
            .await?;
        for (partition, outputs) in outputs {
            for output in &outputs {
                self.record(Phase::Invoke, self.sent(partition, output, None));
            }
            let values: Vec<i64> = outputs.iter().map(|output| output.2).collect();
            let first = producer.send(output, partition, &numbered(&values)).await?;
            let done = (first..).zip(&outputs).map(|(offset, output)| {
                let offset = (first >= 0).then_some(offset);
                Event::new(
                    self.process,
                    Phase::Ok,
                    self.sent(partition, output, offset),
                )
            });
            self.shared.recorder.record_all(done);
        }
        Ok(())
    }

    /// Adds the new committed offsets of the group to the transaction.
    async fn advance(
        &self,
        producer: &Transactional,
        member: &Member,
        next: &BTreeMap<i32, i64>,
    ) -> Result<(), ClientError> {
        let offsets = next.iter();
        let offsets = offsets.map(|(at, offset)| (log_name(self.route.input, *at), *offset));
        let op = Op::CommitOffsets {
            group: GROUP.to_owned(),
            offsets: offsets.collect(),
        };
        self.record(Phase::Invoke, op.clone());
        let input = self.route.input;
        producer.commit_offsets(member, input, next).await?;
        self.record(Phase::Ok, op);
        Ok(())
    }

    async fn end(&self, producer: &mut Transactional, committed: bool) -> Result<(), ClientError> {
        let op = if committed { Op::Commit } else { Op::Abort };
        self.record(Phase::Invoke, op.clone());
        producer.end(committed).await?;
        self.record(Phase::Ok, op);
        Ok(())
    }
}

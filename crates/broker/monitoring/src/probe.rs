//! The probe: every few seconds a record is written through this node and read back, as a client would do it.
//!
//! It writes to a partition that this node leads, with `acks=all`, so it feels what clients feel: a full queue, a slow disk,
//! missing replicas. Its connection stays inside the process, where it needs no login. Each node has a partition of its own in
//! [`PROBE_TOPIC`], which is made when it is needed.
//!
//! *It runs only while the metrics are scraped regularly: a server without monitoring gets no topic, and its disk may sleep.*
//! It does not run in a read-only cluster, which refuses all records.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::Command;
use dlog_broker_cluster::moves::{Election, PartitionName};
use dlog_broker_context::BrokerState;
use dlog_broker_coordinators::internal_topics::{PROBE_CLIENT_ID, PROBE_TOPIC};
use dlog_broker_coordinators::topics::{NewTopic, TopicError};
use dlog_client::Connection;
use dlog_env::Net;
use dlog_metadata::record::PartitionState;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_storage::record::{Batch, BatchBuilder};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for writing a record and reading it back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause while the probe is turned off or has no partition yet.
const IDLE_PAUSE: Duration = Duration::from_secs(5);

/// Settings of the probe's topic. It is as small as possible: an hour, or a segment.
const TOPIC_SETTINGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("retention.bytes", "1048576"),
    ("retention.ms", "3600000"),
    ("segment.bytes", "1048576"),
];

/// Versions that refer to topics by name, not by id.
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;

/// Why a probe failed.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error("it was not written and read back within {} s", PROBE_TIMEOUT.as_secs())]
    Slow,
    #[error(transparent)]
    Client(#[from] dlog_client::ClientError),
    #[error("{what} failed: {}", dlog_client::explain_code(error.code()))]
    Refused {
        what: &'static str,
        error: ResponseError,
    },
    #[error("the record at offset {0} is not the one that was written")]
    Lost(i64),
    #[error(transparent)]
    Record(#[from] dlog_storage::record::RecordError),
}

/// Probes this node until it stops. `address` is its address in the network `net`.
pub async fn run(state: Arc<BrokerState>, net: Net, address: String) {
    let mut client = ProbeClient {
        net,
        address,
        connection: None,
    };
    let probing = async {
        loop {
            state.metrics.watched.until_regular().await;
            let every_ms = state.settings().upkeep.dlog_probe_interval_ms;
            let partition = if every_ms == 0 || state.settings().remote.dlog_read_only {
                None
            } else {
                own_partition(&state).await
            };
            let Some(partition) = partition else {
                sleep(IDLE_PAUSE).await;
                continue;
            };
            let began = Instant::now();
            probe_once(&state, &mut client, partition).await;
            let rest = Duration::from_millis(every_ms).saturating_sub(began.elapsed());
            // Pause for a moment, however short the interval is set, and however slow the disk is.
            sleep(rest.max(Duration::from_millis(100))).await;
        }
    };
    tokio::select! {
        biased;
        () = state.stopping.cancelled() => {}
        () = probing => {}
    }
}

/// The probe's connection to this node.
struct ProbeClient {
    net: Net,
    address: String,
    connection: Option<Connection>,
}

async fn probe_once(state: &BrokerState, client: &mut ProbeClient, partition: i32) {
    let began = Instant::now();
    let probed = timeout(PROBE_TIMEOUT, write_and_read(state, client, partition));
    let error = match probed.await.unwrap_or(Err(ProbeError::Slow)) {
        Ok(()) => return state.metrics.probe_seconds.observe(began.elapsed()),
        // The leader has changed since it was looked up, which is no failure.
        Err(ProbeError::Refused {
            error: ResponseError::NotLeaderOrFollower | ResponseError::UnknownTopicOrPartition,
            ..
        }) => return,
        Err(error) => error,
    };
    // The next response on this connection could be the one to an older request.
    client.connection = None;
    state.metrics.probe_failures.inc();
    tracing::warn!(event = "probe_failed", topic = PROBE_TOPIC, partition, %error, "the probe could not write a record through this node and read it back");
}

async fn write_and_read(
    state: &BrokerState,
    client: &mut ProbeClient,
    partition: i32,
) -> Result<(), ProbeError> {
    let open = client.connection.take().filter(|open| !open.is_closed());
    let connection = match open {
        Some(open) => open,
        None => {
            let (net, address) = (&client.net, &client.address);
            Connection::open(net, address, PROBE_CLIENT_ID, PROBE_TIMEOUT).await?
        }
    };
    let connection = client.connection.insert(connection);
    let value = state.random.uuid();
    let mut batch = BatchBuilder::new();
    batch.push(state.now_ms(), None, Some(value.as_bytes()), &[])?;
    let offset = write(connection, partition, batch.build()?).await?;
    read(connection, partition, offset, value.as_bytes()).await
}

async fn write(
    connection: &Connection,
    partition: i32,
    batch: bytes::Bytes,
) -> Result<i64, ProbeError> {
    let data = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(batch));
    let topic = TopicProduceData::default()
        .with_name(name())
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(PROBE_TIMEOUT.as_millis() as i32)
        .with_topic_data(vec![topic]);
    let answer = connection.call(&request, PRODUCE_VERSION).await?;
    let mut partitions = answer
        .responses
        .iter()
        .flat_map(|one| &one.partition_responses);
    let written = partitions.next();
    check("the write", written.map(|one| one.error_code))?;
    Ok(written.map_or(-1, |one| one.base_offset))
}

async fn read(
    connection: &Connection,
    partition: i32,
    offset: i64,
    value: &[u8],
) -> Result<(), ProbeError> {
    let wanted = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_last_fetched_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1 << 16);
    let topic = FetchTopic::default()
        .with_topic(name())
        .with_partitions(vec![wanted]);
    let request = FetchRequest::default()
        .with_max_wait_ms(PROBE_TIMEOUT.as_millis() as i32)
        .with_min_bytes(1)
        .with_max_bytes(1 << 16)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    let answer = connection.call(&request, FETCH_VERSION).await?;
    let mut partitions = answer.responses.iter().flat_map(|one| &one.partitions);
    let found = partitions.next();
    check("the read", found.map(|one| one.error_code))?;
    let mut bytes = found
        .and_then(|one| one.records.clone())
        .unwrap_or_default();
    let Some(batch) = Batch::split_first(&mut bytes)? else {
        return Err(ProbeError::Lost(offset));
    };
    batch.verify_crc()?;
    let first = batch.records()?.next().transpose()?;
    match first.and_then(|record| record.value) {
        Some(found) if *found == *value => Ok(()),
        _ => Err(ProbeError::Lost(offset)),
    }
}

/// Checks the error code of an answer. An answer without the partition counts as failed.
fn check(what: &'static str, code: Option<i16>) -> Result<(), ProbeError> {
    let code = code.unwrap_or(ResponseError::UnknownServerError.code());
    match ResponseError::try_from_code(code) {
        Some(error) => Err(ProbeError::Refused { what, error }),
        None => Ok(()),
    }
}

fn name() -> TopicName {
    TopicName(StrBytes::from_static_str(PROBE_TOPIC))
}

/// The next step towards probing this node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// The node leads this partition, which can be probed.
    Probe(i32),
    /// The node is the preferred leader of this partition, but another node leads it.
    Elect(i32),
    /// The node has no partition of its own yet.
    Add { total: i32, replicas: Vec<i32> },
    /// The topic does not exist yet.
    Create,
    /// The node has a partition, but is not in sync yet.
    Wait,
}

/// Chooses the next step. `serving` are the nodes that can get replicas.
fn next_step(topic: Option<&TopicImage>, node: i32, serving: &[i32]) -> Step {
    let Some(topic) = topic else {
        return Step::Create;
    };
    let with_index = || topic.partitions.iter().zip(0..);
    let is_own = |now: &PartitionState| now.replicas.first() == Some(&node);
    let own = with_index().find(|(now, _)| is_own(now));
    match own {
        Some((now, index)) if now.leader == Some(node) => Step::Probe(index),
        Some((now, index)) if now.isr.contains(&node) => Step::Elect(index),
        Some(_) => Step::Wait,
        None => {
            // A partition that moves has more replicas than it will keep.
            let kept = |now: &PartitionState| now.replicas.len() - now.removing.len();
            let most = topic.partitions.iter().map(kept).max();
            let others = serving.iter().copied().filter(|other| *other != node);
            let replicas = [node].into_iter().chain(others);
            Step::Add {
                total: i32::try_from(topic.partitions.len() + 1).unwrap_or(i32::MAX),
                replicas: replicas.take(most.unwrap_or(1)).collect(),
            }
        }
    }
}

fn serving(image: &MetadataImage) -> Vec<i32> {
    // A node that is being removed must get no new replicas, or it would never be empty.
    let stays = image.brokers().filter(|broker| !broker.is_leaving);
    let nodes = stays.map(|broker| broker.node_id);
    nodes.filter(|node| image.is_active(*node)).collect()
}

/// The partition that this node leads for the probe. If there is none yet, this requests the next step towards one.
async fn own_partition(state: &Arc<BrokerState>) -> Option<i32> {
    let (image, node) = (state.image(), state.node_id());
    let serving = serving(&image);
    if !serving.contains(&node) {
        return None;
    }
    let changed = match next_step(
        image.topic(PROBE_TOPIC).map(|topic| &**topic),
        node,
        &serving,
    ) {
        Step::Probe(partition) => return Some(partition),
        Step::Wait => return None,
        Step::Elect(index) => {
            let partition = PartitionName {
                topic: PROBE_TOPIC.to_owned(),
                index,
            };
            let elect = Command::Elect {
                election: Election::Preferred,
                partitions: Some(vec![partition]),
            };
            state.cluster.submit(elect).await.map(|_| ())
        }
        Step::Add { total, replicas } => {
            let replicas = Some(vec![replicas]);
            state
                .add_partitions(PROBE_TOPIC, total, replicas, false)
                .await
        }
        Step::Create => create(state, serving.len()).await,
    };
    if let Err(error) = changed {
        // Another node was quicker, or there is no controller. The next round tries again.
        tracing::debug!(topic = PROBE_TOPIC, %error, "the probe has no partition yet");
    }
    None
}

async fn create(state: &Arc<BrokerState>, partitions: usize) -> Result<(), TopicError> {
    let settings = TOPIC_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let new = NewTopic {
        name: PROBE_TOPIC.to_owned(),
        partitions: i32::try_from(partitions).unwrap_or(i32::MAX).max(1),
        replication_factor: -1,
        assignments: Vec::new(),
        configs: settings.into(),
    };
    state.create_topic(&new, false).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn topic(partitions: Vec<PartitionState>) -> TopicImage {
        let mut image = MetadataImage::default();
        let created = dlog_metadata::MetadataRecord::TopicCreated {
            topic_id: Uuid::nil(),
            name: PROBE_TOPIC.to_owned(),
            has_given_replicas: false,
        };
        let added = dlog_metadata::MetadataRecord::PartitionsAdded {
            topic_id: Uuid::nil(),
            first: 0,
            partitions,
        };
        image.apply(&created).unwrap();
        image.apply(&added).unwrap();
        TopicImage::clone(image.topic(PROBE_TOPIC).unwrap())
    }

    #[test]
    fn each_node_gets_a_partition_that_it_leads() {
        let serving = [1, 2, 3, 4];
        assert_eq!(next_step(None, 1, &serving), Step::Create);
        let of = |replicas: [i32; 3]| PartitionState::new(replicas.into());
        let mut led_by_two = of([1, 2, 3]);
        led_by_two.leader = Some(2);
        let mut behind = of([3, 1, 2]);
        behind.leader = Some(1);
        behind.isr.remove(&3);
        let topic = topic(vec![led_by_two, of([2, 3, 1]), behind]);
        let step = |node| next_step(Some(&topic), node, &serving);
        assert_eq!(step(1), Step::Elect(0));
        assert_eq!(step(2), Step::Probe(1));
        assert_eq!(step(3), Step::Wait);
        let added = Step::Add {
            total: 4,
            replicas: vec![4, 1, 2],
        };
        assert_eq!(step(4), added);
    }
}

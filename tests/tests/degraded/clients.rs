//! Light clients. They ask one healthy node, the witness, for leaders and coordinators.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use dlog_system_tests::produce::{plain_batch, produce_request, produced_at, topic_name};
use dlog_system_tests::transactions::{Protocol, Step, Transaction, stable_offset};
use dlog_system_tests::wire::Connection;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, OffsetCommitRequest};
use kafka_protocol::protocol::StrBytes;

pub const TOPIC: &str = "written";
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

/// Writes numbers to a partition with `acks=all`, one at a time, until it is dropped.
pub struct Writer(Arc<Mutex<Vec<u64>>>);

impl Writer {
    pub fn start(witness: SocketAddr, partition: i32) -> Self {
        let acknowledged = Arc::default();
        let shared = Arc::downgrade(&acknowledged);
        thread::spawn(move || {
            let mut number = 0;
            while write(witness, partition, &mut number, &shared).is_err()
                && shared.strong_count() > 0
            {
                thread::sleep(WRITE_INTERVAL);
            }
        });
        Self(acknowledged)
    }

    pub fn acknowledged(&self) -> Vec<u64> {
        self.0.lock().unwrap().clone()
    }
}

/// Writes to the current leader until the first error. No number is sent twice.
fn write(
    witness: SocketAddr,
    partition: i32,
    number: &mut u64,
    shared: &Weak<Mutex<Vec<u64>>>,
) -> Result<()> {
    let mut connection = connect(leader(witness, partition)?)?;
    while let Some(acknowledged) = shared.upgrade() {
        *number += 1;
        let batch = plain_batch(&[number.to_string().into_bytes()])?;
        let response = connection.call(9, &produce_request(TOPIC, partition, batch, -1))?;
        produced_at(&response).map_err(|error| anyhow!("{error:?}"))?;
        acknowledged.lock().unwrap().push(*number);
        thread::sleep(WRITE_INTERVAL);
    }
    Ok(())
}

pub fn connect(address: SocketAddr) -> Result<Connection> {
    let connection = Connection::connect(address)?;
    connection
        .stream()
        .set_read_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(connection)
}

pub fn leader(witness: SocketAddr, partition: i32) -> Result<SocketAddr> {
    let metadata = connect(witness)?.metadata(TOPIC)?;
    let mut partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
    let found = partitions.find(|it| it.partition_index == partition);
    let id = found.context("the partition is unknown")?.leader_id;
    let broker = metadata.brokers.iter().find(|it| it.node_id == id);
    let broker = broker.context("the partition has no leader")?;
    Ok(format!("{}:{}", broker.host.as_str(), broker.port).parse()?)
}

fn coordinator(witness: SocketAddr, key_type: i8, key: &'static str) -> Result<SocketAddr> {
    let request = FindCoordinatorRequest::default()
        .with_key_type(key_type)
        .with_key(StrBytes::from_static_str(key));
    let found = connect(witness)?.call(3, &request)?;
    ensure!(found.error_code == 0, "{found:?}");
    Ok(format!("{}:{}", found.host.as_str(), found.port).parse()?)
}

/// Commits an offset of a group.
pub fn commit_offset(witness: SocketAddr, group: &'static str, offset: i64) -> Result<()> {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(group)))
        .with_topics(vec![topic]);
    let response = connect(coordinator(witness, GROUP_KEY, group)?)?.call(7, &request)?;
    ensure!(
        response.topics[0].partitions[0].error_code == 0,
        "{response:?}"
    );
    Ok(())
}

/// Commits a transaction with records in two partitions, and with an offset of the group `id`.
pub fn commit_transaction(witness: SocketAddr, id: &'static str, offset: i64) -> Result<()> {
    let mut transaction = Transaction::new(Protocol::V2, id, TOPIC, offset, true);
    for step in Step::of(Protocol::V2) {
        let node = match step {
            Step::First => leader(witness, 0),
            Step::Second => leader(witness, 1),
            Step::Commit => coordinator(witness, GROUP_KEY, id),
            _ => coordinator(witness, TRANSACTION_KEY, id),
        };
        transaction.run(&mut connect(node?)?, step)?;
    }
    Ok(())
}

/// Checks that a group has this offset, and no open transaction.
pub fn check_offset(witness: SocketAddr, group: &'static str, offset: i64) -> Result<()> {
    let mut connection = connect(coordinator(witness, GROUP_KEY, group)?)?;
    let found = stable_offset(&mut connection, group, TOPIC)?;
    ensure!(
        found == Some(offset),
        "group {group} has {found:?}, not {offset}"
    );
    Ok(())
}

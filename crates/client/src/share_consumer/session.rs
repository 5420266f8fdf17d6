//! The share session of a member with one leader.
//!
//! Invariant: a session has a connection of its own. After an error of a whole request the session drops that connection. The
//! leader then releases the member's records, and the next fetch begins a new session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_protocol::client::decode_response;
use dlog_protocol::newer::share;
use dlog_protocol::newer::share_acknowledge::{
    self, ErrorFields, RENEW_VERSION, RejectReason, encode_request,
};
use dlog_protocol::newer::share_fetch::{RECORD_LIMIT_VERSION, with_record_limit};
use kafka_protocol::messages::share_acknowledge_request::AcknowledgeTopic;
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use uuid::Uuid;

use super::{Deliveries, Member, NamedPartitions, PartitionId};
use crate::cluster::RETRY_DELAY;
use crate::connection::{Connection, text};
use crate::error::{ClientError, Result};
use crate::groups::id;

const FIRST_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;

/// Time limit for the end of a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Session {
    member: Arc<Member>,
    address: String,
    /// The connection and the epoch of the next request, while the session exists.
    open: Option<(Connection, i32)>,
    /// Increases with each new session. The locks of earlier sessions are lost.
    pub(super) number: u64,
    /// The partitions of the last fetch.
    partitions: NamedPartitions,
}

impl Session {
    pub(super) fn new(member: Arc<Member>, address: String) -> Self {
        Self {
            member,
            address,
            open: None,
            number: 0,
            partitions: NamedPartitions::new(),
        }
    }

    /// Acquires at most `max_records` of these partitions.
    pub(super) async fn fetch(
        &mut self,
        wanted: NamedPartitions,
        max_records: usize,
    ) -> Deliveries {
        let mut deliveries = Deliveries::default();
        deliveries.leader.clone_from(&self.address);
        match self.send_fetch(wanted, max_records).await {
            Ok(answer) => deliveries.read(answer, &self.partitions),
            Err(error) => deliveries.errors.push(error),
        }
        if !self.member.config.decodes_in_pages {
            deliveries.decode_all();
        }
        deliveries.session_number = self.number;
        if deliveries.is_empty() && !deliveries.errors.is_empty() {
            // Errors come without a wait, and the caller fetches again at once.
            tokio::time::sleep(RETRY_DELAY).await;
        }
        deliveries
    }

    async fn send_fetch(
        &mut self,
        wanted: NamedPartitions,
        max_records: usize,
    ) -> Result<ShareFetchResponse> {
        let client = &self.member.client;
        let (connection, epoch) = match self.open.take() {
            Some(open) => open,
            None => {
                self.partitions.clear();
                self.number += 1;
                (client.connect_to(&self.address).await?, FIRST_EPOCH)
            }
        };
        let request = self.fetch_request(&wanted, epoch, max_records);
        self.partitions = wanted;
        let prepared = if connection.serves::<ShareFetchRequest>(RECORD_LIMIT_VERSION) {
            with_record_limit(connection.client_id(), &request)
                .map_err(|error| ClientError::Usage(error.to_string()))?
        } else {
            connection.prepare(&request, 1)?
        };
        let patience = client.timeout().saturating_add(self.member.config.max_wait);
        let read = |frame| decode_response::<ShareFetchRequest>(frame, 1);
        let answer = connection
            .read_prepared_within(&prepared, patience, read)
            .await?;
        let what = || format!("share fetch from {}", self.address);
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
        self.open = Some((connection, next_epoch(epoch)));
        Ok(answer)
    }

    /// A request that changes the partitions of the session to `wanted`.
    fn fetch_request(
        &self,
        wanted: &NamedPartitions,
        epoch: i32,
        max_records: usize,
    ) -> ShareFetchRequest {
        let added = difference(wanted, &self.partitions).map(|(topic, indexes)| {
            let partition = |index| FetchPartition::default().with_partition_index(index);
            FetchTopic::default()
                .with_topic_id(topic)
                .with_partitions(indexes.into_iter().map(partition).collect())
        });
        let forgotten = difference(&self.partitions, wanted).map(|(topic, indexes)| {
            ForgottenTopic::default()
                .with_topic_id(topic)
                .with_partitions(indexes)
        });
        let config = &self.member.config;
        let max_records = i32::try_from(max_records).unwrap_or(i32::MAX);
        ShareFetchRequest::default()
            .with_group_id(Some(id(&config.group)))
            .with_member_id(Some(self.member.id.clone()))
            .with_share_session_epoch(epoch)
            .with_max_wait_ms(i32::try_from(config.max_wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(config.max_bytes)
            .with_max_records(max_records)
            .with_batch_size(max_records)
            .with_topics(added.collect())
            .with_forgotten_topics_data(forgotten.collect())
    }

    /// Sends acknowledgements. Returns the first error of a partition.
    pub(super) async fn acknowledge(&mut self, topics: Vec<AcknowledgeTopic>) -> Result<()> {
        let (connection, epoch) = self.open.take().ok_or_else(|| ended(&self.address))?;
        let request = self.acknowledge_request(epoch).with_topics(topics);
        let answer = connection.call(&request, 1).await?;
        let what = || format!("acknowledge records at {}", self.address);
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
        self.open = Some((connection, next_epoch(epoch)));
        let mut slots = answer.responses.iter().flat_map(|topic| &topic.partitions);
        slots
            .try_for_each(|it| ClientError::check(it.error_code, what, it.error_message.as_deref()))
    }

    /// Whether the leader can renew locks. Kafka can from version 4.2 on.
    pub(super) fn can_renew(&self) -> bool {
        let open = self.open.as_ref();
        open.is_none_or(|it| it.0.serves::<ShareAcknowledgeRequest>(RENEW_VERSION))
    }

    /// Sends acknowledgements that may renew locks or have reasons. Returns the result of each partition.
    pub(super) async fn acknowledge_with_reasons(
        &mut self,
        topics: Vec<share::Acknowledged>,
        is_renewal: bool,
        reasons: &[RejectReason],
    ) -> Result<Vec<(PartitionId, ErrorFields)>> {
        let version = if self.can_renew() { RENEW_VERSION } else { 1 };
        let (connection, session_epoch) = self.open.take().ok_or_else(|| ended(&self.address))?;
        let request = share::ShareAcknowledgeRequest {
            group_id: Some(text(&self.member.config.group)),
            member_id: Some(self.member.id.clone()),
            session_epoch,
            is_renewal,
            topics,
        };
        let prepared = encode_request(connection.client_id(), version, &request, reasons)
            .map_err(|error| ClientError::Usage(error.to_string()))?;
        let read = |frame| share_acknowledge::decode_response(frame, version);
        let response = connection.read_prepared(&prepared, read).await?;
        let what = || format!("acknowledge records at {}", self.address);
        ClientError::check(response.error.0, what, response.error.1.as_deref())?;
        self.open = Some((connection, next_epoch(session_epoch)));
        Ok(response.partitions)
    }

    pub(super) async fn close(&mut self) {
        if let Some((connection, _)) = self.open.take() {
            let request = self.acknowledge_request(CLOSE_EPOCH);
            drop(connection.call_within(&request, 1, CLOSE_TIMEOUT).await);
        }
    }

    fn acknowledge_request(&self, epoch: i32) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(id(&self.member.config.group)))
            .with_member_id(Some(self.member.id.clone()))
            .with_share_session_epoch(epoch)
    }
}

/// The error for acknowledgements whose session no longer exists.
pub(super) fn ended(address: &str) -> ClientError {
    ClientError::Disconnected {
        address: address.to_owned(),
        reason: "the share session has ended".to_owned(),
    }
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// The partitions that are in `all` and not in `except`, by topic.
fn difference(
    all: &NamedPartitions,
    except: &NamedPartitions,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (topic, index) in all.keys().filter(|it| !except.contains_key(it)) {
        topics.entry(*topic).or_default().push(*index);
    }
    topics.into_iter()
}

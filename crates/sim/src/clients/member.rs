//! A member of a consumer group (KIP-848) or a streams group: its partitions, and the committed offsets of the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_client::{Client, ClientError, Connection, CoordinatorKind};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, OffsetFetchRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::streams_member::StreamsState;
use super::{Shared, take_over, text};

/// The member epoch that leaves the group.
const LEAVE_EPOCH: i32 = -1;

/// Time limit for a member to release revoked partitions, in ms.
pub(super) const REBALANCE_TIMEOUT_MS: i32 = 10_000;

/// See the module's documentation.
pub struct Member {
    connection: Arc<Connection>,
    pub group: GroupId,
    topic: TopicName,
    topic_id: Uuid,
    pub id: StrBytes,
    pub epoch: i32,
    /// Its current partitions.
    pub owned: Vec<i32>,
    /// Present in a streams group.
    pub streams: Option<StreamsState>,
}

impl Member {
    /// A member that joins with the first call of [`Member::heartbeat_until_stable`].
    pub async fn new(
        shared: &Shared,
        client: &Client,
        group: &str,
        topic: &str,
    ) -> Result<Self, ClientError> {
        let topic_id = client.topic(topic).await?.id;
        let connection = client.coordinator(CoordinatorKind::Group, group).await?;
        Ok(Self {
            connection,
            group: GroupId(text(group)),
            topic: TopicName(text(topic)),
            topic_id,
            id: text(&shared.ids.uuid().to_string()),
            epoch: 0,
            owned: Vec::new(),
            streams: None,
        })
    }

    /// Sends heartbeats until the assignment is stable, and so confirms new and revoked partitions. Returns whether the
    /// partitions changed.
    pub async fn heartbeat_until_stable(&mut self) -> Result<bool, ClientError> {
        let mut changed = self.heartbeat().await?;
        let any = changed;
        while changed {
            changed = self.heartbeat().await?;
        }
        Ok(any)
    }

    /// Leaves the group.
    pub async fn leave(mut self) -> Result<(), ClientError> {
        self.epoch = LEAVE_EPOCH;
        match &self.streams {
            Some(streams) => self
                .connection
                .call(&streams.request(&self), 1)
                .await
                .map(drop),
            None => self.connection.call(&self.request(), 1).await.map(drop),
        }
    }

    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_topic_partitions(None)
    }

    async fn heartbeat(&mut self) -> Result<bool, ClientError> {
        let request = self.streams.as_ref().map(|it| it.request(self));
        let Some((streams, request)) = self.streams.as_mut().zip(request) else {
            return self.consumer_heartbeat().await;
        };
        let (epoch, active) = streams.heartbeat(&self.connection, &request).await?;
        self.epoch = epoch;
        Ok(active.is_some_and(|it| take_over(&mut self.owned, it.into_iter())))
    }

    async fn consumer_heartbeat(&mut self) -> Result<bool, ClientError> {
        let owned = TopicPartitions::default()
            .with_topic_id(self.topic_id)
            .with_partitions(self.owned.clone());
        let owned = if self.owned.is_empty() {
            Vec::new()
        } else {
            vec![owned]
        };
        let request = self
            .request()
            .with_subscribed_topic_names(Some(vec![self.topic.clone()]))
            .with_topic_partitions(Some(owned));
        let answer = self.connection.call(&request, 1).await?;
        let message = answer.error_message.as_deref();
        ClientError::check(answer.error_code, || "heartbeat".to_owned(), message)?;
        self.epoch = answer.member_epoch;
        let Some(assignment) = answer.assignment else {
            return Ok(false);
        };
        let topics = assignment.topic_partitions.into_iter();
        let assigned = topics.flat_map(|topic| topic.partitions);
        Ok(take_over(&mut self.owned, assigned))
    }

    /// The committed offsets of its partitions, 0 for a partition without one. Fails while an open transaction may change them.
    pub async fn committed(&self) -> Result<BTreeMap<i32, i64>, ClientError> {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(self.topic.clone())
            .with_partition_indexes(self.owned.clone());
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(self.group.clone())
            .with_member_id(Some(self.id.clone()))
            .with_member_epoch(self.epoch)
            .with_topics(Some(vec![topic]));
        let request = OffsetFetchRequest::default()
            .with_groups(vec![group])
            .with_require_stable(true);
        let answer = self.connection.call(&request, 9).await?;
        let mut committed = BTreeMap::new();
        for group in answer.groups {
            ClientError::check(group.error_code, || "committed offsets".to_owned(), None)?;
            for partition in group.topics.into_iter().flat_map(|topic| topic.partitions) {
                let what = || "a committed offset".to_owned();
                ClientError::check(partition.error_code, what, None)?;
                let offset = partition.committed_offset.max(0);
                committed.insert(partition.partition_index, offset);
            }
        }
        Ok(committed)
    }
}

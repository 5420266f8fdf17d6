//! The membership in a share group (KIP-932), and the requests that change the settings of the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_client::{Client, ClientError, Connection, CoordinatorKind};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    IncrementalAlterConfigsRequest, ShareGroupHeartbeatRequest, TopicName,
};
use uuid::Uuid;

use super::share_session::{MemberKey, Session};
use super::{Shared, take_over, text};

/// Kafka's number for groups among the resources with settings.
const GROUP_RESOURCE: i8 = 32;

/// The member epoch that leaves the group.
const LEAVE_EPOCH: i32 = -1;

/// Sets settings of a group. Repeats the request until it succeeds.
pub(super) async fn configure(shared: &Shared, group: &str, settings: &[(&str, &str)]) {
    let settings = settings.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(group))
        .with_configs(settings.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let client = shared.connect().await;
    shared
        .retry(|| async {
            let answer = client.call_controller(&request, 1).await?;
            let mut results = answer.responses.iter();
            results.try_for_each(|result| {
                let what = || format!("settings of {group}");
                ClientError::check(result.error_code, what, result.error_message.as_deref())
            })
        })
        .await;
}

pub(super) struct Member {
    client: Client,
    key: MemberKey,
    topic_name: &'static str,
    pub(super) topic: Uuid,
    coordinator: Arc<Connection>,
    epoch: i32,
    owned: Vec<i32>,
    /// The session of a member that fetches from one leader.
    session: Option<Session>,
}

impl Member {
    /// A member that joins with its first heartbeat.
    pub(super) async fn new(
        shared: &Shared,
        group: &'static str,
        topic_name: &'static str,
    ) -> Result<Self, ClientError> {
        let client = shared.connect().await;
        Ok(Self {
            coordinator: client.coordinator(CoordinatorKind::Group, group).await?,
            topic: client.topic(topic_name).await?.id,
            client,
            key: MemberKey {
                group,
                id: text(&shared.ids.uuid().to_string()),
            },
            topic_name,
            epoch: 0,
            owned: Vec::new(),
            session: None,
        })
    }

    /// Sends a heartbeat, and returns the session for the next fetch; `None` if the member has no partitions. A new session uses
    /// a random leader.
    pub(super) async fn prepare(
        &mut self,
        shared: &Shared,
    ) -> Result<Option<&mut Session>, ClientError> {
        if self.heartbeat().await? {
            // The next session has the new partitions.
            self.close_session().await?;
        }
        if !self.owned.is_empty() && self.session.is_none() {
            let mut leaders = self.partitions_by_leader().await?;
            let chosen = match leaders.len() {
                1 => 0,
                several => shared.below(several as u64) as usize,
            };
            self.session = Some(self.new_session(leaders.swap_remove(chosen)).await?);
        }
        Ok(self.session.as_mut())
    }

    pub(super) fn partition_count(&self) -> usize {
        self.owned.len()
    }

    /// Returns a new session for each leader of the member's partitions.
    pub(super) async fn new_sessions(&self) -> Result<Vec<Session>, ClientError> {
        let mut sessions = Vec::new();
        for leader in self.partitions_by_leader().await? {
            sessions.push(self.new_session(leader).await?);
        }
        Ok(sessions)
    }

    /// Leaves the group, and returns the session, which is still open.
    pub(super) async fn leave_before_closing(mut self) -> Result<Option<Session>, ClientError> {
        self.epoch = LEAVE_EPOCH;
        self.heartbeat().await?;
        Ok(self.session)
    }

    pub(super) async fn leave(mut self) -> Result<(), ClientError> {
        self.close_session().await?;
        self.leave_before_closing().await.map(drop)
    }

    /// Sends a heartbeat. Returns whether the member's partitions changed.
    pub(super) async fn heartbeat(&mut self) -> Result<bool, ClientError> {
        let topic = TopicName(text(self.topic_name));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(self.key.group_id())
            .with_member_id(self.key.id.clone())
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(vec![topic]));
        let answer = self.coordinator.call(&request, 1).await?;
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

    async fn partitions_by_leader(&self) -> Result<Vec<(i32, Vec<i32>)>, ClientError> {
        let topic = self.client.refresh(self.topic_name, false).await?;
        let mut leaders: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for index in &self.owned {
            let leader = topic.partition(*index).map_or(-1, |it| it.leader);
            leaders.entry(leader).or_default().push(*index);
        }
        Ok(leaders.into_iter().collect())
    }

    async fn new_session(
        &self,
        (node, partitions): (i32, Vec<i32>),
    ) -> Result<Session, ClientError> {
        let leader = (node, self.client.broker(node).await?);
        Ok(Session::new(
            self.key.clone(),
            (self.topic, partitions),
            leader,
        ))
    }

    async fn close_session(&mut self) -> Result<(), ClientError> {
        match self.session.take() {
            Some(session) => session.close(&[]).await.map(drop),
            None => Ok(()),
        }
    }
}

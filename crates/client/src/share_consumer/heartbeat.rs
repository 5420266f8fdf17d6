//! The membership in a share group. A task sends heartbeats, and publishes the assignment.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, TopicName};
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use super::{Member, PartitionId};
use crate::cluster::RETRY_DELAY;
use crate::connection::{Connection, text};
use crate::coordinator::CoordinatorKind;
use crate::error::{ClientError, Result};
use crate::groups::id;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// Longest pause between the heartbeats of a member without partitions.
const UNASSIGNED_PAUSE: Duration = Duration::from_millis(500);

/// Time limit for leaving the group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The results of the heartbeats.
#[derive(Default)]
struct Published {
    assigned: Vec<PartitionId>,
    /// The last error that a retry cannot remove, until the consumer has returned it.
    error: Option<ClientError>,
}

/// The consumer's handle of the heartbeat task. Dropping it ends the task.
pub(super) struct Membership {
    member: Arc<Member>,
    published: Arc<Mutex<Published>>,
    task: AbortHandle,
}

impl Membership {
    /// Sends the first heartbeat, and starts the task.
    pub(super) async fn join(member: Arc<Member>) -> Result<Self> {
        let mut heart = Heart::new(member.clone(), JOIN_EPOCH);
        let began = Instant::now();
        let pause = loop {
            match heart.beat().await {
                Err(error) if error.is_retriable() && began.elapsed() < member.client.timeout() => {
                    sleep(RETRY_DELAY).await;
                }
                result => break result?,
            }
        };
        Ok(Self {
            member,
            published: heart.published.clone(),
            task: tokio::spawn(heart.run(pause)).abort_handle(),
        })
    }

    /// The partitions of the member, or the error of a heartbeat.
    pub(super) fn assigned(&self) -> Result<Vec<PartitionId>> {
        let mut published = self.published.lock();
        match published.error.take() {
            Some(error) => Err(error),
            None => Ok(published.assigned.clone()),
        }
    }

    pub(super) async fn leave(self) {
        self.task.abort();
        let mut heart = Heart::new(self.member.clone(), LEAVE_EPOCH);
        drop(timeout(LEAVE_TIMEOUT, heart.beat()).await);
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state of the heartbeat task.
struct Heart {
    member: Arc<Member>,
    published: Arc<Mutex<Published>>,
    coordinator: Option<Arc<Connection>>,
    epoch: i32,
}

impl Heart {
    fn new(member: Arc<Member>, epoch: i32) -> Self {
        Self {
            member,
            published: Arc::default(),
            coordinator: None,
            epoch,
        }
    }

    async fn run(mut self, mut pause: Duration) {
        use ResponseError::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
        loop {
            sleep(pause).await;
            let error = match self.beat().await {
                Ok(interval) => {
                    pause = interval;
                    continue;
                }
                Err(error) => error,
            };
            pause = UNASSIGNED_PAUSE;
            match error.response_error() {
                Some(FencedMemberEpoch | UnknownMemberId | GroupIdNotFound)
                    if self.epoch != JOIN_EPOCH =>
                {
                    self.epoch = JOIN_EPOCH;
                    self.published.lock().assigned.clear();
                }
                _ if error.is_retriable() => {}
                _ => self.published.lock().error = Some(error),
            }
        }
    }

    /// Sends one heartbeat. Returns the pause before the next.
    async fn beat(&mut self) -> Result<Duration> {
        let (client, config) = (&self.member.client, &self.member.config);
        // After an error, the next heartbeat looks for the coordinator again.
        let coordinator = match self.coordinator.take() {
            Some(coordinator) => coordinator,
            None => {
                let found = client.coordinator(CoordinatorKind::Group, &config.group);
                found.await?
            }
        };
        // A heartbeat with the topics gets the whole assignment, so a lost answer does no harm.
        let topics = config.topics.iter().map(|name| TopicName(text(name)));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(id(&config.group))
            .with_member_id(self.member.id.clone())
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(topics.collect()));
        let answer = coordinator.call(&request, 1).await?;
        let what = || format!("share group {}", config.group);
        ClientError::check(answer.error_code, what, answer.error_message.as_deref())?;
        self.coordinator = Some(coordinator);
        self.epoch = answer.member_epoch;
        let mut published = self.published.lock();
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.iter();
            published.assigned = topics
                .flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)))
                .collect();
        }
        let interval_ms = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        let interval = Duration::from_millis(interval_ms).max(RETRY_DELAY);
        if published.assigned.is_empty() {
            return Ok(interval.min(UNASSIGNED_PAUSE));
        }
        Ok(interval)
    }
}

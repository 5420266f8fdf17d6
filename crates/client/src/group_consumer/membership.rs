//! Keeps a member in its group. A task sends heartbeats, which report the owned partitions to the coordinator, and publishes the
//! assignment from the answers.
//!
//! Invariants: at most one heartbeat is in flight. When the coordinator has expelled the member, a new membership begins, and
//! partitions owned in an earlier one are never reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_env::task::boxed;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId,
};
use kafka_protocol::protocol::Request;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use uuid::Uuid;

use super::{GroupConsumerConfig, Subscription};
use crate::cluster::Client;
use crate::connection::{Connection, text};
use crate::consumer::topic_name;
use crate::coordinator::CoordinatorKind;
use crate::error::{ClientError, Result};

/// Special member epochs of heartbeats: join the group, leave it, and leave it temporarily as a static member, so that another
/// member can take over the instance id.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const LEAVE_STATIC_EPOCH: i32 = -2;
/// Separates the two parts of a replaceable member's id: the instance id, which its successors keep, and a part that is unique to
/// each of them.
const INSTANCE_END: char = '.';
/// Delay before a heartbeat is repeated after a retriable error.
const HEARTBEAT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Heartbeat interval until the coordinator sends its own.
const FIRST_INTERVAL: Duration = Duration::from_secs(3);

/// A connection to the coordinator of a group. It is opened again when the coordinator changes.
pub(super) struct CoordinatorLink {
    client: Client,
    group: String,
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
}

impl CoordinatorLink {
    pub(super) fn new(client: Client, group: &str) -> Self {
        Self {
            client,
            group: group.to_owned(),
            connection: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn group_id(&self) -> GroupId {
        GroupId(text(&self.group))
    }

    pub(super) async fn connection(&self) -> Result<Arc<Connection>> {
        let mut open = self.connection.lock().await;
        match open.as_ref().filter(|connection| !connection.is_closed()) {
            Some(connection) => Ok(connection.clone()),
            None => {
                let kind = CoordinatorKind::Group;
                let found = self.client.coordinator(kind, &self.group).await?;
                Ok(open.insert(found).clone())
            }
        }
    }

    pub(super) async fn call<R: Request>(&self, request: &R, newest: i16) -> Result<R::Response> {
        self.connection().await?.call(request, newest).await
    }

    /// Returns the answer unchanged. If it says that another broker coordinates the group, the next call looks for the new
    /// coordinator.
    pub(super) async fn checked<T>(&self, answer: Result<T>) -> Result<T> {
        let moved = [
            ResponseError::NotCoordinator,
            ResponseError::CoordinatorNotAvailable,
        ];
        let error = answer.as_ref().err().and_then(ClientError::response_error);
        if error.is_some_and(|error| moved.contains(&error)) {
            *self.connection.lock().await = None;
        }
        answer
    }
}

/// The error that has ended a membership for good.
#[derive(Clone, Debug)]
pub(super) struct EndReason {
    code: i16,
    message: String,
}

impl EndReason {
    pub(super) fn into_error(self, group: &str) -> ClientError {
        match self.code {
            0 => ClientError::Usage(self.message),
            code => ClientError::Refused {
                what: format!("member of group {group}"),
                code,
                message: Some(self.message),
            },
        }
    }
}

impl From<ClientError> for EndReason {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Refused { code, message, .. } => Self {
                code,
                message: message.unwrap_or_default(),
            },
            error => Self {
                code: 0,
                message: error.to_string(),
            },
        }
    }
}

/// The state of the member after the last heartbeat.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberState {
    pub(super) incarnation: u64,
    pub(super) epoch: i32,
    pub(super) assigned: Vec<(Uuid, i32)>,
    pub(super) ended: Option<EndReason>,
}

/// The state of the consumer, for the heartbeat task.
struct ConsumerState {
    incarnation: u64,
    owned: Vec<(Uuid, i32)>,
    polled_at: Instant,
}

/// The consumer's handle of the heartbeat task. Dropping it leaves the group.
pub(super) struct Membership {
    member_id: String,
    state: watch::Receiver<MemberState>,
    consumer: watch::Sender<ConsumerState>,
    task: JoinHandle<()>,
}

impl Membership {
    /// Joins the group, and waits for the first answer of the coordinator.
    pub(super) async fn join(
        link: Arc<CoordinatorLink>,
        config: &GroupConsumerConfig,
    ) -> Result<Self> {
        let (publish, state) = watch::channel(MemberState::default());
        let (consumer, consumer_state) = watch::channel(ConsumerState {
            incarnation: 0,
            owned: Vec::new(),
            polled_at: Instant::now(),
        });
        let mut member = Member {
            until: Instant::now() + link.client.timeout(),
            link,
            member_id: config.random.uuid().to_string(),
            instance: None,
            subscription: config.subscription.clone(),
            rebalance_timeout: config.rebalance_timeout,
            max_poll_interval: config.max_poll_interval,
            interval: FIRST_INTERVAL,
            epoch: JOIN_EPOCH,
            publish,
            consumer: consumer_state,
        };
        member.join(config).await?;
        Ok(Self {
            member_id: member.member_id.clone(),
            state,
            consumer,
            task: tokio::spawn(boxed(member.run())),
        })
    }

    pub(super) fn member_id(&self) -> &str {
        &self.member_id
    }

    pub(super) fn state(&self) -> MemberState {
        self.state.borrow().clone()
    }

    /// Waits until the coordinator changes the state of the member.
    pub(super) async fn changed(&mut self) {
        if self.state.changed().await.is_err() {
            // The task has ended and published the reason. Callers check it before they wait here.
            std::future::pending::<()>().await;
        }
    }

    /// Records that the caller has polled.
    pub(super) fn polled(&self) {
        self.consumer.send_if_modified(|consumer| {
            consumer.polled_at = Instant::now();
            false
        });
    }

    /// Reports the owned partitions to the coordinator.
    pub(super) fn report_owned(&self, incarnation: u64, owned: Vec<(Uuid, i32)>) {
        self.consumer.send_modify(|consumer| {
            consumer.incarnation = incarnation;
            consumer.owned = owned;
        });
    }

    pub(super) async fn leave(self) {
        drop(self.consumer);
        // The task has no result, and a panic in it was already reported.
        let _ = self.task.await;
    }
}

/// The state of the heartbeat task.
struct Member {
    link: Arc<CoordinatorLink>,
    member_id: String,
    /// The `group.instance.id`, which a successor of this member keeps.
    instance: Option<String>,
    subscription: Subscription,
    rebalance_timeout: Duration,
    max_poll_interval: Duration,
    interval: Duration,
    epoch: i32,
    /// End of the attempts to join.
    until: Instant,
    publish: watch::Sender<MemberState>,
    consumer: watch::Receiver<ConsumerState>,
}

impl Member {
    async fn run(mut self) {
        let mut due = Instant::now() + self.interval;
        loop {
            tokio::select! {
                biased;
                changed = self.consumer.changed() => if changed.is_err() {
                    return self.leave().await;
                },
                () = tokio::time::sleep_until(due) => {}
            }
            let is_idle = self.consumer.borrow().polled_at.elapsed() >= self.max_poll_interval;
            match (is_idle, self.epoch) {
                (true, LEAVE_EPOCH) => {
                    due = Instant::now() + self.interval;
                    continue;
                }
                (true, _) => {
                    tracing::warn!(
                        event = "member_left",
                        group = self.link.group,
                        "the consumer took no records for too long; leaving the group until it does"
                    );
                    self.leave().await;
                    self.begin_incarnation(LEAVE_EPOCH);
                    continue;
                }
                (false, LEAVE_EPOCH) => {
                    self.epoch = JOIN_EPOCH;
                    self.until = Instant::now() + self.link.client.timeout();
                }
                (false, _) => {}
            }
            match self.heartbeat().await {
                Ok(true) => due = Instant::now() + self.interval,
                Ok(false) => due = Instant::now() + HEARTBEAT_RETRY_DELAY,
                Err(error) => {
                    let ended = Some(EndReason::from(error));
                    self.publish.send_modify(|state| state.ended = ended);
                    return;
                }
            }
        }
    }

    /// Joins the group, and replaces the member `config.replaces` if there is one.
    async fn join(&mut self, config: &GroupConsumerConfig) -> Result<()> {
        let mut gone = config.replaces.as_deref();
        if let Some(id) = gone {
            let instance = id.split_once(INSTANCE_END);
            self.set_instance(instance.map_or(id, |(instance, _)| instance));
        } else if config.is_replaceable {
            self.set_instance(&config.random.uuid().to_string());
        }
        loop {
            if let Some(id) = gone {
                if self.replace(id, config).await? {
                    gone = None;
                    continue;
                }
            } else {
                match self.heartbeat().await {
                    Ok(true) => return Ok(()),
                    // The old member was still alive, and has sent a heartbeat since it was replaced.
                    Err(error)
                        if error.response_error() == Some(ResponseError::UnreleasedInstanceId)
                            && Instant::now() < self.until =>
                    {
                        gone = config.replaces.as_deref();
                    }
                    sent => _ = sent?,
                }
            }
            tokio::time::sleep(HEARTBEAT_RETRY_DELAY).await;
        }
    }

    /// Sends a heartbeat as the member `gone`, which releases its instance id for this member. Once this member has joined, the
    /// coordinator rejects all requests of the old one, so it does no harm if it is still alive. Returns whether the instance id
    /// is free.
    async fn replace(&mut self, gone: &str, config: &GroupConsumerConfig) -> Result<bool> {
        let leave = self.empty_heartbeat(gone, LEAVE_STATIC_EPOCH);
        let Err(error) = self.send_heartbeat(&leave).await else {
            return Ok(true);
        };
        match error.response_error() {
            // The coordinator has already removed the member, or even the group.
            Some(ResponseError::UnknownMemberId | ResponseError::GroupIdNotFound) => Ok(true),
            // Another member has already replaced it, perhaps for the same client, which did not get the answer. Join as a new
            // instance.
            Some(ResponseError::FencedInstanceId) => {
                self.set_instance(&config.random.uuid().to_string());
                Ok(true)
            }
            _ if error.is_retriable() && Instant::now() < self.until => Ok(false),
            _ => Err(error),
        }
    }

    /// Makes this member replaceable, with this instance id.
    fn set_instance(&mut self, instance: &str) {
        let own = self.member_id.rsplit(INSTANCE_END).next();
        self.member_id = format!("{instance}{INSTANCE_END}{}", own.unwrap_or_default());
        self.instance = Some(instance.to_owned());
    }

    async fn send_heartbeat(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse> {
        let answer = self.link.call(request, 1).await;
        let answer = answer.and_then(|answer| {
            let what = || format!("member of group {}", self.link.group);
            let message = answer.error_message.as_deref();
            ClientError::check(answer.error_code, what, message)?;
            Ok(answer)
        });
        self.link.checked(answer).await
    }

    /// Sends one heartbeat. Returns false if it has to be repeated.
    async fn heartbeat(&mut self) -> Result<bool> {
        let error = match self.send_heartbeat(&self.request()).await {
            Ok(answer) => {
                self.apply(answer);
                return Ok(true);
            }
            Err(error) => error,
        };
        match error.response_error() {
            Some(ResponseError::FencedMemberEpoch | ResponseError::UnknownMemberId)
                if self.epoch != JOIN_EPOCH =>
            {
                self.begin_incarnation(JOIN_EPOCH);
                Ok(false)
            }
            // A member that has joined keeps trying until the coordinator answers or expels it.
            _ if error.is_retriable()
                && (self.epoch != JOIN_EPOCH || Instant::now() < self.until) =>
            {
                tracing::debug!(group = self.link.group, %error, "a heartbeat will be repeated");
                Ok(false)
            }
            _ => Err(error),
        }
    }

    /// Begins a new membership without partitions.
    fn begin_incarnation(&mut self, epoch: i32) {
        self.epoch = epoch;
        self.until = Instant::now() + self.link.client.timeout();
        self.publish.send_modify(|state| {
            state.incarnation += 1;
            state.epoch = epoch;
            state.assigned = Vec::new();
        });
    }

    fn apply(&mut self, answer: ConsumerGroupHeartbeatResponse) {
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        self.interval = Duration::from_millis(interval).max(HEARTBEAT_RETRY_DELAY);
        self.epoch = answer.member_epoch;
        let assigned = answer.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.into_iter();
            let mut all: Vec<(Uuid, i32)> = topics
                .flat_map(|topic| {
                    let id = topic.topic_id;
                    topic.partitions.into_iter().map(move |at| (id, at))
                })
                .collect();
            all.sort_unstable();
            all
        });
        self.publish.send_if_modified(|state| {
            let before = state.epoch;
            state.epoch = answer.member_epoch;
            match assigned {
                Some(assigned) if assigned != state.assigned => state.assigned = assigned,
                _ => return before != answer.member_epoch,
            }
            true
        });
    }

    /// A heartbeat without changes.
    fn empty_heartbeat(&self, member_id: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(self.link.group_id())
            .with_member_id(text(member_id))
            .with_instance_id(self.instance.as_deref().map(text))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(-1)
            .with_topic_partitions(None)
    }

    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        let request = self.empty_heartbeat(&self.member_id, self.epoch);
        if self.epoch == LEAVE_EPOCH {
            return request;
        }
        let request = request.with_topic_partitions(Some(self.owned()));
        if self.epoch != JOIN_EPOCH {
            return request;
        }
        let timeout = i32::try_from(self.rebalance_timeout.as_millis()).unwrap_or(i32::MAX);
        let request = request.with_rebalance_timeout_ms(timeout);
        match &self.subscription {
            Subscription::Topics(names) => {
                let names = names.iter().map(|name| topic_name(name));
                request.with_subscribed_topic_names(Some(names.collect()))
            }
            Subscription::Pattern(pattern) => {
                request.with_subscribed_topic_regex(Some(text(pattern)))
            }
        }
    }

    fn owned(&self) -> Vec<TopicPartitions> {
        let consumer = self.consumer.borrow();
        if self.epoch == JOIN_EPOCH || consumer.incarnation != self.publish.borrow().incarnation {
            return Vec::new();
        }
        let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in &consumer.owned {
            topics.entry(*topic).or_default().push(*partition);
        }
        let topics = topics.into_iter().map(|(id, partitions)| {
            TopicPartitions::default()
                .with_topic_id(id)
                .with_partitions(partitions)
        });
        topics.collect()
    }

    /// Leaves the group, so that its partitions move before the session times out. If the request fails, the time-out ends the
    /// membership.
    async fn leave(&mut self) {
        if self.epoch > JOIN_EPOCH {
            self.epoch = LEAVE_EPOCH;
            if let Err(error) = self.link.call(&self.request(), 1).await {
                tracing::debug!(group = self.link.group, %error, "could not tell the coordinator that this member leaves");
            }
        }
    }
}

//! The source of a subscription's records: partitions that the client chose, or partitions that a group assigns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{
    Client, ClientError, Fetcher, GroupConsumer, GroupConsumerConfig, GroupEvent, PendingStarts,
    Polled, Position, Subscription, TopicPartition,
};
use kafka_protocol::ResponseError;
use tokio::time::Instant;
use tonic::Status;

use super::{answers, committed_only, position};
use crate::status::{About, invalid, refused, status};
use crate::streams::check_topics;
use crate::v1::{SubscribeStart, TopicPartitions};

/// Time between two checks for new partitions of a topic.
const GROWTH_INTERVAL: Duration = Duration::from_secs(5);
/// Time that partitions may be unreadable before the stream ends.
const MAX_UNREADABLE_TIME: Duration = Duration::from_secs(60);
/// Delay before unreadable partitions are tried again.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time limit for a group member to release revoked partitions. It is longer than the time that the client has for them
/// (`RELEASE_TIMEOUT`).
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The source of a subscription's records.
pub enum Source {
    /// Partitions that the client chose.
    Chosen(Box<Chosen>),
    /// Partitions that a group assigns.
    Group(Box<GroupConsumer>),
}

/// Partitions that the client chose.
pub struct Chosen {
    client: Client,
    fetcher: Fetcher,
    /// Topics whose new partitions are added automatically.
    growing: Vec<Arc<str>>,
    pending_starts: PendingStarts,
    growth_checked_at: Instant,
    /// Time of the last successful fetch, with or without records.
    read_at: Instant,
    /// Partitions that cannot be read, each with the time of its first error.
    failing: BTreeMap<TopicPartition, Instant>,
    paused_until: Option<Instant>,
}

impl Source {
    /// The source that the first message of the stream describes.
    pub async fn begin(client: Client, start: &SubscribeStart) -> Result<Self, Status> {
        check_topics(&start.topics)?;
        let consumer = dlog_client::ConsumerConfig {
            committed_only: committed_only(start.isolation_level)?,
            ..answers::fetching()
        };
        let from = position(start.from.as_ref())?.unwrap_or(Position::End);
        if start.group.is_empty() {
            let fetcher = Fetcher::new(client.clone(), consumer);
            return Chosen::begin(client, fetcher, start, from)
                .await
                .map(|chosen| Self::Chosen(Box::new(chosen)));
        }
        if !start.partitions.is_empty() || !start.offsets.is_empty() {
            return Err(invalid(
                "in a group the server chooses partitions and offsets: leave partitions and offsets empty",
            ));
        }
        let config = GroupConsumerConfig {
            start: from,
            consumer,
            rebalance_timeout: REBALANCE_TIMEOUT,
            is_replaceable: true,
            replaces: Some(start.member_id.clone()).filter(|id| !id.is_empty()),
            ..GroupConsumerConfig::new(
                start.group.clone(),
                Subscription::Topics(start.topics.clone()),
            )
        };
        let joined = GroupConsumer::join(client, config).await;
        let joined = joined.map_err(|error| status(&error, About::default()))?;
        Ok(Self::Group(Box::new(joined)))
    }

    /// Waits for records or for a change of the assignment; without `wants_records` only for a change. Dropping the future loses
    /// nothing.
    pub async fn next(&mut self, wants_records: bool) -> Result<GroupEvent, Status> {
        match self {
            Self::Chosen(chosen) if wants_records => chosen.next().await,
            Self::Chosen(_) => std::future::pending().await,
            Self::Group(member) => {
                let event = match wants_records {
                    true => member.poll().await,
                    false => member.reassigned().await,
                };
                match event {
                    Err(error) if error.is_retriable() => {
                        tokio::time::sleep(RETRY_DELAY).await;
                        Ok(GroupEvent::Records(Vec::new()))
                    }
                    event => event.map_err(|error| status(&error, About::default())),
                }
            }
        }
    }

    /// The partitions that this source reads.
    pub fn partitions(&self) -> Vec<TopicPartitions> {
        match self {
            Self::Chosen(chosen) => by_topic(chosen.fetcher.positions().map(|(at, _)| at)),
            Self::Group(member) => by_topic(member.positions().map(|(at, _)| at)),
        }
    }

    /// Continues at another offset. Returns whether this source reads the partition.
    pub fn seek(&mut self, at: &TopicPartition, offset: i64) -> bool {
        match self {
            Self::Chosen(chosen) => chosen.fetcher.seek(at, offset),
            Self::Group(member) => member.seek(at, offset),
        }
    }

    /// The group member, if the partitions come from a group.
    pub fn member(&mut self) -> Option<&mut GroupConsumer> {
        match self {
            Self::Chosen(_) => None,
            Self::Group(member) => Some(member),
        }
    }
}

impl Chosen {
    async fn begin(
        client: Client,
        fetcher: Fetcher,
        start: &SubscribeStart,
        from: Position,
    ) -> Result<Self, Status> {
        if !start.partitions.is_empty() && start.topics.len() > 1 {
            return Err(invalid("partitions can be chosen only for a single topic"));
        }
        let mut chosen = Self {
            pending_starts: PendingStarts::new(client.clone(), fetcher.config().committed_only),
            client,
            fetcher,
            growing: Vec::new(),
            growth_checked_at: Instant::now(),
            read_at: Instant::now(),
            failing: BTreeMap::new(),
            paused_until: None,
        };
        let mut given = BTreeMap::new();
        for offset in &start.offsets {
            if offset.offset < 0 {
                return Err(invalid("offsets must not be negative"));
            }
            given.insert((offset.topic.as_str(), offset.partition), offset.offset);
        }
        for topic in &start.topics {
            let name: Arc<str> = topic.as_str().into();
            let wrong = |error: ClientError| status(&error, About::topic(topic));
            let info = chosen.client.await_topic(topic, false, Duration::ZERO);
            let info = info.await.map_err(wrong)?;
            let mut partitions = start.partitions.clone();
            if partitions.is_empty() {
                partitions = info.partitions.iter().map(|info| info.index).collect();
                chosen.growing.push(name.clone());
            }
            if let Some(missing) = partitions.iter().find(|at| info.partition(**at).is_none()) {
                let error = ResponseError::UnknownTopicOrPartition;
                let about = About::partition(topic, *missing);
                return Err(refused(error, "there is no such partition", about));
            }
            partitions.retain(|at| match given.remove(&(topic.as_str(), *at)) {
                Some(offset) => {
                    chosen.fetcher.read((name.clone(), *at), offset);
                    false
                }
                None => true,
            });
            chosen.read(&name, &partitions, from).await.map_err(wrong)?;
        }
        match given.keys().next() {
            Some((topic, partition)) => Err(invalid(&format!(
                "offsets has {topic}-{partition}, which this stream does not read"
            ))),
            None => Ok(chosen),
        }
    }

    /// Starts reading partitions at a position. Partitions whose start offset cannot be looked up now start later, so that an
    /// offline partition does not block the others.
    async fn read(
        &mut self,
        topic: &Arc<str>,
        partitions: &[i32],
        from: Position,
    ) -> Result<(), ClientError> {
        let later = from.from_now_on(&self.client);
        let committed = self.fetcher.config().committed_only;
        let known = self
            .client
            .known_offsets(topic, partitions, from, committed);
        let (offsets, failed) = known.await;
        for index in partitions {
            let partition = (topic.clone(), *index);
            match offsets.get(index) {
                Some(offset) => self.fetcher.read(partition, *offset),
                None => self.pending_starts.insert(partition, later),
            }
        }
        match failed {
            Some(error) if !error.is_retriable() => Err(error),
            _ => Ok(()),
        }
    }

    async fn next(&mut self) -> Result<GroupEvent, Status> {
        if self.growth_checked_at.elapsed() >= GROWTH_INTERVAL {
            // Set the time first: the caller may drop this future, and the next call must not start the check again.
            self.growth_checked_at = Instant::now();
            self.grow().await;
        }
        if let Some(until) = self.paused_until {
            tokio::time::sleep_until(until).await;
            self.paused_until = None;
        }
        let polled = tokio::select! {
            biased;
            (partition, offset) = self.pending_starts.next() => {
                self.fetcher.read(partition.clone(), offset);
                self.read_at = Instant::now();
                return Ok(GroupEvent::Assigned(vec![partition]));
            }
            polled = self.fetcher.poll(), if !self.fetcher.is_empty() => polled,
            // Shorter than the heartbeat interval: each heartbeat drops this future and restarts the wait.
            () = tokio::time::sleep(Duration::from_secs(1)), if self.fetcher.is_empty() => Polled::default(),
        };
        let has_records = polled.has_records();
        for (partition, _) in &polled.fetched {
            self.read_at = Instant::now();
            self.failing.remove(partition);
        }
        for (partition, error) in &polled.failed {
            let since = self.failing.entry(partition.clone());
            let since = *since.or_insert_with(Instant::now);
            let can_pass = is_offline(error) && self.read_at.elapsed() <= MAX_UNREADABLE_TIME;
            if !error.is_retriable() || since.elapsed() > MAX_UNREADABLE_TIME && !can_pass {
                return Err(status(error, About::partition(&partition.0, partition.1)));
            }
            self.paused_until = (!has_records).then(|| Instant::now() + RETRY_DELAY);
        }
        if self.fetcher.is_empty() && self.read_at.elapsed() > MAX_UNREADABLE_TIME {
            let error = ResponseError::LeaderNotAvailable;
            let message = "none of the partitions has a leader";
            return Err(refused(error, message, About::default()));
        }
        Ok(GroupEvent::Records(polled.fetched))
    }

    /// Adds new partitions of the topics, from their first record on.
    async fn grow(&mut self) {
        for topic in self.growing.clone() {
            let Ok(info) = self.client.refresh(&topic, false).await else {
                continue;
            };
            for partition in &info.partitions {
                let partition = (topic.clone(), partition.index);
                let mut read = self.fetcher.positions();
                if !read.any(|(at, _)| *at == partition)
                    && !self.pending_starts.contains(&partition)
                {
                    drop(read);
                    self.pending_starts.insert(partition, Position::Beginning);
                }
            }
        }
    }
}

/// Whether a partition has no reachable leader. That may last as long as a machine is down, and other partitions can be read
/// meanwhile.
fn is_offline(error: &ClientError) -> bool {
    use ResponseError::{LeaderNotAvailable, NotLeaderOrFollower};
    match error.response_error() {
        Some(error) => matches!(error, LeaderNotAvailable | NotLeaderOrFollower),
        None => true,
    }
}

/// Groups partitions by topic, as messages have them.
pub fn by_topic<'a>(partitions: impl Iterator<Item = &'a (Arc<str>, i32)>) -> Vec<TopicPartitions> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    let topics = topics
        .into_iter()
        .map(|(topic, partitions)| TopicPartitions {
            topic: topic.to_owned(),
            partitions,
        });
    topics.collect()
}

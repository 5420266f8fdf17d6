//! A member of a share group (KIP-932): it fetches records under a lock, and acknowledges each of them.
//!
//! * `heartbeat`: the membership. `session`: the requests to one leader. `delivery`: the records and offsets in an answer.
//! * `record_lock`: acknowledgements of single records.
//!
//! Invariants: each leader has at most one open fetch. The open fetches together ask for at most as many records as the caller
//! wanted, because each acquired record uses a delivery attempt.

mod delivery;
mod heartbeat;
mod record_lock;
mod session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_env::Random;
use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::cluster::{Client, RETRY_DELAY};
use crate::connection::text;
use crate::error::{ClientError, Result};
pub use delivery::{Acknowledgement, Deliveries, Delivery};
use heartbeat::Membership;
use record_lock::AcknowledgementQueue;
pub use record_lock::RecordLock;
use session::Session;

/// A topic's id, and a partition of it.
type PartitionId = (Uuid, i32);

/// Partitions with the names of their topics.
type NamedPartitions = BTreeMap<PartitionId, Arc<str>>;

/// How a member of a share group reads.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareConsumerConfig {
    /// The share group.
    pub group: String,
    /// The topics.
    pub topics: Vec<String>,
    /// Size limit of one answer, in bytes.
    pub max_bytes: i32,
    /// Longest time that a broker waits for records before it answers.
    pub max_wait: Duration,
    /// The source of the member id.
    pub random: Random,
    /// Whether a poll leaves its records encoded, for [`Deliveries::next_page`]. This is for a member inside a server.
    pub decodes_in_pages: bool,
}

impl ShareConsumerConfig {
    /// A configuration with answers of at most 32 MiB, after at most 500 ms.
    pub fn new(group: impl Into<String>, topics: Vec<String>) -> Self {
        Self {
            group: group.into(),
            topics,
            max_bytes: 32 << 20,
            max_wait: Duration::from_millis(500),
            random: Random::System,
            decodes_in_pages: false,
        }
    }
}

/// The values that all requests of a member need.
struct Member {
    client: Client,
    config: ShareConsumerConfig,
    id: StrBytes,
}

/// A broker from which the member has fetched.
struct Leader {
    session: Arc<Mutex<Session>>,
    acknowledgements: Arc<AcknowledgementQueue>,
    /// Number of records that its open fetch asks for; 0 without an open fetch.
    asked: usize,
}

/// A member of a share group.
///
/// Acknowledge the result of each [`poll`](Self::poll) before its locks expire, and [`close`](Self::close) the consumer at the end.
/// The group delivers unacknowledged records again.
pub struct ShareConsumer {
    member: Arc<Member>,
    membership: Membership,
    /// The leaders by address.
    leaders: BTreeMap<String, Leader>,
    fetches: JoinSet<Deliveries>,
    /// The leader that got the last fetch. The next fetch goes to the one after it, so that a small limit starves none.
    last_asked: String,
    /// Whether partitions may have new leaders.
    is_metadata_stale: bool,
}

impl ShareConsumer {
    /// Joins the group. A task sends heartbeats until the consumer is closed or dropped.
    ///
    /// # Errors
    /// [`ClientError`], for example if the name belongs to a group of another type.
    pub async fn join(client: Client, config: ShareConsumerConfig) -> Result<Self> {
        let id = text(&config.random.uuid().to_string());
        let member = Arc::new(Member { client, config, id });
        Ok(Self {
            membership: Membership::join(member.clone()).await?,
            member,
            leaders: BTreeMap::new(),
            fetches: JoinSet::new(),
            last_asked: String::new(),
            is_metadata_stale: true,
        })
    }

    /// Returns the next answer of a leader, which may have no records. Dropping the future loses nothing.
    ///
    /// The fetches that are open together ask for at most `max_records`. With 0, the call only waits for an open fetch. Brokers
    /// before Kafka 4.2 deliver whole batches, and can exceed the limit.
    ///
    /// # Errors
    /// [`ClientError`] if the group refuses the member, or the metadata of its topics. The consumer itself retries after lost
    /// connections and changes of leaders.
    pub async fn poll(&mut self, max_records: usize) -> Result<Deliveries> {
        if max_records > 0 {
            let assigned = self.membership.assigned()?;
            if self.is_metadata_stale {
                self.refresh().await?;
            }
            let shares = self.by_leader(&assigned).await;
            self.ask(shares, max_records);
        }
        let Some(answered) = self.fetches.join_next().await else {
            tokio::time::sleep(RETRY_DELAY).await;
            return Ok(Deliveries::default());
        };
        let mut deliveries = answered
            .map_err(|error| ClientError::Usage(format!("a share fetch has ended: {error}")))?;
        if let Some(leader) = self.leaders.get_mut(&deliveries.leader) {
            leader.asked = 0;
        }
        self.is_metadata_stale |= deliveries.errors.iter().any(ClientError::is_retriable);
        deliveries.errors.retain(|error| !error.is_retriable());
        Ok(deliveries)
    }

    /// Whether a fetch is open. It may acquire records, which [`poll`](Self::poll) then returns.
    pub fn is_fetching(&self) -> bool {
        !self.fetches.is_empty()
    }

    /// Acknowledges all records of a poll, and waits until the leader has stored that. `outcome` gets the index of each record.
    ///
    /// # Errors
    /// [`ClientError`] if a lock has expired, the leader has changed, or the connection is lost. The group may then deliver the
    /// records again.
    pub async fn acknowledge(
        &self,
        deliveries: &Deliveries,
        outcome: impl Fn(usize) -> Acknowledgement,
    ) -> Result<()> {
        let topics = deliveries.acknowledgements(outcome);
        match self.leaders.get(&deliveries.leader) {
            Some(leader) if !topics.is_empty() => {
                leader.session.lock().await.acknowledge(topics).await
            }
            _ => Ok(()),
        }
    }

    /// Splits the result of a poll into records that are acknowledged independently, while further polls run. Offsets without a
    /// readable record are acknowledged in the background. Take the errors first.
    #[doc(hidden)]
    pub fn split(&self, deliveries: Deliveries) -> Vec<(Delivery, RecordLock)> {
        match self.leaders.get(&deliveries.leader) {
            Some(leader) => deliveries.split(&leader.acknowledgements),
            None => Vec::new(),
        }
    }

    /// Ends the sessions, which releases all unacknowledged records, and leaves the group. It ignores errors, because the brokers
    /// do the same after their timeouts.
    pub async fn close(self) {
        let sessions = self.leaders.values().map(|leader| &leader.session);
        join_all(sessions.map(|session| async { session.lock().await.close().await })).await;
        self.membership.leave().await;
    }

    /// Leaves the group without ending the sessions. Their connections close when the last [`RecordLock`] is dropped, and the
    /// leaders then treat unacknowledged records as those of a crashed member.
    #[doc(hidden)]
    pub async fn abandon(self) {
        drop((self.fetches, self.leaders));
        self.membership.leave().await;
    }

    async fn refresh(&mut self) -> Result<()> {
        for topic in &self.member.config.topics {
            match self.member.client.refresh(topic, false).await {
                Err(error) if !error.is_retriable() => return Err(error),
                // A topic that is still missing in the metadata causes the next refresh.
                _ => {}
            }
        }
        self.is_metadata_stale = false;
        Ok(())
    }

    /// The assigned partitions by the address of their leader. Partitions without a known leader are left out.
    async fn by_leader(&mut self, assigned: &[PartitionId]) -> BTreeMap<String, NamedPartitions> {
        let client = &self.member.client;
        let mut shares: BTreeMap<String, NamedPartitions> = BTreeMap::new();
        let mut found = 0;
        for name in &self.member.config.topics {
            let Ok(topic) = client.topic(name).await else {
                continue;
            };
            let name: Arc<str> = name.as_str().into();
            for &(id, index) in assigned.iter().filter(|(id, _)| *id == topic.id) {
                if let Ok(leader) = client.leader_address(&name, index).await {
                    let share = shares.entry(leader).or_default();
                    found += usize::from(share.insert((id, index), name.clone()).is_none());
                }
            }
        }
        self.is_metadata_stale |= found < assigned.len();
        shares
    }

    /// Divides the records that no open fetch asks for among the idle leaders.
    fn ask(&mut self, shares: BTreeMap<String, NamedPartitions>, max_records: usize) {
        let asked: usize = self.leaders.values().map(|leader| leader.asked).sum();
        let mut free = max_records.saturating_sub(asked);
        let is_idle = |address: &str| self.leaders.get(address).is_none_or(|it| it.asked == 0);
        let mut idle: Vec<_> = shares.into_iter().filter(|it| is_idle(&it.0)).collect();
        let served = idle.partition_point(|it| it.0 <= self.last_asked);
        idle.rotate_left(served);
        for (left, (address, partitions)) in (1..=idle.len()).rev().zip(idle) {
            let records = free.div_ceil(left);
            if records == 0 {
                break;
            }
            free -= records;
            self.last_asked.clone_from(&address);
            let leader = self.leaders.entry(address).or_insert_with_key(|address| {
                let session = Session::new(self.member.clone(), address.clone());
                let session = Arc::new(Mutex::new(session));
                Leader {
                    acknowledgements: AcknowledgementQueue::new(session.clone(), address.clone()),
                    session,
                    asked: 0,
                }
            });
            leader.asked = records;
            let session = leader.session.clone();
            self.fetches
                .spawn(async move { session.lock().await.fetch(partitions, records).await });
        }
    }
}

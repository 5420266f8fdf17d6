//! The brokers of a cluster: the leader of each partition, and one open connection to each broker in use.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dlog_env::{Net, without_listener_name};
use dlog_security::act_for::ActFor;
use dlog_storage::{Clock, system_time_ms};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use crate::BoxFuture;
use crate::connection::{Connection, text};
use crate::error::{ClientError, Result};
use crate::login::{ClientLogin, Credentials};
use crate::throttle::{Pause, Quota, UserPauses};
use crate::tokens::TokenSource;

/// Delay before a request is repeated while a leader or coordinator is being elected.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Time that a broker has to accept a connection before the next one is tried in parallel.
const NEXT_BROKER_DELAY: Duration = Duration::from_secs(1);

/// The explanation for a partition without a leader: its nodes are down, or its log cannot be used.
const NO_LEADER: &str = "it has no leader; dlog cluster status says why";

/// Time that a leader has to answer before the client continues without it.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// How a client connects.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Addresses for the first connection, `host:port`, separated by commas. A prefix such as `SASL_SSL://` is ignored.
    pub bootstrap: String,
    /// Client id in all requests.
    pub client_id: String,
    /// Longest wait for an answer. The time in which it arrives does not count, and a request has 1 s more for each 100 kB.
    pub timeout: Duration,
    /// The network to connect through.
    pub net: Net,
    /// User and password, for brokers that ask for a login.
    pub login: Option<ClientLogin>,
    /// The client that a node acts for. All requests have the rights of that client.
    pub act_for: Option<ActFor>,
    /// Id and `host:port` of a broker that this client reaches at another address than the advertised one.
    pub own: Option<(i32, String)>,
    /// The source of [`Client::now_ms`]. A client inside a node uses the cluster's time.
    pub clock: ClientClock,
}

/// Returns the time in Unix ms. The default is the system clock.
#[derive(Clone)]
pub struct ClientClock(pub Clock);

impl Default for ClientClock {
    fn default() -> Self {
        Self(Arc::new(system_time_ms))
    }
}

impl fmt::Debug for ClientClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientClock")
    }
}

impl ClientConfig {
    /// A configuration that waits 30 s for each answer.
    pub fn new(bootstrap: impl Into<String>) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            client_id: "dlog".to_owned(),
            timeout: Duration::from_secs(30),
            net: Net::Tcp,
            login: None,
            act_for: None,
            own: None,
            clock: ClientClock::default(),
        }
    }

    /// The principal that a node acts for, or an empty text.
    pub(crate) fn principal(&self) -> &str {
        self.act_for.as_ref().map_or("", ActFor::principal)
    }
}

/// One partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionInfo {
    /// Index.
    pub index: i32,
    /// Node id of the leader, -1 without one.
    pub leader: i32,
    /// Leader epoch; -1 if the broker does not send it.
    pub leader_epoch: i32,
    /// Node ids of the replicas.
    pub replicas: Vec<i32>,
    /// Node ids of the replicas in sync.
    pub in_sync: Vec<i32>,
}

/// A topic as the metadata shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// Name.
    pub name: String,
    /// Id.
    pub id: Uuid,
    /// Whether it is an internal topic of the brokers, such as `__consumer_offsets`.
    pub internal: bool,
    /// Partitions in the order of their indexes.
    pub partitions: Vec<PartitionInfo>,
}

impl TopicInfo {
    /// One of the partitions.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<&PartitionInfo> {
        let found = self
            .partitions
            .binary_search_by_key(&index, |info| info.index);
        found.ok().map(|at| &self.partitions[at])
    }

    /// The indexes in `named`, or all partitions if `named` is empty.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when one of them does not exist.
    pub fn choose(&self, named: &[i32]) -> Result<Vec<i32>> {
        if let Some(missing) = named.iter().find(|index| self.partition(**index).is_none()) {
            let (name, count) = (&self.name, self.partitions.len());
            return Err(ClientError::Refused {
                what: format!(
                    "{name} has {count} partitions, so partition {missing} does not exist"
                ),
                code: ResponseError::UnknownTopicOrPartition.code(),
                message: None,
            });
        }
        let all = self.partitions.iter().map(|partition| partition.index);
        Ok(all
            .filter(|index| named.is_empty() || named.contains(index))
            .collect())
    }

    /// Whether this is a later state of the same topic as `other`, with more partitions or a later leader epoch.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        let is_newer = |own: &PartitionInfo| {
            let known = other.partition(own.index);
            known.is_none_or(|it| it.leader_epoch < own.leader_epoch)
        };
        self.id == other.id && self.partitions.iter().any(is_newer)
    }

    /// Whether some partition has a leader.
    fn is_led(&self) -> bool {
        let mut partitions = self.partitions.iter();
        partitions.any(|partition| partition.leader >= 0)
    }
}

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerInfo {
    /// Node id.
    pub id: i32,
    /// Its advertised address.
    pub address: String,
    /// Rack.
    pub rack: Option<String>,
}

/// The cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterInfo {
    /// Cluster id.
    pub id: Option<String>,
    /// Node id of the controller.
    pub controller: i32,
    /// Brokers by id.
    pub brokers: Vec<BrokerInfo>,
}

/// A client of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    config: ClientConfig,
    credentials: Option<Credentials>,
    cache: Mutex<Cache>,
    /// The pause that ends last, of those that brokers have announced to this client.
    pause: Mutex<Option<Pause>>,
    /// The pauses of the pool that this client belongs to.
    user_pauses: OnceLock<Arc<UserPauses>>,
}

/// Holds the connection to one address. Its lock is held while connecting, so that two callers never open two
/// connections to the same broker. Callers of other brokers do not wait for it.
type Slot = Arc<tokio::sync::Mutex<Option<Arc<Connection>>>>;

/// Metadata from earlier answers, and the connections by address.
#[derive(Default)]
struct Cache {
    brokers: HashMap<i32, String>,
    topics: HashMap<String, Arc<TopicInfo>>,
    slots: HashMap<String, Slot>,
    /// The addresses of the slots that have had a connection, the one with the newest connection last.
    opened: Vec<String>,
}

impl Client {
    /// Connects to one of the bootstrap addresses.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] with the last reason if no broker answers.
    pub async fn connect(config: ClientConfig) -> Result<Self> {
        Self::connect_with_tokens(config, None).await
    }

    /// As [`Client::connect`]. With a source of tokens, the client logs in with OAUTHBEARER instead of `config.login`.
    ///
    /// # Errors
    /// As [`Client::connect`]; [`ClientError::Login`] if the source has no token, or the broker refuses it.
    pub async fn connect_with_tokens(
        config: ClientConfig,
        tokens: Option<Arc<dyn TokenSource>>,
    ) -> Result<Self> {
        let fixed = config.login.clone().map(Credentials::Fixed);
        let client = Self::unconnected(config, tokens.map(Credentials::Tokens).or(fixed));
        client.any().await?;
        Ok(client)
    }

    fn unconnected(config: ClientConfig, credentials: Option<Credentials>) -> Self {
        Self {
            shared: Arc::new(Shared {
                config,
                credentials,
                cache: Mutex::default(),
                pause: Mutex::default(),
                user_pauses: OnceLock::new(),
            }),
        }
    }

    /// Longest wait for an answer.
    pub fn timeout(&self) -> Duration {
        self.shared.config.timeout
    }

    /// The current time in Unix ms, by [`ClientConfig::clock`].
    pub fn now_ms(&self) -> i64 {
        (self.shared.config.clock.0)()
    }

    /// The client id that its requests carry.
    pub fn client_id(&self) -> &str {
        &self.shared.config.client_id
    }

    /// Reports the long pauses of this client to its pool.
    pub(crate) fn share_pauses(&self, pauses: &Arc<UserPauses>) {
        self.shared.user_pauses.get_or_init(|| pauses.clone());
    }

    /// Remembers the throttle time of a response on this connection.
    pub(crate) fn record_throttle(&self, connection: &Connection, quota: Quota, throttle_ms: i32) {
        if let Some(pause) = Pause::announced(quota, throttle_ms) {
            connection.pause_until(pause.until);
            self.record_pause(pause);
        }
    }

    fn record_pause(&self, pause: Pause) {
        if let Some(pauses) = self.shared.user_pauses.get() {
            pauses.record(self.shared.config.principal(), pause);
        }
        let mut last = self.shared.pause.lock();
        if last.is_none_or(|last| last.until <= pause.until) {
            *last = Some(pause);
        }
    }

    /// Whether the pool rejects calls because of this client's pause.
    pub(crate) fn is_rejected_by_pool(&self) -> bool {
        self.shared.pause.lock().is_some_and(Pause::rejects_calls)
    }

    /// The error for a call that should not wait, if a broker pauses this client for more than another second.
    #[doc(hidden)]
    pub fn current_throttle(&self) -> Option<ClientError> {
        let pause = *self.shared.pause.lock();
        pause.filter(|it| it.is_long()).map(Pause::error)
    }

    /// The error for a call that has run out of time, if a quota is the likely cause. After its pause, a broker may hold the next
    /// request for almost [`Client::timeout`].
    #[doc(hidden)]
    pub fn recent_throttle(&self) -> Option<ClientError> {
        let pause = *self.shared.pause.lock();
        let pause = pause.filter(|it| it.until.elapsed() < self.timeout());
        pause.map(Pause::error)
    }

    /// A connection to any broker.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub async fn any(&self) -> Result<Arc<Connection>> {
        self.any_except(&[]).await
    }

    /// A connection to any address that is not in `failed`.
    async fn any_except(&self, failed: &[String]) -> Result<Arc<Connection>> {
        if let Some((_, own)) = &self.shared.config.own
            && !failed.contains(own)
            // The broker of this process cannot hang while its client runs.
            && let Ok(connection) = self.open(own).await
        {
            return Ok(connection);
        }
        let addresses: Vec<String> = {
            let cache = self.shared.cache.lock();
            let mut slots = cache.slots.iter().filter(|(at, _)| !failed.contains(*at));
            let open = slots.find_map(|(_, slot)| {
                let slot = slot.try_lock().ok()?;
                slot.as_ref()
                    .filter(|connection| !connection.is_closed())
                    .cloned()
            });
            if let Some(connection) = open {
                return Ok(connection);
            }
            let listed = self.shared.config.bootstrap.split(',').map(str::trim);
            let listed = listed.filter(|address| !address.is_empty());
            let mut addresses: Vec<_> = listed
                .map(|address| without_listener_name(address).to_owned())
                .chain(cache.brokers.values().cloned())
                .filter(|address| !failed.contains(address))
                .collect();
            // A degraded node accepts a connection, and ends it at the first request. So the addresses take turns.
            addresses.sort_by_key(|address| cache.opened.iter().position(|it| it == address));
            addresses
        };
        self.first_of(&addresses).await
    }

    /// The first connection that opens. A broker that does not answer delays the result by at most
    /// [`NEXT_BROKER_DELAY`].
    fn first_of<'a>(&'a self, addresses: &'a [String]) -> BoxFuture<'a, Result<Arc<Connection>>> {
        Box::pin(async move {
            let mut untried = addresses.iter();
            let mut tried = FuturesUnordered::new();
            let mut last = ClientError::Usage("the list of brokers is empty".to_owned());
            loop {
                match untried.next() {
                    Some(address) => tried.push(self.open(address)),
                    None if tried.is_empty() => return Err(last),
                    None => {}
                }
                tokio::select! {
                    biased;
                    Some(opened) = tried.next() => match opened {
                        Ok(connection) => return Ok(connection),
                        // All brokers have the same users.
                        Err(error @ ClientError::Login { .. }) => return Err(error),
                        Err(error) => last = error,
                    },
                    () = tokio::time::sleep(NEXT_BROKER_DELAY), if untried.len() > 0 => {}
                }
            }
        })
    }

    /// Opens a new connection that no other caller uses.
    ///
    /// # Errors
    /// As [`Connection::open`].
    pub async fn connect_to(&self, address: &str) -> Result<Connection> {
        self.connect_boxed(address).await
    }

    fn connect_boxed<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Connection>> {
        Box::pin(async move {
            let config = &self.shared.config;
            let (net, id, timeout) = (&config.net, &config.client_id, config.timeout);
            match (&config.act_for, &self.shared.credentials) {
                (Some(client), _) => Connection::open_for(net, address, id, timeout, client).await,
                (_, Some(login)) => Connection::open_with(net, address, id, timeout, login).await,
                (None, None) => Connection::open(net, address, id, timeout).await,
            }
        })
    }

    /// The open connection to an address, or a new one.
    pub(crate) async fn open(&self, address: &str) -> Result<Arc<Connection>> {
        let slot = {
            let mut cache = self.shared.cache.lock();
            cache.slots.entry(address.to_owned()).or_default().clone()
        };
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        let connection = Arc::new(self.connect_to(address).await?);
        *slot = Some(connection.clone());
        let mut cache = self.shared.cache.lock();
        cache.opened.retain(|it| it != address);
        cache.opened.push(address.to_owned());
        Ok(connection)
    }

    /// A connection to the broker with this id.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub async fn broker(&self, id: i32) -> Result<Arc<Connection>> {
        self.open(&self.address_of(id)?).await
    }

    /// The address of a broker that this client reaches at another address than the advertised one.
    pub(crate) fn own_address(&self, id: i32) -> Option<String> {
        let own = self.shared.config.own.as_ref();
        own.filter(|(own, _)| *own == id)
            .map(|(_, address)| address.clone())
    }

    /// The address of a broker in the last metadata.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] when they do not name it.
    pub fn address_of(&self, id: i32) -> Result<String> {
        let known = || self.shared.cache.lock().brokers.get(&id).cloned();
        let address = self.own_address(id).or_else(known);
        address.ok_or_else(|| ClientError::Unreachable {
            address: format!("broker {id}"),
            reason: "it is not in the cluster metadata".to_owned(),
        })
    }

    /// Sends a request that is not part of Kafka's protocol to any broker.
    ///
    /// # Errors
    /// As [`Connection::call_own`].
    pub async fn call_own(&self, key: i16, body: bytes::Bytes) -> Result<bytes::Bytes> {
        self.any().await?.call_own(key, body).await
    }

    /// Sends a request to any broker. If the connection ends, a request for metadata or settings goes to each other address in turn.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn call<R: Request>(&self, request: &R, newest: i16) -> Result<R::Response> {
        let (mut connection, mut failed) = (self.any().await?, Vec::new());
        loop {
            let error = match connection.call(request, newest).await {
                Err(error @ ClientError::Disconnected { .. }) if is_repeatable(R::KEY) => error,
                answer => return answer,
            };
            failed.push(connection.address().to_owned());
            connection = self.any_except(&failed).await.or(Err(error))?;
        }
    }

    /// Sends a request to the controller.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn call_controller<R: Request>(
        &self,
        request: &R,
        newest: i16,
    ) -> Result<R::Response> {
        let controller = self.cluster().await?.controller;
        self.broker(controller).await?.call(request, newest).await
    }

    /// Sends a request to every broker, and returns all answers.
    ///
    /// The metadata list a broker for a short time after it has died. If one does not answer, all brokers are asked again,
    /// because its groups and transactions have moved to other coordinators by then.
    ///
    /// # Errors
    /// An error that is not retriable, or the last one if a broker still does not answer after [`Client::timeout`].
    pub(crate) async fn each_broker<T>(
        &self,
        ask: impl AsyncFn(i32, Arc<Connection>) -> Result<T>,
    ) -> Result<Vec<T>> {
        let began = Instant::now();
        let ask_all = async |client: &Self| {
            let mut answers = Vec::new();
            for broker in client.cluster().await?.brokers {
                answers.push(ask(broker.id, client.broker(broker.id).await?).await?);
            }
            Ok(answers)
        };
        // The cluster soon removes a broker that does not answer. Waiting for it must not use up the time for a retry.
        let config = ClientConfig {
            timeout: self.timeout().min(LEADER_TIMEOUT),
            ..self.shared.config.clone()
        };
        let quick = Self::unconnected(config, self.shared.credentials.clone());
        loop {
            let may_be_slow = began.elapsed() >= self.timeout() / 2;
            let asked = ask_all(if may_be_slow { self } else { &quick });
            match asked.await {
                Err(error)
                    if ClientError::is_retriable(&error) && began.elapsed() < self.timeout() =>
                {
                    tokio::time::sleep(RETRY_DELAY * 5).await;
                }
                done => return done,
            }
        }
    }

    /// The metadata of a topic, from the cache if this client has asked for the topic before.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it does not exist.
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicInfo>> {
        let cached = self.shared.cache.lock().topics.get(name).cloned();
        if let Some(topic) = cached {
            return Ok(topic);
        }
        self.refresh(name, false).await.map(Arc::new)
    }

    /// Fetches the metadata of a topic. With `create`, the broker creates a missing topic if its settings allow that.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it does not exist.
    pub async fn refresh(&self, name: &str, create: bool) -> Result<TopicInfo> {
        let answer = self.metadata(&metadata_of(name, create)).await?;
        let topic = answer
            .topics
            .first()
            .map(|topic| info(topic, name))
            .transpose()?;
        topic.ok_or_else(|| ClientError::Incomplete {
            what: format!("topic {name}"),
        })
    }

    /// Asks all brokers for a topic, and caches the first metadata that is newer than `known`. A broker that is cut off from its
    /// peers keeps reporting outdated leaders.
    pub(crate) async fn find_newer(&self, known: &TopicInfo) {
        let mut addresses: Vec<_> = {
            let cache = self.shared.cache.lock();
            let address = |(id, at): (&i32, &String)| self.own_address(*id).unwrap_or(at.clone());
            cache.brokers.iter().map(address).collect()
        };
        // The order of a hash map would make the simulation nondeterministic.
        addresses.sort();
        let request = &metadata_of(&known.name, false);
        let mut responses = FuturesUnordered::new();
        for address in &addresses {
            responses.push(async move { self.open(address).await?.call(request, 12).await });
        }
        let deadline = Instant::now() + NEXT_BROKER_DELAY;
        while let Ok(Some(response)) = tokio::time::timeout_at(deadline, responses.next()).await {
            let Ok(response) = response else { continue };
            let mut topics = response.topics.iter().filter_map(|it| info(it, "").ok());
            if topics.any(|it| it.is_newer_than(known)) {
                return self.remember(&response);
            }
        }
    }

    /// As [`Client::await_topic_within`], for at most [`Client::timeout`].
    ///
    /// # Errors
    /// As [`Client::refresh`]; the last error when the time is up.
    pub async fn await_topic(
        &self,
        name: &str,
        create: bool,
        unknown: Duration,
    ) -> Result<TopicInfo> {
        self.await_topic_within(name, create, unknown, self.timeout())
            .await
    }

    /// As [`Client::refresh`], but waits until at least one partition has a leader. It does not wait for the others, so that an
    /// offline partition cannot block them. The wait is at most `patience`, and for a topic that does not exist at most
    /// `unknown`, because its creation may be under way.
    ///
    /// # Errors
    /// As [`Client::refresh`]; the last error when the time is up.
    pub async fn await_topic_within(
        &self,
        name: &str,
        create: bool,
        unknown: Duration,
        patience: Duration,
    ) -> Result<TopicInfo> {
        let began = Instant::now();
        loop {
            let error = match self.refresh(name, create).await {
                Ok(info) if info.is_led() => return Ok(info),
                Ok(_) => ClientError::Refused {
                    what: format!("topic {name}"),
                    code: ResponseError::LeaderNotAvailable.code(),
                    message: Some(NO_LEADER.to_owned()),
                },
                Err(error) => error,
            };
            let patience = match error.response_error() {
                Some(ResponseError::UnknownTopicOrPartition) => unknown.min(patience),
                _ => patience,
            };
            if !error.is_retriable() || began.elapsed() >= patience {
                return Err(error);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// All topics, by name.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn topics(&self) -> Result<Vec<TopicInfo>> {
        let answer = self
            .metadata(&MetadataRequest::default().with_topics(None))
            .await?;
        let mut topics = answer
            .topics
            .iter()
            .map(|topic| info(topic, ""))
            .collect::<Result<Vec<_>>>()?;
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// The id of the cluster, and the result for each of these topics, or for all. It creates none.
    ///
    /// # Errors
    /// [`ClientError`] when the whole request fails.
    pub async fn each_topic(
        &self,
        names: Option<&[String]>,
    ) -> Result<(Option<String>, BTreeMap<String, Result<TopicInfo>>)> {
        let asked =
            |name: &String| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
        let request = MetadataRequest::default()
            .with_topics(names.map(|names| names.iter().map(asked).collect()))
            .with_allow_auto_topic_creation(false);
        let answer = self.metadata(&request).await?;
        let topics = answer
            .topics
            .iter()
            .filter_map(|topic| Some((topic.name.as_ref()?.to_string(), info(topic, ""))));
        let mut by_name = BTreeMap::new();
        by_name.extend(topics);
        Ok((answer.cluster_id.as_ref().map(ToString::to_string), by_name))
    }

    /// The cluster as a whole.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn cluster(&self) -> Result<ClusterInfo> {
        let answer = self
            .metadata(&MetadataRequest::default().with_topics(Some(Vec::new())))
            .await?;
        let mut brokers: Vec<_> = answer
            .brokers
            .iter()
            .map(|broker| BrokerInfo {
                id: broker.node_id.0,
                address: address(&broker.host, broker.port),
                rack: broker.rack.as_ref().map(ToString::to_string),
            })
            .collect();
        brokers.sort_by_key(|broker| broker.id);
        Ok(ClusterInfo {
            id: answer.cluster_id.map(|id| id.to_string()),
            controller: answer.controller_id.0,
            brokers,
        })
    }

    fn metadata<'a>(
        &'a self,
        request: &'a MetadataRequest,
    ) -> BoxFuture<'a, Result<MetadataResponse>> {
        Box::pin(async move {
            let answer = self.call(request, 12).await?;
            if let Some(pause) = Pause::announced(Quota::RequestTime, answer.throttle_time_ms) {
                self.record_pause(pause);
            }
            self.remember(&answer);
            Ok(answer)
        })
    }

    fn remember(&self, answer: &MetadataResponse) {
        let mut cache = self.shared.cache.lock();
        // Every answer lists all brokers. An empty list would leave no broker to connect to, so the old list
        // is kept.
        if !answer.brokers.is_empty() {
            let brokers = answer.brokers.iter();
            cache.brokers = brokers
                .map(|broker| (broker.node_id.0, address(&broker.host, broker.port)))
                .collect();
        }
        for topic in &answer.topics {
            match (info(topic, ""), &topic.name) {
                (Ok(info), _) => {
                    cache.topics.insert(info.name.clone(), Arc::new(info));
                }
                (Err(_), Some(name)) => {
                    cache.topics.remove(name.as_str());
                }
                (Err(_), None) => {}
            }
        }
    }

    /// A connection to the leader of a partition.
    ///
    /// # Errors
    /// [`ClientError`], retriable while the partition has no leader.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<Arc<Connection>> {
        self.open(&self.leader_address(topic, partition).await?)
            .await
    }

    /// The address of a partition's leader, according to the cached metadata.
    pub(crate) async fn leader_address(&self, topic: &str, partition: i32) -> Result<String> {
        let info = self.topic(topic).await?;
        let found = info.partition(partition);
        let what = || format!("{topic}-{partition}");
        let leader = match found {
            None => {
                return Err(ClientError::Refused {
                    what: what(),
                    code: ResponseError::UnknownTopicOrPartition.code(),
                    message: None,
                });
            }
            Some(info) if info.leader < 0 => {
                return Err(ClientError::Refused {
                    what: what(),
                    code: ResponseError::LeaderNotAvailable.code(),
                    message: Some(NO_LEADER.to_owned()),
                });
            }
            Some(info) => info.leader,
        };
        self.address_of(leader)
    }
}

/// Whether a request may go to a second broker, although the first one may have executed it.
fn is_repeatable(key: i16) -> bool {
    matches!(
        ApiKey::try_from(key),
        Ok(ApiKey::Metadata
            | ApiKey::FindCoordinator
            | ApiKey::DescribeCluster
            | ApiKey::DescribeConfigs
            | ApiKey::DescribeAcls
            | ApiKey::DescribeClientQuotas
            | ApiKey::DescribeUserScramCredentials)
    )
}

/// `host:port`. An IPv6 address is put in brackets, because it contains colons itself.
pub fn address(host: &str, port: i32) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// A metadata request for one topic. With `create`, the broker creates a missing topic if its settings allow that.
pub(crate) fn metadata_of(name: &str, create: bool) -> MetadataRequest {
    let asked = MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
    MetadataRequest::default()
        .with_topics(Some(vec![asked]))
        .with_allow_auto_topic_creation(create)
}

fn info(topic: &MetadataResponseTopic, asked: &str) -> Result<TopicInfo> {
    let name = topic
        .name
        .as_ref()
        .map_or_else(|| asked.to_owned(), |name| name.to_string());
    ClientError::check(topic.error_code, || format!("topic {name}"), None)?;
    let ids =
        |ids: &[kafka_protocol::messages::BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    let mut partitions: Vec<_> = topic
        .partitions
        .iter()
        .map(|partition| PartitionInfo {
            index: partition.partition_index,
            leader: partition.leader_id.0,
            leader_epoch: partition.leader_epoch,
            replicas: ids(&partition.replica_nodes),
            in_sync: ids(&partition.isr_nodes),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.index);
    Ok(TopicInfo {
        name,
        id: topic.topic_id,
        internal: topic.is_internal,
        partitions,
    })
}

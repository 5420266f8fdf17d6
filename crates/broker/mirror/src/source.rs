//! The connections to a source. *Only the settings of this node allow a file or an address.*

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_coordinators::topics::TopicError;
use dlog_broker_node::config::ListenerConfig;
use dlog_client::{
    Client, ClientConfig, ClientError, ClientLogin, Connection, TokenSource, TopicInfo,
};
use dlog_env::tls::TlsClient;
use dlog_env::{Allowlist, InvalidEntry, Limited, Net};
use dlog_metadata::configs::broker::MirrorValues;
use dlog_metadata::mirror::{Mirror, Source};
use futures_util::future::try_join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::Mirrors;

/// The longest wait for an answer of the source.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The first version of ListOffsets with [`Mark::LocalStart`]. Older brokers have no tiered storage.
const LOCAL_STARTS: i16 = 8;

const CLIENT_ID: &str = "dlog-mirror";

const NOT_ALLOWED: &str = "dlog.mirror.allowed.addresses does not allow this address";

/// The content of `SOURCE.properties`.
#[derive(Debug, Default)]
pub struct SourceFile {
    /// The brokers to connect to first.
    pub bootstrap: Option<String>,
    /// The client id, for the quotas of the source.
    pub client_id: Option<String>,
    /// The TLS of the connections.
    pub tls: Option<TlsClient>,
    /// The login.
    pub login: Option<ClientLogin>,
}

/// Reads such a file. An error has no secret.
pub type ReadSourceFile = fn(&Path) -> Result<SourceFile, String>;

/// Such a file, and the source of its tokens if it has client credentials.
pub type SourceWithTokens = (SourceFile, Option<Arc<dyn TokenSource>>);

/// As [`ReadSourceFile`], with the source of tokens.
pub type ReadSourceTokens = fn(&Path) -> Result<SourceWithTokens, String>;

/// The result for each topic that the source was asked for, by name.
pub(super) type Topics = BTreeMap<String, Result<TopicInfo, ClientError>>;

/// A partition of the source: the name of its topic, and its index.
pub(super) type SourceKey = (Arc<str>, i32);

/// An offset that ListOffsets gives.
#[derive(Clone, Copy)]
pub(super) enum Mark {
    Start,
    /// The first offset that is not only in tiered storage.
    LocalStart,
    HighWatermark,
    LastStable,
}

/// Returns the addresses that a node with these listeners may reach.
pub fn allowlist(
    settings: &MirrorValues,
    listeners: &[ListenerConfig],
) -> Result<Allowlist, InvalidEntry> {
    match &settings.dlog_mirror_allowed_addresses {
        Some(text) => text.parse(),
        None if listeners.iter().all(|it| it.bind.ip().is_loopback()) => Ok(Allowlist::loopback()),
        None => Ok(Allowlist::default()),
    }
}

/// Returns the text of an error. It has no bytes of an invalid answer, because the address may be that of another service.
pub(super) fn explain(error: &ClientError) -> String {
    let text = match error {
        ClientError::Malformed { address, .. } | ClientError::Disconnected { address, .. } => {
            format!(
                "{address} closed the connection or sent an invalid response: check the address, TLS settings and credentials, and use the port for Kafka clients"
            )
        }
        ClientError::Unreachable { address, reason } => format!("cannot reach {address}: {reason}"),
        _ => error.to_string(),
    };
    // The advice of the client is for a command's own connection.
    text.replace(", or dlog login", "")
        .replace("with --command-config", "in a file for --source")
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// A client of a source.
#[derive(Clone)]
pub(super) struct SourceClient {
    pub client: Client,
    cluster_id: Arc<str>,
}

/// Why the metadata of the source cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("{0}")]
    Unavailable(String),
    #[error("the source's cluster id has changed since the mirror was created")]
    OtherCluster,
}

impl From<ClientError> for SourceError {
    fn from(error: ClientError) -> Self {
        Self::Unavailable(explain(&error))
    }
}

impl From<TopicError> for SourceError {
    fn from(error: TopicError) -> Self {
        Self::Unavailable(error.message)
    }
}

impl SourceClient {
    /// Connects, with the current settings and files of this node.
    pub(super) async fn open(mirrors: &Mirrors, mirror: &Mirror) -> Result<Self, SourceError> {
        let client = connect(mirrors, &mirror.plan.source)
            .await
            .map_err(SourceError::Unavailable)?;
        Ok(Self {
            client,
            cluster_id: mirror.cluster_id.as_str().into(),
        })
    }

    /// Returns the metadata of these topics, or of all.
    pub(super) async fn topics(&self, names: Option<&[String]>) -> Result<Topics, SourceError> {
        let (cluster_id, topics) = self.client.each_topic(names).await?;
        self.check_cluster(cluster_id.as_deref()).map(|()| topics)
    }

    fn check_cluster(&self, found: Option<&str>) -> Result<(), SourceError> {
        match found {
            Some(found) if found == &*self.cluster_id => Ok(()),
            Some(_) => Err(SourceError::OtherCluster),
            None => Err(SourceError::Unavailable(
                "a broker of the source reports no cluster id".to_owned(),
            )),
        }
    }

    /// Opens a connection that nothing else uses, and checks the cluster behind it.
    pub(super) async fn connect_to(&self, broker: i32) -> Result<Connection, SourceError> {
        let connection = self
            .client
            .connect_to(&self.client.address_of(broker)?)
            .await?;
        let answer = connection
            .call(
                &MetadataRequest::default().with_topics(Some(Vec::new())),
                12,
            )
            .await?;
        self.check_cluster(answer.cluster_id.as_deref())
            .map(|()| connection)
    }

    /// Returns an offset of each partition of these topics.
    pub(super) async fn marks(
        &self,
        topics: &[&TopicInfo],
        mark: Mark,
    ) -> Result<BTreeMap<SourceKey, i64>, SourceError> {
        let mut by_leader = BTreeMap::<i32, Vec<(SourceKey, i32)>>::new();
        for topic in topics {
            let name: Arc<str> = topic.name.as_str().into();
            for it in &topic.partitions {
                if it.leader < 0 {
                    return Err(SourceError::Unavailable(format!(
                        "{name}-{} has no leader at the source",
                        it.index
                    )));
                }
                by_leader
                    .entry(it.leader)
                    .or_default()
                    .push(((name.clone(), it.index), it.leader_epoch));
            }
        }
        let asking = by_leader.iter().map(|(leader, wanted)| async move {
            let found = list_offsets(&*self.client.broker(*leader).await?, wanted, mark).await?;
            match wanted.iter().find(|(key, _)| !found.contains_key(key)) {
                Some(((name, index), _)) => Err(SourceError::Unavailable(format!(
                    "the source returned no offset for {name}-{index}"
                ))),
                None => Ok(found),
            }
        });
        let responses = try_join_all(asking).await?;
        let mut all = BTreeMap::new();
        all.extend(responses.into_iter().flatten());
        Ok(all)
    }
}

/// Asks one broker for an offset of partitions, each with its leader epoch. The result lacks those with an error.
pub(super) async fn list_offsets(
    connection: &Connection,
    wanted: &[(SourceKey, i32)],
    mark: Mark,
) -> Result<BTreeMap<SourceKey, i64>, ClientError> {
    let (timestamp, isolation, version) = match mark {
        Mark::Start => (-2, 0, 7),
        Mark::LocalStart => (-4, 0, LOCAL_STARTS),
        Mark::HighWatermark => (-1, 0, 7),
        Mark::LastStable => (-1, 1, 7),
    };
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for ((name, index), epoch) in wanted {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(*index)
            .with_timestamp(timestamp);
        topics
            .entry(name)
            .or_default()
            .push(partition.with_current_leader_epoch(*epoch));
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        ListOffsetsTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions)
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(isolation)
        .with_topics(topics.collect());
    let mut found = BTreeMap::new();
    for topic in connection.call(&request, version).await?.topics {
        let name: Arc<str> = topic.name.as_str().into();
        let sound = topic
            .partitions
            .iter()
            .filter(|it| it.error_code == 0 && it.offset >= 0);
        found.extend(sound.map(|it| ((name.clone(), it.partition_index), it.offset)));
    }
    Ok(found)
}

/// Whether an offset of a partition is surely not in tiered storage. *An error is no proof of that.*
pub(super) async fn is_local(
    connection: &Connection,
    wanted: (SourceKey, i32),
    offset: i64,
) -> Result<bool, ClientError> {
    let newest = connection.newest::<ListOffsetsRequest>();
    if newest.is_some_and(|version| version < LOCAL_STARTS) {
        return Ok(true);
    }
    let starts = list_offsets(connection, std::slice::from_ref(&wanted), Mark::LocalStart).await?;
    Ok(starts.get(&wanted.0).is_some_and(|start| *start <= offset))
}

/// Connects to each broker of a source. Returns its cluster id.
pub(super) async fn try_all(mirrors: &Mirrors, source: &Source) -> Result<String, String> {
    let client = connect(mirrors, source).await?;
    let cluster = client.cluster().await.map_err(|error| explain(&error))?;
    let connecting = cluster
        .brokers
        .iter()
        .map(|broker| client.broker(broker.id));
    let connected = try_join_all(connecting).await;
    connected.map_err(|error| {
        format!(
            "the source advertises a broker that fails: {}",
            explain(&error)
        )
    })?;
    cluster
        .id
        .ok_or_else(|| "the source reports no cluster id".to_owned())
}

async fn connect(mirrors: &Mirrors, source: &Source) -> Result<Client, String> {
    let state = &mirrors.state;
    let settings = state.settings().mirror.clone();
    let (file, tokens) = match source {
        Source::Address(addresses) => {
            let file = SourceFile {
                bootstrap: Some(addresses.clone()),
                ..SourceFile::default()
            };
            (file, None)
        }
        Source::File(name) => read_file(mirrors, &settings, name).await?,
    };
    let limited = Limited {
        allowlist: allowlist(&settings, &state.config.listeners)
            .map_err(|error| error.to_string())?,
        refusal: NOT_ALLOWED,
        tls: file.tls,
    };
    let bootstrap = file
        .bootstrap
        .ok_or_else(|| format!("{source}.properties has no bootstrap.servers"))?;
    let config = ClientConfig {
        client_id: file.client_id.unwrap_or_else(|| CLIENT_ID.to_owned()),
        timeout: TIMEOUT,
        net: match state.cluster.links.net() {
            simulated @ Net::Sim(_) => simulated.clone(),
            _ => Net::Limited(Arc::new(limited)),
        },
        login: file.login,
        ..ClientConfig::new(bootstrap)
    };
    Client::connect_with_tokens(config, tokens)
        .await
        .map_err(|error| explain(&error))
}

async fn read_file(
    mirrors: &Mirrors,
    settings: &MirrorValues,
    name: &str,
) -> Result<SourceWithTokens, String> {
    check_name("a source", name)?;
    let folder = settings
        .dlog_mirror_dir
        .as_deref()
        .filter(|it| !it.is_empty());
    let folder = folder.ok_or_else(|| {
        format!("set dlog.mirror.dir to a directory that contains {name}.properties, and send the node SIGHUP")
    })?;
    let readers = (
        mirrors.read_file_with_tokens.get().copied(),
        mirrors.read_file.get().copied(),
    );
    let path = Path::new(folder).join(format!("{name}.properties"));
    let reading = mirrors.state.run_blocking(move || match readers {
        (Some(read), _) => read(&path),
        (_, Some(read)) => Ok((read(&path)?, None)),
        (None, None) => Err("this node cannot read the files of sources yet".to_owned()),
    });
    reading.await.map_err(|error| error.to_string())?
}

/// Checks the name of a mirror or of a source. *A source's name is never a path.*
pub(super) fn check_name(what: &str, name: &str) -> Result<(), String> {
    dlog_remote::names::check_part(name)
        .map_err(|error| format!("this is not the name of {what}: {error}"))
}

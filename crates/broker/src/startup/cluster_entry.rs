//! Founds or joins the cluster at startup, and finds the host names under which other nodes and clients reach this node.

use dlog_broker_cluster::bootstrap::{self, Entrance, Newcomer, OwnHosts};
use dlog_broker_cluster::{Links, bracketed};
use dlog_broker_node::config::{BrokerConfig, ListenerConfig};
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::identity::{self, Identity};
use dlog_controller::Start;
use dlog_env::Random;
use dlog_metadata::Endpoint;
use dlog_metadata::configs::broker::BrokerValues;
use dlog_storage::LogEnv;
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::record::crc32c;
use uuid::Uuid;

use super::data_directory::{Folder, found_cluster};
use super::security::first_image;
use super::{blocking, empty_directory};

/// The id of an empty data folder. It is random, so that the node does not count as a voter whose votes it has lost.
pub(super) fn new_directory_id(folder: &Folder) -> Uuid {
    if is_planted(Fault::EmptyDiskVotes)
        && let Some(peer) = &folder.config.peer
    {
        return Uuid::from_u128(crc32c(peer.bind.to_string().as_bytes()).into());
    }
    folder.process.random.uuid()
}

/// Has a node with an empty folder found a cluster or join one.
pub(super) async fn enter_first(
    folder: &Folder,
    links: &Links,
    directory_id: Uuid,
    peer: Option<&mut Endpoint>,
) -> Result<(Identity, Start)> {
    let (process, config) = (&folder.process, &folder.config);
    let values = BrokerValues::given(&config.settings).server;
    let listened = peer.ok_or_else(|| BrokerError::Config {
        name: "join",
        reason: "other nodes must be able to reach this one: set its peer address with --peer, for example 0.0.0.0:9093"
            .to_owned(),
    })?;
    let is_known = !config
        .peer
        .as_ref()
        .is_some_and(ListenerConfig::has_no_host);
    let newcomer = Newcomer {
        links,
        join: &config.join,
        directory_id,
        cluster_id: values.cluster_id,
        node_id: config
            .settings
            .contains_key("node.id")
            .then_some(values.node_id),
        host: is_known.then(|| listened.host.clone()),
        port: listened.port,
    };
    let entrance = newcomer.enter().await;
    let entrance = entrance.map_err(|reason| BrokerError::Config {
        name: "join",
        reason,
    })?;
    let host = match &entrance {
        Entrance::Found { host } => host.clone(),
        Entrance::Joined { host, .. } => Some(host.clone()),
    };
    listened.host = host.unwrap_or_else(|| listened.host.clone());
    let address = format!("{}:{}", bracketed(&listened.host), listened.port);
    let (logs, own, random) = (folder.logs.clone(), config.clone(), process.random.clone());
    blocking(process, move || {
        save_identity(&logs, &own, &random, directory_id, &entrance, &address)
    })
    .await
}

/// Finds the cluster of a node that restarts with its data folder. Returns the hosts under which others may reach the
/// node.
pub(super) async fn find_own_hosts(
    folder: &Folder,
    links: &Links,
    identity: &Identity,
) -> Result<OwnHosts> {
    let found = bootstrap::find_own_hosts(links, &folder.config.join, identity).await;
    found.map_err(|other| BrokerError::Config {
        name: "join",
        reason: format!(
            "these nodes belong to cluster {other}, but {} belongs to cluster {}: choose another data directory, or the nodes of its \
             cluster",
            folder.config.data_dir.display(),
            identity.cluster_id
        ),
    })
}

/// Advertises the peer host on listeners without a configured host. Warns of listeners that clients on other machines
/// cannot reach.
pub(super) fn name_hosts(
    listeners: &[ListenerConfig],
    peer: Option<&Endpoint>,
    endpoints: &mut [Endpoint],
) {
    let unset = listeners.iter().zip(endpoints.iter_mut());
    for (_, endpoint) in unset.filter(|(listener, _)| listener.has_no_host()) {
        if let Some(peer) = peer {
            endpoint.host = peer.host.clone();
        }
    }
    for (listener, endpoint) in listeners.iter().zip(endpoints.iter()) {
        if advertises_local_host(listener, endpoint, endpoints) {
            tracing::warn!(
                event = "advertised_locally", listener = listener.name, address = %listener.bind,
                "the advertised host is {host}, so clients on other machines cannot connect to this server: set advertised.listeners to {name}://HOST:{port}, with a HOST that they can reach",
                host = endpoint.host, name = listener.name, port = endpoint.port
            );
        }
    }
}

/// Whether a listener accepts clients of other machines, but advertises an address that only this machine reaches.
///
/// With several listeners, one may be meant for this machine, as when a container publishes a port. That is accepted if
/// its host is configured and another listener advertises an address that other machines reach.
fn advertises_local_host(
    listener: &ListenerConfig,
    advertised: &Endpoint,
    all: &[Endpoint],
) -> bool {
    let is_here = |endpoint: &Endpoint| {
        let ip = endpoint.host.parse::<std::net::IpAddr>();
        endpoint.host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
    };
    let is_on_purpose = listener.advertised_host.is_some() && !all.iter().all(is_here);
    !listener.bind.ip().is_loopback() && is_here(advertised) && !is_on_purpose
}

/// Saves the identity of a node that has entered its cluster with an empty folder.
fn save_identity(
    logs: &LogEnv,
    config: &BrokerConfig,
    random: &Random,
    directory_id: Uuid,
    entrance: &Entrance,
    address: &str,
) -> Result<(Identity, Start)> {
    let values = BrokerValues::given(&config.settings).server;
    let identity = match entrance {
        Entrance::Found { .. } => Identity {
            cluster_id: values
                .cluster_id
                .unwrap_or_else(|| identity::kafka_uuid(random.uuid())),
            node_id: values.node_id,
            directory_id,
        },
        Entrance::Joined {
            cluster_id, voter, ..
        } => Identity {
            cluster_id: cluster_id.clone(),
            node_id: voter.node,
            directory_id,
        },
    };
    let dir = &config.data_dir;
    let raft = dir.join(dlog_controller::FOLDER);
    let start = match entrance {
        Entrance::Found { .. } => {
            found_cluster(logs, &raft, &identity, address, first_image(config)?)?;
            Start::Again
        }
        Entrance::Joined { .. } => Start::First,
    };
    identity::write(&*logs.disk, dir, &identity)?;
    empty_directory::report_joined(config, entrance, &identity);
    Ok((identity, start))
}

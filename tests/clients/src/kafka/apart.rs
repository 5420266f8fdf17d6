//! Brokers of Apache Kafka with their own hosts and disks, for faults. All of them are controllers too.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{DescribeQuorumRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::{BrokerOptions, Distribution, KafkaBroker};
use crate::faults::{Disk, Fault, Injected, Medium, Target};
use crate::network::Network;
use crate::wire::Connection;

const CLIENT_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;
const REPLICATION_PORT: u16 = 9094;

/// Brokers by their places, which are also their ids. Dropping it kills them.
pub(crate) struct KafkaHosts {
    brokers: Vec<KafkaBroker>,
    disks: Vec<Disk>,
    network: Network,
}

impl KafkaHosts {
    /// Starts the brokers below `folder`, and moves the calling thread to one more host.
    pub(crate) fn start(
        distribution: &Distribution,
        folder: &Path,
        count: usize,
        medium: Option<Medium>,
    ) -> Result<Self> {
        let network = Network::new(count + 1)?;
        ensure!(network.can_lose(), "the brokers need network namespaces");
        network.enter(count)?;
        let members: Vec<_> = (0..count)
            .map(|place| member(&network, folder, place, count))
            .collect();
        let mount = |it: &BrokerOptions| Some(Disk::mount(&it.data_dir.join("logs"), medium?));
        let disks = members.iter().filter_map(mount).collect::<Result<_>>()?;
        let start = &|place: usize| -> Result<KafkaBroker> {
            network.enter(place)?;
            KafkaBroker::start(distribution, &members[place])
        };
        // Each waits for a majority before it takes connections.
        let brokers = thread::scope(|scope| {
            let starting: Vec<_> = (0..count)
                .map(|place| scope.spawn(move || start(place)))
                .collect();
            let started = starting.into_iter().map(|one| one.join().ok());
            started
                .map(|one| one.context("a start panicked")?)
                .collect::<Result<_>>()
        })?;
        Ok(Self {
            brokers,
            disks,
            network,
        })
    }

    /// The address of a broker for clients.
    pub(crate) fn address(&self, place: usize) -> SocketAddr {
        (self.network.address(place), CLIENT_PORT).into()
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// The ids of the brokers' processes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.brokers.iter().map(KafkaBroker::pid).collect()
    }

    /// The place of the active controller. Metadata responses name a random broker instead.
    pub(crate) fn controller(&self) -> Result<Option<usize>> {
        let topic = TopicData::default()
            .with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let response = Connection::open(self.address(0))?.call(1, &request)?;
        let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
        let quorum = partitions.find(|it| it.error_code == 0);
        Ok(quorum.and_then(|it| usize::try_from(it.leader_id.0).ok()))
    }

    /// Begins a fault of a broker.
    pub(crate) fn inject(&self, place: usize, fault: Fault) -> Result<Injected> {
        let broker = &self.brokers[place];
        let target = Target {
            pid: broker.pid(),
            network: &self.network,
            host: place,
            disk: self.disks.get(place),
            kafka_logs: Some(&broker.log_dir),
        };
        target.inject(fault)
    }
}

/// The options of one broker. Timeouts and flushes keep Kafka's defaults.
fn member(network: &Network, folder: &Path, place: usize, count: usize) -> BrokerOptions {
    let ip = network.address(place);
    let voter = |id| format!("{id}@{}:{CONTROLLER_PORT}", network.address(id));
    let voters: Vec<_> = (0..count).map(voter).collect();
    let peers = format!("CONTROLLER://{ip}:{CONTROLLER_PORT},PEERS://{ip}:{REPLICATION_PORT}");
    let mut options = BrokerOptions::new(folder.join(format!("node-{place}")));
    (options.port, options.controller_port) = (CLIENT_PORT, CONTROLLER_PORT);
    // The host reaches no name server.
    options.jvm_arguments = vec!["-Djdk.net.hosts.file=/dev/null".to_owned()];
    options
        .with("node.id", &place.to_string())
        .with("controller.quorum.voters", &voters.join(","))
        // The start waits for the port on the namespace's loopback address.
        .with(
            "listeners",
            &format!("PLAINTEXT://0.0.0.0:{CLIENT_PORT},{peers}"),
        )
        .with(
            "advertised.listeners",
            &format!("PLAINTEXT://{ip}:{CLIENT_PORT},{peers}"),
        )
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT",
        )
        .with("inter.broker.listener.name", "PEERS")
        .with("min.insync.replicas", "2")
}

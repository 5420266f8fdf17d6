//! Three nodes of this server or of Apache Kafka, behind one interface.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::{NODES, TOPIC};
use crate::cluster::{Cluster, Setup};
use crate::eos::programs::Programs;
use crate::faults::{Fault, Injected, Medium};
use crate::kafka::KafkaHosts;
use crate::network::Network;
use crate::wire::Connection;

/// The server that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum System {
    /// This server.
    Dlog,
    /// Apache Kafka.
    Kafka,
}

/// Running nodes, by their places.
pub(super) enum Brokers {
    Dlog(Box<Cluster>),
    Kafka(Box<KafkaHosts>),
}

impl Brokers {
    /// Starts the nodes, and moves the calling thread to the clients' host.
    pub(super) fn start(
        system: System,
        programs: &Programs,
        folder: &Path,
        medium: Option<Medium>,
    ) -> Result<Self> {
        Ok(match system {
            System::Dlog => {
                let setup = Setup {
                    medium,
                    ..Setup::default()
                };
                Self::Dlog(Cluster::start_apart(&programs.dlog, folder, NODES, setup)?.into())
            }
            System::Kafka => Self::Kafka(
                KafkaHosts::start(&programs.distribution, folder, NODES, medium)?.into(),
            ),
        })
    }

    pub(super) fn bootstrap(&self) -> String {
        let addresses = (0..NODES).map(|place| self.address(place).to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    pub(super) fn controller(&self) -> Result<usize> {
        let place = match self {
            Self::Dlog(cluster) => cluster.controller()?,
            Self::Kafka(hosts) => hosts.controller()?,
        };
        place.context("there is no controller")
    }

    pub(super) fn inject(&self, place: usize, fault: Fault) -> Result<Injected> {
        match self {
            Self::Dlog(cluster) => cluster.inject(place, fault),
            Self::Kafka(hosts) => hosts.inject(place, fault),
        }
    }

    pub(super) fn network(&self) -> &Network {
        match self {
            Self::Dlog(cluster) => cluster.network(),
            Self::Kafka(hosts) => hosts.network(),
        }
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        match self {
            Self::Dlog(cluster) => cluster.pids(),
            Self::Kafka(hosts) => hosts.pids(),
        }
    }

    /// Fails when a node of this server has ended. Kafka ends on purpose when its disk is full.
    pub(super) fn must_run(&mut self) -> Result<()> {
        match self {
            Self::Dlog(cluster) => cluster.must_run(),
            Self::Kafka(_) => Ok(()),
        }
    }

    /// Creates the topic on all nodes, unless it exists. `leaders` has a place for each partition.
    pub(super) fn create_topic(&self, leaders: &[usize]) -> Result<()> {
        let ids = self.ids()?;
        let assignments = (0..).zip(leaders).map(|(partition, leader)| {
            let mut replicas = ids.clone();
            replicas.rotate_left(*leader);
            CreatableReplicaAssignment::default()
                .with_partition_index(partition)
                .with_broker_ids(replicas)
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let response = Connection::open(self.address(0))?.call(5, &request)?;
        let accepted = [0, ResponseError::TopicAlreadyExists.code()];
        ensure!(
            response
                .topics
                .iter()
                .all(|it| accepted.contains(&it.error_code)),
            "{response:?}"
        );
        Ok(())
    }

    /// Checks that the topic has these leaders, and that all replicas are in sync.
    pub(super) fn check_topic(&self, leaders: &[usize]) -> Result<()> {
        let ids = self.ids()?;
        let metadata = Connection::open(self.address(0))?.metadata(TOPIC)?;
        let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        let ready = partitions.filter(|it| {
            it.isr_nodes.len() == NODES && it.leader_id == ids[leaders[it.partition_index as usize]]
        });
        ensure!(
            ready.count() == leaders.len(),
            "leaders or ISRs differ from the plan: {:?}",
            metadata.topics
        );
        Ok(())
    }

    fn ids(&self) -> Result<Vec<BrokerId>> {
        let brokers = Connection::open(self.address(0))?.metadata(TOPIC)?.brokers;
        let id = |place| {
            let host = self.address(place).ip().to_string();
            let broker = brokers.iter().find(|it| it.host.as_str() == host);
            broker.map(|it| it.node_id).context("a node does not serve")
        };
        (0..NODES).map(id).collect()
    }

    fn address(&self, place: usize) -> SocketAddr {
        match self {
            Self::Dlog(cluster) => cluster.address(place),
            Self::Kafka(hosts) => hosts.address(place),
        }
    }
}

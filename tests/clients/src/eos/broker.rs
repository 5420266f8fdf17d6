//! The broker of a run, killed and started again on its folder and port: dlog, a cluster of dlog, or the real Kafka, which
//! validates the clients and the judge.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::EosOptions;
use super::programs::Programs;
use crate::cluster::Cluster;
use crate::compat::Against;
use crate::dataset::server::Server;
use crate::kafka::{BrokerOptions, Distribution, KafkaBroker, KafkaCluster};
use crate::process::free_port;
use crate::replicas;
use crate::server::create_topic;

/// Shorter session timeouts for the consumer protocol, so that a killed member is removed before 45 seconds. Members of the
/// classic protocol choose their own.
pub const QUICK_SESSIONS: [(&str, &str); 4] = [
    ("group.consumer.min.session.timeout.ms", "6000"),
    ("group.consumer.session.timeout.ms", "6000"),
    ("group.consumer.min.heartbeat.interval.ms", "500"),
    ("group.consumer.heartbeat.interval.ms", "500"),
];

/// A running broker. Dropping it kills the process.
pub enum Broker {
    /// `dlog serve`, with its default settings under the classic protocol.
    Dlog(Server),
    /// Several of them, and which one is killed next.
    Cluster(Cluster, usize),
    /// Apache Kafka; `None` only during a restart.
    Kafka(Box<BrokerOptions>, Box<Distribution>, Option<KafkaBroker>),
    /// Several brokers of Apache Kafka, and which one is killed next.
    KafkaCluster(KafkaCluster, usize),
}

impl Broker {
    /// Starts a broker on an empty folder.
    ///
    /// # Errors
    /// When it does not come up.
    pub fn start(
        options: &EosOptions,
        programs: &Programs,
        data: &Path,
        protocol: &str,
    ) -> Result<Self> {
        let settings = match protocol {
            "consumer" => &QUICK_SESSIONS[..],
            _ => &[],
        };
        if options.against == Against::Dlog {
            return Self::start_dlog(&programs.dlog, options.nodes, data, settings);
        }
        ensure!(
            options.nodes == 1,
            "the real Kafka is started as one node only"
        );
        if data.exists() {
            fs::remove_dir_all(data)?;
        }
        let mut options = BrokerOptions::new(data.to_owned())
            .with("offsets.topic.num.partitions", "4")
            .with("transaction.state.log.num.partitions", "4")
            .with("auto.create.topics.enable", "false");
        for (name, value) in settings {
            options = options.with(name, value);
        }
        options.heap_mib = 512;
        options.port = free_port()?;
        let distribution = programs.distribution.clone();
        let running = KafkaBroker::start(&distribution, &options)?;
        Ok(Self::Kafka(
            Box::new(options),
            Box::new(distribution),
            Some(running),
        ))
    }

    /// Starts this many nodes of dlog on empty folders.
    ///
    /// # Errors
    /// When they do not come up.
    pub fn start_dlog(
        program: &Path,
        nodes: u8,
        data: &Path,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        if nodes == 1 {
            return Server::start(program, data, settings).map(Self::Dlog);
        }
        if data.exists() {
            fs::remove_dir_all(data)?;
        }
        let cluster = Cluster::start_here(program, data, nodes.into(), settings)?;
        Ok(Self::Cluster(cluster, 0))
    }

    /// Where clients connect.
    pub fn bootstrap(&self) -> String {
        match self {
            Self::Dlog(server) => server.bootstrap(),
            Self::Cluster(cluster, _) => cluster.bootstrap(),
            Self::Kafka(options, ..) => format!("127.0.0.1:{}", options.port),
            Self::KafkaCluster(cluster, _) => cluster.bootstrap(),
        }
    }

    /// SIGKILL, and a start on the same folder; the time until it is ready again. In a cluster the nodes take turns, and the
    /// killed node restarts after the others have taken over.
    ///
    /// # Errors
    /// When it had ended before, or does not come up again.
    pub fn kill_and_restart(&mut self) -> Result<Duration> {
        match self {
            Self::Dlog(server) => server.kill_and_restart(),
            Self::Cluster(cluster, next) => {
                let (killed, node) = (Instant::now(), *next);
                *next = (node + 1) % cluster.size();
                cluster.kill(node)?;
                cluster.until_others_lead()?;
                cluster.launch(node)?;
                cluster.until_ready()?;
                Ok(killed.elapsed())
            }
            Self::KafkaCluster(cluster, next) => {
                let (killed, node) = (Instant::now(), *next);
                *next = (node + 1) % cluster.size();
                cluster.kill_and_restart(node)?;
                Ok(killed.elapsed())
            }
            Self::Kafka(options, distribution, running) => {
                let killed = Instant::now();
                // Dropped, it is killed.
                drop(running.take());
                *running = Some(KafkaBroker::start(distribution, options)?);
                Ok(killed.elapsed())
            }
        }
    }

    /// Fails when the broker has ended by itself.
    ///
    /// # Errors
    /// With its exit status.
    pub fn must_run(&mut self) -> Result<()> {
        match self {
            Self::Dlog(server) => server.must_run(),
            Self::Cluster(cluster, _) => cluster.must_run(),
            Self::Kafka(..) | Self::KafkaCluster(..) => Ok(()),
        }
    }

    /// Creates a topic with `dlog topic create`.
    ///
    /// # Errors
    /// When the command fails.
    pub fn create_topic(&self, programs: &Programs, topic: &str, partitions: usize) -> Result<()> {
        create_topic(&programs.dlog, &self.bootstrap(), topic, partitions)
    }

    /// Stops the broker cleanly. For dlog, it also checks the folder, and compares the replicas of a cluster.
    ///
    /// # Errors
    /// When it ended before, does not end, or the check finds something.
    pub fn stop(self, program: &Path) -> Result<()> {
        match self {
            Self::Dlog(server) => server.stop(),
            Self::Cluster(mut cluster, _) => {
                cluster.until_whole()?;
                let expected = replicas::expected(&cluster)?;
                cluster.stop()?;
                let wrong = replicas::compare(program, &cluster, &expected)?;
                ensure!(wrong.is_empty(), "replicas differ: {}", wrong.join("; "));
                Ok(())
            }
            Self::Kafka(_, _, running) => running.context("Kafka did not start again")?.stop(),
            // One after the other, the last ones would wait for a majority.
            Self::KafkaCluster(..) => Ok(()),
        }
    }
}

//! Several brokers of Apache Kafka as one cluster. All of them are controllers too.

use std::thread;

use anyhow::{Context, Result};

use super::{BrokerOptions, Distribution, KafkaBroker};
use crate::secured::Secured;

/// Brokers by their places, from 0 on. Dropping it kills them.
#[derive(Debug)]
pub struct KafkaCluster {
    distribution: Distribution,
    options: Vec<BrokerOptions>,
    /// `None` while a broker is down.
    running: Vec<Option<KafkaBroker>>,
}

impl KafkaCluster {
    /// Starts this many brokers in folders below that of `options`. With `secured`, clients log in over TLS.
    ///
    /// # Errors
    /// As [`KafkaBroker::start`].
    pub fn start(
        distribution: &Distribution,
        options: &BrokerOptions,
        count: usize,
        secured: Option<&Secured>,
    ) -> Result<Self> {
        let options = members(options, count, secured)?;
        // Each waits for a majority of the others before it takes connections.
        let running = thread::scope(|scope| {
            let start = |options| scope.spawn(move || KafkaBroker::start(distribution, options));
            let starting: Vec<_> = options.iter().map(start).collect();
            let started = starting.into_iter().map(|one| one.join().ok());
            started
                .map(|one| one.context("a start panicked")?.map(Some))
                .collect::<Result<_>>()
        })?;
        Ok(Self {
            distribution: distribution.clone(),
            options,
            running,
        })
    }

    /// The addresses of all brokers, separated by commas.
    pub fn bootstrap(&self) -> String {
        let address = |options: &BrokerOptions| format!("127.0.0.1:{}", options.port);
        Vec::from_iter(self.options.iter().map(address)).join(",")
    }

    /// Number of brokers, down or not.
    pub fn size(&self) -> usize {
        self.options.len()
    }

    /// The process ids of the brokers that are up.
    pub fn pids(&self) -> Vec<u32> {
        self.running
            .iter()
            .flatten()
            .map(KafkaBroker::pid)
            .collect()
    }

    /// SIGKILL for a broker, and a start with its data.
    ///
    /// # Errors
    /// As [`KafkaBroker::start`].
    pub fn kill_and_restart(&mut self, place: usize) -> Result<()> {
        self.running[place] = None;
        self.running[place] = Some(KafkaBroker::start(
            &self.distribution,
            &self.options[place],
        )?);
        Ok(())
    }
}

/// Returns the options of each broker.
fn members(
    common: &BrokerOptions,
    count: usize,
    secured: Option<&Secured>,
) -> Result<Vec<BrokerOptions>> {
    let (mut members, mut voters) = (Vec::new(), Vec::new());
    for id in 1..=count {
        let mut member = common.clone().with("node.id", &id.to_string());
        member.data_dir.push(id.to_string());
        member.choose_ports()?;
        voters.push(format!("{id}@127.0.0.1:{}", member.controller_port));
        members.push(match secured {
            Some(secured) => member.secured(secured)?,
            None => member,
        });
    }
    let (voters, replicas) = (voters.join(","), count.to_string());
    let joined = |member: BrokerOptions| {
        member
            .with("controller.quorum.voters", &voters)
            .with("default.replication.factor", &replicas)
            .with("offsets.topic.replication.factor", &replicas)
            .with("transaction.state.log.replication.factor", &replicas)
    };
    Ok(members.into_iter().map(joined).collect())
}

//! One broker of Apache Kafka as the source, and one node as the target.

use std::path::Path;

use anyhow::Result;

use crate::eos::programs::Programs;
use crate::kafka::{BrokerOptions, KafkaBroker};
use crate::operator::Operator;
use crate::retry;
use crate::server::{Server, ServerOptions};

/// Both sides. Dropping it kills them.
pub(super) struct Pair {
    pub(super) kafka: KafkaBroker,
    pub(super) node: Server,
    /// Commands for Kafka.
    pub(super) source: Operator,
    /// Commands for the node.
    pub(super) target: Operator,
}

/// Options of a broker that shares few cores with many processes.
pub(crate) fn small_kafka(folder: &Path) -> BrokerOptions {
    let mut options = BrokerOptions::new(folder.join("kafka"))
        .with("offsets.topic.num.partitions", "4")
        .with("transaction.state.log.num.partitions", "4")
        .with("log.cleaner.backoff.ms", "500");
    options.heap_mib = 512;
    options.jvm_arguments = vec!["-XX:TieredStopAtLevel=1".to_owned()];
    options
}

impl Pair {
    /// Starts the newest Kafka, and a node.
    pub(super) fn start(programs: &Programs, folder: &Path) -> Result<Self> {
        let kafka = KafkaBroker::start(&programs.distribution, &small_kafka(folder))?;
        Self::beside(kafka, programs, folder)
    }

    /// Starts a node beside a broker that runs.
    pub(super) fn beside(kafka: KafkaBroker, programs: &Programs, folder: &Path) -> Result<Self> {
        let node = ServerOptions::of(&programs.dlog, folder.join("node"))
            // The probe would take the first producer id.
            .set("dlog.probe.interval.ms", 0)
            .set("group.initial.rebalance.delay.ms", 0)
            .start()?;
        let [source, target] = [kafka.address, node.kafka].map(|address| Operator {
            program: programs.dlog.clone(),
            bootstrap: address.to_string(),
            login: None,
        });
        retry("Kafka", || source.run("topic list"))?;
        Ok(Self {
            kafka,
            node,
            source,
            target,
        })
    }

    /// Creates a topic at the source. `options` are those of `dlog topic create`.
    pub(super) fn create_topic(&self, topic: &str, options: &str) -> Result<()> {
        retry(topic, || {
            self.source
                .run(&format!("topic create {topic} --if-not-exists {options}"))
        })?;
        self.source
            .until_each_node_accepts(&format!("topic describe {topic}"))
    }

    /// Creates the mirror `old`.
    pub(super) fn mirror(&self) -> Result<()> {
        let create = format!("mirror create old --from {}", self.kafka.address);
        self.target.run(&create).map(drop)
    }
}

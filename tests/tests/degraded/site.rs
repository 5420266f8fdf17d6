//! A cluster with writers, and the conditions that the tests wait for. Nodes are named by their places.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use dlog_system_tests::cluster::{Cluster, Setup};
use dlog_system_tests::faults::{self, Fault, Injected, Medium};
use dlog_system_tests::operator::Operator;
use dlog_system_tests::server::binary;
use dlog_system_tests::transactions::read_committed;
use dlog_system_tests::{log, retry, skip};
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;

use super::clients::{self, TOPIC, Writer};

const SETTINGS: [(&str, &str); 4] = [
    // No follower leaves an ISR for its lag during a test.
    ("replica.lag.time.max.ms", "3600000"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("dlog.probe.interval.ms", "0"),
];
/// Names of groups and transactions: one for each partition of the coordinators' topics.
const KEYS: [&str; 3] = ["a", "b", "c"];
/// Number of lines of each log that a failed test prints.
const LAST_LINES: usize = 40;

/// A sign's name in metrics, and its words after "Node 3" in the status.
pub type Sign = (&'static str, &'static str);

/// The options of a [`Site`].
#[derive(Clone, Copy)]
pub struct Shape {
    pub nodes: usize,
    pub medium: Medium,
    pub settings: &'static [(&'static str, &'static str)],
    /// Options of `dlog topic create`.
    pub topic: &'static str,
    /// Chooses the witness from the controller's place.
    pub witness: fn(usize) -> usize,
}

pub const THREE_NODES: Shape = Shape {
    nodes: 3,
    medium: Medium::Memory,
    settings: &[],
    topic: "--replicas 3",
    witness: |controller| (controller + 2) % 3,
};

pub struct Site {
    writers: Vec<Writer>,
    pub cluster: Cluster,
    /// The controller at the start.
    pub controller: usize,
    /// The node after it.
    pub other: usize,
    /// The node that is asked.
    pub witness: usize,
    ids: Vec<i32>,
    /// The offset that the groups committed last.
    offset: i64,
    _folder: tempfile::TempDir,
}

impl Site {
    /// Runs a test, and then checks that nothing acknowledged is lost. It skips the test on a machine without the tools.
    pub fn run(shape: Shape, test: impl FnOnce(&mut Self)) {
        if let Err(error) = faults::prepare(shape.medium) {
            let thread = std::thread::current();
            skip(thread.name().unwrap_or("degraded"), &format!("{error:#}"));
            return;
        }
        let mut site = Self::start(shape);
        site.commit();
        site.until_written(2);
        site.cluster.until_whole().unwrap();
        test(&mut site);
        site.until_written(2);
        site.check_nothing_is_lost();
        site.cluster.must_run().unwrap();
    }

    fn start(shape: Shape) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let settings = [&SETTINGS[..], shape.settings].concat();
        let setup = Setup {
            secure: false,
            medium: Some(shape.medium),
            settings: &settings,
        };
        let cluster =
            Cluster::start_apart(&binary().unwrap(), folder.path(), shape.nodes, setup).unwrap();
        let partitions = shape.nodes.next_multiple_of(3) as i32;
        let create = format!(
            "topic create {TOPIC} --if-not-exists --partitions {partitions} {}",
            shape.topic
        );
        retry("the topic", || cluster.operator().run(&create)).unwrap();
        let id = |node| retry("an id", || cluster.id(node)).unwrap();
        let ids = (0..shape.nodes).map(id).collect();
        let controller = retry("a controller", || {
            cluster.controller()?.context("there is none")
        })
        .unwrap();
        let witness = (shape.witness)(controller);
        let address = cluster.address(witness);
        Self {
            writers: (0..partitions)
                .map(|it| Writer::start(address, it))
                .collect(),
            cluster,
            controller,
            other: (controller + 1) % shape.nodes,
            witness,
            ids,
            offset: 0,
            _folder: folder,
        }
    }

    pub fn inject(&self, node: usize, fault: Fault) -> Injected {
        self.cluster.inject(node, fault).unwrap()
    }

    /// Waits until each partition has acknowledged `count` more records. The first may have been in flight already.
    pub fn until_written(&self, count: usize) {
        let before: Vec<_> = self
            .writers
            .iter()
            .map(|it| it.acknowledged().len())
            .collect();
        for (partition, writer) in self.writers.iter().enumerate() {
            retry("writes", || {
                ensure!(
                    writer.acknowledged().len() >= before[partition] + count,
                    "partition {partition} takes too few records"
                );
                Ok(())
            })
            .unwrap();
        }
    }

    /// Waits for writes, for commits at each coordinator, and for changes of a topic.
    pub fn until_all_works(&mut self) {
        self.until_written(2);
        self.commit();
        for change in [
            "create new --if-not-exists",
            "alter new --config retention.ms=3600000",
        ] {
            retry(change, || {
                self.operator().run(&format!("topic {change} --timeout 15"))
            })
            .unwrap();
        }
    }

    fn commit(&mut self) {
        self.offset += 2;
        let (witness, offset) = (self.address(), self.offset);
        for key in KEYS {
            retry("a group's commit", || {
                clients::commit_offset(witness, key, offset - 1)
            })
            .unwrap();
            retry("a transaction", || {
                clients::commit_transaction(witness, key, offset)
            })
            .unwrap();
            retry("its markers", || {
                clients::check_offset(witness, key, offset)
            })
            .unwrap();
        }
    }

    /// Waits until metrics, status and log name one of the nodes with one of the signs, and returns that node. `event` is
    /// `node_degraded` for a verdict, and `node_sick` for a finding.
    pub fn until_named(&self, event: &str, nodes: &[usize], signs: &[Sign]) -> usize {
        let node = retry("the metric", || {
            let metrics = self.cluster.http(self.witness, "/metrics")?;
            let lines: Vec<_> = metrics
                .lines()
                .filter(|it| it.starts_with("dlog_node_"))
                .collect();
            let is_named = |node: &usize| {
                let id = self.ids[*node];
                let line = |sign| format!(r#"dlog_{event}{{node="{id}",sign="{sign}"}} 1"#);
                signs
                    .iter()
                    .any(|sign| lines.contains(&line(sign.0).as_str()))
            };
            nodes
                .iter()
                .copied()
                .find(is_named)
                .with_context(|| lines.join("\n"))
        })
        .unwrap();
        retry("the status", || {
            let status = self.operator().run("cluster status --timeout 15")?;
            let is_shown =
                |sign: &Sign| status.contains(&format!("Node {} {}", self.ids[node], sign.1));
            ensure!(signs.iter().any(is_shown), "{status}");
            Ok(())
        })
        .unwrap();
        self.until_logged(node, event, "WARN");
        node
    }

    /// Waits until the witness has logged an event about a node.
    pub fn until_logged(&self, node: usize, event: &str, level: &str) {
        retry(event, || {
            let lines = log::lines(&self.cluster.log(self.witness)?)?;
            let mut found = lines
                .iter()
                .filter(|it| it.text("event") == event && it.text("level") == level);
            ensure!(
                found.any(|it| it.0["node"] == self.ids[node]),
                "the log has no such line"
            );
            Ok(())
        })
        .unwrap();
    }

    /// Waits until a condition holds for each partition. It gets the id of `node`.
    pub fn until_each_partition(
        &self,
        node: usize,
        holds: impl Fn(&MetadataResponsePartition, BrokerId) -> bool,
    ) {
        retry("leaders and ISRs", || {
            let metadata = clients::connect(self.address())?.metadata(TOPIC)?;
            let id = BrokerId(self.ids[node]);
            let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
            let count = partitions.filter(|it| holds(it, id)).count();
            ensure!(count == self.writers.len(), "{id:?}: {:?}", metadata.topics);
            Ok(())
        })
        .unwrap();
    }

    /// Waits until no write needs a node.
    pub fn until_avoided(&self, node: usize) {
        self.until_each_partition(node, |it, id| {
            it.leader_id != id && !it.isr_nodes.contains(&id)
        });
    }

    /// Waits until a node is in all its ISRs, and leads its partitions again.
    pub fn until_back(&mut self, node: usize) {
        self.until_each_partition(node, |it, _| it.isr_nodes.len() == it.replica_nodes.len());
        self.until_logged(node, "node_recovered", "INFO");
        self.until_each_partition(node, |it, id| {
            it.replica_nodes[0] != id || it.leader_id == id
        });
        self.cluster.until_whole().unwrap();
    }

    fn check_nothing_is_lost(&self) {
        let witness = self.address();
        for (partition, writer) in (0..).zip(&self.writers) {
            let acknowledged = writer.acknowledged();
            retry("all acknowledged records", || {
                let values =
                    read_committed(clients::leader(witness, partition)?, TOPIC, partition)?;
                let numbers = values.iter().filter_map(|it| it.parse::<u64>().ok());
                let found: Vec<_> = numbers
                    .filter(|it| acknowledged.binary_search(it).is_ok())
                    .collect();
                ensure!(
                    found == acknowledged,
                    "partition {partition} has {found:?}, not {acknowledged:?}"
                );
                Ok(())
            })
            .unwrap();
        }
        for key in KEYS {
            retry("the offset", || {
                clients::check_offset(witness, key, self.offset)
            })
            .unwrap();
        }
    }

    fn address(&self) -> SocketAddr {
        self.cluster.address(self.witness)
    }

    fn operator(&self) -> Operator {
        self.cluster.operator().at(&self.address().to_string())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (node, id) in self.ids.iter().enumerate() {
            let log = self.cluster.log(node).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n");
            eprintln!("the log of node {id} at place {node} ends with:\n{end}");
        }
    }
}

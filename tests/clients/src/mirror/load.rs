//! Three brokers of Apache Kafka move to three nodes, with the clients of `cargo xtask eos`. Both sides have TLS, SCRAM and ACLs.
//!
//! Each broker and each node is killed during the copy. The clients stop with unread inputs, and continue after the cut-over. The
//! judge of `eos` sees one run: each input has one output, and the counts and joins of Streams go on.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::access::{self, SourceFile};
use super::pair::small_kafka;
use super::records::{self, Records};
use crate::cluster::Cluster;
use crate::eos::broker::{Broker, QUICK_SESSIONS};
use crate::eos::clients::{Clients, Setting, until};
use crate::eos::programs::Programs;
use crate::eos::run::{PREFIX, Run, TOPICS};
use crate::kafka::KafkaCluster;
use crate::operator::Operator;
use crate::retry;
use crate::secured::Secured;

const NODES: usize = 3;

/// The compacted topic in which Streams keeps its counts.
const COUNTS_CHANGELOG: &str = "KSTREAM-AGGREGATE-STATE-STORE";

pub(super) fn run(programs: &Programs, folder: &Path, protocol: &'static str) -> Result<()> {
    let hosts = ["127.0.0.1".to_owned()];
    let old = Secured::create(&programs.dlog, &folder.join("kafka-secured"), &hosts)?;
    let (kafka, source) = start_source(programs, folder, &old)?;
    let clients = Clients::new(Setting {
        programs,
        bootstrap: kafka.bootstrap(),
        secured: Some(access::of_application(&old)),
        prefix: PREFIX.to_owned(),
        protocol,
        given: Vec::new(),
        folder: folder.to_owned(),
        seed: rand::random(),
    });
    let mut run = Run::new(Broker::KafkaCluster(kafka, 0), clients);
    let mut loader = run.loader(rand::random())?;
    run.start_clients()?;
    until_compacted(&mut run, &source)?;

    let file = SourceFile::create(&source, &old, folder.join("sources"))?;
    let cluster = start_target(programs, folder, &file.folder)?;
    let new = access::of_application(cluster.secured().context("the target is secured")?);
    let target = cluster.operator();
    let mut nodes = Broker::Cluster(cluster, 0);
    retry("the mirror", || {
        target.run("mirror create old --source production --rate 50MB")
    })?;
    access::copy_access(&target, folder)?;
    file.change_password()?;
    for _ in 0..NODES {
        run.kill_broker()?;
        nodes.kill_and_restart()?;
        run.until_transformers_commit()?;
        until_checks_pass(&mut run, &target)?;
    }

    // The loader ends last, so that the groups have inputs left.
    run.clients.stop()?;
    loader.stop(folder)?;
    run.until_transactions_ended()?;
    target.run("mirror cutover old")?;
    compare_topics(&source, &target)?;
    // Dropped, Kafka is killed.
    run.broker = nodes;
    run.clients.move_to(target.bootstrap.clone(), new);
    if protocol == "consumer" {
        fs::remove_dir_all(folder.join("state-s0"))?;
    }

    let (loader, follower) = (run.loader(rand::random())?, run.follower()?);
    run.start_clients()?;
    run.kill_broker()?;
    run.until_transformers_commit()?;
    target.run("mirror delete old")?;
    println!("  {}", run.finish(loader, follower)?);
    target.run("cluster verify").map(drop)
}

/// Starts Kafka with the topics and the user of the clients. Returns it with the commands of its administrator.
fn start_source(
    programs: &Programs,
    folder: &Path,
    secured: &Secured,
) -> Result<(KafkaCluster, Operator)> {
    let options = small_kafka(folder)
        .with("min.insync.replicas", "2")
        .with("auto.create.topics.enable", "false")
        .with("log.roll.ms", "10000")
        .with("log.cleaner.min.cleanable.ratio", "0.01");
    let sessions = QUICK_SESSIONS.iter();
    let options = sessions.fold(options, |all, (name, value)| all.with(name, value));
    let kafka = KafkaCluster::start(&programs.distribution, &options, NODES, Some(secured))?;
    let source = Operator::admin(&programs.dlog, kafka.bootstrap(), secured);
    source.until_each_node_accepts("topic list")?;
    access::add_application(&source)?;
    for (topic, partitions) in TOPICS {
        retry(topic, || {
            source.create_topic(&format!("{PREFIX}-{topic}"), partitions)
        })?;
    }
    Ok((kafka, source))
}

fn start_target(programs: &Programs, folder: &Path, sources: &Path) -> Result<Cluster> {
    let sources = sources.to_string_lossy();
    let mut settings = Vec::from(QUICK_SESSIONS);
    settings.push(("dlog.mirror.dir", &sources));
    Cluster::start_secured(&programs.dlog, &folder.join("dlog"), NODES, &settings)
}

fn topics(side: &Operator) -> Result<Vec<String>> {
    let name = |line: &str| {
        let topic = line.parse::<Value>()?["topic"].as_str().map(str::to_owned);
        topic.context("a topic has no name")
    };
    side.run("topic list --json")?.lines().map(name).collect()
}

/// Waits until Kafka has compacted the state of Streams, so that the copy begins with gaps.
fn until_compacted(run: &mut Run, source: &Operator) -> Result<()> {
    until("compaction at the source", || {
        run.until_transformers_commit()?;
        let topics = topics(source)?;
        let is_it = |it: &&String| it.contains(COUNTS_CHANGELOG) && it.ends_with("-changelog");
        let found = topics.iter().find(is_it);
        let read = found.and_then(|topic| records::read(source, topic).ok());
        Ok(read.filter(records::has_gaps).map(drop))
    })
}

/// Waits until no partition has stopped, and both sides have all replicas in sync.
fn until_checks_pass(run: &mut Run, target: &Operator) -> Result<()> {
    retry("the checks of a cut-over", || {
        run.clients.attend()?;
        target.run("mirror cutover old --dry-run").map(drop)
    })
}

/// *Each record of the source is here once, at its offset.*
fn compare_topics(source: &Operator, target: &Operator) -> Result<()> {
    let (topics, mut count) = (topics(source)?, 0);
    ensure!(topics.len() > TOPICS.len(), "Streams has no topics");
    for topic in &topics {
        let (there, mut here) = (records::read(source, topic)?, records::read(target, topic)?);
        count += there.len();
        if topic.ends_with("-changelog") {
            records::compare(topic, &records::newest(there), &records::newest(here))?;
            continue;
        }
        if topic.ends_with("-repartition") {
            // Streams deletes these records when it has read them.
            here = Records::from_iter(here.into_iter().filter(|it| there.contains_key(&it.0)));
        }
        records::compare(topic, &there, &here)?;
    }
    println!("  {count} records of {} topics have moved", topics.len());
    Ok(())
}

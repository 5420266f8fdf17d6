//! Twenty workers share one partition with 1,000 keys, while workers and nodes are killed.

use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::history::{self, Action, Delivery, Topics};
use super::judge::{Fault, Findings, Rules, judge};
use super::workers::{Client, HOLD_MS, Task, Workers};
use super::{Bench, QUICK_JOINS, spawn};
use crate::cluster::Cluster;
use crate::process::{ended, must};
use crate::retry;

const TOPIC: &str = "jobs";
const TARGET: &str = "dlq.jobs";
const GROUP: &str = "workers";
const PROCESSES: usize = 4;
const TASK: Task = Task {
    group: GROUP,
    topic: TOPIC,
    threads: 5,
    work_ms: 2,
};
const RULES: Rules = Rules {
    // A held record loses its lock.
    lock_ms: HOLD_MS - 1000,
    delivery_limit: 4,
    backoff_ms: 300,
    backoff_max_ms: 1000,
};
/// Each round kills a process of workers and a node.
const ROUNDS: usize = 6;
/// Time for the remaining records after the last kill.
const DRAIN_BOUND_S: u64 = 180;

/// Runs the workers of one client through the kills.
pub(super) fn run(bench: &Bench, client: Client, seed: u64) -> Result<()> {
    println!("seed {seed}");
    let backoff_ms = [RULES.backoff_ms, RULES.backoff_max_ms].map(|ms| ms.to_string());
    let settings = [
        ("dlog.share.order", "key"),
        ("dlog.share.retry.backoff.ms", &backoff_ms[0]),
        ("dlog.share.retry.backoff.max.ms", &backoff_ms[1]),
        ("dlog.share.delay.header", "due"),
        ("errors.deadletterqueue.topic.name", TARGET),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let findings = observe(bench, client, &settings, ROUNDS, seed)?;
    ensure!(
        findings.is_empty(),
        "seed {seed}: the lines of the workers are in {}",
        bench.folder.display()
    );
    Ok(())
}

/// Shows that the load can reveal faults: a group without the settings must break each of their promises.
pub(super) fn control(bench: &Bench, seed: u64) -> Result<()> {
    let findings = observe(bench, Client::Franz, &[], 1, seed)?;
    let expected = [
        Fault::OutOfOrder,
        Fault::BeforeDelay,
        Fault::BeforeBackoff,
        Fault::Lost,
    ];
    let is_found = |fault| findings.contains_key(fault);
    ensure!(expected.iter().all(is_found), "expected {expected:?}");
    Ok(())
}

/// Runs the load for a group with these settings, and prints the findings.
fn observe(
    bench: &Bench,
    client: Client,
    settings: &[(&str, &str)],
    rounds: usize,
    seed: u64,
) -> Result<Findings> {
    let mut cluster = start_cluster(bench, settings)?;
    let bootstrap = cluster.bootstrap();
    let mut workers = Workers::start(bench, client.command(bench, &bootstrap)?, TASK, PROCESSES)?;
    let mut send = bench.java("send", &bootstrap);
    let mut sender = spawn(send.args([TOPIC, &seed.to_string()]), Stdio::inherit())?;
    retry("each worker to get a record", || {
        let served = workers.count_served()?;
        ensure!(served == PROCESSES * TASK.threads, "{served} have one");
        Ok(())
    })?;
    let mut random = StdRng::seed_from_u64(seed);
    for round in 0..rounds {
        kill_round(&mut cluster, &mut workers, round, &mut random)?;
    }
    drop(sender.stdin.take());
    ensure!(ended(&mut sender)?.success(), "a record was not sent");

    let mut report = bench.java("report", &bootstrap);
    let report = must(report.args([GROUP, TOPIC, TARGET, &DRAIN_BOUND_S.to_string()]));
    let deliveries = workers.deliveries()?;
    drop(workers);
    cluster.stop()?;
    let report = report?;
    fs::write(bench.folder.join("topics.txt"), &report)?;
    let topics = history::topics(&report)?;
    print_extent(&deliveries, &topics);
    let findings = judge(&deliveries, &topics, RULES);
    for (fault, offsets) in &findings {
        let (count, first) = (offsets.len(), &offsets[..offsets.len().min(5)]);
        println!("{fault:?}: {count} records, first at the offsets {first:?}");
    }
    Ok(findings)
}

fn start_cluster(bench: &Bench, group_settings: &[(&str, &str)]) -> Result<Cluster> {
    let short_locks = [("group.share.min.record.lock.duration.ms", "1000")];
    let settings = [QUICK_JOINS, &short_locks].concat();
    let cluster = Cluster::start_here(&bench.program, &bench.folder, 3, &settings)?;
    cluster.create_topic(TOPIC, 1)?;
    let mut create = cluster.command(&["topic", "create", TARGET, "--partitions", "1"]);
    must(create.args(["--config", "errors.deadletterqueue.group.enable=true"]))?;
    let (lock_ms, limit) = (RULES.lock_ms.to_string(), RULES.delivery_limit.to_string());
    let limits = [
        ("share.record.lock.duration.ms", lock_ms.as_str()),
        ("share.delivery.count.limit", limit.as_str()),
    ];
    let settings = [&limits, group_settings].concat();
    bench.configure(&cluster.bootstrap(), &[GROUP], &settings)?;
    Ok(cluster)
}

/// Two of three rounds kill the leader of the source. The third kills another node, which can have the group's state or letters.
fn kill_round(
    cluster: &mut Cluster,
    workers: &mut Workers,
    round: usize,
    random: &mut StdRng,
) -> Result<()> {
    let steps_from_leader = if round % 3 == 2 {
        random.random_range(1..cluster.size())
    } else {
        0
    };
    let mut pause = || thread::sleep(Duration::from_millis(random.random_range(1000..4000)));
    pause();
    workers.replace_oldest()?;
    pause();
    let leader = retry("the leader of the source", || {
        let id = cluster.partitions(TOPIC)?[0].leader;
        cluster.places()?.remove(&id).context("there is none")
    })?;
    let node = (leader + steps_from_leader) % cluster.size();
    println!("killing workers and node {node}; node {leader} leads the source");
    cluster.kill(node)?;
    cluster.until_others_lead()?;
    pause();
    cluster.launch(node)?;
    cluster.until_whole()?;
    Ok(())
}

fn print_extent(deliveries: &[Delivery], topics: &Topics) {
    let records = || topics.records.values();
    let keys: BTreeSet<_> = records().map(|record| &record.key).collect();
    let delayed = records().filter(|record| record.due_ms.is_some()).count();
    let count = |test: fn(&&Delivery) -> bool| deliveries.iter().filter(test).count();
    let released = count(|each| each.is_confirmed && each.action == Action::Release);
    let unconfirmed = count(|each| !each.is_confirmed);
    let buried: BTreeSet<_> = topics.letters.iter().map(|letter| letter.offset).collect();
    println!(
        "{} records with {} keys, {delayed} delayed; {} deliveries to {} workers, {released} released, {unconfirmed} without a \
         confirmation; {} letters for {} records",
        topics.records.len(),
        keys.len(),
        deliveries.len(),
        history::count_workers(deliveries),
        topics.letters.len(),
        buried.len()
    );
}

//! Slow jobs on three nodes and six partitions, with the settings of the manual's example and default client settings. All clients
//! run at the same time, each with its own topic and group.

mod pool;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::pool::{Client, Event, Pool};
use super::Bench;
use crate::cluster::Cluster;

const PARTITIONS: usize = 6;
const KEYS: usize = 200;
const POISON_ID: usize = 100;
const LONG_JOB_MS: u64 = 25_000;

/// The time for all jobs of a load.
const TIME_LIMIT: Duration = Duration::from_secs(400);

/// A load, and the promise that it checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// One-second jobs with ordering: no dead letter, and at most 1.05 runs per job.
    Healthy,
    /// One job crashes each worker that runs it: only that job becomes a dead letter.
    Poison,
    /// Workers and nodes are killed: each job is done or becomes a dead letter.
    Kills,
    /// Measures how many short jobs wait for a long one.
    LongJob,
    /// Measures the rate when all jobs are in one partition.
    Skewed,
    /// Measures how busy ten workers are with jobs of 0.1 to 10 s.
    Mixed,
}

impl Load {
    pub const ALL: [(&str, Self); 6] = [
        ("healthy", Self::Healthy),
        ("poison", Self::Poison),
        ("kills", Self::Kills),
        ("long-job", Self::LongJob),
        ("skewed", Self::Skewed),
        ("mixed", Self::Mixed),
    ];

    fn workers(self) -> usize {
        match self {
            Self::Skewed => 1,
            Self::LongJob => 3,
            Self::Healthy | Self::Poison | Self::Kills => 4,
            Self::Mixed => 10,
        }
    }

    /// The duration of each job.
    fn jobs_ms(self, random: &mut StdRng) -> Vec<u64> {
        match self {
            Self::Healthy => vec![1_000; 600],
            Self::Poison => {
                Vec::from_iter((0..200).map(|id| if id == POISON_ID { 0 } else { 100 }))
            }
            Self::Kills => vec![400; 600],
            Self::LongJob => {
                Vec::from_iter((0..180).map(|id| if id == 30 { LONG_JOB_MS } else { 100 }))
            }
            Self::Skewed => vec![30; 400],
            Self::Mixed => Vec::from_iter((0..240).map(|_| random.random_range(100..=10_000))),
        }
    }
}

pub(super) fn run(bench: &Bench, load: Load, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let jobs_ms = load.jobs_ms(&mut random);
    let mut cluster = Cluster::start_here(&bench.program, &bench.folder, 3, &[])?;
    let mut pools = Vec::new();
    for client in Client::ALL {
        create_queue(&cluster, client.name(), load)?;
        let output = bench.folder.join(client.name()).with_extension("out");
        let pool = Pool::start(client.command(bench, &cluster)?, output, load.workers())?;
        until_members(&cluster, client.name(), load.workers())?;
        pools.push((client.name(), pool));
    }
    for (name, _) in &pools {
        produce(&cluster, name, load, &jobs_ms)?;
    }
    if load == Load::Kills {
        for node in 0..cluster.size() {
            let mut pause =
                || thread::sleep(Duration::from_millis(random.random_range(2_000..6_000)));
            pause();
            pools.iter_mut().try_for_each(|it| it.1.replace_oldest())?;
            pause();
            cluster.kill(node)?;
            cluster.until_others_lead()?;
            pause();
            cluster.launch(node)?;
            cluster.until_whole()?;
        }
    }
    until_finished(&cluster, &mut pools)?;
    let mut failed = Vec::new();
    for (name, pool) in &pools {
        let dead_letters = dead_letters(&cluster, name)?;
        if let Err(error) = judge(name, load, jobs_ms.len(), pool, &dead_letters) {
            failed.push(format!("{name}: {error}"));
        }
    }
    drop(pools);
    cluster.stop()?;
    ensure!(failed.is_empty(), "seed {seed}: {}", failed.join("; "));
    Ok(())
}

fn create_queue(cluster: &Cluster, name: &str, load: Load) -> Result<()> {
    let operator = cluster.operator();
    operator.create_topic(name, PARTITIONS)?;
    operator.run(&format!(
        "topic create dlq.{name} --config errors.deadletterqueue.group.enable=true"
    ))?;
    let order = if load == Load::Healthy { "key" } else { "none" };
    operator.run(&format!(
        "group config {name} --set share.auto.offset.reset=earliest --set dlog.share.retry.backoff.ms=500 \
         --set share.delivery.count.limit=3 --set errors.deadletterqueue.topic.name=dlq.{name} \
         --set errors.deadletterqueue.copy.record.enable=true --set dlog.share.order={order}"
    ))?;
    Ok(())
}

fn until_members(cluster: &Cluster, group: &str, count: usize) -> Result<()> {
    crate::retry("the workers to join", || {
        let described = cluster
            .operator()
            .run(&format!("group describe {group} --json"))?;
        let described: serde_json::Value = serde_json::from_str(&described)?;
        let members = described["members"].as_array().map_or(0, Vec::len);
        ensure!(members == count, "{members} have joined {group}");
        Ok(())
    })
}

fn produce(cluster: &Cluster, topic: &str, load: Load, jobs_ms: &[u64]) -> Result<()> {
    let keys = if load == Load::Skewed { 1 } else { KEYS };
    let lines = jobs_ms.iter().enumerate();
    let lines = String::from_iter(lines.map(|(id, ms)| format!("key-{}:{id} {ms}\n", id % keys)));
    cluster
        .operator()
        .produce(&format!("{topic} -k :"), lines.trim_end())
}

fn until_finished(cluster: &Cluster, pools: &mut [(&str, Pool)]) -> Result<()> {
    let (began, mut finished) = (Instant::now(), 0);
    while let Some(&(name, _)) = pools.get(finished) {
        ensure!(began.elapsed() < TIME_LIMIT, "{name} has unfinished jobs");
        pools.iter_mut().try_for_each(|it| it.1.replace_exited())?;
        match cluster.operator().group_lag(name) {
            Ok(0) => finished += 1,
            _ => thread::sleep(Duration::from_secs(1)),
        }
    }
    Ok(())
}

/// The ids in the dead-letter topic, ascending.
fn dead_letters(cluster: &Cluster, name: &str) -> Result<Vec<usize>> {
    let values = cluster.operator().consume(&format!("dlq.{name}"))?;
    let ids = values.split_whitespace().step_by(2).map(str::parse);
    let mut ids = ids.collect::<Result<Vec<_>, _>>()?;
    ids.sort_unstable();
    Ok(ids)
}

fn judge(name: &str, load: Load, jobs: usize, pool: &Pool, dead_letters: &[usize]) -> Result<()> {
    let (done, starts): (Vec<Event>, Vec<Event>) =
        pool.events()?.into_iter().partition(|it| it.is_done);
    let (runs, exits) = (starts.len(), pool.exits());
    let measured = measure(load, &starts);
    println!(
        "{name}: {runs} runs of {jobs} jobs, {exits} crashes, dead letters {dead_letters:?}{measured}"
    );
    let ended = BTreeSet::from_iter(done.iter().map(|it| &it.id).chain(dead_letters));
    ensure!(ended.len() == jobs, "{} jobs are lost", jobs - ended.len());
    ensure!(load == Load::Poison || exits == 0, "a worker has exited");
    match load {
        Load::Kills => {}
        Load::Poison => ensure!(dead_letters == [POISON_ID], "wrong dead letters"),
        _ => ensure!(dead_letters.is_empty(), "healthy jobs are dead letters"),
    }
    ensure!(
        load != Load::Healthy || runs * 100 <= jobs * 105,
        "too many runs"
    );
    Ok(())
}

/// The measured result of a load, as the end of a line.
fn measure(load: Load, starts: &[Event]) -> String {
    let times_ms = || starts.iter().map(|it| it.time_ms);
    let (Some(first_ms), Some(last_ms)) = (times_ms().min(), times_ms().max()) else {
        return String::new();
    };
    let span_ms = (last_ms - first_ms).max(1) as f64;
    match load {
        Load::Poison | Load::Kills => String::new(),
        Load::Skewed => format!(
            ", {:.1} jobs a second",
            starts.len() as f64 * 1000.0 / span_ms
        ),
        Load::LongJob => {
            let long = starts.iter().find(|it| it.duration_ms == LONG_JOB_MS);
            let end_ms = long.map_or(0, |it| it.time_ms + LONG_JOB_MS);
            format!(
                ", {} waited for the long job",
                times_ms().filter(|it| *it >= end_ms).count()
            )
        }
        // Jobs are ready until the last one starts.
        Load::Healthy | Load::Mixed => {
            let busy_ms: u64 = starts
                .iter()
                .map(|it| it.duration_ms.min(last_ms - it.time_ms))
                .sum();
            format!(
                ", {:.1}% busy",
                busy_ms as f64 * 100.0 / span_ms / load.workers() as f64
            )
        }
    }
}

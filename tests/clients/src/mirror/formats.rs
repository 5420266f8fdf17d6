//! Kafka 2.8 stores batches in the formats before 0.11. They arrive with their offsets, keys, values and timestamps.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::pair::{Pair, small_kafka};
use crate::compat::clients::{self, Client};
use crate::eos::programs::Programs;
use crate::kafka::{Distribution, KafkaBroker, ReleaseLine, ZooKeeper};
use crate::operator::{Operator, input};
use crate::process::must;
use crate::retry;

/// Each topic with its codec, its setting, and the magic byte of its batches.
const TOPICS: [(&str, &str, &str, u8); 7] = [
    ("none", "none", "cleanup.policy=delete", 1),
    ("gzip", "gzip", "cleanup.policy=delete", 1),
    ("snappy", "snappy", "cleanup.policy=delete", 1),
    ("lz4", "lz4", "cleanup.policy=delete", 1),
    (
        "appended",
        "gzip",
        "message.timestamp.type=LogAppendTime",
        1,
    ),
    (OLDEST, "gzip", "message.format.version=0.9.0", 0),
    (COMPACTED, "gzip", "cleanup.policy=compact", 1),
];
const OLDEST: &str = "oldest";
const COMPACTED: &str = "compacted";

/// Records of one producer, and the number of their keys.
const RECORDS: (usize, usize) = (500, 50);

/// The place of the magic byte in a batch of any format.
const MAGIC_AT: usize = 16;

pub(super) fn run(root: &Path, programs: &Programs, folder: &Path) -> Result<()> {
    clients::prepare(root, Client::Kcat)?;
    let distribution = Distribution::fetch(root, ReleaseLine::Two)?;
    let zookeeper = ZooKeeper::start(&distribution, &folder.join("zookeeper"))?;
    let mut options = small_kafka(folder).with("log.message.format.version", "0.10.2");
    options.zookeeper = Some(zookeeper.address);
    let kafka = KafkaBroker::start(&distribution, &options)?;
    let pair = Pair::beside(kafka, programs, folder)?;
    for (topic, codec, setting, magic) in TOPICS {
        pair.create_topic(topic, &format!("--partitions 1 --config {setting}"))?;
        produce(&pair.source, topic, codec)?;
        let segment = pair.kafka.log_dir.join(format!("{topic}-0/{:020}.log", 0));
        let stored = fs::read(segment)?.get(MAGIC_AT).copied();
        ensure!(stored == Some(magic), "{topic} has the magic {stored:?}");
    }
    compact(&pair.source)?;
    pair.mirror()?;
    for (topic, codec, ..) in TOPICS.iter().filter(|it| it.0 != COMPACTED) {
        produce(&pair.source, topic, codec)?;
    }
    pair.target.run("mirror cutover old")?;
    for (topic, ..) in TOPICS {
        let (there, here) = (consume(&pair.source, topic)?, consume(&pair.target, topic)?);
        let difference = there.lines().zip(here.lines()).find(|(a, b)| a != b);
        let count = there.lines().count();
        ensure!(
            there == here && count >= RECORDS.1,
            "{topic} has {count} records at the source, and differs: {difference:?}"
        );
        produce(&pair.target, topic, "none")?;
        println!("  {topic}: {count} records");
    }
    pair.target.run("cluster verify").map(drop)
}

/// Lets Kafka compact a topic, so that its compressed batches have gaps.
fn compact(source: &Operator) -> Result<()> {
    let alter = |settings: &str| source.run(&format!("topic alter {COMPACTED} {settings}"));
    alter("--config segment.ms=1 --config min.cleanable.dirty.ratio=0")?;
    retry("compaction", || {
        // Only a new record ends a segment.
        let mut kcat = kcat(source, COMPACTED, &["-P", "-K", ":"]);
        must(kcat.stdin(input("last:record")?))?;
        let all = consume(source, COMPACTED)?;
        ensure!(all.lines().count() < RECORDS.0, "no record is gone");
        Ok(())
    })?;
    // Neither side changes the topic from here on.
    alter("--config cleanup.policy=delete")?;
    let first = consume(source, COMPACTED)?;
    let first = first.lines().next().context("no record is left")?;
    ensure!(!first.starts_with("0 "), "the first record is still there");
    Ok(())
}

fn kcat(side: &Operator, topic: &str, arguments: &[&str]) -> Command {
    let mut kcat = Command::new("timeout");
    kcat.args(["60", "kcat", "-b", &side.bootstrap, "-t", topic]);
    kcat.args(arguments);
    kcat
}

fn produce(side: &Operator, topic: &str, codec: &str) -> Result<()> {
    let lines = (0..RECORDS.0).map(|number| format!("{}:value {number}", number % RECORDS.1));
    let mut kcat = kcat(side, topic, &["-P", "-K", ":", "-z", codec]);
    must(kcat.stdin(input(&Vec::from_iter(lines).join("\n"))?)).map(drop)
}

fn consume(side: &Operator, topic: &str) -> Result<String> {
    // The oldest format has no timestamps. librdkafka prints 0 there, and -1 for the copy.
    let time = if topic == OLDEST { "" } else { "%T" };
    let format = format!("%o {time} %k %s\\n");
    let reading = ["-C", "-e", "-q", "-X", "check.crcs=true", "-f", &format];
    must(&mut kcat(side, topic, &reading))
}

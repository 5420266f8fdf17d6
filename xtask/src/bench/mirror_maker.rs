//! MirrorMaker 2 in a process of its own, as the peer of `cargo xtask bench --mirror`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use dlog_test_clients::kafka::Distribution;
use dlog_test_clients::process::Guarded;

/// Its settings for speed, as the results name them. With its defaults, it has one task and batches of 16 KiB.
pub const TUNING: [&str; 2] = ["tasks.max=2", "target.producer.batch.size=524288"];

/// The settings for single brokers.
const ONE_REPLICA: [&str; 7] = [
    "replication.factor",
    "checkpoints.topic.replication.factor",
    "heartbeats.topic.replication.factor",
    "offset-syncs.topic.replication.factor",
    "offset.storage.replication.factor",
    "status.storage.replication.factor",
    "config.storage.replication.factor",
];

/// Starts to copy the topics that match, with their names. A new `name` begins at the start of each topic.
pub fn start(
    jars: &Distribution,
    folder: &Path,
    name: &str,
    [source, target]: [&str; 2],
    topics: &str,
) -> Result<Guarded> {
    let mut lines = vec![
        format!("clusters={name},target"),
        format!("{name}.bootstrap.servers={source}"),
        format!("target.bootstrap.servers={target}"),
        format!("{name}->target.enabled=true"),
        format!("{name}->target.topics={topics}"),
        "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy".into(),
        "sync.topic.acls.enabled=false".into(),
        // Heartbeats need a second worker, for the way back.
        "emit.heartbeats.enabled=false".into(),
    ];
    lines.extend(ONE_REPLICA.map(|name| format!("{name}=1")));
    lines.extend(TUNING.map(str::to_owned));
    let file = folder.join("mirror-maker.properties");
    fs::write(&file, lines.join("\n"))?;
    let output = File::create(folder.join("mirror-maker.out"))?;
    let mut java = Command::new("java");
    java.args(["-Xms1g", "-Xmx1g", "-XX:+UseG1GC"]);
    java.args(jars.java(None).get_args());
    java.arg("org.apache.kafka.connect.mirror.MirrorMaker");
    java.arg(file).stdout(output.try_clone()?).stderr(output);
    Ok(Guarded(java.spawn().context("cannot start java")?))
}

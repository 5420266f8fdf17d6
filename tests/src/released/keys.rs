//! A topic with quorum commit and a key index, which one release writes and a later one continues.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::operator::Operator;
use crate::process::must;
use crate::retry;

/// The records fill two segments. Record `n` has the key `n % KEYS`.
const RECORDS: usize = 2_400;
const KEYS: usize = 100;

/// Switches the cluster to quorum commit, writes the topic, and waits until each node in `directory` has an index file.
pub(super) fn start(admin: &Operator, directory: &Path) -> Result<()> {
    admin.run("config set dlog.commit=quorum")?;
    admin.run(
        "topic create accounts --partitions 1 --replicas 3 --config retention.ms=-1 --config segment.bytes=1048576 \
         --config dlog.key.index=true",
    )?;
    let input = directory.join("accounts.txt");
    let lines = (0..RECORDS).map(|n| format!("{}:{n:01000}\n", n % KEYS));
    fs::write(&input, lines.collect::<String>())?;
    let mut produce = admin.command("produce accounts --key-separator : -z none");
    must(produce.stdin(fs::File::open(input)?))?;
    retry("the key indexes", || {
        for node in 0..3 {
            let indexes = directory.join(format!("node-{node}/key-index"));
            let mut files = 0;
            for partition in fs::read_dir(indexes)? {
                files += fs::read_dir(partition?.path())?.count();
            }
            ensure!(files > 0, "node {node} has none");
        }
        Ok(())
    })
}

/// Adds a record to the topic of a release, and looks up its key.
///
/// # Errors
/// When the cluster has lost its commit rule, or the lookup misses a record.
pub fn finish(operator: &Operator) -> Result<()> {
    let settings = operator.run("config show")?;
    let is_quorum = |line: &str| line.contains("dlog.commit") && line.contains("quorum");
    ensure!(settings.lines().any(is_quorum), "{settings}");
    operator.produce("accounts -k :", "7:new")?;
    let found = operator.run("get accounts 7 --history --template %o,")?;
    let offsets = (7..RECORDS).step_by(KEYS).chain([RECORDS]);
    let expected: String = offsets.map(|offset| format!("{offset},")).collect();
    ensure!(found == expected, "expected {expected}, got {found}");
    Ok(())
}

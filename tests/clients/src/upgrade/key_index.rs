//! A release without key indexes compacts and deletes the segments of indexed topics. The current version must notice that.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::roll::Versions;
use crate::operator::Operator;
use crate::process::must;
use crate::retry;
use crate::server::{Server, ServerOptions};

const TOPICS: [&str; 2] = ["compacted", "trimmed"];

/// The records fill four segments, and repeat each key within a segment.
const RECORDS: usize = 4_000;
const KEYS: usize = 300;

pub(super) fn go_back_and_forth(versions: &Versions) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (data, input) = (dir.path().join("data"), dir.path().join("input"));
    let start = |program: &Path| -> Result<(Server, Operator)> {
        let options = ServerOptions::of(program, &data).log_dir(dir.path());
        let server = options
            .set("log.retention.check.interval.ms", 100)
            .set("log.cleaner.backoff.ms", 100)
            .start()?;
        let operator = Operator {
            program: program.to_owned(),
            bootstrap: server.kafka.to_string(),
            login: None,
        };
        Ok((server, operator))
    };
    let lines = (0..RECORDS).map(|n| format!("{}:{n:01000}\n", n % KEYS));
    fs::write(&input, lines.collect::<String>())?;

    let (server, operator) = start(&versions.new)?;
    for topic in TOPICS {
        operator.run(&format!(
            "topic create {topic} --config segment.bytes=1048576 --config dlog.key.index=true"
        ))?;
        let mut producing = operator.command(&format!("produce {topic} --key-separator :"));
        must(producing.stdin(fs::File::open(&input)?))?;
    }
    let stale = retry("the key indexes", || {
        let files = first_index_files(&data)?;
        ensure!(files.len() == TOPICS.len(), "{files:?}");
        Ok(files)
    })?;
    server.stop()?;

    let (server, operator) = start(&versions.old)?;
    operator.run("topic alter compacted --config cleanup.policy=compact")?;
    operator.run("topic delete-records trimmed --before 2500 --execute")?;
    retry("compaction", || {
        ensure!(
            operator.consume("compacted")?.lines().count() < RECORDS / 2,
            "it has not run"
        );
        Ok(())
    })?;
    server.stop()?;

    let (server, operator) = start(&versions.new)?;
    compare_with_scan(&operator)?;
    retry("the removal of stale files", || {
        ensure!(first_index_files(&data)?.is_disjoint(&stale), "one is left");
        Ok(())
    })?;
    compare_with_scan(&operator)?;
    server.stop()
}

/// The index files that begin at offset 0.
fn first_index_files(data: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for partition in fs::read_dir(data.join("key-index"))? {
        for file in fs::read_dir(partition?.path())? {
            let file = file?;
            if file
                .file_name()
                .to_string_lossy()
                .starts_with(&format!("{:020}", 0))
            {
                files.insert(file.path());
            }
        }
    }
    Ok(files)
}

fn compare_with_scan(operator: &Operator) -> Result<()> {
    for (topic, key) in TOPICS
        .into_iter()
        .flat_map(|topic| (0..KEYS).step_by(23).map(move |key| (topic, key)))
    {
        let found = operator.run(&format!("get {topic} {key} --history --template %o,"))?;
        let scanned = operator.run(&format!(
            "consume {topic} --from beginning --key {key} --template %o,"
        ))?;
        ensure!(
            found == scanned,
            "the key {key} of {topic} has the offsets {scanned} but a lookup finds {found}"
        );
    }
    Ok(())
}

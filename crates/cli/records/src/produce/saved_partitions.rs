//! Checks that the topic has the partitions that JSON records were saved from.

use std::fs::File;
use std::io::{Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use dlog_cli_common::connection::NotFound;
use dlog_cli_common::render;
use tokio::io::{AsyncBufRead, BufReader};

use super::input::Parser;
use super::source::Source;

/// Fails if a topic with this many partitions lacks the partition `saved`.
pub(super) fn check(topic: &str, partitions: i32, saved: Option<i32>) -> Result<()> {
    if let Some(saved) = saved.filter(|it| *it >= partitions) {
        bail!(NotFound(format!(
            "the input has a record for partition {saved}, and {topic} has {}: place the records by key with --partitioner \
             murmur2, choose one partition with --partition, or run `dlog topic alter {topic} --partitions {}`",
            render::count(partitions.unsigned_abs().into(), "partition"),
            i64::from(saved) + 1
        )));
    }
    Ok(())
}

/// The highest partition in the files, or in standard input if there are none, after the first `skip` records. Only regular
/// files are read, because a pipe cannot be read twice.
pub(super) async fn highest(files: &[PathBuf], parser: &Parser, skip: u64) -> Result<Option<i32>> {
    let mut scan = Scan {
        parser,
        skip,
        highest: None,
    };
    for path in files {
        if path.is_file() {
            let name = path.display().to_string();
            let file = File::open(path).with_context(|| format!("cannot open {name}"))?;
            scan.read_and_rewind(file, &name).await?;
        } else if scan.skip > 0 {
            // It is unknown which of the later records are skipped.
            break;
        }
    }
    if files.is_empty() {
        let stdin = File::from(std::io::stdin().as_fd().try_clone_to_owned()?);
        if stdin.metadata()?.is_file() {
            scan.read_and_rewind(stdin, "standard input").await?;
        }
    }
    Ok(scan.highest)
}

struct Scan<'a> {
    parser: &'a Parser,
    /// Number of further records to skip.
    skip: u64,
    highest: Option<i32>,
}

impl Scan<'_> {
    /// A duplicate of standard input shares its position with it, and on macOS so does `/dev/stdin`.
    async fn read_and_rewind(&mut self, mut file: File, name: &str) -> Result<()> {
        let start = file.stream_position()?;
        let mut input = BufReader::with_capacity(1 << 20, tokio::fs::File::from_std(file));
        self.read(&mut input, name).await;
        let mut file = input.into_inner().into_std().await;
        file.seek(SeekFrom::Start(start))?;
        Ok(())
    }

    /// Stops at invalid input. Sending stops there too, and reports the error.
    async fn read(&mut self, input: impl AsyncBufRead + Unpin + Send, name: &str) {
        let Ok(mut source) = Source::open(input, self.parser, name).await else {
            return;
        };
        while let Ok(Some(record)) = source.next().await {
            match self.skip.checked_sub(1) {
                Some(left) => self.skip = left,
                None => self.highest = self.highest.max(record.partition),
            }
        }
    }
}

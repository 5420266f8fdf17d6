//! Crashes of a single node whose write buffer has acknowledged records.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail, ensure};

use super::operator;
use crate::server::{Server, ServerOptions};

const TOPIC: &str = "buffered";

/// Records that are acknowledged while the buffer is in use, before a crash.
const BUFFERED_RECORDS: usize = 20;

/// Limit of all records. An idle buffer is drained, so a busy machine may need several crashes.
const MAX_RECORDS: usize = 2_000;

/// Runs [`crash_with_buffered_records`] with the binary `writer`, and [`check_records`] with the binary `reader`.
pub(crate) fn crash_and_read(
    writer: &Path,
    reader: &Path,
    data: &Path,
    logs: &Path,
    crash: impl FnMut(Server) -> Result<()>,
) -> Result<()> {
    let count = crash_with_buffered_records(writer, data, logs, crash)?;
    check_records(reader, data, logs, count)
}

/// Ends a node with `crash` until its segment lacks acknowledged records. Returns the number of acknowledged records. `data` is a
/// new data directory, and the node logs into `logs`.
///
/// # Errors
/// When the node fails, or never buffers a record.
pub fn crash_with_buffered_records(
    writer: &Path,
    data: &Path,
    logs: &Path,
    mut crash: impl FnMut(Server) -> Result<()>,
) -> Result<usize> {
    let options = ServerOptions::of(writer, data)
        .log_dir(logs)
        .set("dlog.journal.min.flushes.per.second", 0)
        .set("dlog.journal.bytes", 16 << 20);
    let mut count = 0;
    while count == 0 || segment_has(data, count - 1)? {
        let server = options.start()?;
        count = write(writer, &server, count)?;
        crash(server)?;
    }
    Ok(count)
}

/// Checks that a node serves all `count` records of [`crash_with_buffered_records`].
///
/// # Errors
/// When the node fails, or serves other records.
pub fn check_records(reader: &Path, data: &Path, logs: &Path, count: usize) -> Result<()> {
    let options = ServerOptions::of(reader, data).log_dir(logs);
    let server = options.set("log.retention.ms", -1).start()?;
    let values = operator(reader, &server).consume(TOPIC)?;
    ensure!(
        values.lines().eq((0..count).map(value)),
        "{} records were read, not each of the {count} acknowledged ones once and in order",
        values.lines().count()
    );
    println!("  all {count} records are there after a crash with buffered ones");
    server.stop()
}

/// Writes the records from number `first` on. Returns the next number.
fn write(program: &Path, server: &Server, first: usize) -> Result<usize> {
    let operator = operator(program, server);
    operator.create_topic(TOPIC, 1)?;
    let mut buffered = 0;
    for number in first..MAX_RECORDS {
        operator.produce(TOPIC, &value(number))?;
        buffered += usize::from(server.metric("dlog_write_buffer_bytes")? > 0.0);
        if buffered == BUFFERED_RECORDS {
            return Ok(number + 1);
        }
    }
    bail!("no crash came while records were in the write buffer")
}

fn value(number: usize) -> String {
    format!("<{number:01000}>")
}

fn segment_has(data: &Path, number: usize) -> Result<bool> {
    let bytes = fs::read(data.join(format!("{TOPIC}-0/00000000000000000000.log")))?;
    Ok(String::from_utf8_lossy(&bytes).contains(&value(number)))
}

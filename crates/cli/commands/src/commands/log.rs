//! `dlog log`: inspect, check and repair the segments of a log's folder, offline.
//!
//! Commands that only read (`dump`, `verify`, and `salvage` without `--skip` or `--cut`) need no lock. The others refuse a folder
//! that a process has open. Exit code 1 means that damage was found.

mod dump;
mod journal;
mod maintain;
mod salvage;
mod verify;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use dlog_cli_common::connection::note;
use dlog_cli_common::units::bytes_in;
use dlog_storage::offline::{is_log, offloaded};
use dlog_storage::record::Compression;
use indicatif::{ProgressBar, ProgressStyle};

/// Arguments of `dlog log`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 0 no damage was found; 1 damage was found, or the command failed; 2 usage error."
)]
pub struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    /// Show the batches (or v1 messages) of a log, and their records
    Dump(DumpArgs),
    /// Read every byte of a log and check every checksum
    Verify(VerifyArgs),
    /// Show the damaged records of a log, and remove them; or print the records that recovery has set aside
    Salvage(SalvageArgs),
    /// Rebuild the indexes of a log: offsets, times, aborted transactions
    RepairIndex(RepairIndexArgs),
    /// Rewrite the segments of the original format (v1) as Kafka record batches (v2)
    Convert(ConvertArgs),
    /// Replay the journal of a data directory into its logs, and empty it. Run this before a downgrade that follows a
    /// crash
    Replay(ReplayArgs),
}

#[derive(Debug, Args)]
struct DumpArgs {
    /// A log's directory (`topic-0`), one segment file (`….log`), or an index of aborted transactions (`….txnindex`)
    path: PathBuf,
    /// Begin with the batch that holds this offset
    #[arg(long, value_name = "OFFSET", default_value_t = 0)]
    from: i64,
    /// Stop after this many batches; with --records, after this many records
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Decode the records too
    #[arg(long)]
    records: bool,
    /// One JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct VerifyArgs {
    /// A log's directory, one segment file, or a data directory with many logs
    path: PathBuf,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

const SALVAGE_EXAMPLES: &str = "Examples:
  dlog log salvage data/orders-0          # show the damage, and the offsets that would be lost
  dlog log salvage data/orders-0 --skip   # remove it: the server can serve the partition again
  dlog log salvage data/orders-0/*.salvage | dlog produce orders --input json   # append what was set aside

Use this only on the last replica: in a cluster, a damaged replica is copied again from its leader automatically. Transactions whose end is lost
stay committed or aborted, as the segment's .txnindex says; without that file they count as committed. If readers of committed records
still wait, use `dlog transaction hanging`.";

#[derive(Debug, Args)]
#[command(after_help = SALVAGE_EXAMPLES, group = clap::ArgGroup::new("removal").args(["skip", "cut"]))]
struct SalvageArgs {
    /// Log directories or a data directory, which must not be in use if you change them. Alternatively, .salvage files,
    /// whose records are printed as JSON
    #[arg(required = true)]
    paths: Vec<PathBuf>,
    /// Remove the damaged records. All others keep their offsets, and the lost offsets are not used again
    #[arg(long, conflicts_with = "cut")]
    skip: bool,
    /// Truncate the log at the first damaged record
    #[arg(long)]
    cut: bool,
    /// Let a replica lead although its checkpoint or manifest is lost. If it lacks its oldest segments, the other replicas
    /// delete those records too
    #[arg(long, requires = "removal")]
    accept_data_loss: bool,
    /// One JSON object for each log
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct RepairIndexArgs {
    /// A log's directory, or a data directory with many logs; no process may have it open
    dir: PathBuf,
    /// Bytes of log for each index entry
    #[arg(long, value_name = "BYTES", default_value_t = 4096, value_parser = bytes_in::<u32>(0..=u64::from(u32::MAX)))]
    interval: u32,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct ConvertArgs {
    /// A log's directory, or a data directory with many logs; no process may have it open
    dir: PathBuf,
    /// Codec of the new batches: none, gzip, snappy, lz4, zstd
    #[arg(long, value_name = "CODEC", default_value = "none")]
    compression: Compression,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct ReplayArgs {
    /// A data directory; no process may have it open. A server replays the journal by itself when it starts
    dir: PathBuf,
    /// Discard the records that cannot be replayed, because the journal or their log is damaged or missing
    #[arg(long)]
    accept_data_loss: bool,
    /// One JSON object
    #[arg(long)]
    json: bool,
}

/// Runs `dlog log …`.
///
/// # Errors
/// The folder cannot be read or written; damage is an exit code, not an error.
pub fn run(args: &LogArgs) -> Result<ExitCode> {
    // One lock and one buffer for the whole output: a dump can have millions of lines.
    let mut out = io::BufWriter::new(io::stdout().lock());
    let result = match &args.command {
        LogCommand::Dump(args) => dump::run(args, &mut out),
        LogCommand::Verify(args) => verify::run(args, &mut out),
        LogCommand::Salvage(args) => salvage::run(args, &mut out),
        LogCommand::RepairIndex(args) => maintain::repair_index(args, &mut out),
        LogCommand::Convert(args) => maintain::convert(args, &mut out),
        LogCommand::Replay(args) => journal::replay(args, &mut out),
    };
    let sound = result?;
    out.flush()?;
    Ok(if sound {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// The logs at a path: the path itself if it is a segment or a log's folder, else the logs in its subfolders.
fn logs_at(path: &Path) -> Result<Vec<PathBuf>> {
    if path.is_file() || is_log(path)? {
        return Ok(vec![path.to_path_buf()]);
    }
    let mut logs = Vec::new();
    for entry in
        std::fs::read_dir(path).with_context(|| format!("cannot list {}", path.display()))?
    {
        let entry = entry?.path();
        if entry.is_dir() && is_log(&entry)? {
            logs.push(entry);
        }
    }
    // The metadata log is one folder further down.
    let metadata = path.join("raft/log");
    if metadata.is_dir() && is_log(&metadata)? {
        logs.push(metadata);
    }
    if logs.is_empty() {
        bail!(
            "{} has no segment files (….log), neither itself nor in the directories below it",
            path.display()
        );
    }
    logs.sort();
    Ok(logs)
}

/// Names the records that the folders of these logs lack, because only object storage has them.
fn note_offloaded(logs: &[PathBuf]) {
    for log in logs.iter().filter(|log| log.is_dir()) {
        // The command itself reports a folder that it cannot read.
        if let Ok(Some(offsets)) = offloaded(log) {
            let (log, last) = (log.display(), offsets.end.saturating_sub(1));
            note(&format!(
                "{log}: the offsets {} to {last} are offloaded, and are not read here: `dlog remote verify` checks them",
                offsets.start
            ));
        }
    }
}

/// A bar over the bytes of all logs; invisible unless standard error is a terminal.
fn progress_bar(logs: &[PathBuf]) -> Result<ProgressBar> {
    let mut total = 0;
    for log in logs {
        total += dlog_storage::offline::total_bytes(log)?;
    }
    let style = ProgressStyle::with_template(
        "{bar:40} {bytes} of {total_bytes}  {binary_bytes_per_sec}  {eta} left",
    )?;
    Ok(ProgressBar::new(total).with_style(style))
}

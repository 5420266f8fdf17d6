//! `dlog log salvage`: shows the damage in a log, removes it, and prints the records that recovery has set aside.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use dlog_cli_common::connection::{self, now_ms};
use dlog_cli_common::render;
use dlog_cli_records::consume::print::{Format, Printer, Template};
use dlog_storage::disk::RealDisk;
use dlog_storage::integrity::may_be_incomplete;
use dlog_storage::offline::{self, Behind, DumpedFrame, Loss, Mended};
use serde_json::{Value, json};

use super::journal::{self, Journals, Unfit};
use super::{SalvageArgs, dump, logs_at, progress_bar};

/// Shows damage, repairs it if asked to, or prints the records of a `.salvage` file. Returns whether all is sound.
pub(super) fn run(args: &SalvageArgs, out: &mut impl Write) -> Result<bool> {
    let is_kept = |path: &&PathBuf| path.extension().is_some_and(|end| end == "salvage");
    if args.paths.iter().all(|path| is_kept(&path)) {
        if args.skip || args.cut {
            bail!("--skip and --cut have no effect on .salvage files, which are only printed");
        }
        for path in &args.paths {
            print(path, out)?;
        }
        return Ok(true);
    }
    if let Some(file) = args.paths.iter().find(is_kept) {
        bail!(
            "{} is not a log: print .salvage files with a command of their own",
            file.display()
        );
    }
    let mends = args.skip || args.cut;
    let behind = match args.cut {
        true => Behind::Remove,
        false => Behind::Keep,
    };
    let mut logs = Vec::new();
    for path in &args.paths {
        // Error messages name a segment file, but the whole folder has to be checked.
        let path = match path.is_file() {
            true => path
                .parent()
                .filter(|folder| !folder.as_os_str().is_empty()),
            false => Some(path.as_path()),
        };
        logs.extend(logs_at(path.unwrap_or(Path::new(".")))?);
    }
    // Also when the path is relative.
    let is_metadata = |log: &PathBuf| {
        log.canonicalize()
            .is_ok_and(|full| full.ends_with("raft/log"))
    };
    let (metadata, logs): (Vec<_>, Vec<_>) = logs.into_iter().partition(is_metadata);
    let mut lost_metadata = None;
    for log in &metadata {
        let losses = offline::losses(log, behind, |_| ())?;
        let is_sound = losses.is_empty();
        show(args, log, &Mended { losses, kept: None }, false, out)?;
        if !is_sound {
            lost_metadata = Some(log);
        }
    }
    let mut damaged = mends && journal::replay_before_change(&logs, Unfit::Salvage)?;
    let mut journals = Journals::default();
    let bar = progress_bar(&logs)?;
    for log in &logs {
        // The salvage itself reports an I/O error.
        if !args.accept_data_loss && may_be_incomplete(&RealDisk, log).unwrap_or(false) {
            bar.suspend(|| note_incomplete(log));
        }
        let mended = if mends {
            offline::mend(log, behind, now_ms())?
        } else {
            Mended {
                losses: journals.view(log)?.losses(behind, |bytes| bar.inc(bytes))?,
                kept: None,
            }
        };
        if args.accept_data_loss {
            offline::accept_incomplete(&RealDisk, log)?;
        }
        damaged |= !mended.losses.is_empty();
        bar.suspend(|| show(args, log, &mended, mends, out))?;
    }
    bar.finish_and_clear();
    damaged |= !journals.report().is_empty();
    if !args.json {
        match (damaged, mends) {
            (false, _) | (true, true) if lost_metadata.is_some() => {}
            (false, _) => writeln!(out, "nothing is damaged")?,
            (true, true) => writeln!(out, "the rest is intact, and can be served again")?,
            (true, false) => {
                out.flush()?;
                connection::note(
                    "nothing was changed; --skip removes only these records, --cut also all that follow them",
                );
            }
        }
    }
    if let Some(log) = lost_metadata {
        out.flush()?;
        bail!(
            "{} has the metadata, which needs every record: restore it from a backup, or start this node of a \
             cluster with an empty directory",
            log.display()
        );
    }
    Ok(mends || !damaged)
}

fn note_incomplete(log: &Path) {
    connection::note(&format!(
        "{}: the checkpoint or manifest is lost, so missing segments cannot be detected. If another replica is in sync, this one \
         stays offline until it is copied from there. If none can return, run this command with --skip --accept-data-loss",
        log.display()
    ));
}

fn show(
    args: &SalvageArgs,
    log: &Path,
    mended: &Mended,
    is_mended: bool,
    out: &mut impl Write,
) -> Result<()> {
    let kept = mended.kept.as_ref().map(|path| path.display().to_string());
    if args.json {
        let losses: Vec<Value> = mended.losses.iter().map(as_json).collect();
        let object = json!({
            "log": log.display().to_string(),
            "lost": losses,
            "mended": is_mended,
            "salvage_file": kept,
        });
        return Ok(writeln!(out, "{object}")?);
    }
    for loss in &mended.losses {
        let (first, last) = (loss.offsets.start, loss.offsets.end - 1);
        let offsets = match last - first {
            ..0 => "no offset is lost".to_owned(),
            0 => format!("offset {first} is lost"),
            _ => format!("offsets {first} to {last} are lost"),
        };
        writeln!(
            out,
            "{} at byte {}: {}; {offsets} ({})",
            loss.path.display(),
            loss.position,
            loss.reason,
            render::bytes(loss.bytes)
        )?;
    }
    if let Some(kept) = kept {
        writeln!(out, "{kept} has the bytes that were removed")?;
    }
    Ok(())
}

fn as_json(loss: &Loss) -> Value {
    json!({
        "segment": loss.path.display().to_string(),
        "position": loss.position,
        "bytes": loss.bytes,
        "first_offset": loss.offsets.start,
        "next_offset": loss.offsets.end,
        "reason": loss.reason,
    })
}

/// Prints the records of a salvage file as `dlog consume --json` does, for `dlog produce --input json`.
fn print(path: &Path, out: &mut impl Write) -> Result<()> {
    let (topic, partition) = log_of(path)?;
    let printer = Printer {
        topic: &topic,
        format: Format::Json,
        template: &Template::default(),
        null_marker: "",
        is_terminal: false,
        delivery_count: None,
    };
    let mut failed = None;
    let mut in_transactions = 0;
    let mut print = |frame: &DumpedFrame| {
        let header = frame.header.as_ref();
        if header.is_some_and(|header| header.is_control()) {
            return Ok(());
        }
        let records = dump::decode(frame)?;
        if header.is_some_and(|header| header.is_transactional()) {
            in_transactions += records.len();
        }
        for record in &records {
            printer.print(partition, record, out)?;
        }
        Ok(())
    };
    let mut batches = 0;
    offline::salvage(path, |frame| {
        batches += 1;
        failed = print(&frame).err();
        failed.is_none()
    })?;
    if batches == 0 {
        connection::note(&format!("no batch in {} is intact", path.display()));
    }
    if in_transactions > 0 {
        let count = render::count(in_transactions as u64, "record");
        connection::note(&format!(
            "{count} belong to transactions, of which some may have been aborted"
        ));
    }
    failed.map_or(Ok(()), Err)
}

/// The partition in whose folder a file is: `orders-3`.
fn log_of(path: &Path) -> Result<(String, i32)> {
    let full = path
        .canonicalize()
        .with_context(|| format!("cannot find {}", path.display()))?;
    let folder = full.parent().and_then(Path::file_name);
    let folder = folder.unwrap_or_default().to_string_lossy();
    let found = folder.rsplit_once('-');
    let found = found.and_then(|(topic, index)| Some((topic.to_owned(), index.parse().ok()?)));
    // The partition is unknown if the file was moved to another folder.
    Ok(found.unwrap_or_else(|| (folder.into_owned(), 0)))
}

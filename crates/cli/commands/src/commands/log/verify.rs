//! `dlog log verify`.

use std::io::Write;
use std::time::Instant;

use anyhow::Result;
use dlog_cli_common::render;
use dlog_storage::SalvageFile;
use dlog_storage::offline::{self, SegmentReport};
use serde_json::json;

use super::journal::Journals;
use super::{VerifyArgs, logs_at, progress_bar};

/// Reads everything. Returns whether it was sound.
pub(super) fn run(args: &VerifyArgs, out: &mut impl Write) -> Result<bool> {
    let logs = logs_at(&args.path)?;
    super::note_offloaded(&logs);
    let bar = progress_bar(&logs)?;
    let begin = Instant::now();
    let mut journals = Journals::default();
    let mut reports = Vec::new();
    for log in &logs {
        reports.extend(journals.view(log)?.verify(|bytes| bar.inc(bytes))?);
    }
    bar.finish_and_clear();
    let is_complete = !journals.has_problems();
    let journal_damage = journals.report();
    let mut salvaged = Vec::new();
    for log in logs.iter().filter(|log| log.is_dir()) {
        for file in offline::salvage_files(log)? {
            salvaged.push(look_into(file)?);
        }
    }
    let sound = is_complete && reports.iter().all(|report| report.damage.is_none());
    if args.json {
        writeln!(
            out,
            "{}",
            to_json(&reports, &salvaged, &journal_damage, sound)
        )?;
    } else {
        let if_undamaged = match (journal_damage.is_empty(), is_complete) {
            (true, true) => "all sound",
            (true, false) => "no damage, but the journal was not read: records may be missing",
            (false, _) => "records of the journal cannot be replayed",
        };
        table(&reports, if_undamaged, begin.elapsed().as_secs_f64(), out)?;
        for salvaged in &salvaged {
            writeln!(out, "{}", salvaged.sentence())?;
        }
    }
    Ok(sound)
}

/// A file with bytes that recovery cut off a log, and the sound batches in it.
struct Salvaged {
    file: SalvageFile,
    batches: u64,
    offsets: Option<(i64, i64)>,
}

fn look_into(file: SalvageFile) -> Result<Salvaged> {
    let (mut batches, mut offsets) = (0, None);
    offline::salvage(&file.path, |frame| {
        batches += 1;
        let (first, _) = *offsets.get_or_insert(frame.offsets);
        offsets = Some((first, frame.offsets.1));
        true
    })?;
    Ok(Salvaged {
        file,
        batches,
        offsets,
    })
}

impl Salvaged {
    fn sentence(&self) -> String {
        let file = &self.file;
        let sound = match self.offsets {
            Some((first, last)) => {
                format!("offsets {first} to {last} in it are intact and may have been acknowledged")
            }
            None => "no batch in it is intact".to_owned(),
        };
        format!(
            "{} has {} that recovery truncated at offset {} ({}): {sound}",
            file.path.display(),
            render::bytes(file.bytes()),
            file.offset,
            file.reason
        )
    }

    fn to_json(&self) -> serde_json::Value {
        json!({
            "file": self.file.path.display().to_string(),
            "cut_at_ms": self.file.cut_at_ms,
            "offset": self.file.offset,
            "reason": self.file.reason,
            "bytes": self.file.bytes(),
            "sound_batches": self.batches,
            "first_sound_offset": self.offsets.map(|(first, _)| first),
            "last_sound_offset": self.offsets.map(|(_, last)| last),
        })
    }
}

fn to_json(
    reports: &[SegmentReport],
    salvaged: &[Salvaged],
    journal_damage: &[String],
    sound: bool,
) -> serde_json::Value {
    let segments = reports.iter().map(|report| {
        json!({
            "segment": report.path.display().to_string(),
            "base_offset": report.offsets.0,
            "next_offset": report.offsets.1,
            "batches": report.frames,
            "records": report.records,
            "bytes": report.bytes,
            "missing_offsets": report.missing_offsets,
            "zero_bytes": report.zero_bytes,
            "aborted_transactions": report.aborted,
            "index_fault": report.index_fault,
            "damage": report.damage.as_ref().map(|(position, reason)| json!({
                "position": position,
                "reason": reason,
            })),
        })
    });
    json!({
        "sound": sound,
        "records": reports.iter().map(|report| report.records).sum::<u64>(),
        "bytes": reports.iter().map(|report| report.bytes).sum::<u64>(),
        "segments": segments.collect::<Vec<_>>(),
        "journal_damage": journal_damage,
        "salvage_files": salvaged.iter().map(Salvaged::to_json).collect::<Vec<_>>(),
    })
}

/// `if_undamaged` is the verdict if no segment is damaged.
fn table(
    reports: &[SegmentReport],
    if_undamaged: &str,
    seconds: f64,
    out: &mut impl Write,
) -> Result<()> {
    let name = |report: &SegmentReport| report.path.display().to_string();
    let width = reports
        .iter()
        .map(|report| name(report).len())
        .max()
        .unwrap_or(0)
        .max("segment".len());
    writeln!(
        out,
        "{:<width$} {:>12} {:>12} {:>9} {:>11} {:>12}  state",
        "segment", "first", "next", "batches", "records", "bytes"
    )?;
    for report in reports {
        let (first, next) = report.offsets;
        let state = match &report.damage {
            None if report.missing_offsets > 0 => {
                let missing = render::count(report.missing_offsets, "offset");
                format!("sound, compacted: {missing} gone between batches")
            }
            None => "sound".to_owned(),
            Some((position, reason)) => format!("DAMAGED at byte {position}: {reason}"),
        };
        writeln!(
            out,
            "{:<width$} {first:>12} {next:>12} {:>9} {:>11} {:>12}  {state}",
            name(report),
            report.frames,
            report.records,
            report.bytes
        )?;
    }
    let bytes: u64 = reports.iter().map(|report| report.bytes).sum();
    let records: u64 = reports.iter().map(|report| report.records).sum();
    let damaged = reports
        .iter()
        .filter(|report| report.damage.is_some())
        .count();
    let verdict = match damaged {
        0 => if_undamaged.to_owned(),
        1 => "1 segment is damaged".to_owned(),
        n => format!("{n} segments are damaged"),
    };
    writeln!(
        out,
        "{}, {}, {} in {seconds:.2} s ({}/s): {verdict}",
        render::count(reports.len() as u64, "segment"),
        render::count(records, "record"),
        render::bytes(bytes),
        render::bytes((bytes as f64 / seconds.max(1e-6)) as u64)
    )?;
    for fault in reports
        .iter()
        .filter_map(|report| report.index_fault.as_ref())
    {
        writeln!(
            out,
            "{fault}: nothing is lost, the index is rebuilt when it is needed"
        )?;
    }
    if damaged > 0 {
        writeln!(
            out,
            "Damage at the very end of the last segment is usually a torn write after a crash: opening the log \
             truncates it, unless it lies in the part that was flushed before. Other damage is repaired from \
             another replica automatically; without one, `dlog log salvage` shows what would be lost and removes \
             the damaged records."
        )?;
    }
    Ok(())
}

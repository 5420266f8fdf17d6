//! Reading and rewriting in a compaction run: first the dirty segments are read for the newest offset of
//! each key, then all segments are rewritten, oldest first, without the records that are not needed any
//! more.
//!
//! Each checksum is verified. An unreadable frame ends the run, so that nothing is removed because of
//! damage. A batch whose checksum is correct but whose records cannot be decoded is kept as it is, and replaces no other record.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::CompactionReport;
use super::keep::Rules;
use super::map::{Hashed, Keyed, OffsetMap};
use super::output::{Output, Written};
use super::range::{Extent, GroupLimits, joins};
use super::swap::Swap;
use super::txn::Transactions;
use super::v1::Packer;
use crate::config::Format;
use crate::disk::{Disk, DiskFile, ExpectedUse, OpenMode};
use crate::error::{IoContext, Result, StorageError};
use crate::index::GapIndex;
use crate::record::control::ControlType;
use crate::record::{
    BatchHeader, DEFAULT_MAX_UNCOMPRESSED_BYTES, RecordError, RecordReader, Selection, v1,
    write_empty,
};
use crate::segment::Segment;
use crate::walk::{Depth, Frame, Step};

/// Bytes that are read between two calls of [`GoOn`], at least.
const STEP_BYTES: u64 = 256 << 10;

/// Is called with the number of bytes read or written, and waits as the throttle demands. Returns whether
/// to read ahead; see [`super::CompactionMeter::reads_ahead`]. An error ends the run.
pub(crate) type GoOn<'a> = &'a dyn Fn(u64) -> Result<bool>;

/// A segment of the run.
#[derive(Clone)]
pub(crate) struct Input {
    pub(crate) segment: Arc<Segment>,
    /// Base offset of the next one.
    pub(crate) end: i64,
}

impl Input {
    fn extent(&self) -> Result<Extent> {
        Ok(Extent {
            base_offset: self.segment.base_offset(),
            end: self.end,
            size_bytes: self.segment.size(),
            index_bytes: self.segment.index_bytes()?,
        })
    }
}

/// The result of rewriting a group of segments.
pub(crate) struct Rewritten {
    /// How many segments there are in the group.
    pub(crate) count: usize,
    /// `None` when nothing was removed: the group is one segment, which stays.
    pub(crate) written: Option<Written>,
    /// `None` when no offset is missing.
    pub(crate) gaps: Option<GapIndex>,
}

/// The environment of a run.
pub(crate) struct Pass<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) dir: &'a Path,
    pub(crate) index_interval_bytes: u32,
    pub(crate) go_on: GoOn<'a>,
    /// Whether files are read ahead now.
    pub(crate) reads_ahead: Cell<bool>,
}

impl Pass<'_> {
    /// Fills the map with the newest offset of each key in the records from `first_dirty` on, until it is
    /// full. Returns the first offset that is not in it.
    pub(crate) fn fill(
        &self,
        map: &mut OffsetMap,
        inputs: &[Input],
        first_dirty: i64,
        mut transactions: Transactions,
        report: &mut CompactionReport,
    ) -> Result<i64> {
        let mut mapped_end = first_dirty;
        for input in inputs.iter().filter(|input| input.end > first_dirty) {
            let segment = &*input.segment;
            let read = self.each_frame(segment, |frame, bytes| {
                if frame.last_offset < first_dirty {
                    return Ok(ControlFlow::Continue(()));
                }
                let noted = note_keys(map, (segment, frame), bytes, first_dirty, &mut transactions)
                    .map_err(|error| damaged(segment, frame, &error))?;
                if !noted {
                    return Ok(ControlFlow::Break(()));
                }
                mapped_end = frame.last_offset + 1;
                Ok(ControlFlow::Continue(()))
            })?;
            report.bytes_read += read.bytes;
            if read.is_broken_off {
                return Ok(mapped_end);
            }
            mapped_end = input.end;
        }
        Ok(mapped_end)
    }

    /// Rewrites the first of `inputs`, and as many of the following ones as fit, into one segment with a
    /// temporary name.
    pub(crate) fn rewrite(
        &self,
        inputs: &[Input],
        limits: GroupLimits,
        rules: &Rules<'_>,
        transactions: &mut Transactions,
        report: &mut CompactionReport,
    ) -> Result<Rewritten> {
        let base = inputs[0].segment.base_offset();
        let only = match inputs[0].segment.format() {
            Format::V2 => Some(inputs[0].segment.file()?),
            Format::V1 => None,
        };
        let interval = self.index_interval_bytes;
        let path = self.cleaned_path(base);
        let mut out = Output::new(&**self.disk, path, base, interval, only, self.go_on);
        let mut count = 0;
        let mut group_end = base;
        for input in inputs {
            let group = Extent {
                base_offset: base,
                end: group_end,
                size_bytes: out.size(),
                index_bytes: out.index_bytes(),
            };
            if count > 0 {
                if !joins(group, input.extent()?, limits) {
                    break;
                }
                report.bytes_written += out.skip()?;
            }
            self.rewrite_into(&mut out, &input.segment, rules, transactions, report)?;
            count += 1;
            group_end = input.end;
        }
        let (written, gaps) = out.finish(group_end)?;
        if written.is_none() {
            report.bytes_unchanged += inputs[0].segment.size();
        }
        Ok(Rewritten {
            count,
            written,
            gaps,
        })
    }

    fn rewrite_into(
        &self,
        out: &mut Output<'_>,
        segment: &Segment,
        rules: &Rules<'_>,
        transactions: &mut Transactions,
        report: &mut CompactionReport,
    ) -> Result<()> {
        let mut are_newest = Vec::new();
        let mut packer = Packer::new(rules);
        let mut written = 0;
        let read = self.each_frame(segment, |frame, bytes| {
            let damaged = |error: RecordError| damaged(segment, frame, &error);
            written += match &frame.batch {
                Some(header) => {
                    let kept = retain(header, bytes, rules, transactions, report, &mut are_newest)
                        .map_err(damaged)?;
                    match kept {
                        Kept::All => out.copy(header, bytes)?,
                        Kept::Nothing => out.skip()?,
                        Kept::Header => {
                            out.put(|made| write_empty(header, made).map_err(damaged))?
                        }
                        // The reader's memory lease must not last while `put` waits for the throttle.
                        Kept::Records(mut records, selection, horizon_ms) => {
                            let mut copied = 0;
                            if out.is_same() {
                                drop(records);
                                copied = out.skip()?;
                                records = Box::new(reader(header, bytes).map_err(damaged)?);
                            }
                            let write = move |made: &mut Vec<u8>| {
                                let written = records.write_selected(&selection, horizon_ms, made);
                                written.map_err(damaged)
                            };
                            copied + out.put(write)?
                        }
                    }
                }
                None => out.put(|made| {
                    packer
                        .push(frame.base_offset, bytes, report, made)
                        .map_err(damaged)
                })?,
            };
            Ok(ControlFlow::Continue(()))
        })?;
        if !packer.is_empty() {
            written += out.put(|made| Ok(packer.finish(made)?))?;
        }
        report.bytes_read += read.bytes;
        report.bytes_written += written;
        Ok(())
    }

    /// Temporary name of a group's new segment.
    pub(crate) fn cleaned_path(&self, base: i64) -> PathBuf {
        self.dir.join(Swap::cleaned_name(base))
    }

    /// Reports bytes that were read from `file`, and switches read-ahead on or off.
    fn pace(&self, file: &dyn DiskFile, bytes: u64) -> Result<()> {
        let reads_ahead = (self.go_on)(bytes)?;
        if self.reads_ahead.replace(reads_ahead) != reads_ahead {
            file.advise(expected_use(reads_ahead), 0, 0);
        }
        Ok(())
    }

    /// Calls `show` with each frame of a segment, after verifying its checksum.
    fn each_frame(
        &self,
        segment: &Segment,
        mut show: impl FnMut(&Frame, &[u8]) -> Result<ControlFlow<()>>,
    ) -> Result<Read> {
        // Opened again, because read-ahead is a property of the handle, and that of consumers must not
        // change.
        let file = self
            .disk
            .open(segment.path(), OpenMode::Read)
            .context("open", segment.path())?;
        let size = segment.size();
        file.advise(expected_use(self.reads_ahead.get()), 0, size);
        let mut walker = segment.walker_over(
            file.clone(),
            Depth::Checksum,
            0..size,
            segment.base_offset(),
        );
        let mut told = 0;
        loop {
            match walker.step().context("read", segment.path())? {
                Step::Frame(frame) => {
                    let bytes = walker.frame_bytes(&frame).context("read", segment.path())?;
                    if show(&frame, bytes)?.is_break() {
                        self.pace(&*file, frame.end() - told)?;
                        return Ok(Read {
                            bytes: frame.end(),
                            is_broken_off: true,
                        });
                    }
                    if frame.end() - told >= STEP_BYTES {
                        self.pace(&*file, frame.end() - told)?;
                        told = frame.end();
                    }
                }
                Step::End if walker.position() == size => {
                    self.pace(&*file, size - told)?;
                    return Ok(Read {
                        bytes: size,
                        is_broken_off: false,
                    });
                }
                Step::End => {
                    let reason = format!("zeros up to the end of the segment at {size}");
                    return Err(segment.damaged(walker.position(), reason));
                }
                Step::Bad { reason } => return Err(segment.damaged(walker.position(), reason)),
            }
        }
    }
}

fn expected_use(reads_ahead: bool) -> ExpectedUse {
    if reads_ahead {
        ExpectedUse::Sequential
    } else {
        ExpectedUse::Exact
    }
}

/// How much of a segment was read.
struct Read {
    bytes: u64,
    is_broken_off: bool,
}

fn damaged(segment: &Segment, frame: &Frame, error: &RecordError) -> StorageError {
    segment.damaged(frame.position, error.to_string())
}

/// Adds a frame's keys to the map; false when the map is full.
fn note_keys(
    map: &mut OffsetMap,
    (segment, frame): (&Segment, &Frame),
    bytes: &[u8],
    first_dirty: i64,
    transactions: &mut Transactions,
) -> Result<bool, RecordError> {
    let Some(header) = &frame.batch else {
        let message = v1::decode(&Bytes::copy_from_slice(bytes))?;
        let record = Ok(map.hasher()((message.key.as_deref(), frame.base_offset)));
        return map.put_all(std::iter::once(record));
    };
    if header.is_control() {
        transactions.control(header, control_kind(header, bytes)?);
        return Ok(true);
    }
    if transactions.records(header) || header.record_count == 0 {
        return Ok(true);
    }
    // No key of a batch may enter the map before all its records are known to be readable.
    let validated = reader(header, bytes).and_then(|mut reader| reader.validate().map(|_| reader));
    let mut reader = match validated {
        Ok(reader) => reader,
        Err(source) => {
            let error = segment.undecodable(frame, source);
            tracing::warn!(event = "batch_undecodable", %error, "compaction keeps a batch that it cannot decode");
            return Ok(true);
        }
    };
    reader.skip_before(first_dirty)?;
    map.put_all(hashed_keys(&mut reader, map.hasher()))
}

fn reader<'a>(header: &BatchHeader, bytes: &'a [u8]) -> Result<RecordReader<'a>, RecordError> {
    RecordReader::new(*header, bytes, DEFAULT_MAX_UNCOMPRESSED_BYTES)
}

fn hashed_keys(
    reader: &mut RecordReader<'_>,
    hash: impl Fn(Keyed<'_>) -> Hashed,
) -> impl Iterator<Item = Result<Hashed, RecordError>> {
    std::iter::from_fn(move || {
        let next = reader.next_key().transpose()?;
        Some(next.map(|(record, key)| hash((key, record.offset))))
    })
}

fn control_kind(header: &BatchHeader, bytes: &[u8]) -> Result<Option<ControlType>, RecordError> {
    match reader(header, bytes)?.next_key()? {
        Some((_, key)) => ControlType::from_key(key.unwrap_or_default()).map(Some),
        None => Ok(None),
    }
}

/// The remaining part of a batch.
enum Kept<'a> {
    /// All of it, as it is.
    All,
    /// Nothing.
    Nothing,
    /// Only its header, for the producer's sequence number or the end of the range.
    Header,
    /// These of its records, with a new delete horizon (Unix ms) if there is one.
    Records(Box<RecordReader<'a>>, Selection, Option<i64>),
}

/// Decides what remains of a batch. `are_newest` is a buffer that is reused.
fn retain<'a>(
    header: &BatchHeader,
    bytes: &'a [u8],
    rules: &Rules<'_>,
    transactions: &mut Transactions,
    report: &mut CompactionReport,
    are_newest: &mut Vec<bool>,
) -> Result<Kept<'a>, RecordError> {
    report.records_read += header.record_count.max(0) as u64;
    let is_void = if header.is_control() {
        transactions.control(header, control_kind(header, bytes)?)
    } else {
        transactions.records(header)
    };
    let verdict = rules.batch_verdict(header, is_void);
    if verdict.drop_records || header.record_count == 0 {
        return Ok(match (verdict.keep_empty, header.record_count) {
            (false, _) => Kept::Nothing,
            (true, 0) => Kept::All,
            (true, _) => Kept::Header,
        });
    }
    if !header.is_control() && rules.is_behind_map(header) {
        report.records_kept += header.record_count.max(0) as u64;
        return Ok(Kept::All);
    }
    let selected = reader(header, bytes)
        .and_then(|mut reader| Ok((select(&mut reader, header, rules, are_newest)?, reader)));
    let Ok((selection, reader)) = selected else {
        report.records_kept += header.record_count.max(0) as u64;
        return Ok(Kept::All);
    };
    report.records_kept += selection.kept.max(0) as u64;
    if selection.kept == 0 {
        return Ok(match verdict.keep_empty {
            true => Kept::Header,
            false => Kept::Nothing,
        });
    }
    let horizon_ms = rules.new_horizon_ms(header, verdict, selection.has_tombstones);
    if selection.all && horizon_ms.is_none() {
        return Ok(Kept::All);
    }
    Ok(Kept::Records(Box::new(reader), selection, horizon_ms))
}

/// Selects the records of a batch that are kept.
fn select(
    reader: &mut RecordReader<'_>,
    header: &BatchHeader,
    rules: &Rules<'_>,
    are_newest: &mut Vec<bool>,
) -> Result<Selection, RecordError> {
    if header.is_control() {
        return reader.select(|_| true);
    }
    are_newest.clear();
    let records = hashed_keys(reader, rules.map.hasher());
    rules.map.find_newest(records, are_newest)?;
    let mut are_newest = are_newest.iter();
    let horizon_ms = header.delete_horizon_ms();
    reader.select(|record| {
        // There is one for each record.
        let is_newest = are_newest.next().is_some_and(|is_newest| *is_newest);
        let is_newest = record.has_key.then_some(is_newest);
        rules.keeps(record.offset, is_newest, record.has_value, horizon_ms)
    })
}

//! Finds what is lost of a log: which bytes of its segments are sound, and which offsets are missing between them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::endings::{Ended, Ending, Endings};
use super::{Behind, Loss, segments_of};
use crate::checkpoint::{self, Checkpoint};
use crate::config::Format;
use crate::disk::Disk;
use crate::error::{IoContext, Result};
use crate::index::AbortedTransaction;
use crate::offline::{hole, jump, listed, transactions};
use crate::record::{NO_LEADER_EPOCH, NO_TIMESTAMP, v1};
use crate::salvage::{Place, sound_frames};
use crate::segment::{Segment, log_file_name};
use crate::walk::{Depth, Frame, Step, Walker};

/// The values that a batch in place of lost ones copies from the last sound batch, so that epochs and times never go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Last {
    pub(super) leader_epoch: i32,
    pub(super) max_timestamp_ms: i64,
}

/// Offsets without records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) offsets: Range<i64>,
    pub(super) like: Last,
    /// End markers that stand there again.
    pub(super) endings: Vec<Ending>,
}

/// A part of a mended segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// These bytes of the old file.
    Sound(Range<u64>),
    /// A batch without records.
    Lost(Gap),
}

/// The state of a segment before it is mended.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) base_offset: i64,
    /// Base offset of the next segment.
    pub(super) next_base: Option<i64>,
    /// `None` when there is no such file.
    pub(super) format: Option<Format>,
    pub(super) parts: Vec<Part>,
    pub(super) losses: Vec<Loss>,
}

/// A segment as it should be.
struct Span {
    base_offset: i64,
    segment: Option<Segment>,
    next_base: Option<i64>,
    /// The offset behind its last record, unless recovery finds more.
    end: i64,
    /// The file is known to have been longer. Without this, its missing end could pass for a hole of compaction.
    is_short: bool,
    /// Damage from this position on is what the next open recovers.
    sure: u64,
}

/// Looks at all segments.
pub(super) fn log(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    behind: Behind,
    mut progress: impl FnMut(u64),
) -> Result<Vec<Survey>> {
    let stored = checkpoint::read(&**disk, dir)?.whole();
    let holes_before = match (&stored, behind) {
        (Some(found), _) => found.holes_before,
        (None, Behind::Keep) => 0,
        // Compaction may have removed any offset. A hole must not cost the records after it.
        (None, Behind::Remove) => i64::MAX,
    };
    let mut endings = Endings::new(&**disk, dir, stored.as_ref());
    let mut surveys = Vec::new();
    let mut is_given_up = false;
    let mut last = Last {
        leader_epoch: NO_LEADER_EPOCH,
        max_timestamp_ms: NO_TIMESTAMP,
    };
    for span in spans(disk, dir, stored)? {
        let path = dir.join(log_file_name(span.base_offset));
        let mut surveyor = Surveyor {
            span: &span,
            aborted: transactions::index_of(&**disk, &path)?,
            path,
            endings: &mut endings,
            holes_before,
            behind,
            parts: Vec::new(),
            losses: Vec::new(),
            last,
        };
        match is_given_up {
            true => surveyor.give_up()?,
            false => surveyor.run()?,
        }
        last = surveyor.last;
        is_given_up |= behind == Behind::Remove && !surveyor.losses.is_empty();
        progress(span.segment.as_ref().map_or(0, Segment::size));
        surveys.push(Survey {
            base_offset: span.base_offset,
            next_base: span.next_base,
            format: span.segment.as_ref().map(Segment::format),
            parts: surveyor.parts,
            losses: surveyor.losses,
        });
    }
    let mut endings = endings.finish();
    for part in surveys.iter_mut().flat_map(|survey| &mut survey.parts) {
        if let Part::Lost(gap) = part {
            gap.endings = endings.remove(&gap.offsets.start).unwrap_or_default();
        }
    }
    Ok(surveys)
}

/// The segments that there are and those that are missing, ascending.
fn spans(disk: &Arc<dyn Disk>, dir: &Path, stored: Option<Checkpoint>) -> Result<Vec<Span>> {
    let mut segments: Vec<(i64, Option<Segment>)> = segments_of(disk, dir)?
        .into_iter()
        .map(|segment| (segment.base_offset(), Some(segment)))
        .collect();
    // Listed segments whose file is gone or too short.
    let missing = listed::missing(&**disk, dir)?.into_iter();
    let missing: Vec<i64> = missing.map(|one| one.base_offset).collect();
    for base in &missing {
        if !segments.iter().any(|(there, _)| there == base) {
            segments.push((*base, None));
        }
    }
    segments.sort_by_key(|(base, _)| *base);
    let bases: Vec<i64> = segments.iter().map(|(base, _)| *base).collect();
    let spans = segments.into_iter().enumerate();
    Ok(spans
        .map(|(i, (base_offset, segment))| {
            let next_base = bases.get(i + 1).copied();
            let (sure, least) = match stored {
                Some(found) if base_offset > found.segment => (0, base_offset),
                Some(found) if base_offset == found.segment => {
                    (found.position, found.recovery_point)
                }
                // Without a checkpoint, the next open recovers the last segment.
                None if next_base.is_none() => (0, base_offset),
                _ => (u64::MAX, base_offset),
            };
            Span {
                base_offset,
                segment,
                next_base,
                end: next_base.unwrap_or(least),
                is_short: missing.contains(&base_offset),
                sure,
            }
        })
        .collect())
}

struct Surveyor<'a> {
    span: &'a Span,
    path: PathBuf,
    /// The segment's index of aborted transactions.
    aborted: Vec<AbortedTransaction>,
    endings: &'a mut Endings,
    holes_before: i64,
    behind: Behind,
    parts: Vec<Part>,
    losses: Vec<Loss>,
    last: Last,
}

impl Surveyor<'_> {
    fn run(&mut self) -> Result<()> {
        let Some(segment) = &self.span.segment else {
            self.lose(
                0..0,
                self.span.base_offset..self.span.end,
                "the file is missing".to_owned(),
            )?;
            return Ok(());
        };
        let (mut from, mut next_offset) = (0, self.span.base_offset);
        loop {
            let damage = self.walk(segment, from, next_offset)?;
            self.parts.push(Part::Sound(from..damage.position));
            let is_at_end = damage.reason.is_none();
            let is_whole = is_at_end
                && !self.span.is_short
                && self.may_follow(damage.next_offset, self.span.end);
            if is_whole || damage.position >= self.span.sure {
                if !is_at_end {
                    // For the next open, with what is behind it.
                    self.parts
                        .push(Part::Sound(damage.position..segment.size()));
                }
                return Ok(());
            }
            let expected = damage.next_offset;
            let found = match self.behind {
                // Messages of the original format have no offsets of their own, so these are unknown after damage.
                Behind::Keep if !is_at_end && segment.format() == Format::V2 => {
                    self.resume(segment, damage.position, expected)?
                }
                _ => None,
            };
            let (position, offset) = found.unwrap_or((
                segment.size(),
                self.end_of(segment, damage.position, expected)?,
            ));
            let reason = damage
                .reason
                .unwrap_or_else(|| "the file is too short".to_owned());
            self.lose(damage.position..position, expected..offset, reason)?;
            if found.is_none() {
                return Ok(());
            }
            (from, next_offset) = (position, offset);
        }
    }

    /// All of a segment behind one that was given up.
    fn give_up(&mut self) -> Result<()> {
        let base = self.span.base_offset;
        let (size, end) = match &self.span.segment {
            Some(segment) => (segment.size(), self.end_of(segment, 0, base)?),
            None => (0, self.span.end),
        };
        self.lose(0..size, base..end, "it follows a damaged range".to_owned())
    }

    /// Reads sound frames up to the first damage, or the end.
    fn walk(&mut self, segment: &Segment, from: u64, next_offset: i64) -> Result<Damage> {
        let (file, size) = (segment.file()?, segment.size());
        let mut walker = segment.walker_over(file, Depth::Checksum, from..size, next_offset);
        loop {
            let (position, next_offset) = (walker.position(), walker.next_offset());
            let reason = match walker.step().context("read", segment.path())? {
                Step::Frame(frame) => {
                    if self.may_follow(next_offset, frame.base_offset) {
                        self.note(&frame);
                        let taken = self.endings.take(&mut walker, &frame, &self.aborted);
                        taken.context("read", segment.path())?;
                        continue;
                    }
                    Some(jump(next_offset, frame.base_offset))
                }
                Step::End => None,
                Step::Bad { reason } => Some(reason),
            };
            return Ok(Damage {
                position,
                next_offset,
                reason,
            });
        }
    }

    /// Whether nothing, or only what compaction removed, is missing between two offsets.
    fn may_follow(&self, expected: i64, found: i64) -> bool {
        // The end of the last segment may be higher than the recovery point.
        let is_end = found == self.span.end && self.span.next_base.is_none();
        (is_end && expected >= found) || hole(expected, found, self.holes_before).is_some()
    }

    fn note(&mut self, frame: &Frame) {
        self.last.leader_epoch = frame.leader_epoch().unwrap_or(self.last.leader_epoch);
        self.last.max_timestamp_ms = frame.max_timestamp_ms;
    }

    /// The next sound frame behind damage: position and offset. The checksum does not cover offsets, so one that is
    /// followed by lower offsets has a wrong one, and is lost.
    fn resume(&self, segment: &Segment, damage: u64, expected: i64) -> Result<Option<(u64, i64)>> {
        let (mut found, mut gaps) = (None::<Frame>, segment.gap_check());
        self.sound_frames(segment, damage, expected, |_, frame| {
            if (frame.batch.as_ref()).is_some_and(|it| gaps.mismatch(frame.position, it).is_some())
            {
                return Ok(true);
            }
            let is_confirmed = found
                .as_ref()
                .is_some_and(|it| frame.base_offset > it.last_offset);
            if !is_confirmed {
                found = Some(frame.clone());
            }
            Ok(!is_confirmed)
        })?;
        Ok(found.map(|frame| (frame.position, frame.base_offset)))
    }

    /// The offset behind the last record that a segment had. Up to `damage`, where `expected` belongs, it is sound.
    fn end_of(&self, segment: &Segment, damage: u64, expected: i64) -> Result<i64> {
        let mut end = self.span.end.max(expected);
        if self.span.next_base.is_none() && segment.format() == Format::V1 {
            // Rather too high: an offset that had a record must not get another one.
            let most = (segment.size() - damage) / v1::MIN_MESSAGE_BYTES as u64;
            end = end.max(expected.saturating_add_unsigned(most));
        } else if self.span.next_base.is_none() {
            self.sound_frames(segment, 0, self.span.base_offset, |_, frame| {
                end = end.max(frame.last_offset + 1);
                Ok(true)
            })?;
        }
        Ok(end)
    }

    /// Passes on the sound frames from a position on, unless their offsets cannot be right, until `show` returns false.
    fn sound_frames(
        &self,
        segment: &Segment,
        start: u64,
        next_offset: i64,
        mut show: impl FnMut(&mut Walker, &Frame) -> io::Result<bool>,
    ) -> Result<()> {
        let place = Place {
            file: &segment.file()?,
            format: segment.format(),
            start,
            end: segment.size(),
            next_offset,
        };
        sound_frames(place, |walker, frame| {
            let is_before_end = frame.position < self.span.sure || self.span.next_base.is_some();
            let fits = !is_before_end || frame.last_offset < self.span.end;
            Ok(!fits || show(walker, frame)?)
        })
        .context("read", segment.path())
    }

    /// The end markers that can still be read from a position on. With the records behind damage they are given up, but they
    /// may belong to transactions that began before it.
    fn markers(&self, start: u64, next_offset: i64) -> Result<Vec<Ended>> {
        let mut found = Vec::new();
        if let (Some(segment), Behind::Remove) = (&self.span.segment, self.behind) {
            self.sound_frames(segment, start, next_offset, |walker, frame| {
                found.extend(Ended::read(walker, frame)?);
                Ok(true)
            })?;
        }
        Ok(found)
    }

    fn lose(&mut self, bytes: Range<u64>, offsets: Range<i64>, reason: String) -> Result<()> {
        if !offsets.is_empty() {
            let markers = self.markers(bytes.start, offsets.start)?;
            self.endings.lose(offsets.clone(), &self.aborted, markers);
            self.parts.push(Part::Lost(Gap {
                offsets: offsets.clone(),
                like: self.last,
                endings: Vec::new(),
            }));
        }
        self.losses.push(Loss {
            path: self.path.clone(),
            position: bytes.start,
            bytes: bytes.end - bytes.start,
            offsets,
            reason,
        });
        Ok(())
    }
}

/// Where a walk ended.
struct Damage {
    position: u64,
    /// The offset that belongs there.
    next_offset: i64,
    /// `None` at the end of the segment.
    reason: Option<String>,
}

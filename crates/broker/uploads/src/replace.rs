//! Uploads listed segments again: broken ones whose records are still local, those without an index, and borrowed ones.

use std::collections::BTreeSet;
use std::ops::Range;

use dlog_backup::segments::copy_released;
use dlog_backup::{Archive, Error, OpenManifest};
use dlog_remote::{Manifest, Observed, Piece, Release, RemoteSegment, SegmentName, Wanted};

use super::change::Change;
use super::led::Led;
use super::upload::{Added, Place};
use super::{Failed, blocking, read};

/// Largest number of segments that one change replaces. New records wait for their segment meanwhile.
const MAX_REPLACED: usize = 64;

/// The same limit in full segments, for their size.
const MAX_REPLACED_FULL: u64 = 8;

impl Led {
    /// Notes that a listed segment is missing or damaged.
    pub(super) fn note_broken(&self, segment: &RemoteSegment, error: &Error) {
        if !self.state.lock().broken.insert(segment.name) {
            return;
        }
        let (topic, partition) = (&self.partition.topic, self.partition.index);
        let (from, to) = (segment.name.base_offset, segment.end_offset);
        if from < self.log.local_start_offset() && self.log.has_offloaded() {
            tracing::error!(event = "remote_segment_lost", %topic, partition, from, to, %error, "offloaded records cannot be read. Put the object back, or let consumers skip the records with: dlog remote forget {topic}");
        } else {
            tracing::warn!(event = "remote_copy_damaged", %topic, partition, from, to, %error, "a remote segment cannot be read: it is uploaded again");
        }
    }
}

impl Change<'_> {
    /// Replaces borrowed segments in a change of its own. So a slow or failing lender does not hold up the records of the log.
    pub(super) async fn take_over_some(&self, open: &mut OpenManifest) -> Result<(), Failed> {
        if open
            .stored()
            .released()
            .all(|it| it.release.lender.is_none())
        {
            return Ok(());
        }
        let log = self.led.observe(self.remote.node.monotonic_ms());
        let draft = open.writer.begin(self.remote.node.random.uuid());
        let names = &self.session.archive.names;
        let borrowed = self.due(draft, &log, |segment, release| {
            let is_borrowed = release.is_some_and(|it| it.lender.is_some() && !it.is_forgotten);
            (is_borrowed && !self.is_broken(segment))
                .then(|| Piece::of_segment(names, self.led.id(), segment, release))
        });
        let mut is_changed = false;
        for (segment, piece) in borrowed {
            is_changed |= self.take_over(draft, &segment, piece).await?;
        }
        if is_changed {
            let progress = self.led.state.lock().progress.clone();
            self.commit(open, &progress, log.end).await?;
        }
        open.writer.abandon();
        Ok(())
    }

    /// Replaces the first segments that are broken or lack an index, if the log has their records. Returns whether there are some.
    pub(super) async fn replace_some(
        &self,
        draft: &mut Manifest,
        log: &Observed,
    ) -> Result<bool, Failed> {
        let needs_index = self.led.tiering().local_retention().is_some();
        if !(needs_index || draft.has_released()) {
            return Ok(false);
        }
        let local_start = self.led.log.local_start_offset();
        let due = self.due(draft, log, |segment, release| {
            let local = segment.name.base_offset.max(local_start)..segment.end_offset;
            let is_unusable = self.is_broken(segment)
                || release.is_some_and(|it| it.is_forgotten)
                || (needs_index && segment.content.summary.is_none());
            (is_unusable && !local.is_empty() && local.end <= log.end).then_some(local)
        });
        let Some(from) = due.first().map(|(_, offsets)| offsets.start) else {
            return Ok(false);
        };
        // The other segments may have values whose tombstones the log has lost, or lack tombstones for values of the log.
        if !self.require_equal(draft, from).await? {
            return Ok(false);
        }
        for (_, offsets) in due {
            self.replace(draft, offsets, draft.remote_end()).await?;
        }
        // Compaction may have changed the log meanwhile.
        if !self.require_equal(draft, from).await? {
            return Err(Failed::Changed);
        }
        Ok(true)
    }

    fn is_broken(&self, segment: &RemoteSegment) -> bool {
        self.led.state.lock().broken.contains(&segment.name)
    }

    /// The first segments that have a source for their replacement, as many as one change takes.
    fn due<S>(
        &self,
        draft: &Manifest,
        log: &Observed,
        source: impl Fn(&RemoteSegment, Option<&Release>) -> Option<S>,
    ) -> Vec<(RemoteSegment, S)> {
        // Until the manifest follows the log start, the first local batch may begin in the segment before.
        if draft.log_start() != log.start {
            return Vec::new();
        }
        let released = draft.released().map(|it| (it.segment, Some(it.release)));
        let all = released.chain(draft.unreleased().iter().map(|it| (it, None)));
        let due = all.filter_map(|(segment, release)| Some((*segment, source(segment, release)?)));
        let mut room = MAX_REPLACED_FULL * self.limits.segment_bytes;
        let has_room = |(segment, _): &(RemoteSegment, S)| {
            let rest = room.saturating_sub(segment.content.size_bytes);
            std::mem::replace(&mut room, rest) > 0
        };
        due.take(MAX_REPLACED).take_while(has_room).collect()
    }

    /// Replaces the segments with these offsets by new ones from the log. All of them are released, or none.
    ///
    /// The new segments may contain transactions that another leader had deleted or compacted. Their markers must precede
    /// `copied_end`, the remote end after this change.
    pub(super) async fn replace(
        &self,
        draft: &mut Manifest,
        offsets: Range<i64>,
        copied_end: i64,
    ) -> Result<Added, Failed> {
        if offsets.is_empty() {
            return Ok(Added::default());
        }
        let (log, own) = (self.led.log.clone(), offsets.clone());
        let decided = read::decided(&log);
        let committed = decided.high_watermark;
        let aborted = move || read::aborted(&log, &own, committed);
        let aborted = self.session.read(self.remote, aborted).await?;
        let release = draft.release_of_replacement(&offsets, decided.stable, aborted);
        let all = Wanted {
            most: u64::MAX,
            takes_rest: true,
        };
        let place = Place::Replacing(if release.is_some() { committed } else { 0 });
        let (segments, added) = self.upload(draft, offsets, all, place).await?;
        let new = segments.into_iter().map(|segment| {
            let is_closed = segment.content.summary.is_some_and(|it| !it.leaves_open);
            let markers_end = if is_closed { 0 } else { copied_end };
            let own = |all: &Release| {
                Release::new(
                    segment.end_offset,
                    all.decided_at.max(markers_end),
                    all.aborted_later.iter().copied(),
                )
            };
            (segment, release.as_ref().map(own))
        });
        draft.replace(new.collect(), self.store_ms())?;
        Ok(added)
    }

    /// Replaces a borrowed segment by a copy. Returns `false` if the lender has lost it.
    async fn take_over(
        &self,
        draft: &mut Manifest,
        segment: &RemoteSegment,
        piece: Piece,
    ) -> Result<bool, Failed> {
        let (archive, id) = (&self.session.archive, self.led.id());
        self.pace(piece.object_bytes).await;
        let _room = self.session.reserve(piece.object_bytes).await?;
        let copied = async {
            let object = archive
                .read_bytes(&piece.object, 0..piece.object_bytes)
                .await?;
            let unusable = archive.unusable(&piece.object);
            let copy = move || Ok(copy_released(&object, &piece, id, None).map_err(unusable)?);
            blocking(&self.remote.node, copy).await
        };
        let copied = match copied.await {
            Err(Failed::Store(error)) if error.is_damage() => {
                self.led.note_broken(segment, &error);
                return Ok(false);
            }
            copied => copied?,
        };
        let new = draft.new_segment(segment.offsets(), copied.content);
        let name = archive.names.segment(id, new.name);
        archive.put_once(&name, copied.object).await?;
        let (start, now_ms) = (draft.log_start(), self.store_ms());
        draft.replace(vec![(new, Some(copied.release))], now_ms)?;
        // The copy of the first segment may begin with deleted records.
        draft.raise_log_start(start, now_ms);
        Ok(true)
    }

    /// Finds the listed segments that the store lacks. Those that were broken before are read whole, in case they are back.
    pub(super) async fn find_broken(
        &self,
        manifest: &Manifest,
        is_there: impl Fn(SegmentName, u64) -> bool,
    ) -> Result<(), Failed> {
        let (archive, before) = (&self.session.archive, self.led.state.lock().broken.clone());
        let mut sound = BTreeSet::new();
        for (segment, release) in needed(manifest) {
            let is_borrowed = release.is_some_and(|it| it.lender.is_some());
            let is_missing = !is_borrowed && !is_there(segment.name, segment.content.size_bytes);
            if !is_missing && !before.contains(&segment.name) {
                continue;
            }
            let piece = Piece::of_segment(&archive.names, self.led.id(), segment, release);
            let checked = match is_missing {
                true => Err(Error::Missing(archive.store.url_of(&piece.object))),
                false => self.read_whole(archive, piece).await?,
            };
            match checked {
                Ok(()) => drop(sound.insert(segment.name)),
                Err(error) => self.led.note_broken(segment, &error),
            }
        }
        self.led
            .state
            .lock()
            .broken
            .retain(|it| !sound.contains(it));
        Ok(())
    }

    /// Reads the segments from an offset on, to find the damaged ones. The next change uploads those again whose records are local.
    pub(super) async fn read_segments(&self, manifest: &Manifest, from: i64) -> Result<(), Failed> {
        let archive = &self.session.archive;
        for (segment, release) in needed(manifest) {
            if segment.end_offset <= from {
                continue;
            }
            let piece = Piece::of_segment(&archive.names, self.led.id(), segment, release);
            if let Err(error) = self.read_whole(archive, piece).await? {
                self.led.note_broken(segment, &error);
                self.led.state.lock().needs_whole_copy |= !manifest.has_released();
            }
        }
        Ok(())
    }

    /// The inner error says that the object is missing or damaged.
    async fn read_whole(
        &self,
        archive: &Archive,
        piece: Piece,
    ) -> Result<Result<(), Error>, Failed> {
        let _room = self.session.reserve(piece.object_bytes).await?;
        match archive.read_checked(&piece.object, &[&piece]).await {
            Err(error) if !error.is_damage() => Err(error.into()),
            read => Ok(read.map(drop)),
        }
    }
}

/// The listed segments with their releases, except those that an operator has given up.
pub(super) fn needed(
    manifest: &Manifest,
) -> std::vec::IntoIter<(&RemoteSegment, Option<&Release>)> {
    let released = manifest.released().filter(|it| !it.release.is_forgotten);
    let released = released.map(|it| (it.segment, Some(it.release)));
    let later = manifest.unreleased().iter().map(|it| (it, None));
    // The future of a task cannot hold these closures.
    released.chain(later).collect::<Vec<_>>().into_iter()
}

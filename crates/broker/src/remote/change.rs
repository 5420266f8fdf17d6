//! One change of a manifest: deletes due garbage, uploads the segments that are due, and then writes the manifest.

use std::ops::Range;
use std::sync::Arc;

use dlog_backup::OpenManifest;
use dlog_objects::Store;
use dlog_remote::{
    EpochStart, LastBatch, Limits, Manifest, Observed, SegmentName, Wanted, names, needs_whole_copy,
};
use dlog_storage::planted::{Fault, is_planted};
use futures_util::future::join_all;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::led::{Led, Listed};
use super::{Failed, Remote, Session, around, read};

/// Largest number of segments that one change deletes.
const MAX_DELETIONS: usize = 2 * Store::MAX_PARALLEL;

/// On average one daily round of so many lists the objects of its partition.
const ROUNDS_PER_LIST: u8 = 7;

/// Room for the footer of a segment, so that adding it copies nothing.
const FOOTER_ROOM_BYTES: usize = 512;

/// A change that is under way.
pub(super) struct Change<'a> {
    pub(super) remote: &'a Arc<Remote>,
    pub(super) session: &'a Session,
    pub(super) led: &'a Arc<Led>,
    limits: Limits,
}

/// The segments that a change has added.
#[derive(Default)]
struct Added {
    count: u64,
    has_full_one: bool,
    has_backlog: bool,
}

/// Brings the manifest of a partition up to date. Nothing is written if it is.
pub(super) async fn run(
    remote: &Arc<Remote>,
    session: &Session,
    led: &Arc<Led>,
) -> Result<(), Failed> {
    let change = Change {
        remote,
        session,
        led,
        limits: session.limits(remote),
    };
    let began_ms = remote.node.monotonic_ms();
    let (known, inspects, is_round) = {
        let mut known = led.state.lock();
        let inspects = known.needs_inspection;
        (
            known.open.take(),
            inspects,
            inspects || began_ms >= known.round_ms,
        )
    };
    let mut open = match known.filter(|_| !is_round) {
        Some(open) => open,
        None => {
            let (open, tail_end) = change.load().await?;
            change.publish(&open, tail_end).await?;
            open
        }
    };
    if is_round {
        led.state.lock().round_ms = began_ms + around(&remote.node, change.limits.periods.day_ms());
    }
    let deleted = change.delete_garbage(&open).await;
    let lists = is_round
        && open.stored().exists()
        && (inspects || remote.node.random.bytes::<1>()[0].is_multiple_of(ROUNDS_PER_LIST));
    let objects = if lists {
        Some(change.list_objects(open.stored()).await?)
    } else {
        None
    };
    led.state.lock().needs_inspection &= !inspects;

    let (now_ms, day_ms) = (change.store_ms(), change.limits.periods.day_ms());
    let garbage_bytes = open.stored().garbage_bytes();
    let id = match is_planted(Fault::ReusedSegmentName) {
        true => Uuid::from_u128(open.stored().change().as_u128() + 1),
        false => remote.node.random.uuid(),
    };
    let draft = open.writer.begin(id);
    draft.retire_orphans(objects.unwrap_or_default(), now_ms, day_ms);
    let is_tidied = !deleted.is_empty() || draft.garbage_bytes() != garbage_bytes;
    deleted.into_iter().for_each(|name| draft.forget(name));
    match led.is_copied {
        true => change.copy(&mut open, is_tidied, began_ms).await?,
        false => change.stop_copying(&mut open, is_tidied).await?,
    }
    open.writer.abandon();
    led.state.lock().open = Some(open);
    Ok(())
}

/// Writes the state of the log into a draft. `end` is the offset up to which the log could be copied.
pub(super) fn describe(led: &Led, draft: &mut Manifest, end: i64) {
    let epochs = led.log.leader_epochs().into_iter();
    draft.origin.epochs = epochs
        .map(|(epoch, offset)| EpochStart { epoch, offset })
        .collect();
    draft.origin.topic = led.state.lock().topic.clone();
    draft.origin.log_end = end;
    draft.origin.holes_before = read::facts(&led.log).holes_before;
}

fn draft(open: &mut OpenManifest) -> Result<&mut Manifest, Failed> {
    open.writer.draft_mut().ok_or(Failed::Changed)
}

impl Change<'_> {
    pub(super) fn store_ms(&self) -> i64 {
        self.session.now_ms(&self.remote.node)
    }

    /// Makes a stored manifest known: to the progress, to backups, to followers and to compaction.
    async fn publish(&self, open: &OpenManifest, tail_end: Option<i64>) -> Result<(), Failed> {
        let (log, manifest) = (self.led.log.clone(), open.stored());
        let remote_end = manifest.remote_end().min(log.log_end_offset());
        let appended_at_end = self.session.read(self.remote, move || {
            let appended = log.appended_bytes().cast_signed();
            Ok(appended - log.size_from(remote_end)?.cast_signed())
        });
        let (appended_at_end, listed) = (appended_at_end.await?, Listed::new(manifest));
        {
            let mut led = self.led.state.lock();
            led.listed = Some(listed);
            if self.led.is_copied {
                led.progress
                    .note_manifest(manifest, open.size_bytes(), tail_end, appended_at_end);
            }
        }
        self.remote.note_own_marks(self.led);
        Ok(())
    }

    /// Returns the segments that were deleted. A failure does not hold copying up.
    async fn delete_garbage(&self, open: &OpenManifest) -> Vec<SegmentName> {
        let (archive, periods, now_ms) = (
            &self.session.archive,
            &self.limits.periods,
            self.remote.node.monotonic_ms(),
        );
        if !self.session.may_delete(self.remote) || now_ms < self.led.state.lock().deletion_ms {
            return Vec::new();
        }
        let due: Vec<_> = open
            .writer
            .due_garbage(self.store_ms(), periods.delete_delay_ms)
            .take(MAX_DELETIONS)
            .collect();
        let names: Vec<_> = due
            .iter()
            .map(|name| archive.names.segment(self.led.id(), *name))
            .collect();
        let results = join_all(names.iter().map(|name| archive.store.delete(name))).await;
        let failure = results.iter().find_map(|result| result.as_ref().err());
        if failure.is_some() {
            self.led.state.lock().deletion_ms = now_ms + periods.max_age_ms;
        }
        if !due.is_empty() {
            self.remote
                .report("garbage", failure.map(ToString::to_string));
        }
        due.into_iter()
            .zip(&results)
            .filter(|(_, result)| result.is_ok())
            .map(|(name, _)| name)
            .collect()
    }

    /// Lists the segments in the store, with their sizes and times. Also finds missing ones, and deletes old lost manifests.
    async fn list_objects(
        &self,
        manifest: &Manifest,
    ) -> Result<Vec<(SegmentName, u64, i64)>, Failed> {
        let (archive, partition) = (&self.session.archive, &self.led.partition);
        let mut segments = Vec::new();
        for object in archive
            .store
            .list(&archive.names.partition(self.led.id()))
            .await?
        {
            let name = names::last_part(&object.name);
            segments.extend(
                names::parse_segment(name).map(|name| (name, object.size_bytes, object.written_ms)),
            );
            let is_old =
                self.store_ms() - object.written_ms >= self.limits.periods.backup_life_ms();
            if name.starts_with(names::LOST) && is_old && self.session.may_delete(self.remote) {
                self.remote
                    .note("garbage", archive.store.delete(&object.name).await);
            }
        }
        segments.sort_unstable();
        let is_there = |name, size_bytes| {
            segments
                .binary_search_by_key(&(name, size_bytes), |one| (one.0, one.1))
                .is_ok()
        };
        if let Some(missing) = manifest
            .segments()
            .iter()
            .find(|one| !is_there(one.name, one.content.size_bytes))
        {
            let object = archive
                .store
                .url_of(&archive.names.segment(self.led.id(), missing.name));
            tracing::warn!(event = "remote_copy_damaged", topic = %partition.topic, partition = partition.index, object, "a remote segment is missing or has another size: its partition is copied again");
            self.led.state.lock().needs_whole_copy = true;
        }
        Ok(segments)
    }

    /// Makes all copies of a topic garbage, because its settings no longer ask for them.
    async fn stop_copying(&self, open: &mut OpenManifest, is_tidied: bool) -> Result<(), Failed> {
        let draft = draft(open)?;
        if is_tidied || draft.origin.lineage != 0 || !draft.segments().is_empty() {
            let end = self.led.log.log_end_offset();
            draft.restart_at(end, self.store_ms());
            draft.origin.lineage = 0;
            describe(self.led, draft, 0);
            open.commit(&self.session.archive).await?;
            self.publish(open, None).await?;
        }
        Ok(())
    }

    async fn copy(
        &self,
        open: &mut OpenManifest,
        is_tidied: bool,
        began_ms: i64,
    ) -> Result<(), Failed> {
        let (led, now_ms, facts) = (self.led, self.store_ms(), read::facts(&self.led.log));
        let log = led.observe(self.remote.node.monotonic_ms());
        let (progress, is_flagged, topic) = {
            let known = led.state.lock();
            (
                known.progress.clone(),
                known.needs_whole_copy,
                known.topic.clone(),
            )
        };
        let stored = open.stored();
        let is_whole = is_flagged || needs_whole_copy(stored, &facts, &self.limits, now_ms);
        let is_outdated =
            stored.log_start() < log.start || (stored.exists() && stored.origin.topic != topic);
        let added = match (
            is_whole,
            progress.wanted_segments(&self.limits, self.remote.node.monotonic_ms()),
        ) {
            (true, _) => self.copy_whole(open).await?,
            (false, wanted) => {
                draft(open)?.raise_log_start(log.start, now_ms);
                self.add_segments(open, log.end, wanted, true).await?
            }
        };
        if !(is_tidied || is_whole || is_outdated || added.count > 0 || progress.needs_claim()) {
            return Ok(());
        }
        let draft = draft(open)?;
        let mut tail_end = progress
            .marks()
            .filter(|marks| marks.lineage != 0)
            .map(|marks| marks.tail_end);
        if tail_end.is_none() && progress.may_begin_lineage(draft.remote_end()) {
            draft.origin.lineage = u32::from_le_bytes(self.remote.node.random.bytes()).max(1);
            tail_end = Some(draft.remote_end());
        }
        describe(led, draft, log.end);
        led.check_leads()?;
        open.commit(&self.session.archive).await?;
        self.publish(open, tail_end).await?;
        let mut known = led.state.lock();
        known.needs_whole_copy &= !is_whole;
        if added.count > 0 {
            known
                .progress
                .note_segments(added.has_full_one, added.has_backlog, began_ms);
        }
        Ok(())
    }

    /// Replaces all segments in one change. Compaction pauses meanwhile: otherwise a tombstone could disappear after its value
    /// was copied.
    async fn copy_whole(&self, open: &mut OpenManifest) -> Result<Added, Failed> {
        let _paused = self.remote.pause_compaction(&self.led.partition);
        let Observed { start, end, .. } = self.led.observe(self.remote.node.monotonic_ms());
        let (stored, facts, now_ms) = (open.stored(), read::facts(&self.led.log), self.store_ms());
        // Just after an election the high watermark may be lower than that of the earlier leader.
        if (end < stored.remote_end() && !stored.segments().is_empty()) || facts.has_passed(end) {
            return Err(Failed::Changed);
        }
        // Without earlier copies and without compaction, each part of the log is of use at once.
        let is_at_once = !stored.segments().is_empty() || facts.has_passed(start);
        draft(open)?.restart_at(start, now_ms);
        let wanted = is_at_once.then_some(Wanted {
            most: u64::MAX,
            takes_rest: true,
        });
        let added = self.add_segments(open, end, wanted, false).await?;
        let (facts, origin) = (read::facts(&self.led.log), &mut draft(open)?.origin);
        if is_at_once && facts.has_passed(end) && !is_planted(Fault::CompactionDuringCopy) {
            return Err(Failed::Changed);
        }
        origin.compacted_before = if facts.is_compacted {
            facts.holes_before
        } else {
            facts.deleted_before
        };
        (origin.deleted_before, origin.copied_whole_ms) = (facts.deleted_before, now_ms);
        Ok(added)
    }

    /// Uploads segments from the remote end of the draft to `end`, and lists them there. `continues` says that they follow
    /// segments of earlier changes.
    async fn add_segments(
        &self,
        open: &mut OpenManifest,
        end: i64,
        wanted: Option<Wanted>,
        continues: bool,
    ) -> Result<Added, Failed> {
        let (mut added, mut uploads) = (Added::default(), JoinSet::new());
        let Some(wanted) = wanted else {
            return Ok(added);
        };
        let (archive, segment_bytes) = (&self.session.archive, self.limits.segment_bytes);
        loop {
            let (from, log) = (draft(open)?.remote_end(), self.led.log.clone());
            let waiting = self
                .session
                .read(self.remote, move || {
                    Ok(read::size_bytes(&log, &(from..end))?)
                })
                .await?;
            let is_full = waiting >= segment_bytes;
            added.has_backlog = is_full;
            if from >= end || added.count == wanted.most || !(is_full || wanted.takes_rest) {
                break;
            }
            let room = self.session.reserve(waiting.min(segment_bytes)).await?;
            while let Some(ended) = uploads.try_join_next() {
                ended.map_err(|_| Failed::Changed)??;
            }
            let is_first = draft(open)?.segments().is_empty();
            let Some((offsets, bytes, content)) = self
                .read_segment(from..end, waiting, is_first, continues)
                .await?
            else {
                break;
            };
            let (archive, name) = (
                archive.clone(),
                open.add_segment(archive, offsets, content)?,
            );
            uploads.spawn(async move {
                let _room = room;
                let uploaded = archive.put_once(&name, bytes).await;
                if is_planted(Fault::UnconfirmedSegment) {
                    return Ok(());
                }
                uploaded
            });
            added.count += 1;
            added.has_full_one |= is_full;
        }
        while let Some(ended) = uploads.join_next().await {
            ended.map_err(|_| Failed::Changed)??;
        }
        Ok(added)
    }

    /// Reads the next segment. `None` if these offsets have no batch.
    async fn read_segment(
        &self,
        offsets: Range<i64>,
        waiting: u64,
        is_first: bool,
        continues: bool,
    ) -> Result<Option<(Range<i64>, bytes::Bytes, dlog_remote::Content)>, Failed> {
        let (led, max_bytes) = (self.led.clone(), self.limits.segment_bytes as usize);
        let read = self.session.read(self.remote, move || {
            let mut bytes = Vec::with_capacity(max_bytes.min(waiting as usize) + FOOTER_ROOM_BYTES);
            let (from, mut first_offset, mut last) =
                (offsets.start, i64::MAX, LastBatch::default());
            let end = read::batches(&led, offsets, max_bytes, &mut bytes, |header, _| {
                (first_offset, last) = (
                    first_offset.min(header.base_offset),
                    read::last_batch(header),
                );
            })?;
            // Messages of the original format may have become a batch that begins in the segment before.
            if continues
                && ((first_offset < from && !is_first) || read::facts(&led.log).has_passed(from))
            {
                led.state.lock().needs_whole_copy = true;
                return Err(Failed::Changed);
            }
            let (object, content) = OpenManifest::seal_segment(led.id(), from..end, bytes, last);
            Ok((from < end).then_some((from..end, object, content)))
        });
        read.await
    }
}

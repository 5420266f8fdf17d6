//! One change of a manifest: deletes due garbage, uploads the segments that are due, and then writes the manifest.
//! In a tiered partition it also replaces and releases segments, and offloads local ones afterwards.

use std::collections::BTreeSet;
use std::sync::Arc;

use dlog_backup::OpenManifest;
use dlog_objects::Store;
use dlog_remote::{EpochStart, Limits, Manifest, Progress, SegmentName, names, needs_whole_copy};
use dlog_storage::planted::{Fault, is_planted};
use futures_util::future::join_all;
use uuid::Uuid;

use super::compacted::Comparison;
use super::led::{Led, Listed};
use super::{Failed, Remote, Session, around, read, replace};

/// Largest number of segments that one change deletes.
const MAX_DELETIONS: usize = 2 * Store::MAX_PARALLEL;

/// On average one daily round of so many lists the objects of its partition.
const ROUNDS_PER_LIST: u8 = 7;

/// A change that is under way.
pub(super) struct Change<'a> {
    pub(super) remote: &'a Arc<Remote>,
    pub(super) session: &'a Session,
    pub(super) led: &'a Arc<Led>,
    pub(super) limits: Limits,
}

/// Brings the manifest of a partition up to date. Nothing is written if it is.
pub(super) async fn run(
    remote: &Arc<Remote>,
    session: &Session,
    led: &Arc<Led>,
) -> Result<(), Failed> {
    let change = Change::new(remote, session, led);
    let _changing = led.changing.lock().await;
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
    // A topic that has become tiered needs a manifest before its first upload.
    let is_ready = |open: &OpenManifest| open.stored().exists() || !led.tiering().is_tiered();
    let mut open = match known.filter(|open| !is_round && is_ready(open)) {
        Some(open) => open,
        None => change.reload().await?,
    };
    if is_round {
        led.state.lock().round_ms = began_ms + around(&remote.node, change.limits.periods.day_ms());
    }
    let deleted = change.delete_garbage(&open).await;
    let lists = is_round
        && open.stored().exists()
        && (inspects
            || !led.state.lock().broken.is_empty()
            || remote.node.random.bytes::<1>()[0].is_multiple_of(ROUNDS_PER_LIST));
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
    change.offload(open.stored()).await?;
    if led.is_copied && !led.is_deleted {
        change.take_over_some(&mut open).await?;
    }
    led.state.lock().open = Some(open);
    Ok(())
}

/// Writes the state of the log into a draft. `end` is the offset up to which the log could be copied.
pub(super) fn describe(led: &Led, draft: &mut Manifest, end: i64) {
    let epochs = led.log.leader_epochs();
    // A log that has lost the file of its epochs can rebuild only those of its local records.
    let first = epochs.first().copied().unwrap_or((i32::MAX, i64::MAX));
    let lacks_first = led.log.has_offloaded() && first.1 > led.log.log_start_offset();
    let is_earlier = |it: &EpochStart| it.epoch < first.0 && it.offset < first.1;
    let stored = &mut draft.origin.epochs;
    stored.retain(|it| lacks_first && is_earlier(it));
    stored.extend((epochs.into_iter()).map(|(epoch, offset)| EpochStart { epoch, offset }));
    draft.origin.topic = led.state.lock().topic.clone();
    draft.origin.log_end = end;
    draft.origin.is_final = false;
    draft.origin.holes_before = read::facts(led).holes_before;
}

pub(super) fn draft(open: &mut OpenManifest) -> Result<&mut Manifest, Failed> {
    open.writer.draft_mut().ok_or(Failed::Changed)
}

impl<'a> Change<'a> {
    pub(super) fn new(remote: &'a Arc<Remote>, session: &'a Session, led: &'a Arc<Led>) -> Self {
        Self {
            remote,
            session,
            led,
            limits: session.limits(remote),
        }
    }

    /// Reads the manifest, compares it with the log, and makes it known.
    pub(super) async fn reload(&self) -> Result<OpenManifest, Failed> {
        let (open, tail_end) = self.load().await?;
        if self
            .led
            .manifest()
            .is_none_or(|known| known.change() != open.stored().change())
        {
            self.led.state.lock().comparison = None;
        }
        self.publish(&open, tail_end).await?;
        Ok(open)
    }

    /// The log start that a manifest may follow. A follower that has not deleted released records yet may lead next, and then
    /// needs their segments. So stopped followers count, too.
    fn agreed_start(&self, stored: &Manifest, start: i64) -> i64 {
        let is_agreed = !stored.has_released()
            || self.led.partition.is_deleted_by_followers(start, |_| true)
            || is_planted(Fault::EarlyManifestStart);
        // A follower's log has no leadership, and would agree to anything.
        match is_agreed && self.led.check_leads().is_ok() {
            true => start,
            false => stored.log_start().min(start),
        }
    }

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
            (led.listed, led.is_halted) = (Some(listed), false);
            let passed = led.released_end.filter(|end| *end <= manifest.log_start());
            let released_end = manifest.has_released().then(|| manifest.released_end());
            led.released_end = released_end.or(passed);
            if !led.broken.is_empty() {
                let needed = replace::needed(manifest).map(|(it, _)| it.name);
                let mut still_broken = BTreeSet::new();
                still_broken.extend(needed.filter(|it| led.broken.contains(it)));
                led.broken = still_broken;
            }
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
    pub(super) async fn list_objects(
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
            // Only the lost manifests describe the held segments.
            let is_old = is_old && manifest.held().is_empty();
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
        if manifest.has_released() && !is_planted(Fault::WholeCopyOfReleased) {
            self.find_broken(manifest, is_there).await?;
        } else if let Some(missing) = manifest
            .segments()
            .iter()
            .find(|one| !is_there(one.name, one.content.size_bytes))
        {
            let object = archive
                .store
                .url_of(&archive.names.segment(self.led.id(), missing.name));
            tracing::warn!(event = "remote_copy_damaged", topic = %partition.topic, partition = partition.index, object, "a remote segment is missing or has the wrong size: its partition is uploaded again");
            self.led.state.lock().needs_whole_copy = true;
        }
        Ok(segments)
    }

    /// Makes all copies of a topic garbage, because its settings no longer ask for them. Released segments stay until the log start
    /// passes them: a follower may have offloaded their records.
    async fn stop_copying(&self, open: &mut OpenManifest, is_tidied: bool) -> Result<(), Failed> {
        let start = self.agreed_start(open.stored(), self.led.log.log_start_offset());
        let (listed, now_ms) = (open.stored().segments().len(), self.store_ms());
        let draft = draft(open)?;
        draft.raise_log_start(start, now_ms);
        match draft.has_released() {
            true => draft.truncate(draft.released_end(), now_ms),
            false => draft.restart_at(self.led.log.log_end_offset(), now_ms),
        }
        if is_tidied || draft.origin.lineage != 0 || draft.segments().len() != listed {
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
        let (led, now_ms, facts) = (self.led, self.store_ms(), read::facts(self.led));
        let log = led.observe(self.remote.node.monotonic_ms());
        let (progress, is_flagged, topic) = {
            let known = led.state.lock();
            (
                known.progress.clone(),
                known.needs_whole_copy,
                known.topic.clone(),
            )
        };
        let (stored, wanted) = (
            open.stored(),
            progress.wanted_segments(&self.limits, self.remote.node.monotonic_ms()),
        );
        let is_whole = is_flagged
            || needs_whole_copy(stored, &facts, &self.limits, now_ms)
            || self.has_erased_copies(stored).await?;
        let compaction_version = led.log.compaction_version();
        let start = self.agreed_start(stored, log.start);
        let mut is_changed = is_tidied
            || is_whole
            || stored.log_start() < start
            || (stored.exists() && stored.origin.topic != topic);
        draft(open)?.raise_log_start(start, now_ms);
        if !open.stored().exists() && (is_whole || wanted.is_some()) {
            // The next change uploads. Segments without a manifest would halt the partition when its topic becomes tiered.
            led.state.lock().needs_whole_copy |= is_whole;
            return self.commit(open, &progress, log.end).await;
        }
        let added = if is_whole {
            self.copy_whole(open).await?
        } else {
            let draft = draft(open)?;
            is_changed |= self.replace_some(draft, &log).await?;
            let added = self.add_segments(draft, log.end, wanted, true).await?;
            is_changed |= self.release(draft).await?;
            added
        };
        if !(is_changed || added.count > 0 || progress.needs_claim()) {
            return Ok(());
        }
        self.commit(open, &progress, log.end).await?;
        let mut known = led.state.lock();
        if is_whole {
            known.needs_whole_copy = false;
            known.comparison = Some(Comparison::equal(compaction_version));
        }
        if added.count > 0 {
            known
                .progress
                .note_segments(added.has_full_one, added.has_backlog, began_ms);
        }
        Ok(())
    }

    /// Marks the manifest of a deleted partition as final. Its segments must reach `end`, the end of the log.
    pub(super) async fn make_final(&self, end: i64) -> Result<(), Failed> {
        let mut open = self.led.state.lock().open.take().ok_or(Failed::Changed)?;
        assert!(
            self.led.is_deleted && open.stored().remote_end() >= end,
            "only the whole log of a deleted topic is final"
        );
        let draft = open.writer.begin(self.remote.node.random.uuid());
        describe(self.led, draft, end);
        // Without a lineage, any later leader must change the manifest before it adds records.
        (draft.origin.is_final, draft.origin.lineage) = (true, 0);
        Ok(open.commit(&self.session.archive).await?)
    }

    /// Writes the draft with the state of the log, which could be copied up to `end`.
    pub(super) async fn commit(
        &self,
        open: &mut OpenManifest,
        progress: &Progress,
        end: i64,
    ) -> Result<(), Failed> {
        let (led, draft) = (self.led, draft(open)?);
        let mut tail_end = progress
            .marks()
            .filter(|marks| marks.lineage != 0)
            .map(|marks| marks.tail_end);
        if tail_end.is_none() && progress.may_begin_lineage(draft.remote_end()) {
            draft.origin.lineage = u32::from_le_bytes(self.remote.node.random.bytes()).max(1);
            tail_end = Some(draft.remote_end());
        }
        describe(led, draft, end);
        led.check_leads()?;
        open.commit(&self.session.archive).await?;
        self.publish(open, tail_end).await
    }
}

//! Releases remote segments, and then offloads the local segments with their records.
//!
//! *A local segment leaves the disk only if the stored manifest has released its records, and their objects were just seen.*
//!
//! A segment without an open transaction is released immediately, so an idle partition can offload all its records.

use dlog_backup::Error;
use dlog_objects::Store;
use dlog_remote::{Decided, Manifest, Release, RemoteSegment};
use dlog_storage::planted::{Fault, is_planted};
use futures_util::future::join_all;

use super::change::Change;
use super::led::{Led, LedState, Listed};
use super::{Failed, read};

impl Led {
    /// Whether a change would release, replace or offload segments.
    pub(super) fn has_work_for_tiering(&self, known: &LedState, listed: &Listed) -> bool {
        let (manifest, log) = (&listed.manifest, &self.log);
        let local_start = log.local_start_offset();
        let is_local =
            |it: &RemoteSegment| it.end_offset > local_start && known.broken.contains(&it.name);
        let may_replace = listed.borrowed_bytes > 0
            || listed.forgotten_end > local_start
            || (!known.broken.is_empty() && manifest.segments().iter().any(is_local));
        let may_release = || {
            let needed_end = log.sealed_end().min(manifest.remote_end());
            known.overdue.bytes > 0 || manifest.released_end() < needed_end
        };
        self.is_copied
            && (may_replace || (known.tiering.local_retention().is_some() && may_release()))
    }

    /// The offsets by which segments with open transactions are released. They stay the same while a segment waits for the markers
    /// before them, or a busy partition would never release it. Those markers are copied soon if the segment is needed.
    fn decided(&self, draft: &Manifest) -> Decided {
        let mut known = self.state.lock();
        let passed = draft.releasable(known.decided).count();
        let Some(waiting) = draft.unreleased().get(passed) else {
            return known.decided;
        };
        if passed == 0 && known.decided.stable < waiting.end_offset {
            known.decided = read::decided(&self.log);
        }
        let decided = known.decided;
        let is_needed = waiting.name.base_offset < self.log.sealed_end().max(known.overdue.end);
        if is_needed && waiting.end_offset <= decided.stable {
            known.progress.need(decided.high_watermark);
        }
        match is_planted(Fault::UndecidedRelease) {
            true => Decided {
                stable: i64::MAX,
                high_watermark: 0,
            },
            false => decided,
        }
    }

    /// Whether segments may be released at all. Before the first release, the segments must never need a whole copy again.
    fn may_release(&self, draft: &Manifest) -> bool {
        let known = self.state.lock();
        let is_complete = || {
            let mut segments = draft.segments().iter();
            // Messages of the original format have no leader epoch, and come first.
            let has_all_v1 = |last: &RemoteSegment| {
                last.content.last.epoch >= 0 || last.end_offset >= self.log.log_end_offset()
            };
            draft.segments().last().is_some_and(has_all_v1)
                && segments.all(|it| it.content.summary.is_some())
        };
        known.tiering.local_retention().is_some()
            && !known.needs_whole_copy
            && !draft.unreleased().is_empty()
            && (draft.has_released() || is_complete())
    }
}

impl Change<'_> {
    /// Releases the segments whose transactions have their outcomes in the store. Returns whether there are some.
    pub(super) async fn release(&self, draft: &mut Manifest) -> Result<bool, Failed> {
        if !self.led.may_release(draft) {
            return Ok(false);
        }
        // A later segment may wait for newer offsets than the first one.
        let mut has_released = false;
        loop {
            let due: Vec<_> = draft.releasable(self.led.decided(draft)).collect();
            if due.is_empty() || !self.session.check_store_id(self.remote).await? {
                return Ok(has_released);
            }
            debug_assert!(
                is_planted(Fault::UndecidedRelease)
                    || due.iter().all(|(it, decided_at)| *decided_at == it.end
                        || (it.end..=draft.remote_end()).contains(decided_at)),
                "object storage has the markers of released segments: {due:?}"
            );
            let (from, led) = (due[0].0.start, self.led.clone());
            let releases = self.session.read(self.remote, move || {
                let releases = due.into_iter().map(|(offsets, decided_at)| {
                    let local = offsets.start.max(led.log.log_start_offset())..offsets.end;
                    let aborted = match decided_at > offsets.end {
                        true => read::aborted(&led.log, &local, decided_at)?,
                        false => Vec::new(),
                    };
                    Ok(Release::new(offsets.end, decided_at, aborted))
                });
                let releases: Result<Vec<_>, Failed> = releases.collect();
                led.check_leads().and(releases)
            });
            let releases = releases.await?;
            // The log forgets the transactions of deleted records, but a follower that still has them may lead next.
            if from.max(draft.log_start()) < self.led.log.log_start_offset() {
                return Ok(has_released);
            }
            // This comes last, because compaction removes aborted transactions from the log with their records.
            if !self.require_equal(draft, from).await? {
                return Ok(has_released);
            }
            releases.into_iter().for_each(|it| draft.release_next(it));
            has_released = true;
        }
    }

    /// Removes the overdue local segments whose records the stored manifest has released.
    pub(super) async fn offload(&self, stored: &Manifest) -> Result<(), Failed> {
        let (led, log) = (self.led, &self.led.log);
        let overdue = led.state.lock().overdue;
        let is_unchecked = is_planted(Fault::DeletionBeforeRelease);
        let end = match is_unchecked {
            true => overdue.end,
            false => overdue.end.min(stored.released_end()),
        };
        let end = log.offloadable_end(end);
        if end <= log.local_start_offset()
            || !self.session.may_delete(self.remote)
            || !(is_unchecked || self.has_objects_until(stored, end).await?)
            || !self.require_equal(stored, log.local_start_offset()).await?
        {
            return Ok(());
        }
        let (led, remote) = (led.clone(), self.remote.clone());
        let released_end = stored.released_end();
        let offload = move || {
            // The limits may have been raised since the last look, and since the last scan of the led partitions.
            let look = || remote.overdue(&led.partition, &led.log, remote.node.expiry_ms());
            let end = end.min(look()?.end);
            let report = led.partition.while_leading(led.epoch, |log| {
                let report = log.offload_before(end)?;
                debug_assert!(
                    is_unchecked
                        || log.local_start_offset() <= released_end
                        || !log.has_offloaded(),
                    "offloaded records are released"
                );
                Ok(report)
            })?;
            let report = report.ok_or(Failed::Changed)?;
            if report.segments > 0 {
                tracing::info!(topic = %led.partition.topic, partition = led.partition.index, segments = report.segments, bytes = report.bytes, "old segments offloaded");
            }
            let overdue = look()?;
            led.state.lock().overdue = overdue;
            Ok(())
        };
        self.session.read(self.remote, offload).await
    }

    /// Whether the store has the manifest, and the footers of its segments from the local start to an offset.
    async fn has_objects_until(&self, stored: &Manifest, end: i64) -> Result<bool, Failed> {
        let (archive, id) = (&self.session.archive, self.led.id());
        let local_start = self.led.log.local_start_offset();
        if is_planted(Fault::OffloadingWithoutCheck) {
            return Ok(true);
        }
        let covering = stored.released_from(local_start);
        let covering: Vec<_> = covering
            .take_while(|it| it.segment.name.base_offset < end)
            .collect();
        let is_unusable = {
            let known = self.led.state.lock();
            (covering.iter())
                .any(|it| it.release.is_forgotten || known.broken.contains(&it.segment.name))
        };
        if is_unusable || stored.log_start() > local_start {
            return Ok(false);
        }
        for some in covering.chunks(Store::MAX_PARALLEL) {
            let reads = some.iter().map(async |it| {
                let name =
                    archive
                        .names
                        .segment_of(it.release.lender.as_deref(), id, it.segment.name);
                archive.read_index(&name, it.segment).await
            });
            let mut is_sound = true;
            for (it, read) in some.iter().zip(join_all(reads.collect::<Vec<_>>()).await) {
                match read {
                    Err(error) if error.is_damage() => {
                        self.led.note_broken(it.segment, &error);
                        is_sound = false;
                    }
                    read => drop(read?),
                }
            }
            if !is_sound {
                return Ok(false);
            }
        }
        match archive.read_manifest(id).await {
            Ok(now) if now.change() == stored.change() => Ok(true),
            // The next change reads it again, and halts if it is gone.
            Ok(_) | Err(Error::Format { .. }) => Err(Failed::Changed),
            Err(error) => Err(error.into()),
        }
    }
}

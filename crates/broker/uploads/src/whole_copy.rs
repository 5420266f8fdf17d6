//! Replaces all remote segments of a partition with a new copy of its log, in one change of the manifest.
//!
//! If the new copy adds records before the released segments, it waits for the outcomes of their transactions. The copy includes
//! the commit markers that compaction relied on, and a backup that would end before them starts again.

use dlog_backup::OpenManifest;
use dlog_remote::{Decided, LogFacts, Wanted};
use dlog_storage::planted::{Fault, is_planted};

use super::change::{Change, draft};
use super::upload::Added;
use super::{Failed, read};

impl Change<'_> {
    /// Compaction pauses during the copy: otherwise a tombstone could disappear after its value was copied. Released segments get
    /// replacements that are released, too, and those with offloaded records stay.
    pub(super) async fn copy_whole(&self, open: &mut OpenManifest) -> Result<Added, Failed> {
        let _paused = self.remote.pause_compaction(&self.led.partition);
        let decided = self.flush_committed().await?;
        let start = self.led.observe(self.remote.node.monotonic_ms()).start;
        let (stored, facts, now_ms) = (open.stored(), read::facts(self.led), self.store_ms());
        let end = decided.high_watermark.max(start);
        let inherited_end = self.led.state.lock().progress.began_at();
        // Just after an election the high watermark may be lower than that of the earlier leader.
        if (end < stored.remote_end() && !stored.segments().is_empty())
            || facts.has_passed(end)
            || may_lack_markers(&facts, decided, inherited_end)
        {
            return Err(Failed::Changed);
        }
        // A deposed leader has deleted records that this log keeps. They precede released segments, so they are released, too.
        if stored.has_released() && decided.stable.max(start) < stored.log_start() {
            return Err(Failed::Other(format!(
                "the upload continues when the open transaction at offset {} has ended",
                decided.stable
            )));
        }
        // Without earlier copies and without compaction, each part of the log is of use at once.
        let is_at_once = !stored.segments().is_empty() || facts.has_passed(start);
        let (draft, mut replaced) = (draft(open)?, Added::default());
        if is_planted(Fault::WholeCopyOfReleased) {
            draft.clear(self.led.log.local_start_offset());
        } else if draft.has_released() {
            let local = self.led.log.local_start_offset()..draft.released_end();
            replaced = self.replace(draft, local, end).await?;
            draft.retire_unreleased(now_ms);
        } else {
            draft.restart_at(start, now_ms);
        }
        let wanted = is_at_once.then_some(Wanted {
            most: u64::MAX,
            takes_rest: true,
        });
        let added = self.add_segments(draft, end, wanted, false).await?;
        let remote_end = draft.remote_end();
        let (facts, origin) = (read::facts(self.led), &mut draft.origin);
        if is_at_once && facts.has_passed(end) && !is_planted(Fault::CompactionDuringCopy) {
            return Err(Failed::Changed);
        }
        let markers_end = added.markers_end.max(replaced.markers_end);
        origin.compacted_before = first_complete_end(&facts, markers_end).min(remote_end);
        (origin.deleted_before, origin.copied_whole_ms) = (facts.deleted_before, now_ms);
        Ok(added)
    }

    /// Makes the committed records durable, so that the copy can include the markers of all stable transactions.
    async fn flush_committed(&self) -> Result<Decided, Failed> {
        let (log, decided) = (self.led.log.clone(), read::decided(&self.led.log));
        if log.durable_end() < decided.high_watermark {
            let flush = move || Ok(log.flush()?);
            self.session.read(self.remote, flush).await?;
        }
        Ok(decided)
    }
}

/// Whether compaction may have relied on a commit marker beyond the high watermark. Only an earlier leader can have committed
/// such a marker, so it precedes `inherited_end`, the log end at the election.
fn may_lack_markers(log: &LogFacts, decided: Decided, inherited_end: i64) -> bool {
    decided.stable < log.holes_before && decided.high_watermark < inherited_end
}

/// A backup that ends at or after this offset contains the current value of each key. A transactional record replaces
/// a value only together with its commit marker, which may follow the compacted section of the log.
fn first_complete_end(log: &LogFacts, markers_end: i64) -> i64 {
    if log.holes_before > log.start {
        log.holes_before.max(markers_end)
    } else {
        log.holes_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_waits_only_for_markers_that_compaction_may_have_used() {
        let log = LogFacts {
            holes_before: 10,
            ..LogFacts::default()
        };
        for (stable, high_watermark, waits) in [(9, 19, true), (10, 19, false), (9, 20, false)] {
            let decided = Decided {
                stable,
                high_watermark,
            };
            assert_eq!(may_lack_markers(&log, decided, 20), waits, "{decided:?}");
        }
    }
}

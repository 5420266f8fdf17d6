//! Compares the remote segments of a log that was compacted with that log.
//!
//! Compaction changes a log after it was copied, and each replica in its own way. *A segment is released, is uploaded again or takes
//! the place of local records only while the segments equal the leader's log.* Otherwise the leader first copies the whole log.
//!
//! Compaction changes the size of each range from which it removes a record. So sizes are compared, and the result depends on no
//! history of settings or leaders.

use dlog_backup::segments::bytes_from;
use dlog_remote::{Manifest, SizeMatch};

use super::change::Change;
use super::led::{Led, LedState};
use super::{Failed, replace};

/// The result of a comparison. It holds for later segments of this leader, too, until compaction changes the log.
#[derive(Clone, Copy)]
pub(super) struct Comparison {
    pub(super) compaction_version: u64,
    pub(super) result: SizeMatch,
}

impl Led {
    /// The offset from which compaction has changed neither the log nor the segments.
    fn compacted_end(&self, manifest: &Manifest) -> i64 {
        self.log
            .holes_before()
            .max(manifest.origin.compacted_before)
    }

    /// The result for the local records from an offset on. `None` if they must be compared first.
    fn known_match(&self, known: &LedState, manifest: &Manifest, from: i64) -> Option<SizeMatch> {
        if from.max(self.log.local_start_offset()) >= self.compacted_end(manifest) {
            return Some(SizeMatch::Equal);
        }
        let last = known.comparison?;
        (last.compaction_version == self.log.compaction_version()).then_some(last.result)
    }

    /// Whether the segments may have erased records that no compaction would remove after a restore.
    pub(super) fn may_have_erased_copies(&self, known: &LedState, manifest: &Manifest) -> bool {
        matches!(
            self.known_match(known, manifest, 0),
            None | Some(SizeMatch::Larger)
        ) && !self.log.config().cleanup.compact
    }
}

impl Change<'_> {
    /// Decides [`Led::may_have_erased_copies`]. Smaller segments stay, or each new leader would copy its log again.
    pub(super) async fn has_erased_copies(&self, manifest: &Manifest) -> Result<bool, Failed> {
        let is_compacted = self.led.log.config().cleanup.compact;
        Ok(!is_compacted && self.size_match(manifest, 0).await? == SizeMatch::Larger)
    }

    /// Whether the segments from an offset on equal the log. If they do not, the next change copies the whole log.
    pub(super) async fn require_equal(
        &self,
        manifest: &Manifest,
        from: i64,
    ) -> Result<bool, Failed> {
        let is_equal = self.size_match(manifest, from).await? == SizeMatch::Equal;
        self.led.state.lock().needs_whole_copy |= !is_equal;
        Ok(is_equal)
    }

    async fn size_match(&self, manifest: &Manifest, from: i64) -> Result<SizeMatch, Failed> {
        let known = self.led.known_match(&self.led.state.lock(), manifest, from);
        if let Some(result) = known {
            return Ok(result);
        }
        let compaction_version = self.led.log.compaction_version();
        let result = match self.sizes(manifest).await {
            Err(Failed::Store(error)) if error.is_damage() => SizeMatch::Larger,
            sizes => SizeMatch::of(&sizes?),
        };
        self.led.state.lock().comparison = Some(Comparison {
            compaction_version,
            result,
        });
        Ok(result)
    }

    /// For each segment that compaction may concern: the size of its batches from the local start on, and their size in the log.
    async fn sizes(&self, manifest: &Manifest) -> Result<Vec<(u64, u64)>, Failed> {
        let (archive, led) = (&self.session.archive, self.led.clone());
        let (start, end) = (led.log.local_start_offset(), led.compacted_end(manifest));
        let mut stored = Vec::new();
        for (segment, release) in replace::needed(manifest) {
            if segment.end_offset > start && segment.name.base_offset < end {
                let lender = release.and_then(|it| it.lender.as_deref());
                let name = archive.names.segment_of(lender, led.id(), segment.name);
                stored.push((
                    segment.offsets(),
                    bytes_from(archive, &name, segment, start).await?,
                ));
            }
        }
        let measure = move || {
            let sizes = stored.into_iter().map(|(offsets, bytes)| {
                Ok((bytes, led.log.size_between(offsets.start, offsets.end)?))
            });
            let sizes = sizes.collect();
            if led.log.local_start_offset() != start {
                return Err(Failed::Changed);
            }
            led.check_leads().and(sizes)
        };
        self.session.read(self.remote, measure).await
    }
}

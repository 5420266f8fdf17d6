//! Keeping the manifest of sealed segments up to date: a sealed segment is added before the recovery point
//! passes it, and removed segments leave it with the next run of retention or compaction.

use std::sync::Arc;

use super::LogCore;
use crate::checkpoint::Checkpoint;
use crate::error::Result;
use crate::manifest::SealedSegment;
use crate::segment::Segment;

impl LogCore {
    /// The segments that the manifest must list while the recovery point is in the segment with this base
    /// offset.
    pub(super) fn sealed_before(&self, segment: i64) -> impl Iterator<Item = SealedSegment> {
        let segments = self.segments.load_full();
        let count = segments.count_before(segment);
        (0..count).map(move |at| segments[at].summary())
    }

    /// Adds segments that were sealed since the last checkpoint, `current`.
    pub(super) fn list_sealed(&self, sealed: &[Arc<Segment>], current: &Checkpoint) -> Result<()> {
        let mut manifest = self.manifest.lock();
        if sealed.is_empty() && manifest.is_whole() {
            return Ok(());
        }
        let (disk, dir) = (self.context.disk(), self.context.dir());
        let summaries: Vec<_> = sealed.iter().map(|segment| segment.summary()).collect();
        let manifest = manifest.open(disk, dir, || self.sealed_before(current.segment))?;
        manifest.add_sealed(&summaries)
    }

    /// Rewrites the manifest when most of its entries are outdated, or when it lacks timestamps that are
    /// known now. A failure is only logged: lookups then take longer.
    pub(super) fn tidy_manifest(&self, current: &Checkpoint, says_too_little: bool) {
        let mut manifest = self.manifest.lock();
        if !says_too_little && !manifest.is_mostly_leftovers(self.segment_count()) {
            return;
        }
        let segments = self.sealed_before(current.segment);
        if let Err(error) = manifest.write(self.context.disk(), self.context.dir(), segments) {
            tracing::warn!(event = "log_upkeep_failed", dir = %self.context.dir().display(), %error, "cannot clean up the manifest");
        }
    }
}

//! Keeping the manifest of sealed segments up to date: a sealed segment is added before the recovery point
//! passes it, and removed segments leave it with the next run of retention or compaction.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::Segments;
use crate::checkpoint::Checkpoint;
use crate::error::Result;
use crate::log::context::LogContext;
use crate::manifest::Manifest;
use crate::segment::{SealedSegment, Segment};

/// The target of this module's log events. Log directives select events by it, so it must not change.
const LOG_TARGET: &str = "dlog_storage::log::listing";

impl Segments {
    /// The segments that the manifest must list while the recovery point is in the segment with this base
    /// offset.
    pub(crate) fn sealed_before(&self, segment: i64) -> impl Iterator<Item = SealedSegment> {
        let segments = self.load_full();
        let count = segments.count_before(segment);
        (0..count).map(move |at| segments[at].summary())
    }

    /// Writes the indexes of segments sealed since the checkpoint `current`, frees their memory, and lists the
    /// segments in the manifest.
    pub(crate) fn store_sealed(
        &self,
        context: &LogContext,
        sealed: &[Arc<Segment>],
        current: &Checkpoint,
    ) -> Result<()> {
        for segment in sealed {
            segment.store_index()?;
            segment.store_aborted()?;
            // Find the timestamps for the manifest while the index is still in memory. On a read error they
            // stay unknown, and a later lookup reports the error.
            let _ = segment.learn_times();
            segment.release_index();
        }
        self.list_sealed(context, sealed, current)
    }

    /// Adds segments that were sealed since the last checkpoint, `current`.
    fn list_sealed(
        &self,
        context: &LogContext,
        sealed: &[Arc<Segment>],
        current: &Checkpoint,
    ) -> Result<()> {
        let mut manifest = self.manifest.lock();
        if sealed.is_empty() && manifest.is_whole() {
            return Ok(());
        }
        let (disk, dir) = (context.disk(), context.dir());
        let summaries: Vec<_> = sealed.iter().map(|segment| segment.summary()).collect();
        let manifest = manifest.open(disk, dir, || self.sealed_before(current.segment))?;
        manifest.add_sealed(&summaries)
    }

    /// Rewrites the manifest when most of its entries are outdated, or when it lacks timestamps that are
    /// known now. A failure is only logged: lookups then take longer.
    pub(crate) fn tidy_manifest(
        &self,
        context: &LogContext,
        current: &Checkpoint,
        lacks_timestamps: bool,
    ) {
        let mut manifest = self.manifest.lock();
        if !lacks_timestamps && !manifest.is_mostly_leftovers(self.count()) {
            return;
        }
        let segments = self.sealed_before(current.segment);
        if let Err(error) = manifest.write(context.disk(), context.dir(), segments) {
            tracing::warn!(target: LOG_TARGET, event = "log_upkeep_failed", dir = %context.dir().display(), %error, "cannot clean up the manifest");
        }
    }

    /// Empties the manifest in memory after a reset. Its file is written again when the next segment is sealed.
    pub(crate) fn clear_manifest(&self) {
        *self.manifest.lock() = Manifest::empty();
    }

    /// Locks the manifest, for an update that involves other files too. The caller holds the `checkpoint` lock.
    pub(crate) fn lock_manifest(&self) -> MutexGuard<'_, Manifest> {
        self.manifest.lock()
    }
}

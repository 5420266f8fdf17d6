//! Compares the remote segments of a log that was compacted with that log.
//!
//! Compaction changes a log after it was copied, and each replica in its own way. *A segment is released, is uploaded again or takes
//! the place of local records only while the segments equal the leader's log.* Otherwise the leader first copies the whole log.
//!
//! The comparison depends on no history of settings or leaders. It begins with the sizes, which are cheap to find. Equal sizes prove
//! nothing, because a delete horizon or recompression can add as many bytes as compaction has removed. So the leader also compares
//! the contents before it relies on the segments.

use dlog_backup::segments::bytes_from;
use dlog_remote::{Manifest, RemoteSegment, SizeMatch, object};

use super::change::Change;
use super::led::{Led, LedState};
use super::{Failed, read, replace};

/// The result of a comparison. It holds for later segments of this leader, too, until compaction changes the log.
#[derive(Clone, Copy)]
pub(super) struct Comparison {
    compaction_version: u64,
    result: SizeMatch,
    /// Whether the result covers the contents, and not only the sizes.
    covers_contents: bool,
}

impl Comparison {
    /// The segments contain exactly the batches of the log.
    pub(super) fn equal(compaction_version: u64) -> Self {
        Self {
            compaction_version,
            result: SizeMatch::Equal,
            covers_contents: true,
        }
    }
}

impl Led {
    /// The offset from which compaction has changed neither the log nor the segments.
    fn compacted_end(&self, manifest: &Manifest) -> i64 {
        self.log
            .holes_before()
            .max(manifest.origin.compacted_before)
    }

    /// The comparison for the local records from an offset on. `None` if they must be compared first.
    fn known_comparison(
        &self,
        known: &LedState,
        manifest: &Manifest,
        from: i64,
    ) -> Option<Comparison> {
        let compaction_version = self.log.compaction_version();
        if from.max(self.log.local_start_offset()) >= self.compacted_end(manifest) {
            return Some(Comparison::equal(compaction_version));
        }
        known
            .comparison
            .filter(|last| last.compaction_version == compaction_version)
    }

    /// Whether the segments may have erased records that no compaction would remove after a restore.
    pub(super) fn may_have_erased_copies(&self, known: &LedState, manifest: &Manifest) -> bool {
        matches!(
            self.known_comparison(known, manifest, 0)
                .map(|it| it.result),
            None | Some(SizeMatch::Larger)
        ) && !self.log.config().cleanup.compact
    }
}

impl Change<'_> {
    /// Decides [`Led::may_have_erased_copies`]. Smaller segments stay, or each new leader would copy its log again.
    pub(super) async fn has_erased_copies(&self, manifest: &Manifest) -> Result<bool, Failed> {
        let is_compacted = self.led.log.config().cleanup.compact;
        Ok(!is_compacted && self.compare_sizes(manifest, 0).await?.result == SizeMatch::Larger)
    }

    /// Whether the segments from an offset on equal the log. If they do not, the next change copies the whole log.
    pub(super) async fn require_equal(
        &self,
        manifest: &Manifest,
        from: i64,
    ) -> Result<bool, Failed> {
        let mut comparison = self.compare_sizes(manifest, from).await?;
        if comparison.result == SizeMatch::Equal && !comparison.covers_contents {
            if !self.has_equal_contents(manifest).await? {
                comparison.result = SizeMatch::Different;
            }
            if comparison.compaction_version != self.led.log.compaction_version() {
                return Err(Failed::Changed);
            }
            comparison.covers_contents = true;
            self.led.state.lock().comparison = Some(comparison);
        }
        let is_equal = comparison.result == SizeMatch::Equal;
        self.led.state.lock().needs_whole_copy |= !is_equal;
        Ok(is_equal)
    }

    async fn compare_sizes(&self, manifest: &Manifest, from: i64) -> Result<Comparison, Failed> {
        let known = self
            .led
            .known_comparison(&self.led.state.lock(), manifest, from);
        if let Some(comparison) = known {
            return Ok(comparison);
        }
        let compaction_version = self.led.log.compaction_version();
        let result = match self.sizes(manifest).await {
            Err(Failed::Store(error)) if error.is_damage() => SizeMatch::Larger,
            sizes => SizeMatch::of(&sizes?),
        };
        let comparison = Comparison {
            compaction_version,
            result,
            covers_contents: false,
        };
        self.led.state.lock().comparison = Some(comparison);
        Ok(comparison)
    }

    /// The segments after `start` that compaction may concern, with their object names.
    fn affected_segments(&self, manifest: &Manifest, start: i64) -> Vec<(RemoteSegment, String)> {
        let (names, end) = (
            &self.session.archive.names,
            self.led.compacted_end(manifest),
        );
        replace::needed(manifest)
            .filter(|(segment, _)| segment.end_offset > start && segment.name.base_offset < end)
            .map(|(segment, release)| {
                let lender = release.and_then(|it| it.lender.as_deref());
                (
                    *segment,
                    names.segment_of(lender, self.led.id(), segment.name),
                )
            })
            .collect()
    }

    /// Compares the contents of segments whose sizes equal those in the log. This reads the compacted part of the local log.
    async fn has_equal_contents(&self, manifest: &Manifest) -> Result<bool, Failed> {
        let log = &self.led.log;
        for (segment, name) in self.affected_segments(manifest, log.local_start_offset()) {
            let offsets = segment.name.base_offset.max(log.local_start_offset())
                ..segment.end_offset.min(log.log_end_offset());
            if offsets.end > log.high_watermark().min(log.durable_end()) {
                return Err(Failed::Changed);
            }
            // The checksum in the manifest covers the whole segment, so a part of it is downloaded instead.
            let (content, is_partial) = (segment.content, offsets.start > segment.name.base_offset);
            let copies = if is_partial { 2 } else { 1 };
            let _reserved = self.session.reserve(copies * content.batch_bytes).await?;
            let led = self.led.clone();
            let read_local = move || {
                let mut bytes = Vec::new();
                read::batches(
                    &led,
                    offsets,
                    content.batch_bytes as usize,
                    &mut bytes,
                    |_, _| (),
                )?;
                let checked = object::check_bytes(&bytes, content.batch_bytes, content.crc32c);
                Ok((bytes, checked.is_ok()))
            };
            let (local, mut is_equal) = self.session.read(self.remote, read_local).await?;
            if is_partial && !is_equal {
                is_equal = self.ends_with(&name, content.batch_bytes, &local).await?;
            }
            if !is_equal {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the first `size_bytes` of an object end with `suffix`.
    async fn ends_with(&self, name: &str, size_bytes: u64, suffix: &[u8]) -> Result<bool, Failed> {
        if suffix.is_empty() {
            return Ok(true);
        }
        let range = size_bytes.saturating_sub(suffix.len() as u64)..size_bytes;
        match self.session.archive.read_bytes(name, range).await {
            Err(error) if error.is_damage() => Ok(false),
            stored => Ok(stored? == suffix),
        }
    }

    /// For each affected segment: the size of its batches from the local start on, and their size in the log.
    async fn sizes(&self, manifest: &Manifest) -> Result<Vec<(u64, u64)>, Failed> {
        let (archive, led) = (&self.session.archive, self.led.clone());
        let (start, mut stored) = (led.log.local_start_offset(), Vec::new());
        for (segment, name) in self.affected_segments(manifest, start) {
            let bytes = bytes_from(archive, &name, &segment, start).await?;
            stored.push((segment.offsets(), bytes));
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

//! The invariants of a manifest and of its changes. Builds with debug assertions check them before each write.

use std::collections::BTreeSet;

use crate::manifest::{Manifest, RemoteSegment};
use crate::writer::ManifestWriter;

impl ManifestWriter {
    /// The invariant that the change under way breaks. A stored manifest that breaks one itself is bad input, and gives `None`.
    pub fn broken_invariant(&self) -> Option<&'static str> {
        let (stored, draft) = (self.stored(), self.draft()?);
        if broken_in(stored).is_some() {
            return None;
        }
        broken_in(draft).or_else(|| broken_between(stored, draft))
    }
}

fn broken_in(manifest: &Manifest) -> Option<&'static str> {
    let segments = manifest.segments();
    let is_contiguous = segments.is_sorted_by(|a, b| a.end_offset == b.name.base_offset)
        && segments.iter().all(|it| !it.offsets().is_empty())
        && segments
            .first()
            .is_none_or(|it| it.offsets().contains(&manifest.log_start()));
    if !is_contiguous {
        return Some("the segments cover all offsets from the log start to the remote end");
    }
    if manifest.released.len() > segments.len() {
        return Some("each release has a segment");
    }
    let mut garbage = BTreeSet::new();
    garbage.extend(manifest.garbage_until(i64::MAX));
    let is_garbage = |it: &RemoteSegment| !it.name.change.is_nil() && garbage.contains(&it.name);
    let own = manifest
        .released()
        .filter(|it| it.has_own_object())
        .map(|it| it.segment);
    let mut needed = own.chain(manifest.unreleased()).chain(manifest.held());
    needed
        .any(is_garbage)
        .then_some("no listed or held segment is garbage")
}

fn broken_between(stored: &Manifest, draft: &Manifest) -> Option<&'static str> {
    if draft.leader_epoch() < stored.leader_epoch() || draft.change() == stored.change() {
        return Some("a change has a new id, and no earlier leader epoch");
    }
    let mut held = BTreeSet::new();
    held.extend(draft.held().iter().map(|it| it.name));
    let mut dropped = stored.released_from(draft.released_end());
    dropped
        .any(|it| it.has_own_object() && !held.contains(&it.segment.name))
        .then_some("released records above the log start stay released or held")
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{Content, Release};

    /// A writer whose stored manifest has released the offsets 0 to 9.
    fn writer() -> ManifestWriter {
        let mut writer = ManifestWriter::new(1, Manifest::default()).unwrap();
        let draft = writer.begin(Uuid::from_u128(1));
        draft.append(0..10, Content::default()).unwrap();
        draft.release_next(Release::default());
        writer.written();
        writer
    }

    fn breaks(mut writer: ManifestWriter, change: fn(&mut Manifest)) -> bool {
        change(writer.begin(Uuid::max()));
        writer.broken_invariant().is_some()
    }

    #[test]
    fn a_change_must_keep_released_records() {
        assert!(!breaks(writer(), |it| it.raise_log_start(10, 0)));
        assert!(!breaks(writer(), |it| it.truncate(5, 0)));
        assert!(breaks(writer(), |it| it.clear(0)));
        assert!(breaks(writer(), |it| it.released.push(Release::default())));
        assert!(breaks(writer(), |it| {
            let segment = it.segments()[0];
            it.raise_log_start(10, 0);
            it.hold(segment);
        }));
    }

    #[test]
    fn a_damaged_stored_manifest_breaks_no_invariant() {
        let mut stored = writer().stored().clone();
        stored.released.push(Release::default());
        assert!(!breaks(ManifestWriter::new(1, stored).unwrap(), |_| ()));
    }
}

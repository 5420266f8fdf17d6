//! The steps by which the leader of a partition changes its manifest.

use uuid::Uuid;

use crate::manifest::{Manifest, SegmentName};

/// A later leader has changed the manifest. This one must stop until it leads again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the leader of epoch {0} has changed the manifest")]
pub struct Fenced(pub i32);

/// The result of a write that was refused, or whose answer was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The store has the change.
    Made,
    /// The store has another manifest. The next change begins from that one, and uploads its segments again.
    Dropped,
}

/// The manifest of a partition as its leader knows it, and the change that is under way.
///
/// A change has these steps: [`begin`](Self::begin) a draft, upload the segments that it adds, and write the draft on the
/// condition that the store still has [`stored`](Self::stored). Then call [`written`](Self::written), or read the manifest and call
/// [`found`](Self::found).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ManifestWriter {
    leader_epoch: i32,
    stored: Manifest,
    draft: Option<Manifest>,
}

impl ManifestWriter {
    /// A leader that has read this manifest. Its first change fences all earlier leaders.
    ///
    /// # Errors
    /// [`Fenced`].
    pub fn new(leader_epoch: i32, stored: Manifest) -> Result<Self, Fenced> {
        if stored.leader_epoch > leader_epoch {
            return Err(Fenced(stored.leader_epoch));
        }
        Ok(Self {
            leader_epoch,
            stored,
            draft: None,
        })
    }

    /// The manifest as it was last read or written.
    pub fn stored(&self) -> &Manifest {
        &self.stored
    }

    /// The manifest to write, while a change is under way.
    pub fn draft(&self) -> Option<&Manifest> {
        self.draft.as_ref()
    }

    /// As [`draft`](Self::draft), for further steps of the change.
    pub fn draft_mut(&mut self) -> Option<&mut Manifest> {
        self.draft.as_mut()
    }

    /// Begins a change, and drops an unfinished one. `change` must be a new random id.
    pub fn begin(&mut self, change: Uuid) -> &mut Manifest {
        let draft = self.draft.insert(self.stored.clone());
        (draft.leader_epoch, draft.change) = (self.leader_epoch, change);
        draft
    }

    /// Drops a change that was not sent to the store.
    pub fn abandon(&mut self) {
        self.draft = None;
    }

    /// Ends the change, because the store has confirmed the write.
    pub fn written(&mut self) {
        if let Some(draft) = self.draft.take() {
            self.stored = draft;
        }
    }

    /// Ends the change with the manifest that the store has now. A refusal proves nothing by itself: a repeated request is
    /// refused because its first attempt has succeeded.
    ///
    /// # Errors
    /// [`Fenced`].
    pub fn found(&mut self, stored: Manifest) -> Result<Outcome, Fenced> {
        let is_own = self
            .draft
            .take()
            .is_some_and(|draft| draft.change == stored.change);
        *self = Self::new(self.leader_epoch, stored)?;
        Ok(if is_own {
            Outcome::Made
        } else {
            Outcome::Dropped
        })
    }

    /// The segments that may be deleted, because the stored manifest has listed them as garbage for `delay_ms`.
    pub fn due_garbage(&self, now_ms: i64, delay_ms: i64) -> impl Iterator<Item = SegmentName> {
        self.stored.garbage_until(now_ms.saturating_sub(delay_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Content;

    fn writer(leader_epoch: i32, change: u128) -> ManifestWriter {
        let mut writer = ManifestWriter::new(leader_epoch, Manifest::default()).unwrap();
        writer
            .begin(Uuid::from_u128(change))
            .append(0..1, Content::default())
            .unwrap();
        writer
    }

    #[test]
    fn the_stored_manifest_decides_after_a_refusal() {
        for (other, outcome) in [
            (writer(2, 7), Ok(Outcome::Made)),
            (writer(2, 8), Ok(Outcome::Dropped)),
            (writer(1, 8), Ok(Outcome::Dropped)),
            (writer(3, 8), Err(Fenced(3))),
        ] {
            let mut own = writer(2, 7);
            assert_eq!(own.found(other.draft.unwrap()), outcome);
            assert_eq!(own.draft(), None);
        }
    }

    #[test]
    fn garbage_is_due_when_it_is_stored_and_its_delay_is_over() {
        let mut writer = writer(1, 7);
        writer.written();
        writer.begin(Uuid::from_u128(8)).raise_log_start(1, 100);
        assert_eq!(writer.due_garbage(500, 10).count(), 0);
        writer.written();
        assert_eq!(
            [109, 110].map(|now_ms| writer.due_garbage(now_ms, 10).count()),
            [0, 1]
        );
    }
}

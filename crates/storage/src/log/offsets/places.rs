//! The places of the newest batches, so that a reader at the end of a log needs no lookup.

use crate::log::outgoing::Outgoing;
use crate::walk::Frame;

/// Number of appends that [`RecentBatches`] has.
const RECENT: usize = 8;

/// The place of a batch in its segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BatchPlace {
    pub(crate) base_offset: i64,
    pub(crate) position: u64,
    pub(crate) len: u64,
}

impl From<&Frame> for BatchPlace {
    fn from(frame: &Frame) -> Self {
        Self {
            base_offset: frame.base_offset,
            position: frame.position,
            len: frame.len,
        }
    }
}

impl BatchPlace {
    /// The place of a frame that was appended, if it is a batch in this segment.
    pub(super) fn of_appended(frame: &Outgoing, segment: i64) -> Option<Self> {
        let place = frame.place.get();
        (frame.header.is_some() && place.segment == segment).then(|| Self {
            base_offset: frame.base_offset,
            position: place.position,
            len: frame.len(),
        })
    }
}

/// The first batches of the last appends to one segment. It must not outlive a truncation.
#[derive(Debug, Default)]
pub(super) struct RecentBatches {
    segment: i64,
    /// Number of appends to the segment that were noted.
    count: usize,
    ring: [BatchPlace; RECENT],
}

impl RecentBatches {
    pub(super) fn note(&mut self, segment: i64, batch: BatchPlace) {
        if segment != self.segment {
            (self.segment, self.count) = (segment, 0);
        }
        self.ring[self.count % RECENT] = batch;
        self.count += 1;
    }

    /// The batch that begins at `offset` in this segment.
    pub(super) fn find(&self, segment: i64, offset: i64) -> Option<BatchPlace> {
        let mut noted = self.ring.iter().take(self.count).copied();
        noted.find(|batch| segment == self.segment && batch.base_offset == offset)
    }
}

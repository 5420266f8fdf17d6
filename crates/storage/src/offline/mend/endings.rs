//! Transactions whose end marker is among lost records, and how they ended.
//!
//! Without its marker a transaction stays open for good, and readers of committed records wait for it; or the next
//! marker of its producer decides about its records, too. So the marker is written again. What is known of it: the
//! index of aborted transactions has every abort marker with the transaction's first offset, and the producer snapshot
//! has what was open at the recovery point. Whatever ended otherwise was committed.
//!
//! If that index is lost as well, the outcome is unknown, and the transaction counts as committed: nearly all are, and
//! acknowledged records must not vanish.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;

use crate::checkpoint::Checkpoint;
use crate::disk::Disk;
use crate::index::AbortedTransaction;
use crate::log::read_snapshot;
use crate::producer_state::ProducerStates;
use crate::record::BatchHeader;
use crate::replay::marker_of;
use crate::walk::{Frame, Walker};

/// An end marker that is written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) offset: i64,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) committed: bool,
}

/// An end marker that is lost, and what is still known of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ended {
    offset: i64,
    producer_id: i64,
    committed: bool,
    /// Where the transaction began.
    first_offset: Option<i64>,
}

impl Ended {
    /// The marker in a sound frame, if it has one.
    pub(super) fn read(walker: &mut Walker, frame: &Frame) -> io::Result<Option<Self>> {
        let Some(header) = frame.batch.filter(BatchHeader::is_control) else {
            return Ok(None);
        };
        Ok(marker_of(walker, frame)?.map(|marker| Self {
            offset: frame.base_offset,
            producer_id: header.producer_id,
            committed: marker.committed,
            first_offset: None,
        }))
    }
}

/// A transaction without an end marker so far.
#[derive(Clone, Copy, Debug)]
struct Open {
    first_offset: i64,
    producer_epoch: i16,
}

/// Lost offsets, and the transactions that ended there.
#[derive(Debug)]
struct Gap {
    offsets: Range<i64>,
    /// Those whose offset is known.
    exact: Vec<Ending>,
    /// The offset is only known to be lower than the one here.
    committed: Vec<Ending>,
}

/// The state of the producers at an offset, with their open transactions.
struct Known {
    offset: i64,
    producers: ProducerStates,
}

/// Follows the transactions of a log from its start on.
pub(super) struct Endings {
    open: BTreeMap<i64, Open>,
    /// Ascending.
    gaps: Vec<Gap>,
    /// Until its offset is reached.
    known: Option<Known>,
}

impl Endings {
    /// `stored` names the producer snapshot. Transactions that began in offloaded records are in the one at the local start.
    pub(super) fn new(disk: &dyn Disk, dir: &Path, stored: Option<&Checkpoint>) -> Self {
        let known = stored.and_then(|stored| match stored.snapshot {
            Some(offset) => Some(Known {
                offset,
                producers: read_snapshot(disk, dir, offset)?.states,
            }),
            None => Some(Known {
                offset: stored.recovery_point,
                producers: ProducerStates::default(),
            }),
        });
        let with_offloaded = stored.filter(|stored| stored.offloaded.is_some());
        let at_start = with_offloaded.and_then(|it| read_snapshot(disk, dir, it.log_start));
        let begun = at_start.iter().flat_map(|it| it.states.open_transactions());
        let mut open = BTreeMap::new();
        for (producer_id, it, _) in begun {
            let transaction = Open {
                first_offset: it.first_offset,
                producer_epoch: it.producer_epoch,
            };
            open.insert(producer_id, transaction);
        }
        Self {
            open,
            gaps: Vec::new(),
            known,
        }
    }

    /// Takes the next sound frame. `aborted` is the index of its segment.
    pub(super) fn take(
        &mut self,
        walker: &mut Walker,
        frame: &Frame,
        aborted: &[AbortedTransaction],
    ) -> io::Result<()> {
        if self
            .known
            .as_ref()
            .is_some_and(|known| frame.base_offset >= known.offset)
        {
            self.settle();
        }
        let Some(header) = frame.batch.filter(|header| header.has_producer_id()) else {
            return Ok(());
        };
        let producer_id = header.producer_id;
        if !header.is_control() {
            if header.is_transactional() {
                let open = self.open.entry(producer_id).or_insert(Open {
                    first_offset: frame.base_offset,
                    producer_epoch: header.producer_epoch,
                });
                open.producer_epoch = header.producer_epoch;
            }
        } else if marker_of(walker, frame)?.is_some()
            && let Some(open) = self.open.remove(&producer_id)
        {
            let at = aborted.binary_search_by_key(&frame.base_offset, |entry| entry.last_offset);
            if let Ok(at) = at {
                self.commit_before(producer_id, open, aborted[at].first_offset);
            }
        }
        Ok(())
    }

    /// These offsets are lost. `aborted` is the index of their segment, `markers` are those that can still be read there.
    pub(super) fn lose(
        &mut self,
        offsets: Range<i64>,
        aborted: &[AbortedTransaction],
        markers: Vec<Ended>,
    ) {
        self.gaps.push(Gap {
            offsets: offsets.clone(),
            exact: Vec::new(),
            committed: Vec::new(),
        });
        let listed = aborted.iter().map(|entry| Ended {
            offset: entry.last_offset,
            producer_id: entry.producer_id,
            committed: false,
            first_offset: Some(entry.first_offset),
        });
        let mut all: BTreeMap<i64, Ended> = BTreeMap::new();
        all.extend(markers.into_iter().map(|it| (it.offset, it)));
        all.extend(listed.map(|ended| (ended.offset, ended)));
        for ended in all.into_values().filter(|it| offsets.contains(&it.offset)) {
            let Some(open) = self.open.remove(&ended.producer_id) else {
                continue;
            };
            let first_offset = ended.first_offset.unwrap_or(open.first_offset);
            self.commit_before(ended.producer_id, open, first_offset);
            // Of one that began in the gap, nothing is left.
            if first_offset < offsets.start
                && let Some(gap) = self.gaps.last_mut()
            {
                gap.exact.push(Ending {
                    offset: ended.offset,
                    producer_id: ended.producer_id,
                    producer_epoch: open.producer_epoch,
                    committed: ended.committed,
                });
            }
        }
    }

    /// The producer's next transaction began at `next`, so one that was open before was committed in between, if there
    /// is a gap that can have its marker.
    fn commit_before(&mut self, producer_id: i64, open: Open, next: i64) {
        let behind = self.gaps.partition_point(|gap| gap.offsets.start < next);
        let gap = self.gaps[..behind].last_mut();
        if let Some(gap) = gap.filter(|gap| gap.offsets.start > open.first_offset) {
            gap.committed.push(Ending {
                offset: next.min(gap.offsets.end),
                producer_id,
                producer_epoch: open.producer_epoch,
                committed: true,
            });
        }
    }

    /// Compares what seems to be open with what was open.
    fn settle(&mut self) {
        let Some(known) = self.known.take() else {
            return;
        };
        for (producer_id, seen) in std::mem::take(&mut self.open) {
            let open = known.producers.open_transaction(producer_id);
            let next = open.map_or(known.offset, |open| open.first_offset);
            self.commit_before(producer_id, seen, next);
            if open.is_some() {
                let first_offset = seen.first_offset.max(next);
                self.open.insert(
                    producer_id,
                    Open {
                        first_offset,
                        ..seen
                    },
                );
            }
        }
    }

    /// The markers to write, by the first offset of their gap.
    pub(super) fn finish(mut self) -> BTreeMap<i64, Vec<Ending>> {
        self.settle();
        let mut markers = BTreeMap::new();
        for gap in self.gaps {
            markers.insert(gap.offsets.start, gap.markers());
        }
        markers
    }
}

impl Gap {
    /// All markers, ascending. Those whose offset is not known get one that is free and before the producer's next
    /// transaction. There is one, because they all were there.
    fn markers(self) -> Vec<Ending> {
        let mut taken: BTreeSet<i64> = BTreeSet::new();
        taken.extend(self.exact.iter().map(|ending| ending.offset));
        let mut free = self.offsets.filter(|offset| !taken.contains(offset));
        let mut committed = self.committed;
        committed.sort_by_key(|ending| ending.offset);
        let mut all = self.exact;
        for ending in committed {
            match free.next() {
                Some(offset) if offset < ending.offset => all.push(Ending { offset, ..ending }),
                _ => break,
            }
        }
        all.sort_by_key(|ending| ending.offset);
        all
    }
}

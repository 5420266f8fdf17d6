//! The runs of one log at one moment.

use std::ops::Range;
use std::sync::Arc;

use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::{LogCore, layout};

use crate::run::Run;

/// The runs of one log at one moment. Their files exist while this does.
#[derive(Clone, Debug, Default)]
pub struct Index {
    /// The number of the log's truncations when the runs were last compared with it.
    pub(crate) truncations: u64,
    /// The runs that match the segments, in order and without overlaps.
    pub(crate) current: Vec<Arc<Run>>,
    /// The runs whose segments were compacted since, in order and without overlaps. They serve until their offsets have new runs.
    pub(crate) superseded: Vec<Arc<Run>>,
    /// The bytes of the log that wait for their runs, apart from a short tail.
    pub unindexed_bytes: u64,
}

impl Index {
    /// The size of the files, in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.runs().map(|run| run.file_bytes()).sum()
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.current.iter().chain(&self.superseded)
    }

    /// Whether no truncation can have made a run wrong.
    pub(crate) fn is_valid_for(&self, log: &LogCore) -> bool {
        self.truncations == layout::truncations(log) || is_planted(Fault::StaleKeyIndex)
    }

    /// The first or last part of a range that is not empty: either the offsets that one run covers, or offsets that none covers.
    pub(crate) fn part_of(
        &self,
        mut offsets: Range<i64>,
        is_last: bool,
    ) -> (Range<i64>, Option<&Run>) {
        let edge = if is_last {
            offsets.end - 1
        } else {
            offsets.start
        };
        for runs in [&self.current, &self.superseded] {
            let at = runs.partition_point(|run| run.offsets().end <= edge);
            let next = runs.get(at);
            if let Some(run) = next.filter(|run| run.offsets().start <= edge) {
                offsets.start = offsets.start.max(run.offsets().start);
                offsets.end = offsets.end.min(run.offsets().end);
                return (offsets, (!run.is_damaged()).then_some(run));
            }
            if let Some(previous) = runs[..at].last() {
                offsets.start = offsets.start.max(previous.offsets().end);
            }
            if let Some(next) = next {
                offsets.end = offsets.end.min(next.offsets().start);
            }
        }
        (offsets, None)
    }
}

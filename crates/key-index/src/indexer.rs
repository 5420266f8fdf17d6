//! Keeps the runs of one log up to date, in small steps. All methods but [`Indexer::is_idle`] block on the disk.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use dlog_storage::disk::{Disk, is_shortage};
use dlog_storage::layout::{self, SegmentExtent};
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::{HashKey, LogCore};

use crate::error::Result;
use crate::index::Index;
use crate::plan::{self, Gap};
use crate::reading;
use crate::run::footer::{Coverage, Footer};
use crate::run::{self, Run};

/// A tail of this size is always due for a run. A lookup scans it in a fraction of a millisecond.
const MAX_TAIL_BYTES: u64 = 256 << 10;

/// The offsets that a step may index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// None. The step only discards runs.
    Nothing,
    /// Offsets that were appended since the indexer last caught up. They are probably in the page cache.
    Recent,
    /// As `Recent`, including a tail of at least `index.interval.bytes`.
    RecentWithTail,
    /// All earlier offsets, newest first.
    Backlog,
}

/// The I/O of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// The bytes that were read from the log.
    pub read_bytes: u64,
    /// The bytes that were written to the index.
    pub written_bytes: u64,
    /// Whether the scope has more offsets that are due.
    pub has_more: bool,
}

/// The properties of a log whose change gives the indexer work.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LogState {
    /// The numbers of truncations and of replacements by compaction.
    rewrites: (u64, u64),
    stable: std::ops::Range<i64>,
    sealed_end: i64,
}

impl LogState {
    fn of(log: &LogCore) -> Self {
        Self {
            rewrites: (layout::truncations(log), log.compaction_version()),
            stable: log.local_start_offset()..log.last_stable_offset(),
            sealed_end: log.sealed_end(),
        }
    }
}

/// Maintains the index of one log. It owns the files in its directory.
#[derive(Debug)]
pub struct Indexer {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The same in all runs, so that they can be merged.
    hash_key: HashKey,
    next_id: u64,
    index: Index,
    /// Runs whose files are removed when no search uses them.
    retired: Vec<Arc<Run>>,
    /// The state of the log at the last step.
    seen: Option<LogState>,
    /// The offset at which [`Scope::Recent`] begins.
    recent_start: i64,
    /// The gaps after the last step.
    gaps: Vec<Gap>,
    /// The segments that are skipped after a failure.
    failed: BTreeSet<i64>,
}

impl Indexer {
    /// Loads the runs in a directory, and removes all other files. `hash_key` and `first_id` must be random.
    ///
    /// # Errors
    /// If the directory cannot be listed, or no file descriptor is free.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        log: &LogCore,
        (hash_key, first_id): (HashKey, u64),
    ) -> Result<Self> {
        let files = match disk.list(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let mut runs = Vec::new();
        for file in files {
            let path = dir.join(file.name);
            match Run::open(&*disk, &path) {
                Ok(Some(run)) => runs.push(Arc::new(run)),
                Err(error) if is_shortage(&error) => return Err(error.into()),
                // A file that stays is never used.
                Ok(None) | Err(_) => drop(disk.remove_file(&path)),
            }
        }
        // A crash can leave a merged run beside its inputs, and a superseded run beside its successors.
        runs.sort_by_key(|run| (run.offsets().start, -run.offsets().end, run.footer.id));
        let mut indexer = Self {
            disk,
            dir,
            hash_key: runs.last().map_or(hash_key, |run| run.footer.hash_key),
            next_id: first_id,
            index: Index::default(),
            retired: Vec::new(),
            seen: None,
            // After a start, the last stable offset of a replica is not known yet.
            recent_start: log.log_end_offset(),
            gaps: Vec::new(),
            failed: BTreeSet::new(),
        };
        indexer.index.current = runs;
        indexer.catch_up(log);
        Ok(indexer)
    }

    /// The runs for searches.
    pub fn index(&self) -> Arc<Index> {
        Arc::new(self.index.clone())
    }

    /// Whether a step in this scope would do nothing. Reads no file.
    pub fn is_idle(&self, log: &LogCore, scope: Scope) -> bool {
        let is_unchanged = || {
            self.seen.as_ref() == Some(&LogState::of(log))
                && self.retired.is_empty()
                && !self.index.runs().any(|run| run.is_damaged())
        };
        self.next_gap(log, scope).is_none() && (scope == Scope::Backlog || is_unchanged())
    }

    /// Lets later steps try the segments again that have failed.
    pub fn retry_failed(&mut self) {
        self.failed.clear();
    }

    /// Discards the runs that are no longer needed, builds at most one new run, and merges runs.
    ///
    /// # Errors
    /// If a segment cannot be read, or a run cannot be written. The segment is then skipped until [`Self::retry_failed`].
    pub fn step(&mut self, log: &LogCore, scope: Scope) -> Result<Work> {
        let (before, segments) = self.catch_up(log);
        let mut work = Work::default();
        let Some(gap) = self.next_gap(log, scope).cloned() else {
            return Ok(work);
        };
        let built = self
            .build(log, &gap, &before, &mut work)
            .and_then(|()| self.merge(&segments, &mut work));
        if built.is_err() {
            self.failed.insert(gap.segment);
        }
        self.catch_up(log);
        work.has_more = self.next_gap(log, scope).is_some();
        built.map(|()| work)
    }

    /// Adapts the runs and the gaps to the log. Returns the state and the segments on which the result rests.
    fn catch_up(&mut self, log: &LogCore) -> (LogState, Vec<SegmentExtent>) {
        // The state comes first. If the log changes from here on, the next call therefore notices it.
        let (state, segments) = (LogState::of(log), layout::segments(log));
        let earlier = self.seen.replace(state.clone()).map(|it| it.rewrites);
        if earlier != Some(state.rewrites) {
            let is_only_compacted = earlier.is_some_and(|it| it.0 == state.rewrites.0);
            self.compare_runs(log, &segments, is_only_compacted);
            self.index.truncations = state.rewrites.0;
            self.recent_start = self.recent_start.min(log.log_end_offset());
        }
        let Index {
            current,
            superseded,
            ..
        } = &mut self.index;
        let is_useless = |run: &Run| run.is_damaged() || run.offsets().end <= state.stable.start;
        self.retired
            .extend(current.extract_if(.., |run| is_useless(run)));
        let coverages = current.iter().map(|run| run.coverage());
        self.gaps = plan::gaps(&segments, coverages, &state.stable);
        let fills_gap = |run: &Run| {
            let at = self
                .gaps
                .partition_point(|gap| gap.offsets.end <= run.offsets().start);
            self.gaps
                .get(at)
                .is_some_and(|gap| gap.offsets.start < run.offsets().end)
        };
        self.retired
            .extend(superseded.extract_if(.., |run| is_useless(run) || !fills_gap(run)));
        let due = self.gaps.iter().filter(|gap| is_due(gap, MAX_TAIL_BYTES));
        self.index.unindexed_bytes = due.map(Gap::bytes).sum();
        for run in self
            .retired
            .extract_if(.., |run| Arc::strong_count(run) == 1)
        {
            // A file that stays is removed when the index is next opened.
            let _ = self.disk.remove_file(&run.path);
        }
        (state, segments)
    }

    /// Keeps the runs that match their segments. The others remain correct if the log `is_only_compacted`.
    fn compare_runs(&mut self, log: &LogCore, segments: &[SegmentExtent], is_only_compacted: bool) {
        let matches = |run: &Run| {
            let run = run.coverage();
            let segment = segments.binary_search_by_key(&run.segment, |it| it.base_offset);
            let is_inside = |at: usize| {
                segments[at]
                    .end_offset
                    .is_none_or(|end| run.offsets.end <= end)
            };
            segment.is_ok_and(is_inside)
                && (is_planted(Fault::StaleKeyIndex)
                    || reading::is_unchanged(log, run).unwrap_or(false))
        };
        let mut replaced = Vec::new();
        for run in std::mem::take(&mut self.index.current) {
            let current = &mut self.index.current;
            let overlaps = current
                .last()
                .is_some_and(|last| last.offsets().end > run.offsets().start);
            if !overlaps && run.footer.hash_key == self.hash_key && matches(&run) {
                current.push(run);
            } else {
                replaced.push(run);
            }
        }
        replaced.append(&mut self.index.superseded);
        replaced.sort_by_key(|run| (run.offsets().start, -run.offsets().end));
        for run in replaced {
            let superseded = &mut self.index.superseded;
            let overlaps = superseded
                .last()
                .is_some_and(|last| last.offsets().end > run.offsets().start);
            if is_only_compacted && !overlaps {
                superseded.push(run);
            } else {
                self.retired.push(run);
            }
        }
    }

    fn next_gap(&self, log: &LogCore, scope: Scope) -> Option<&Gap> {
        let tail_bytes = match scope {
            Scope::Nothing => return None,
            Scope::Recent => MAX_TAIL_BYTES,
            Scope::RecentWithTail | Scope::Backlog => {
                MAX_TAIL_BYTES.min(log.config().index_interval_bytes.into())
            }
        };
        let mut due = self.gaps.iter().filter(|gap| {
            let is_backlog = gap.offsets.start < self.recent_start;
            is_backlog == (scope == Scope::Backlog)
                && is_due(gap, tail_bytes)
                && !self.failed.contains(&gap.segment)
        });
        if scope == Scope::Backlog {
            due.next_back()
        } else {
            due.next()
        }
    }

    fn footer(&mut self, coverage: Coverage) -> Footer {
        self.next_id = self.next_id.wrapping_add(1);
        Footer {
            id: self.next_id,
            hash_key: self.hash_key,
            entries: 0,
            coverage,
        }
    }

    /// Builds a run for the start of a gap, unless the log is rewritten meanwhile.
    fn build(
        &mut self,
        log: &LogCore,
        gap: &Gap,
        before: &LogState,
        work: &mut Work,
    ) -> Result<()> {
        let read = reading::read_entries(log, gap, self.hash_key);
        let now = LogState::of(log);
        if now.rewrites != before.rewrites
            || now.stable.start > gap.offsets.start
            || now.stable.end < gap.offsets.end
        {
            return Ok(());
        }
        let (coverage, entries) = read?;
        work.read_bytes = coverage
            .positions
            .end
            .saturating_sub(coverage.positions.start);
        // An operator may have deleted it.
        self.disk.create_dir_all(&self.dir)?;
        let footer = self.footer(coverage);
        let run = run::write(&*self.disk, &self.dir, footer, entries.into_iter().map(Ok))?;
        work.written_bytes = run.file_bytes();
        self.recent_start = self.recent_start.max(run.offsets().end);
        let current = &mut self.index.current;
        let at = current.partition_point(|it| it.offsets().start < gap.offsets.start);
        current.insert(at, Arc::new(run));
        Ok(())
    }

    fn merge(&mut self, segments: &[SegmentExtent], work: &mut Work) -> Result<()> {
        loop {
            let current = self.index.current.iter();
            let sizes: Vec<_> = current
                .map(|run| (run.coverage(), run.footer.entries))
                .collect();
            let Some(chosen) = plan::next_merge(segments, &sizes) else {
                return Ok(());
            };
            let inputs = self.index.current[chosen.clone()].to_vec();
            let (first, last) = (inputs[0].coverage(), inputs[inputs.len() - 1].coverage());
            let footer = self.footer(Coverage {
                segment: first.segment,
                offsets: first.offsets.start..last.offsets.end,
                positions: first.positions.start..last.positions.end,
                last_batch: inputs
                    .iter()
                    .rev()
                    .find_map(|run| run.coverage().last_batch),
            });
            let merged = run::merge(&*self.disk, &inputs)
                .and_then(|entries| run::write(&*self.disk, &self.dir, footer, entries));
            if inputs.iter().any(|run| run.is_damaged()) && merged.is_err() {
                // The next step builds the damaged run again.
                return Ok(());
            }
            let merged = merged?;
            work.written_bytes += merged.file_bytes();
            self.retired
                .extend(self.index.current.splice(chosen, [Arc::new(merged)]));
        }
    }
}

/// Whether a gap is worth a run.
fn is_due(gap: &Gap, tail_bytes: u64) -> bool {
    !gap.is_tail || gap.bytes() >= tail_bytes
}

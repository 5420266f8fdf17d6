//! Preview: shows a log as [replay](super::replay) would leave it. It takes no lock and changes no file, so a server may be running.
//!
//! Invariant: the preview of a log has each byte that was durable when the [`Previewer`] was created, unless the log has removed
//! it since. For that, the journal is read before the segments: an entry leaves the journal only after its segment is synced.

mod index;
mod overlay;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::FOLDER;
use super::replay::{Target, open_segment};
use crate::disk::{Disk, OpenMode};
use crate::error::{Result, StorageError};
use crate::segment::log_file_name;
use index::{Index, Run};
use overlay::Overlay;

/// Limit of the index, unless one log needs more. A journal with more entries is read several times.
const MAX_INDEX_BYTES: usize = 32 << 20;

/// Why acknowledged records of a log may be missing, although it is read with its journal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[non_exhaustive]
pub enum JournalProblem {
    /// The journal is damaged. Its sound frames are read.
    #[error("the journal is damaged: {0}")]
    Damaged(String),
    /// The log has lost a file or bytes that the entries of the journal continue.
    #[error("records of the journal do not fit {path} at byte {position}: {reason}")]
    Unfit {
        /// The segment or checkpoint.
        path: PathBuf,
        /// The place of the fault in that file.
        position: u64,
        /// The fault.
        reason: String,
    },
    /// The log is not beside its journal, or the journal cannot be opened.
    #[error("the journal is not read, so the newest records may be missing: {0}")]
    Unread(String),
}

impl JournalProblem {
    /// Whether a file is known to be damaged.
    pub fn is_damage(&self) -> bool {
        !matches!(self, Self::Unread(_))
    }

    fn of_error(error: StorageError) -> Self {
        match error {
            StorageError::Damaged {
                path,
                position,
                reason,
            } => Self::Unfit {
                path,
                position,
                reason,
            },
            other => Self::Unread(other.to_string()),
        }
    }
}

/// One log with its entries.
#[derive(Debug)]
pub(crate) struct Preview {
    /// The files of this log, and of no other.
    pub(crate) disk: Arc<dyn Disk>,
    /// Segment and position behind the last byte that is known to be durable; `None` if the log does not use the journal, or has
    /// a problem.
    pub(crate) durable_end: Option<(i64, u64)>,
    pub(crate) problem: Option<JournalProblem>,
}

/// Makes previews of the logs of one data folder. It is fastest in the order of their names.
#[derive(Debug)]
pub(crate) struct Previewer {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    index: Option<Index>,
    pub(super) max_index_bytes: usize,
}

impl Previewer {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self {
            disk,
            data_dir: data_dir.to_path_buf(),
            index: None,
            max_index_bytes: MAX_INDEX_BYTES,
        }
    }

    /// The preview of the log in a subfolder.
    pub(crate) fn log(&mut self, folder: &str) -> Preview {
        let mut segments = BTreeMap::new();
        let found = self.find_runs(folder, &mut segments);
        Preview {
            disk: Arc::new(Overlay::new(self.disk.clone(), segments)),
            durable_end: found.as_ref().ok().copied().flatten(),
            problem: found.err(),
        }
    }

    /// Adds the runs that replay would write to `segments`, also with a problem. Returns [`Preview::durable_end`].
    fn find_runs(
        &mut self,
        folder: &str,
        segments: &mut BTreeMap<String, Vec<Run>>,
    ) -> Result<Option<(i64, u64)>, JournalProblem> {
        let (disk, dir) = (self.disk.clone(), self.data_dir.join(folder));
        if matches!(Target::find(&*disk, &dir), Target::Outdated) {
            return Ok(None);
        }
        let index = self.index_with(folder).map_err(JournalProblem::of_error)?;
        // A server may have changed the checkpoint while the journal was read.
        let target = Target::find(&*disk, &dir);
        if !index.has_state && index.damage.is_none() && matches!(target, Target::Stream(..)) {
            let state = super::state::path(&dir.with_file_name(FOLDER));
            return Err(JournalProblem::Unread(format!(
                "{} is missing",
                state.display()
            )));
        }
        let fitted = fit(&*disk, &dir, target, index.runs(folder), segments);
        match &index.damage {
            Some(damage) => Err(JournalProblem::Damaged(damage.clone())),
            None => fitted.map_err(JournalProblem::of_error),
        }
    }

    fn index_with(&mut self, folder: &str) -> Result<&Index> {
        let index = match self.index.take().filter(|index| index.covers(folder)) {
            Some(index) => index,
            None => {
                let journal = self.data_dir.join(FOLDER);
                Index::read(&*self.disk, &journal, folder, self.max_index_bytes)?
            }
        };
        Ok(self.index.insert(index))
    }
}

/// Adds the runs that count to `segments`, by file name, until one does not fit. Returns [`Preview::durable_end`].
fn fit(
    disk: &dyn Disk,
    dir: &Path,
    target: Target,
    runs: &[Run],
    segments: &mut BTreeMap<String, Vec<Run>>,
) -> Result<Option<(i64, u64)>> {
    let mut durable_end = match target {
        Target::Stream(_, checkpoint) => (checkpoint.segment, checkpoint.position),
        Target::Failed(error) if !runs.is_empty() => return Err(error),
        Target::Failed(_) | Target::Outdated => return Ok(None),
    };
    let counts = |run: &&Run| target.counts(run.stream, run.segment, run.positions.end);
    let runs: Vec<_> = runs.iter().filter(counts).collect();
    for runs in runs.chunk_by(|run, next| run.segment == next.segment) {
        let name = log_file_name(runs[0].segment);
        let mut segment = open_segment(disk, dir.join(&name), OpenMode::Read)?;
        let fitting = segments.entry(name).or_default();
        for &run in runs {
            segment.extend(&run.positions)?;
            durable_end = durable_end.max((run.segment, run.positions.end));
            fitting.push(run.clone());
        }
    }
    Ok(Some(durable_end))
}

//! Reading logs together with the records that only their journal has.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Behind, DumpedFrame, Loss, SegmentReport};
use crate::disk::{Disk, RealDisk};
use crate::error::{IoContext, Result};
use crate::journal::{JournalProblem, Preview, Previewer};
use crate::salvage::{self, Cut};
use crate::segment::{PAGE_BYTES, Segment};
use crate::walk::{Depth, Step, Walker};

/// Reads the [journal](crate::Journal) of a data folder, after a crash or while it is in use. Takes no lock, and changes no file.
///
/// It keeps one file of the journal and an index of about 32 MiB in memory.
#[derive(Debug)]
pub struct JournalReader(Previewer);

impl JournalReader {
    /// A reader for the logs in the subfolders of `data_dir`. The journal is read when a log needs it.
    pub fn new(data_dir: &Path) -> Self {
        Self(Previewer::new(Arc::new(RealDisk), data_dir))
    }

    /// The log in the subfolder `folder`, with the records that were durable when this reader was created. `path` is any path to
    /// that folder, or to one of its segments. Many logs are read fastest in the order of their names.
    pub fn view(&mut self, folder: &str, path: &Path) -> LogView {
        LogView::new(self.0.log(folder), path)
    }
}

/// A log, or one of its segments, as the replay of the journal would leave it.
///
/// The last segment of a log that uses the journal may end within a batch that is not known to be durable. That is no damage: a
/// server is still writing the batch, or the next open removes it.
#[derive(Debug)]
pub struct LogView {
    pub(super) preview: Preview,
    pub(super) path: PathBuf,
}

impl LogView {
    pub(crate) fn new(preview: Preview, path: &Path) -> Self {
        let path = path.to_path_buf();
        Self { preview, path }
    }

    /// The files as they are.
    pub(super) fn without_journal(path: &Path) -> Self {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let preview = Preview {
            disk,
            durable_end: None,
            problem: None,
        };
        Self::new(preview, path)
    }

    /// Why the view may lack acknowledged records.
    pub fn problem(&self) -> Option<&JournalProblem> {
        self.preview.problem.as_ref()
    }

    /// As [`verify`](super::verify).
    ///
    /// # Errors
    /// An I/O error; damage is part of the reports.
    pub fn verify(&self, progress: impl FnMut(u64)) -> Result<Vec<SegmentReport>> {
        super::verify_view(self, progress)
    }

    /// As [`dump`](super::dump).
    ///
    /// # Errors
    /// An I/O error, or [`crate::StorageError::Damaged`] where a frame cannot even be delimited.
    pub fn dump(&self, from: i64, show: impl FnMut(DumpedFrame) -> bool) -> Result<()> {
        super::dump_view(self, from, show)
    }

    /// As [`losses`](super::losses).
    ///
    /// # Errors
    /// An I/O error, or [`crate::StorageError::Damaged`] for damage that cannot be mended.
    pub fn losses(&self, behind: Behind, progress: impl FnMut(u64)) -> Result<Vec<Loss>> {
        super::mend::losses_on(&self.preview.disk, &self.path, behind, progress)
    }

    /// Whether the bad bytes at `position` are only the beginning of a batch behind the durable end.
    pub(super) fn is_unfinished_append(
        &self,
        segment: &Segment,
        position: u64,
        next_offset: i64,
    ) -> Result<bool> {
        let place = (segment.base_offset(), position);
        if self.preview.durable_end.is_none_or(|end| place < end) {
            return Ok(false);
        }
        let rest = Cut {
            file: segment.file()?,
            segment: segment.base_offset(),
            format: segment.format(),
            position,
            next_offset,
            end: segment.size(),
        };
        was_unfinished(rest).context("read", segment.path())
    }
}

/// Whether the bytes are the beginning of a frame, or a server has completed that frame since they were read.
fn was_unfinished(mut rest: Cut) -> io::Result<bool> {
    let file_end = rest.end;
    rest.end = written_end(&rest)?;
    if salvage::is_unfinished_frame(&rest)? {
        return Ok(true);
    }
    let mut walker = Walker::new(
        rest.file,
        rest.format,
        Depth::Checksum,
        rest.position,
        file_end,
        rest.next_offset,
    );
    Ok(matches!(walker.step()?, Step::Frame(_)))
}

/// The end of the bytes without the zeros that were written ahead. Only whole pages count as such zeros: a drain splits a batch
/// at the end of a page, and most batches end with a zero.
fn written_end(rest: &Cut) -> io::Result<u64> {
    let (mut end, mut page) = (rest.end, [0; PAGE_BYTES]);
    while end > rest.position {
        let start = (end - 1) / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        let read = rest
            .file
            .read_at(&mut page[..(end - start) as usize], start)?;
        if page[..read].iter().any(|byte| *byte != 0) {
            return Ok(end);
        }
        end = start;
    }
    Ok(rest.position)
}

//! A read-only [`Disk`] on which the segments of one log include their entries.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use super::index::{Piece, Run};
use crate::disk::{DirEntry, DirLock, Disk, DiskFile, Mapping, OpenMode, read_exact_at};

/// The files of one log. Segments are known by their file names, so any path to the log's folder works.
#[derive(Debug)]
pub(super) struct Overlay {
    disk: Arc<dyn Disk>,
    segments: BTreeMap<String, Vec<Run>>,
}

impl Overlay {
    /// The runs of each segment must leave no gap behind its end.
    pub(super) fn new(disk: Arc<dyn Disk>, segments: BTreeMap<String, Vec<Run>>) -> Self {
        Self { disk, segments }
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

fn len_with(runs: &[Run], file_len: u64) -> u64 {
    runs.iter()
        .map(|run| run.positions.end)
        .fold(file_len, u64::max)
}

impl Disk for Overlay {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode != OpenMode::Read {
            return read_only();
        }
        let file = self.disk.open(path, mode)?;
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(runs) = name.and_then(|name| self.segments.get(name)) else {
            return Ok(file);
        };
        let (disk, runs) = (self.disk.clone(), runs.clone());
        Ok(Arc::new(OverlaidSegment { disk, file, runs }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut files = self.disk.list(dir)?;
        for file in &mut files {
            if let Some(runs) = self.segments.get(&file.name) {
                file.len = len_with(runs, file.len);
            }
        }
        Ok(files)
    }

    fn rename(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove_file(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn create_dir_all(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove_dir_all(&self, _path: &Path) -> io::Result<()> {
        read_only()
    }

    fn try_lock(&self, _path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
        read_only()
    }
}

#[derive(Debug)]
struct OverlaidSegment {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    runs: Vec<Run>,
}

impl OverlaidSegment {
    /// Fills `buffer` with the bytes from `position` on, all of which `run` covers. Returns `false` if its file was deleted or
    /// used again.
    fn read_run(&self, run: &Run, buffer: &mut [u8], position: u64) -> io::Result<bool> {
        let journal = match self.disk.open(&run.file, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened?,
        };
        let end = position + buffer.len() as u64;
        let first = run.pieces.partition_point(|piece| piece.end() <= position);
        let is_wanted = |piece: &&Piece| piece.position < end;
        let mut bytes = Vec::new();
        for piece in run.pieces[first..].iter().take_while(is_wanted) {
            bytes.resize(piece.len as usize, 0);
            let read = journal.read_at(&mut bytes, piece.stored_at)?;
            if read < bytes.len() || crc32c::crc32c(&bytes) != piece.crc {
                return Ok(false);
            }
            let (from, to) = (position.max(piece.position), end.min(piece.end()));
            let within = |start: u64| (from - start) as usize..(to - start) as usize;
            buffer[within(position)].copy_from_slice(&bytes[within(piece.position)]);
        }
        Ok(true)
    }
}

impl DiskFile for OverlaidSegment {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = self.file.read_at(buffer, position)?;
        let len = buffer.len() as u64;
        let in_buffer = |at: u64| at.saturating_sub(position).min(len) as usize;
        for run in &self.runs {
            let (from, to) = (in_buffer(run.positions.start), in_buffer(run.positions.end));
            // A gap means that a server has truncated the segment meanwhile.
            if from == to || from > filled {
                continue;
            }
            let (part, position) = (&mut buffer[from..to], position + from as u64);
            if !self.read_run(run, part, position)? {
                // A pass has synced the segment, perhaps after the read above.
                read_exact_at(&*self.file, part, position)?;
            }
            filled = filled.max(to);
        }
        Ok(filled)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(len_with(&self.runs, self.file.len()?))
    }

    fn map(&self, _len: usize) -> io::Result<Mapping> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn write_all_at(&self, _parts: &mut [IoSlice<'_>], _position: u64) -> io::Result<()> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        read_only()
    }
}

//! A file that contains the id of one entry: its term, its index, and the CRC32C of both. It is overwritten in place.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use dlog_storage::disk::{Disk, DiskFile, OpenMode};

use crate::error::{Result, failed};
use crate::types::LogId;

const FILE_BYTES: usize = 20;

/// An open file with the id of an entry.
pub(crate) struct IdFile {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
}

impl IdFile {
    /// Opens the file, and creates it if it is missing.
    pub(crate) fn open(disk: &dyn Disk, path: PathBuf) -> Result<Self> {
        let file = match disk.open(&path, OpenMode::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                disk.open(&path, OpenMode::Create)
            }
            opened => opened,
        };
        let file = file.map_err(failed("open", &path))?;
        Ok(Self { path, file })
    }

    /// The id; `None` if the file contains none or is damaged.
    pub(crate) fn read(&self) -> Result<Option<LogId>> {
        let mut bytes = [0; FILE_BYTES];
        let read = self
            .file
            .read_at(&mut bytes, 0)
            .map_err(failed("read", &self.path))?;
        let (numbers, _) = bytes.as_chunks();
        let id = LogId::new_term_index(
            u64::from_be_bytes(numbers[0]),
            u64::from_be_bytes(numbers[1]),
        );
        Ok((read == FILE_BYTES && bytes == encode(id)).then_some(id))
    }

    /// Overwrites the id, without a sync.
    pub(crate) fn write(&self, id: Option<LogId>) -> Result<()> {
        let bytes = id.map_or([0; FILE_BYTES], encode);
        let written = self.file.write_all_at(&mut [IoSlice::new(&bytes)], 0);
        written.map_err(failed("write", &self.path))
    }

    pub(crate) fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(failed("sync", &self.path))
    }
}

fn encode(id: LogId) -> [u8; FILE_BYTES] {
    let mut bytes = [0; FILE_BYTES];
    bytes[..8].copy_from_slice(&id.leader_id.term.to_be_bytes());
    bytes[8..16].copy_from_slice(&id.index.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[..16]);
    bytes[16..].copy_from_slice(&crc.to_be_bytes());
    bytes
}

//! Support for implementations of [`Disk`] that were written for earlier releases.

use std::io;
use std::path::Path;

use crate::interface::{DirHandle, Disk};

/// Opens a directory. If the disk does not implement [`Disk::open_dir`], the returned handle calls [`Disk::sync_dir`].
///
/// # Errors
/// The operating system's error.
pub fn open_dir<'a>(disk: &'a dyn Disk, dir: &'a Path) -> io::Result<Box<dyn DirHandle + 'a>> {
    match disk.open_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            Ok(Box::new(NamedDir { disk, dir }))
        }
        opened => opened,
    }
}

/// A directory handle that syncs by path.
#[derive(Debug)]
struct NamedDir<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
}

impl DirHandle for NamedDir<'_> {
    fn sync(&self) -> io::Result<()> {
        self.disk.sync_dir(self.dir)
    }
}

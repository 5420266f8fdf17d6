//! The faults of a disk beyond the loss of unsynced writes: `damage` changes stored files, and `failing` makes calls fail.

mod damage;
mod failing;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use dlog_storage::disk::{Disk, ExpectedUse, OpenMode, SimDisk};

pub use self::damage::{BatchField, Damage};
pub use self::failing::{Call, CallFault, CallFaults, FailingDisk, Failure, Files};

/// The data directory of each server.
pub const DATA_DIR: &str = "/data";

/// The groups of files in a data directory. A fault chooses a group first, so that the many segments do not hide the other files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// The records of a partition.
    Segment,
    /// The other files of a partition, such as indexes and checkpoints.
    Partition,
    /// The journal.
    Journal,
    /// The log, the vote and the snapshots of the controller.
    Raft,
    /// The entries of the data directory itself.
    Node,
}

impl FileKind {
    /// The group of a path in the data directory.
    pub fn of(path: &Path) -> Self {
        let relative = path.strip_prefix(DATA_DIR).unwrap_or(path);
        if relative.starts_with("raft") {
            Self::Raft
        } else if relative.starts_with("journal") {
            Self::Journal
        } else if relative.components().count() <= 1 {
            Self::Node
        } else if relative.extension().is_some_and(|it| it == "log") {
            Self::Segment
        } else {
            Self::Partition
        }
    }
}

/// All files in the data directory that are not empty.
///
/// # Errors
/// If the directory does not exist.
pub fn files(disk: &SimDisk) -> io::Result<Vec<PathBuf>> {
    let (mut files, mut directories) = (Vec::new(), vec![PathBuf::from(DATA_DIR)]);
    while let Some(directory) = directories.pop() {
        for entry in disk.list(&directory)? {
            if entry.is_dir {
                directories.push(directory.join(entry.name));
            } else if entry.len > 0 {
                files.push(directory.join(entry.name));
            }
        }
    }
    Ok(files)
}

/// The segments among `files`, in ascending order, by the directory of their partition.
pub fn segments(mut files: Vec<PathBuf>) -> BTreeMap<PathBuf, Vec<PathBuf>> {
    files.retain(|path| FileKind::of(path) == FileKind::Segment);
    files.sort();
    let mut logs = BTreeMap::<_, Vec<_>>::new();
    for path in files {
        logs.entry(path.with_file_name("")).or_default().push(path);
    }
    logs
}

/// The last segment of each partition among `files`.
pub fn last_segments(files: Vec<PathBuf>) -> Vec<PathBuf> {
    segments(files)
        .into_values()
        .filter_map(|mut it| it.pop())
        .collect()
}

/// The directory of a partition.
pub fn log_dir(topic: &str, index: i32) -> PathBuf {
    Path::new(DATA_DIR).join(format!("{topic}-{index}"))
}

/// Evicts all clean pages from the page cache, as memory pressure does. Data that a failed sync did not write is then lost.
///
/// # Errors
/// If the data directory does not exist.
pub fn evict_cache(disk: &SimDisk) -> io::Result<()> {
    for path in files(disk)? {
        let file = disk.open(&path, OpenMode::Read)?;
        file.advise(ExpectedUse::NotSoon, 0, file.len()?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_grouped_by_their_directory_and_extension() {
        for (path, kind) in [
            ("/data/raft/log", FileKind::Raft),
            ("/data/raft-0/00.log", FileKind::Segment),
            ("/data/raft-0/00.index", FileKind::Partition),
            ("/data/journal/state", FileKind::Journal),
            ("/data/meta.properties", FileKind::Node),
        ] {
            assert_eq!(FileKind::of(Path::new(path)), kind, "{path}");
        }
    }
}

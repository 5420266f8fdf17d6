//! The sizes and thresholds of a journal.

use std::time::Duration;

use super::frame::BLOCK_BYTES;

/// Size of a file of a journal with at least 256 MiB.
const MAX_FILE_BYTES: u64 = 32 << 20;

/// Size of a file of the smallest journal.
const MIN_FILE_BYTES: u64 = 4 * BLOCK_BYTES as u64;

/// Number of files of a journal below 256 MiB.
const MIN_FILES: u64 = 8;

/// A larger flush syncs its segment: it spends its time on data, which the journal would write twice.
const MAX_ENTRY_BYTES: u64 = 64 << 10;

/// A journal takes at most one part in this many of its disk.
const DISK_PART: u64 = 50;

/// Settings of a [`Journal`](super::Journal).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalOptions {
    /// Limit of all files together, in bytes. The journal also takes at most a fiftieth of the disk. Below 32 KiB it only replays
    /// what an earlier run has left.
    pub max_bytes: u64,
    /// The journal gets files when the logs flush small appends more often than this in a second.
    pub min_flushes_per_second: u64,
    /// Time between two passes, which sync the segments and free the files. A pass is spread over up to half of it.
    pub pass_interval: Duration,
    /// Limit of the memory of all write buffers, in bytes; at most a quarter of the journal's size is used. A small append to a log
    /// that uses the journal goes to such a buffer, and reaches its segment later in a large write. With 0, the default, each append
    /// writes to its segment at once.
    pub write_buffer_bytes: u64,
}

impl Default for JournalOptions {
    fn default() -> Self {
        Self {
            max_bytes: 1 << 30,
            min_flushes_per_second: 100,
            pass_interval: Duration::from_secs(30),
            write_buffer_bytes: 0,
        }
    }
}

/// The sizes that follow from the limit of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(super) file_bytes: u64,
    /// 0 if the journal is disabled.
    pub(super) max_files: usize,
    /// Limit of the segment bytes in one entry.
    pub(crate) max_entry_bytes: usize,
    /// Limit of all write buffers.
    pub(super) buffer_bytes: usize,
}

impl Sizes {
    pub(super) fn new(options: &JournalOptions, disk_bytes: Option<u64>) -> Self {
        let max_bytes = options
            .max_bytes
            .min(disk_bytes.map_or(u64::MAX, |bytes| bytes / DISK_PART));
        let block = BLOCK_BYTES as u64;
        let file_bytes =
            (max_bytes / MIN_FILES / block * block).clamp(MIN_FILE_BYTES, MAX_FILE_BYTES);
        let files = usize::try_from(max_bytes / file_bytes).unwrap_or(usize::MAX);
        Self {
            file_bytes,
            // One file is written while another one is freed.
            max_files: if files < 2 { 0 } else { files },
            max_entry_bytes: MAX_ENTRY_BYTES.min(file_bytes / 8) as usize,
            buffer_bytes: options.write_buffer_bytes.min(max_bytes / 4) as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_stay_within_the_limit_and_a_fiftieth_of_the_disk() {
        let of = |max_bytes, disk_bytes| {
            let sizes = Sizes::new(
                &JournalOptions {
                    max_bytes,
                    ..JournalOptions::default()
                },
                disk_bytes,
            );
            (sizes.max_files, sizes.file_bytes)
        };
        assert_eq!(of(1 << 30, None), (32, 32 << 20));
        assert_eq!(of(1 << 30, Some(1 << 40)), (32, 32 << 20));
        assert_eq!(of(1 << 30, Some(400 << 20)), (8, 1 << 20));
        assert_eq!(of(64 << 10, None), (4, 16 << 10));
        assert_eq!(of(31 << 10, None).0, 0);
        assert_eq!(of(0, None).0, 0);
    }
}

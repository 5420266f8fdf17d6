//! Reads the file ranges of replies into memory, and tests whether they are in the page cache.
//!
//! Invariant: only [`load`] waits for the disk.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::os::fd::BorrowedFd;

use bytes::Bytes;
use dlog_broker_context::reply::ReplyPart;

use super::writer::WriteError;
use crate::net::system::read_now;

/// One byte in each step of this size is tested to find out whether a file range is in the page cache.
const PROBE_STEP: usize = 128 << 10;

/// Returns the first bytes of `parts`, at most as many as `buffer` has. File ranges are read into `buffer`. The result ends before
/// the first byte that the page cache does not provide.
pub(super) fn gather_cached<'a>(
    parts: &'a VecDeque<ReplyPart>,
    mut buffer: &'a mut [u8],
) -> Vec<IoSlice<'a>> {
    let mut slices = Vec::new();
    for part in parts {
        let len = part.len().min(buffer.len());
        let (place, rest) = buffer.split_at_mut(len);
        buffer = rest;
        let bytes = match part {
            ReplyPart::Bytes(bytes) => &bytes[..len],
            ReplyPart::File { file, position, .. } => {
                match file
                    .descriptor()
                    .map(|file| read_now(file, place, *position))
                {
                    Some(Ok(read @ 1..)) => &place[..read],
                    // `load` reads the range, or reports what is wrong.
                    _ => break,
                }
            }
        };
        slices.push(IoSlice::new(bytes));
        if bytes.len() < len || buffer.is_empty() {
            break;
        }
    }
    slices
}

/// Replaces the file ranges within the first `room` bytes of `parts` by their bytes.
pub(super) fn load(parts: &mut VecDeque<ReplyPart>, mut room: usize) -> Result<(), WriteError> {
    let mut index = 0;
    while room > 0
        && let Some(part) = parts.get_mut(index)
    {
        let wanted = part.len().min(room);
        if let ReplyPart::File {
            file,
            position,
            len,
        } = part
        {
            let mut bytes = vec![0; wanted];
            let read = file.read_at(&mut bytes, *position);
            if read.inspect_err(|_| file.report_unreadable())? < wanted {
                file.report_unreadable();
                return Err(WriteError::FileEnded);
            }
            let loaded = ReplyPart::Bytes(bytes.into());
            if wanted == *len {
                *part = loaded;
            } else {
                part.advance(wanted);
                parts.insert(index, loaded);
            }
        }
        room -= wanted;
        index += 1;
    }
    Ok(())
}

/// The bytes of a range, if all of them can be read without waiting for the disk.
pub(super) fn read_cached(file: BorrowedFd<'_>, position: u64, len: usize) -> Option<Bytes> {
    let mut bytes = vec![0; len];
    (read_now(file, &mut bytes, position) == Ok(len)).then(|| bytes.into())
}

/// How many bytes from `position` on can be sent without waiting for the disk.
pub(super) fn cached_bytes(file: BorrowedFd<'_>, position: u64, len: usize) -> usize {
    let mut cached = 0;
    while cached < len {
        // Test only the last byte of each step: the kernel reads ahead in pieces that are larger than a step.
        let end = (cached + PROBE_STEP).min(len);
        if cached == 0 && !is_cached(file, position) || !is_cached(file, position + end as u64 - 1)
        {
            break;
        }
        cached = end;
    }
    cached
}

/// Any error counts as not cached. Some file systems, such as overlayfs and ZFS, do not support the test.
fn is_cached(file: BorrowedFd<'_>, position: u64) -> bool {
    read_now(file, &mut [0], position).is_ok()
}

#[cfg(test)]
mod tests {
    use dlog_storage::disk::{Disk, OpenMode, RealDisk};

    use super::*;

    /// `<`, a range of a file with ten digits, and `>`.
    fn reply(position: u64, len: usize) -> VecDeque<ReplyPart> {
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&path, "0123456789").unwrap();
        let file = RealDisk.open(path.path(), OpenMode::Read).unwrap();
        let range = ReplyPart::File {
            file,
            position,
            len,
        };
        [
            ReplyPart::Bytes("<".into()),
            range,
            ReplyPart::Bytes(">".into()),
        ]
        .into()
    }

    fn gathered(parts: &VecDeque<ReplyPart>, room: usize) -> Vec<u8> {
        let mut buffer = vec![0; room];
        let slices = gather_cached(parts, &mut buffer);
        slices.iter().flat_map(|slice| slice.to_vec()).collect()
    }

    #[test]
    fn a_reply_keeps_its_bytes_wherever_it_is_cut() {
        let whole = b"<23456>";
        for room in 1..=whole.len() {
            let mut parts = reply(2, 5);
            // Some file systems refuse all reads that must not wait.
            let cached = gathered(&parts, room);
            assert!(cached == whole[..room] || cached == b"<", "{cached:?}");
            load(&mut parts, room).unwrap();
            assert_eq!(gathered(&parts, room), whole[..room]);
            load(&mut parts, 100).unwrap();
            assert_eq!(gathered(&parts, 100), whole);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn nothing_counts_as_cached_on_a_file_system_that_cannot_tell() {
        use std::os::fd::AsFd as _;

        let file = std::fs::File::open("/proc/self/cmdline").unwrap();
        assert!(read_now(file.as_fd(), &mut [0], 0).is_err());
        assert_eq!(cached_bytes(file.as_fd(), 0, 1), 0);
    }

    #[test]
    fn nothing_follows_a_range_beyond_the_end_of_its_file() {
        let mut parts = reply(8, 5);
        assert!(b"<89".starts_with(&gathered(&parts, 100)));
        assert!(matches!(load(&mut parts, 100), Err(WriteError::FileEnded)));
    }
}

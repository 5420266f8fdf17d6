//! Unmaps the pages of the executable that only startup has used.
//!
//! Startup runs a few megabytes of code that is scattered over the whole executable, and Linux maps 64 KiB around each page that is
//! touched. The dynamic loader also reads all relocations once. Those pages would count as resident for as long as the server runs.
//! Unmapped pages stay in the page cache, so code that runs again costs only a minor fault.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::ops::Range;

/// Unmaps the unmodified, read-only pages of the executable.
///
/// # Errors
/// When `/proc` is not available, or the pages are locked.
#[allow(unsafe_code)]
pub fn release_startup_pages() -> io::Result<()> {
    let executable = fs::read_link("/proc/self/exe")?;
    let smaps = BufReader::new(File::open("/proc/self/smaps")?);
    for range in unmodified_ranges(smaps, &executable.to_string_lossy())? {
        // SAFETY: the range maps a file, is not writable, and has no private copies of pages. So the next access reads the same
        // bytes from the file. The executable's mappings exist until the process ends.
        if unsafe { libc::madvise(range.start as _, range.len(), libc::MADV_DONTNEED) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// The read-only mappings of a file whose pages all equal the file. Relocations and a debugger's breakpoints make pages differ.
fn unmodified_ranges(smaps: impl BufRead, path: &str) -> io::Result<Vec<Range<usize>>> {
    let (mut ranges, mut candidate, mut has_found_file) = (Vec::new(), None, false);
    for line in smaps.lines() {
        let line = line?;
        let mut fields = line.split_ascii_whitespace();
        let (first, second) = (fields.next().unwrap_or_default(), fields.next());
        if let Some(range) = address_range(first) {
            let is_of_file = line.ends_with(path);
            // The mappings of an executable are adjacent. Thousands of indexes may follow.
            if has_found_file && !is_of_file {
                break;
            }
            has_found_file = is_of_file;
            candidate = (is_of_file && matches!(second, Some("r--p" | "r-xp"))).then_some(range);
        } else if ["Anonymous:", "Swap:"].contains(&first) && second != Some("0") {
            candidate = None;
        } else if first == "VmFlags:" {
            // This is the last field of a mapping.
            ranges.extend(candidate.take());
        }
    }
    Ok(ranges)
}

fn address_range(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_only_mappings_without_private_pages_are_released() {
        let mappings = [
            ("1000-2000 r--p 0 fe:00 7 /lib/ld.so", 0, 0),
            ("2000-3000 r--p 0 fe:00 9 /my bin/dlog", 0, 0),
            ("3000-5000 r-xp 0 fe:00 9 /my bin/dlog", 0, 0),
            ("5000-6000 r--p 0 fe:00 9 /my bin/dlog", 4, 0),
            ("6000-7000 r--p 0 fe:00 9 /my bin/dlog", 0, 4),
            ("7000-8000 rw-p 0 fe:00 9 /my bin/dlog", 0, 0),
            ("8000-9000 r-xp 0 00:00 0", 0, 0),
        ];
        let smaps = mappings.map(|(head, anonymous, swap)| {
            format!("{head}\nRss: 4 kB\nAnonymous: {anonymous} kB\nSwap: {swap} kB\nVmFlags: rd\n")
        });
        let ranges = unmodified_ranges(smaps.concat().as_bytes(), "/my bin/dlog");
        assert_eq!(ranges.unwrap(), [0x2000..0x3000, 0x3000..0x5000]);
    }

    #[test]
    fn the_code_of_this_process_is_found_and_still_runs_after_its_release() {
        let executable = fs::read_link("/proc/self/exe").unwrap();
        let smaps = BufReader::new(File::open("/proc/self/smaps").unwrap());
        let ranges = unmodified_ranges(smaps, executable.to_str().unwrap()).unwrap();
        release_startup_pages().unwrap();
        let code = address_range as fn(&str) -> _ as usize;
        assert!(ranges.iter().any(|it| it.contains(&code)), "{ranges:x?}");
    }
}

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

/// The read-only mappings of an executable whose pages all equal the file, up to and including its code.
///
/// Relocated data follows the code, and is read-only too. It is excluded by its position, because emulators such as QEMU report no
/// private pages for it. A debugger's breakpoints modify the code itself.
fn unmodified_ranges(smaps: impl BufRead, path: &str) -> io::Result<Vec<Range<usize>>> {
    let (mut ranges, mut candidate, mut is_code) = (Vec::new(), None, false);
    for line in smaps.lines() {
        let line = line?;
        let mut fields = line.split_ascii_whitespace();
        let (first, second) = (fields.next().unwrap_or_default(), fields.next());
        if let Some(range) = address_range(first) {
            let permissions = second.filter(|_| line.ends_with(path));
            is_code = permissions == Some("r-xp");
            candidate = (is_code || permissions == Some("r--p")).then_some(range);
        } else if ["Anonymous:", "Swap:"].contains(&first) && second != Some("0") {
            candidate = None;
        } else if first == "VmFlags:" {
            // This is the last field of a mapping.
            ranges.extend(candidate.take());
            if is_code {
                return Ok(ranges);
            }
        }
    }
    // Without a mapping of code, the layout is unknown.
    Ok(Vec::new())
}

fn address_range(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The starts of the released mappings. Each mapping has its permissions, its file, and its anonymous and swapped kB.
    fn released(mappings: &[(&str, &str, u32, u32)]) -> Vec<usize> {
        let smaps = mappings.iter().enumerate().map(|(at, (mode, file, anonymous, swap))| {
            let end = at + 1;
            format!("{at}-{end} {mode} 0 fe:00 9 {file}\nAnonymous: {anonymous} kB\nSwap: {swap} kB\nVmFlags: rd\n")
        });
        let smaps: String = smaps.collect();
        let ranges = unmodified_ranges(smaps.as_bytes(), "/my bin/dlog").unwrap();
        ranges.iter().map(|it| it.start).collect()
    }

    #[test]
    fn only_unmodified_mappings_up_to_the_code_are_released() {
        let own = |mode, anonymous, swap| (mode, "/my bin/dlog", anonymous, swap);
        let (constants, code) = (own("r--p", 0, 0), own("r-xp", 0, 0));
        let (library, relocated) = (("r-xp", "/lib/ld.so", 0, 0), constants);
        assert_eq!(released(&[library, constants, code, relocated]), [1, 2]);
        assert_eq!(released(&[own("rw-p", 0, 0), code]), [1]);
        assert_eq!(released(&[constants, own("r-xp", 4, 0), relocated]), [0]);
        assert_eq!(released(&[constants, own("r-xp", 0, 4), relocated]), [0]);
        assert!(released(&[constants, ("r-xp", "", 0, 0), relocated]).is_empty());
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

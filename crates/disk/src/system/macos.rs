//! The calls that only macOS has.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use super::types::Space;

/// `OPEN_MAX`. Each version of macOS allows this many open files.
const USUAL_MAX_FILES: u64 = 10_240;

/// Reads a value of the kernel into `buffer`, and returns its bytes.
#[expect(unsafe_code, reason = "no safe wrapper has this call")]
fn sysctl<'a>(name: &CStr, buffer: &'a mut [u8]) -> Option<&'a [u8]> {
    let mut len = buffer.len();
    let (value, no_change) = (buffer.as_mut_ptr().cast(), std::ptr::null_mut());
    // SAFETY: `name` ends with a zero, and the kernel writes at most `len` bytes to `value`.
    let code = unsafe { libc::sysctlbyname(name.as_ptr(), value, &raw mut len, no_change, 0) };
    if code == 0 { buffer.get(..len) } else { None }
}

/// The limit of open files that the kernel enforces, whatever `setrlimit` has accepted.
pub(super) fn max_files_per_process() -> u64 {
    let mut buffer = [0; 4];
    let bytes = sysctl(c"kern.maxfilesperproc", &mut buffer).and_then(|it| it.try_into().ok());
    bytes.map_or(USUAL_MAX_FILES, |bytes| u32::from_ne_bytes(bytes).into())
}

/// The id stays the same while the machine sleeps, and when its clock is set.
pub(super) fn boot_id() -> Option<String> {
    let mut buffer = [0; 64];
    let text = CStr::from_bytes_until_nul(sysctl(c"kern.bootsessionuuid", &mut buffer)?).ok()?;
    Some(text.to_str().ok()?.to_owned()).filter(|id| !id.is_empty())
}

/// `statvfs` counts blocks with 32 bits on macOS, and `statfs` with 64.
pub(crate) fn space(path: &Path) -> io::Result<Space> {
    let stat = rustix::fs::statfs(path)?;
    let blocks = [stat.f_blocks, stat.f_bfree, stat.f_bavail];
    Ok(super::portable::space_of(stat.f_bsize.into(), blocks))
}

/// Grows a file to `len` bytes, and reserves their space. Returns `false` if the file system cannot do that.
#[expect(unsafe_code, reason = "the wrapper of rustix can shrink the file")]
pub(crate) fn allocate(file: &File, len: u64) -> io::Result<bool> {
    let missing = len.saturating_sub(file.metadata()?.len());
    if missing == 0 {
        return Ok(true);
    }
    let mut request = libc::fstore_t {
        fst_flags: libc::F_ALLOCATEALL,
        fst_posmode: libc::F_PEOFPOSMODE,
        fst_offset: 0,
        fst_length: missing.try_into().map_err(io::Error::other)?,
        fst_bytesalloc: 0,
    };
    // SAFETY: `request` outlives the call, and `file` keeps the descriptor open.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PREALLOCATE, &raw mut request) } == -1 {
        let error = io::Error::last_os_error();
        let is_full = error.kind() == io::ErrorKind::StorageFull;
        return if is_full { Err(error) } else { Ok(false) };
    }
    file.set_len(len)?;
    Ok(true)
}

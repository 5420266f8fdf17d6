//! All that depends on the operating system. The feature `portable` selects the portable form on Linux too.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use linux::{READS_WITHOUT_WAITING, read_now};
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(crate) use portable::{READS_WITHOUT_WAITING, read_now};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux {
    use std::io::IoSliceMut;
    use std::os::fd::BorrowedFd;

    use rustix::io::{Errno, ReadWriteFlags};

    /// Whether [`read_now`] can succeed.
    pub const READS_WITHOUT_WAITING: bool = true;

    /// Reads from the page cache. The error is `AGAIN` if the read would have to wait for the disk.
    pub fn read_now(file: BorrowedFd<'_>, buffer: &mut [u8], at: u64) -> Result<usize, Errno> {
        let mut buffers = [IoSliceMut::new(buffer)];
        rustix::io::preadv2(file, &mut buffers, at, ReadWriteFlags::NOWAIT)
    }
}

#[allow(dead_code, reason = "Linux compiles it too")]
mod portable {
    use std::os::fd::BorrowedFd;

    use rustix::io::Errno;

    pub const READS_WITHOUT_WAITING: bool = false;

    /// Each read may have to wait.
    pub fn read_now(_: BorrowedFd<'_>, _: &mut [u8], _: u64) -> Result<usize, Errno> {
        Err(Errno::AGAIN)
    }
}

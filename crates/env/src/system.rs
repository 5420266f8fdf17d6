//! All that depends on the operating system. The feature `portable` selects the portable form on Linux too.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use linux::{SENDS_FILES, send, send_file};
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(crate) use portable::{SENDS_FILES, send, send_file};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux {
    use std::io::{self, IoSlice};
    use std::os::fd::{AsFd, BorrowedFd};

    use rustix::net::{SendAncillaryBuffer, SendFlags};

    /// Whether [`send_file`] works.
    pub const SENDS_FILES: bool = true;

    /// Writes to a socket. `more` says that another write follows at once.
    pub fn send(socket: impl AsFd, parts: &[IoSlice<'_>], more: bool) -> io::Result<usize> {
        let flags = if more {
            SendFlags::NOSIGNAL | SendFlags::MORE
        } else {
            SendFlags::NOSIGNAL
        };
        let mut no_control = SendAncillaryBuffer::default();
        rustix::net::sendmsg(socket, parts, &mut no_control, flags).map_err(io::Error::from)
    }

    /// Writes a range of a file to a socket, without a copy.
    pub fn send_file(
        socket: impl AsFd,
        file: BorrowedFd<'_>,
        position: u64,
        len: usize,
    ) -> io::Result<usize> {
        let mut offset = position;
        rustix::fs::sendfile(socket, file, Some(&mut offset), len).map_err(io::Error::from)
    }
}

#[allow(dead_code, reason = "Linux compiles it too")]
mod portable {
    use std::io::{self, IoSlice};
    use std::os::fd::{AsFd, BorrowedFd};

    pub const SENDS_FILES: bool = false;

    /// A closed connection gives an error, and no `SIGPIPE`. Rust programs ignore that signal. On macOS, TCP sockets also have
    /// `SO_NOSIGPIPE` from their creation, or from their listener.
    pub fn send(socket: impl AsFd, parts: &[IoSlice<'_>], _more: bool) -> io::Result<usize> {
        // macOS refuses an empty list.
        if parts.is_empty() {
            return Ok(0);
        }
        Ok(rustix::io::writev(socket, parts)?)
    }

    pub fn send_file(_: impl AsFd, _: BorrowedFd<'_>, _: u64, _: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

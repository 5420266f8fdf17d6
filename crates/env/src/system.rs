//! All that depends on the operating system. The feature `portable` selects the portable form on Linux too.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use linux::{Event, SENDS_FILES, send, send_file};
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(crate) use portable::{Event, SENDS_FILES, send, send_file};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux {
    use std::io::{self, IoSlice};
    use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
    use std::task::{Context, Poll};

    use rustix::event::{EventfdFlags, eventfd};
    use rustix::net::{SendAncillaryBuffer, SendFlags};
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;
    use tokio::runtime::Handle;

    /// Wakes a task through the I/O driver of its runtime.
    pub struct Event(AsyncFd<OwnedFd>);

    impl Event {
        /// `None` if the system has no such events, or no descriptor is free.
        #[expect(unsafe_code, reason = "Tokio has no safe way to watch an eventfd")]
        pub fn new(runtime: &Handle) -> Option<Self> {
            let descriptor = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).ok()?;
            let _entered = runtime.enter();
            // SAFETY: an `OwnedFd` keeps its descriptor open until it is dropped, and nothing replaces it.
            let registered =
                unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) };
            registered.ok().map(Self)
        }

        /// Wakes the watching task. Returns `false` on failure.
        pub fn signal(&self) -> bool {
            rustix::io::write(&self.0, &1_u64.to_ne_bytes()).is_ok()
        }

        /// Registers this task for the next signal. Each write is a new edge for epoll, so the 64-bit counter is never read.
        pub fn watch(&self, context: &mut Context<'_>) {
            while let Poll::Ready(Ok(mut readiness)) = self.0.poll_read_ready(context) {
                readiness.clear_ready();
            }
        }
    }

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

    pub struct Event;

    impl Event {
        pub fn new(_: &tokio::runtime::Handle) -> Option<Self> {
            None
        }

        pub fn signal(&self) -> bool {
            false
        }

        pub fn watch(&self, _: &mut std::task::Context<'_>) {}
    }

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

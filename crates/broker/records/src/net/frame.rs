//! The receive buffer of a connection. Bytes from the socket are added at its end, whole frames are taken
//! from its front.
//!
//! Invariants: the size that a frame claims is checked before memory is allocated for it, and the buffer
//! grows only in proportion to what has arrived. A frame is a slice of the buffer, not a copy.

use std::io;

use bytes::{Bytes, BytesMut};
use dlog_env::Stream;
use dlog_protocol::frame::{FrameSizeError, PREFIX_BYTES, frame_len};
use dlog_protocol::{FieldReader, RequestHead};

/// Bytes to read at once, unless a larger frame is arriving.
const SMALL_READ: usize = 16 << 10;

/// Most bytes to reserve at once for a large frame, once the connection has sent a valid request.
const LARGE_READ: usize = 1 << 20;

/// A frame up to this size needs no [reservation](super::memory).
const SMALL_FRAME: usize = 32 << 10;

/// The size of a buffer that holds any request of a client with default settings.
pub(super) const ORDINARY_BUFFER_BYTES: usize = 2 * LARGE_READ;

/// A larger frame gets all its memory once this much of it has arrived. With more steps, the allocator would keep the freed buffers.
const FIRST_STEP_BYTES: usize = 512 << 10;

/// An idle connection keeps a buffer of at most this size.
const KEEP_IDLE: usize = 4 << 10;

/// Why no more frames can be read from a connection.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The size prefix is negative or above the limit that holds for the connection.
    #[error(transparent)]
    Size(#[from] FrameSizeError),
    /// The client closed the connection in the middle of a frame.
    #[error("the connection ended inside a request")]
    Truncated,
    /// The operating system's error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The receive buffer of a connection.
#[derive(Debug, Default)]
pub struct FrameBuffer {
    buffer: BytesMut,
}

impl FrameBuffer {
    /// Takes a whole frame, without its size prefix, off the front; `None` when more bytes are needed.
    ///
    /// # Errors
    /// [`FrameError::Size`].
    pub fn take(&mut self, limit: u32) -> Result<Option<Bytes>, FrameError> {
        let Some(len) = self.claimed(limit)? else {
            return Ok(None);
        };
        if self.buffer.len() < PREFIX_BYTES + len {
            return Ok(None);
        }
        let mut frame = self.buffer.split_to(PREFIX_BYTES + len).freeze();
        bytes::Buf::advance(&mut frame, PREFIX_BYTES);
        Ok(Some(frame))
    }

    /// How the first frame begins, once so much of it has arrived.
    pub fn head(&self) -> Option<RequestHead> {
        let frame = self.buffer.get(PREFIX_BYTES..)?;
        RequestHead::read(&mut FieldReader::plain(frame)).ok()
    }

    /// Whether the buffer is empty: no part of a frame has arrived.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The number of bytes in the buffer.
    pub(super) fn size_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Frees the buffer of an idle connection.
    pub fn shrink(&mut self) {
        if self.buffer.is_empty() && self.buffer.capacity() > KEEP_IDLE {
            self.buffer = BytesMut::new();
        }
    }

    /// Moves the buffered bytes into an allocation of their own size.
    pub(super) fn shrink_to_fit(&mut self) {
        self.buffer = BytesMut::from(&self.buffer[..]);
    }

    /// The size of the incomplete first frame, with its prefix.
    pub(super) fn frame_bytes(&self) -> usize {
        self.buffer.len() + self.missing()
    }

    /// The size to which the buffer must grow before the next read, if a large frame has filled `reserved_bytes`.
    pub(super) fn next_size(&self, reserved_bytes: usize) -> Option<usize> {
        let have = self.buffer.len();
        if have < reserved_bytes.max(SMALL_READ) {
            return None;
        }
        match self.frame_bytes() {
            ..=SMALL_FRAME => None,
            // Rounded up, so that later frames of a similar size fit.
            frame_bytes @ ..=ORDINARY_BUFFER_BYTES => Some(frame_bytes.next_power_of_two()),
            _ if have < FIRST_STEP_BYTES => Some(FIRST_STEP_BYTES),
            frame_bytes => Some(frame_bytes),
        }
    }

    /// As [`Self::with_room`], but a large frame gets no more than `reserved_bytes`. [`Self::next_size`] must be `None`.
    pub(super) fn with_reserved_room(
        &mut self,
        trusted: bool,
        reserved_bytes: usize,
    ) -> &mut BytesMut {
        let (have, frame_bytes) = (self.buffer.len(), self.frame_bytes());
        if frame_bytes <= SMALL_FRAME {
            return self.with_room(trusted);
        }
        let allowed_bytes = reserved_bytes.max(SMALL_READ);
        assert!(have < allowed_bytes, "a read needs a reservation");
        let room = frame_bytes.min(allowed_bytes) - have;
        if !self.buffer.try_reclaim(room) {
            // `reserve` could allocate twice as much.
            let mut larger = allocate(allowed_bytes);
            larger.extend_from_slice(&self.buffer);
            self.buffer = larger;
        }
        &mut self.buffer
    }

    /// Reads the bytes that have arrived. Returns `Ok(false)` at the end of the stream, and the error
    /// `WouldBlock` if no bytes have arrived.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn read_from(&mut self, stream: &Stream, trusted: bool) -> io::Result<bool> {
        Ok(stream.try_read_buf(self.with_room(trusted))? > 0)
    }

    /// Returns the buffer, with room for the next read.
    pub(super) fn with_room(&mut self, trusted: bool) -> &mut BytesMut {
        let room = self.buffer.capacity() - self.buffer.len();
        let (missing, wanted) = (self.missing(), self.wanted(trusted));
        // A buffer that grows is copied. So it grows early in a frame, and not at all if the rest of the frame fits.
        let needed = if (1..=wanted).contains(&missing) {
            missing
        } else {
            wanted.min(SMALL_READ)
        };
        if room < needed {
            self.buffer.reserve(wanted);
        }
        &mut self.buffer
    }

    /// Bytes that the first frame lacks; 0 while its size is unknown.
    fn missing(&self) -> usize {
        let len = self.claimed(u32::MAX).ok().flatten();
        len.map_or(0, |len| {
            (PREFIX_BYTES + len).saturating_sub(self.buffer.len())
        })
    }

    /// Size of the first frame, or `None` while its length prefix is incomplete.
    fn claimed(&self, limit: u32) -> Result<Option<usize>, FrameError> {
        match self.buffer.first_chunk() {
            Some(prefix) => Ok(Some(frame_len(*prefix, limit)?)),
            None => Ok(None),
        }
    }

    /// How much room to reserve for the next read: enough for the rest of the frame, but at most one read's
    /// size, or as much as has already arrived if that is more. A client that only claims to send a large
    /// frame therefore costs little memory.
    fn wanted(&self, trusted: bool) -> usize {
        let have = self.buffer.len();
        let at_once = if trusted { LARGE_READ } else { SMALL_READ };
        self.missing()
            .min(at_once.max(have))
            .max(if have == 0 && !trusted {
                512
            } else {
                SMALL_READ
            })
    }
}

/// An empty buffer with this capacity. The memory of an unusually large one returns to the operating system when it is dropped.
fn allocate(bytes: usize) -> BytesMut {
    /// glibc maps an allocation of this size separately, and keeps smaller ones in the arena of each thread. Unused pages cost nothing.
    const MAPPED_BYTES: usize = 32 << 20;
    if bytes <= ORDINARY_BUFFER_BYTES {
        return BytesMut::with_capacity(bytes);
    }
    let mut buffer = BytesMut::with_capacity(bytes.max(MAPPED_BYTES));
    drop(buffer.split_off(bytes));
    buffer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_frame_reserves_memory_as_its_bytes_arrive() {
        const LEN: u32 = 5 << 20;
        let mut frames = FrameBuffer::default();
        frames.with_room(true).extend_from_slice(&LEN.to_be_bytes());
        let (mut reserved_bytes, mut steps) = (0, Vec::new());
        while frames.take(LEN).unwrap().is_none() {
            if let Some(bytes) = frames.next_size(reserved_bytes) {
                steps.push((frames.size_bytes(), bytes));
                reserved_bytes = bytes;
            }
            let buffer = frames.with_reserved_room(true, reserved_bytes);
            assert!(buffer.capacity() <= reserved_bytes.max(SMALL_READ));
            buffer.resize(buffer.capacity(), 7);
        }
        let expected = [
            (SMALL_READ, FIRST_STEP_BYTES),
            (FIRST_STEP_BYTES, (5 << 20) + 4),
        ];
        assert_eq!(steps, expected);
    }

    #[test]
    fn a_frame_stays_in_place_once_its_size_is_known() {
        let mut frames = FrameBuffer::default();
        frames
            .with_room(true)
            .extend_from_slice(&100_000_u32.to_be_bytes());
        let capacity = frames.with_room(true).capacity();
        for _ in 0..100 {
            let buffer = frames.with_room(true);
            buffer.extend_from_slice(&[7; 1000]);
            assert_eq!(buffer.capacity(), capacity);
        }
        assert_eq!(frames.take(100_000).unwrap().unwrap(), vec![7; 100_000]);
    }
}

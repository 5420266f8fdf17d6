//! The owner of the write buffers, as a segment sees it.

use std::sync::Weak;

use super::FileSlot;
use crate::budget::Share;

/// Provides the memory of write buffers, and drains them in the background. The journal implements it.
pub(crate) trait BufferPool {
    /// An empty share of the memory for write buffers.
    fn buffer_share(&self) -> Share;

    /// Includes a file that has got a buffer in the sweeps.
    fn list_buffer(&self, file: Weak<FileSlot>);

    /// Notes the memory that an append has taken.
    fn note_buffered(&self, bytes: usize);
}

//! The types that the system calls share with the [`Disk`](crate::Disk) interface.

/// How a range of a file will be used: advice for the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedUse {
    /// It is read from front to back, so read ahead.
    Sequential,
    /// Read only what is asked for.
    Exact,
    /// It is not needed soon, so drop it from the cache, except for dirty pages.
    NotSoon,
}

/// The space of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Size in bytes.
    pub total_bytes: u64,
    /// Used bytes, by all programs.
    pub used_bytes: u64,
    /// Bytes that this process may still use. The rest may be reserved for root.
    pub free_bytes: u64,
}

//! The requests that a process has sent to a store.

use serde::{Deserialize, Serialize};

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Writes a new object.
    Create,
    /// Writes an object again.
    Replace,
    /// Reads an object or a range.
    Read,
    /// Lists objects or folders. A list of many objects counts once.
    List,
    /// Deletes an object.
    Delete,
}

impl Operation {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::Create,
        Self::Replace,
        Self::Read,
        Self::List,
        Self::Delete,
    ];

    /// The name in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Replace => "replace",
            Self::Read => "read",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// The requests of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationCounts {
    /// All requests that have ended.
    pub requests: u64,
    /// Those that failed. A missing object and a refused condition are answers, not failures.
    pub failed: u64,
}

/// The requests of all kinds, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// In the order of [`Operation::ALL`].
    pub(crate) operations: [OperationCounts; Operation::ALL.len()],
    /// Bytes of confirmed writes.
    pub uploaded_bytes: u64,
    /// Bytes of reads.
    pub downloaded_bytes: u64,
}

impl Counts {
    /// The requests of one kind.
    pub fn of(&self, operation: Operation) -> OperationCounts {
        self.operations[operation as usize]
    }
}

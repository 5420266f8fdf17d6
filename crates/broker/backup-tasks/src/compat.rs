//! Compatibility: the types that exist only because the released [`StoreTask`](crate::StoreTask) and its result are exhaustive.
//!
//! A new variant there would break code that was written for 0.3.0, so it goes into the types below.

use dlog_backup::deleted::DeletedTopic;
use dlog_security::acl::Operation;
use serde::{Deserialize, Serialize};

/// A task that `StoreTask` lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FurtherStoreTask {
    /// List the deleted topics with this name, or all.
    DeletedTopics(Option<String>),
}

impl FurtherStoreTask {
    /// The operation on the cluster that the task needs.
    pub fn operation(&self) -> Operation {
        match self {
            Self::DeletedTopics(_) => Operation::Alter,
        }
    }
}

/// The result of a [`FurtherStoreTask`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FurtherStoreResult {
    /// Of `DeletedTopics`.
    DeletedTopics(Vec<DeletedTopic>),
}

//! Object storage as five operations: *create*, *replace*, *read*, *list* and *delete*.
//!
//! | part | job |
//! |---|---|
//! | [`Store`] | the operations, with counters and a limit of parallel requests |
//! | [`Location`] | the URL and the options of a store |
//! | [`Stores`] | opens a location: S3, GCS, Azure or a [`Folder`]; in a simulation [`SimObjects`] |
//! | [`check`] | tries all operations, and whether the store refuses what it must refuse |
//!
//! Invariants:
//! - *create* and *replace* are conditional. No operation overwrites an object that its caller has not seen.
//! - A write that fails may have been made, or may be made later. Only a read tells.
//! - An object is absent only if the store itself says so. A page of a proxy, a missing bucket or a vanished folder is an error.
//! - A request times out only without progress.
//! - No request goes to the metadata address of a cloud, unless the options have `credentials=instance`.
//! - No error contains a key.

mod backend;
mod check;
mod cloud;
mod counters;
mod error;
mod folder;
mod keys;
mod limiter;
mod location;
mod privacy;
mod progress;
mod sim;
mod store;

use std::sync::Arc;

pub use backend::{Backend, Listed, Object, Pending, Version};
pub use check::{Checked, Finding, MAX_CLOCK_ERROR_MS, Severity, check};
pub use counters::{Counts, Operation, OperationCounts};
pub use error::{ErrorKind, Failure, LocationError, StoreError};
pub use folder::Folder;
pub use location::Location;
pub use sim::{SimFaults, SimObjects};
pub use store::Store;

/// The stores that a process can reach.
#[derive(Clone, Debug, Default)]
pub enum Stores {
    /// Those of the real world.
    #[default]
    Real,
    /// One store that stands for every location, in tests.
    Given(Arc<dyn Backend>),
}

impl Stores {
    /// The store at a location. This sends no request: missing keys or a missing bucket are errors of the operations.
    pub fn open(&self, location: &Location) -> Store {
        let backend: Arc<dyn Backend> = match (self, location.folder()) {
            (Self::Given(backend), _) => backend.clone(),
            (Self::Real, Some(root)) => Arc::new(Folder::real(root)),
            (Self::Real, None) => Arc::new(cloud::Cloud::new(location.clone())),
        };
        Store::new(location.url(), backend)
    }
}

//! The schemas of records: the node decodes records for people, and checks them for the broker.
//!
//! * `locate`: the id that a record means. `cache`: parsed schemas. `bundle`: a schema with its imports, for other processes.
//! * `decoded`: a key or a value as JSON. `finder`: the schemas for a reader of the console. `check`: `dlog.schema.check`.

mod bundle;
mod cache;
mod check;
mod decoded;
mod finder;
pub(crate) mod locate;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use bundle::Bundle;
use cache::Cache;
pub use decoded::{Decoded, Found};
pub use finder::Finder;

/// The most batches that a node checks on blocking threads at one time. This bounds their memory.
const MAX_CHECKS: usize = 4;

/// The state that all readers and checks of a node share.
pub(crate) struct Decoding {
    cache: Cache,
    checks: Arc<Semaphore>,
    /// The time of the last line about a refused batch.
    logged_at: Mutex<Option<Instant>>,
}

impl Default for Decoding {
    fn default() -> Self {
        Self {
            cache: Cache::default(),
            logged_at: Mutex::new(None),
            checks: Arc::new(Semaphore::new(MAX_CHECKS)),
        }
    }
}

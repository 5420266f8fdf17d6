//! Redrives dead letters: sends each one back to the topic that it came from, once. `dlog topic redrive` and the console share
//! this crate, which is internal and has no stable API.
//!
//! * `source` reads the origin of a dead letter from its headers, and `filter` selects dead letters.
//! * `job` turns a dead letter into the record to send. `reader` fetches records.
//! * `history` is the topic that records what was sent, and `claims` is the state that results from its entries.
//! * `run` sends the records in batches, and fills in the [`Report`].
//!
//! **How duplicates are prevented.** Before a run sends a batch, it appends a *claim* to the history, with the dead letters and the
//! id of an idempotent producer. It then sends the batch, and appends the result. A run that needs a dead letter of an unfinished
//! claim sends that batch again under the same producer id, so the broker discards what it already has. This covers both a run
//! that was killed and one that is still running.
//!
//! Any producer can write the headers of a dead letter. They only choose requests that the caller's own permissions allow, and an
//! original record goes only to the topic that it was read from.

mod claims;
mod filter;
mod history;
mod job;
mod reader;
mod report;
mod run;
mod source;

use dlog_client::ClientError;

pub use filter::Filter;
pub use job::Placement;
pub use report::{Failure, Report};
pub use run::{Options, Redrive};

/// Why a redrive stopped. Running it again continues where it stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Dead letters cannot be read or sent.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The history topic cannot be created, read or written.
    #[error("cannot use the redrive history in {topic}: {source}")]
    History {
        /// The history topic.
        topic: String,
        /// The cause.
        source: ClientError,
    },
}

/// The result of a redrive operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

//! Fixtures that the unit tests of the broker's crates share.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

mod metadata;
mod node;

pub use metadata::{apply, registered, serves, topic_records};
pub use node::host;

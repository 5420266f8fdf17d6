//! The view of a cluster for people, as data and pure functions. The broker collects it, and the console shows it.
//!
//! * [`figures`]: the counters and groups that one node reports.
//! * [`Reading`]: the last figures of a node, with the rates since the figures before.
//! * [`Snapshot`]: the metadata and all readings, summed up by topic and group.
//! * [`answers`]: further answers of nodes: offsets, clients and denied requests.
//!
//! *An unknown value is `None`, never 0.*

pub mod answers;
pub mod figures;
mod groups;
mod reading;
mod snapshot;
#[cfg(test)]
mod tests;
mod topics;

pub use groups::{GroupSummary, TopicLag};
pub use reading::{Contact, Reading, Readings, Traffic};
pub use snapshot::{Facts, NodeSummary, Snapshot};
pub use topics::{Health, Share, Size, TopicSummary};

//! The view of a cluster for people, as data and pure functions. The broker collects it, and the console shows it.
//!
//! * [`figures`]: the counters and groups that one node reports.
//! * [`Reading`]: the last figures of a node, with the rates since the figures before.
//! * [`Snapshot`]: the metadata and all readings, summed up by topic and group.
//! * [`answers`]: further answers of nodes: offsets, clients and denied requests.
//! * [`questions`]: the questions for single pages, with their answers.
//! * [`transactions`]: the open transactions, from the reports of coordinators and leaders.
//! * [`history`]: traffic and lag of the last 24 hours. [`events`]: the changes of the metadata, and failovers.
//! * [`why`]: the causes of a group's lag. [`mirrors`]: the state of mirrors.
//! * [`condition`]: nodes that are sick, degraded, recovering or demoted.
//! * [`replica_counts`]: partitions with fewer replicas than the rest of their topic.
//! * `throttled`: the clients that quotas have throttled.
//! * `acl_warnings`, `quota_warnings`: ACLs and quotas that do not have the effect that they suggest.
//! * [`internal`]: the records of the coordinators' topics as JSON.
//!
//! *An unknown value is `None`, never 0.*

#[doc(hidden)]
pub mod acl_warnings;
pub mod answers;
pub mod condition;
pub mod events;
pub mod figures;
mod groups;
pub mod history;
pub mod internal;
pub mod mirrors;
pub mod questions;
#[doc(hidden)]
pub mod quota_warnings;
mod reading;
pub mod replica_counts;
mod snapshot;
mod streams_records;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod throttled;
mod topics;
pub mod transactions;
pub mod why;

pub use groups::{GroupSummary, TopicLag};
pub use reading::{Contact, Reading, Readings, Traffic};
pub use snapshot::{Facts, NodeSummary, OFFSETS_TOPIC, ReportIsr, Snapshot};
pub use topics::{Health, Share, Size, TopicSummary};

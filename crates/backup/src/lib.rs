//! The objects of a cluster in a store: backups, plans for recoveries and restores, verification and cleaning.
//!
//! All of it works on a [`Store`](dlog_objects::Store) alone, so the commands work while the cluster is lost. `dlog-remote` has the
//! formats and the rules, and the broker copies its logs.
//!
//! | module | job |
//! |---|---|
//! | `archive` | reads and writes single objects of a cluster ([`Archive`]) |
//! | `manifests` | changes the manifest of a partition ([`OpenManifest`]) |
//! | [`segments`] | makes remote segments with an index, and reads their footers |
//! | [`tiering`] | the id of the store, the borrowers of a cluster, and the objects from which a manifest is rebuilt |
//! | `backups` | writes, reads, lists, copies and deletes backups |
//! | `newest` | the newest state of partitions, from manifests and tails |
//! | [`losses`] | the partitions whose newest state lacks records |
//! | [`clusters`] | finds the clusters in a store, and deletes one |
//! | [`recovery`], [`recovered_metadata`] | the plan of a recovery, and the metadata of the new cluster |
//! | [`topic`], [`deleted`] | the plan for the restore of one topic, and the deleted topics that can be restored |
//! | `transactions` | the transactions that a recovery may have in part |
//! | [`streams`] | the groups whose local state outlives a recovery |
//! | [`verify`] | reads objects, and compares them with their checksums |
//! | [`clean`] | deletes tails, topics and backups that are no longer needed |
//! | `deleted_tails` | finds the records of deleted tails in segments |
//!
//! Invariants: *no byte from the store is used before its checksum was compared.* Nothing here reads a clock or makes a random
//! number, so that it runs in simulations.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod archive;
mod backups;
pub mod clean;
pub mod clusters;
pub mod deleted;
mod deleted_tails;
mod error;
pub mod losses;
mod manifests;
mod newest;
pub mod recovered_metadata;
pub mod recovery;
pub mod segments;
pub mod streams;
pub mod tiering;
pub mod topic;
mod transactions;
pub mod verify;

pub use archive::{Archive, batches};
pub use backups::{BackupList, NewBackup};
pub use error::{Error, Result};
pub use manifests::OpenManifest;
pub use transactions::DoubtfulTransaction;

/// The name of [`recovered_metadata`] in version 0.1.
#[doc(hidden)]
pub use recovered_metadata as refound;

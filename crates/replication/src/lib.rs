//! The decisions of replication, for one partition, as plain functions: no I/O, no clock, no network.
//!
//! | node | decision | function or type |
//! |---|---|---|
//! | controller | the leader and the ISR (the in-sync replicas) | [`PartitionState`] |
//! | controller | the leader after a crash, when a disk may have lost records | [`election`] |
//! | controller | the leader in an election that may lose records | [`unclean`] |
//! | broker | whether it leads or follows, according to the metadata | [`ReplicaRole::of`] |
//! | leader | the high watermark, and the next ISR change to propose | [`Leadership`] |
//! | leader | the followers that must confirm its epoch for a read | [`Witnesses`] |
//! | controller and leader | the preference for nodes that work well | [`Rank`] |
//! | follower | the offset where its log diverges from the leader's | [`truncation_offset`] |
//! | each node | the ISR that clients and operators see | [`ReportedIsr`] |
//!
//! # Invariants
//! A record is committed when every in-sync replica has it on its disk. So each of them can be the next leader without losing
//! an acknowledged record. These rules keep this true when messages are late and brokers fail:
//! - Until the controller has decided on a change of the ISR, a record needs the members of both the old and the new one.
//! - A leader repeats a request without an answer, so a refusal may follow an acceptance. The leader drops a proposal only in
//!   metadata of its own leader epoch. Each decision raises the partition epoch, so no delayed copy passes later.
//! - The ISR never becomes smaller than `min.insync.replicas` (or all replicas, if there are fewer), unless a member lost
//!   its data. So a dead member may stay in the ISR. Writes then wait, and no record is lost.
//! - A follower counts in a leader epoch only when its disk has all records that the leader had at the start of the epoch.
//! - When a broker restarts, each partition that it led gets a new leader epoch. The broker leads only in epochs that began
//!   after its registration, because its followers may have records that it lost before a flush.
//! - A node that lost data leaves the ISR when it registers, and cannot rejoin it with an older registration. The same holds
//!   for a node whose disk has returned to an earlier state.
//!
//! The module `quorum` has the rules for partitions that commit by a majority of the ISR.
//!
//! `tests/every_order.rs` runs these functions in every order of messages, flushes, crashes and elections, within bounds,
//! and shows for each rule what breaks without it.

pub mod election;
mod follower;
mod leader;
mod partition;
#[doc(hidden)]
pub mod quorum;
mod rank;
mod reported;
pub mod unclean;

pub use follower::truncation_offset;
pub use leader::{IsrChange, Leadership, Witnesses};
pub use partition::{IsrRefusal, PartitionState, ReplicaRole};
pub use rank::Rank;
pub use reported::ReportedIsr;

/// The id of a node.
pub type NodeId = i32;

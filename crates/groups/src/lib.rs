//! Consumer groups of the classic and of the new protocol (KIP-848), share groups and streams groups as a pure
//! state machine: no I/O, no clock. It decides which members a group has, when a rebalance begins and ends, when
//! each request is answered, and which records are stored.
//!
//! A [`GroupCoordinator`] holds the groups of one partition of `__consumer_offsets` (the one that
//! [`partition_for_group`] names). The shell around it does the I/O:
//!
//! - a request comes with the time and, if the answer may have to wait, a [`Token`]; the coordinator
//!   returns [`Effect`]s, which the shell must carry out;
//! - [`Effect::Reply`] answers the request of that token, exactly once;
//! - [`Effect::Persist`] is appended to the log, in order, and its result is reported with
//!   [`GroupCoordinator::persisted`]; only then come the answers that depend on it;
//! - [`GroupCoordinator::tick`] is called when [`GroupCoordinator::next_deadline_ms`] has come.
//!
//! The records have Kafka's format ([`codec`]), so Kafka's tools can read them. After a restart a new
//! coordinator loads them: [`GroupCoordinator::apply_record`] for each record, then
//! [`GroupCoordinator::finish_loading`].
//!
//! # A rebalance of the classic protocol
//!
//! ```text
//!    A (leader)                  coordinator                   log             B
//!    |-- JoinGroup "" ---------------->|                        |              |
//!    |<- MEMBER_ID_REQUIRED, A --------|  Empty                 |              |
//!    |-- JoinGroup A ----------------->|  PreparingRebalance    |              |
//!    |                                 |<------------------ JoinGroup "" ------|
//!    |                                 |----- MEMBER_ID_REQUIRED, B ---------->|
//!    |                                 |<------------------ JoinGroup B -------|
//!    |                     (initial delay, or all members are here)            |
//!    |<- generation 1, members A, B ---|  CompletingRebalance   |              |
//!    |                                 |----- generation 1, leader A --------->|
//!    |                                 |<------------------ SyncGroup ---------|
//!    |-- SyncGroup, assignments ------>|                        |              |
//!    |                                 |-- Persist group ------>|              |
//!    |                                 |<- persisted -----------|              |
//!    |<- assignment of A --------------|  Stable                |              |
//!    |                                 |----- assignment of B ---------------->|
//!    |-- Heartbeat ------------------->|                        |              |
//! ```
//!
//! A member that joins, leaves or sends no more heartbeats starts the next one. Heartbeats are then answered with
//! REBALANCE_IN_PROGRESS, and all members have until the rebalance timeout to join again. The answer to a heartbeat
//! may have been delayed until then ([`GroupCoordinator::hold_heartbeat`]).
//! `tests/two_members.rs` has this sequence.
//!
//! # Invariants
//!
//! - A group is in one state and one generation; a generation begins only with all its members
//!   present (or static), and under one protocol that all of them offer.
//! - The leader is a member. Assignments are handed out only after they are in the log.
//! - A token is answered exactly once. When a member is removed, its waiting requests are answered with an
//!   error.
//! - A committed offset can be fetched only after it is in the log. Of several commits the last one in the
//!   log wins, in whatever order their results are reported.
//! - The log has the same state as the coordinator, except for a rebalance in progress, which starts again
//!   after a restart.
//! - All input is checked against the limits in [`GroupConfig`] before it is stored.
//! - Nothing is random here: the UUID in a member id comes with the join
//!   ([`JoinGroup::member_uuid`]). The id is `group.instance.id` or client id, a dash, the UUID.

mod api;
mod classic;
pub mod codec;
mod config;
mod consumer;
mod coordinator;
mod error;
mod group;
mod modern;
mod offsets;
mod share;
mod step;
mod streams;
mod transactional;

pub use api::*;
pub use config::{
    ConsumerConfig, ConsumerLimits, ConsumerSettings, GroupConfig, GroupLimits, MigrationPolicy,
    ShareConfig, ShareSettings, StreamsConfig, StreamsSettings,
};
pub use consumer::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatAnswer, ConsumerMemberDescription,
    JOIN_EPOCH, LEAVE_EPOCH, NamedTopic, STATIC_LEAVE_EPOCH, VisibleTopics,
};
pub use coordinator::{
    Applied, AssignedMember, CopyOutcome, GroupCoordinator, GroupFigures, GroupProgress, OffsetCopy,
};
pub use dlog_coordination::partition_for_name as partition_for_group;
pub use error::{CodecError, GroupError, PersistError};
pub use group::GroupState;
pub use modern::{Assignment, Assignor, Refused, TopicCatalog, TopicIdPartition, TopicInfo};
pub use share::{
    ShareDescription, ShareHeartbeat, ShareHeartbeatAnswer, ShareMemberDescription,
    ShareStateChange, ToInitialize,
};
pub use streams::{StreamsHeartbeat, StreamsHeartbeatAnswer};

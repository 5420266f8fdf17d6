//! The partitions that this node hosts.
//!
//! * `registry`: finds a partition without a lock; `lookup`: the names that requests give topics.
//! * `partition`: one partition with its log; `role`: its role among the replicas; `upstream`: its link to the leader;
//!   `followers`: the followers that copy it; `deposed`: the answers of a degraded node that no longer leads it.
//! * `slots`: numbers the partitions of a replication session.
//! * `waiting`: the fetches that wait; `markers`: end markers of transactions.
//! * `settings`: the resolved settings of a topic.
//! * `open`: opens partitions, several at a time; `directories`: which topic a directory belongs to; `flushed`: which
//!   directories must exist.
//! * `work_list`: the partitions that retention and compaction have to visit.

pub mod case;
mod claim;
mod deposed;
pub mod directories;
mod faults;
pub mod filler;
mod flushed;
mod followers;
mod lookup;
mod markers;
mod open;
mod partition;
mod registry;
mod role;
mod settings;
mod slots;
mod upstream;
mod vote;
mod waiting;
mod work_list;

pub use crate::tiering::Tiering;
pub use claim::EpochClaim;
pub use directories::folder_name;
pub use flushed::FlushedPartitions;
pub use followers::Commits;
pub use followers::{FetchNotice, Followers, Notified};
pub use lookup::TopicRef;
pub use lookup::state_in;
pub use markers::append_marker;
pub use open::Opener;
pub use open::TopicToOpen;
pub use open::check_descriptors;
pub use partition::Partition;
pub use registry::{HostedTopic, Partitions, TopicLock, TopicLocks};
pub use role::Brokers;
pub use role::NextStep;
pub use role::{CommitPolicy, PartitionAlerts, ServedBy, Standing, Uncommitted};
pub use settings::{AppendCondition, TopicSettings};
pub use slots::Slot;
pub use slots::SlotQueue;
pub use slots::Slots;
pub use upstream::{CopyError, FetcherMessage, Held, ReporterMessage, Upstream};
pub use waiting::{WaitList, Waiting};
pub use work_list::{Agendas, PartitionKey, PeriodicTask};

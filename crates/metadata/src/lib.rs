//! The state of the cluster: topics, partitions, brokers, settings, producer ids, users and their rights.
//!
//! * [`record`]: the changes ([`MetadataRecord`]), with a versioned encoding.
//! * [`image`]: the state ([`MetadataImage`]), a pure function of all records. Published images are
//!   immutable; readers hold an `Arc` and never wait for a writer.
//! * [`configs`]: every topic and broker setting with type, default, validation and documentation.
//! * [`renewal`]: a new run id for a running broker.
//! * [`restore`]: the source of a topic that is restored from object storage.
//! * [`schemas_topic`]: the topic of the schema registry.
//! * [`security`]: users, ACLs and quotas.
//! * [`tiering`]: the state that protects the offloaded records of tiered topics.
//! * [`snapshot`]: an image as a file, so that old parts of the log can be deleted.
//! * [`checksum`]: finds nodes whose images differ.
//! * [`before_raft`]: reads the metadata of releases without controllers.
//!
//! Invariants: an image changes only by [`MetadataImage::apply`]; the records of one change are
//! applied together or not at all, in memory and on disk.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod before_raft;
pub mod checksum;
#[doc(hidden)]
pub mod commit_rules;
pub mod configs;
pub mod image;
pub mod mirror;
pub mod record;
pub mod renewal;
pub mod replica_flags;
pub mod restore;
pub mod schemas_topic;
pub mod security;
pub mod session_keys;
pub mod snapshot;
pub mod tiering;
pub mod verdicts;

pub use image::{BrokerImage, MetadataError, MetadataImage, PartitionImage, TopicImage};
pub use record::{BrokerLife, ConfigResource, Endpoint, MetadataRecord};

//! A small Kafka client for DistributedLog's commands and tests. It uses only Kafka's protocol, so it works with any
//! Kafka broker.
//!
//! * [`Client`]: the cluster, its metadata, and administration.
//! * [`Producer`], [`Consumer`]: write and read one topic. By default, keys go to the same partition as with Java's client.
//! * [`GroupConsumer`]: shares the partitions of its topics with the other members of its group.
//! * [`ShareConsumer`]: shares the records of its topics with the other members of its share group.
//! * [`Pool`]: clients for a port that serves many callers.
//! * [`Connection`]: single requests to one broker, for everything else.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod acls;
mod admin;
mod cluster;
mod connection;
mod consumer;
mod coordinator;
mod error;
mod fetcher;
mod group_consumer;
mod groups;
#[doc(hidden)]
pub mod key_lookup;
mod lag;
mod last;
mod login;
pub mod partitioner;
mod pending_starts;
mod pool;
mod producer;
mod quotas;
mod ranges;
mod requests;
#[doc(hidden)]
pub mod responses;
mod share_consumer;
mod streams_groups;
mod throttle;
mod tokens;
mod transactions;
mod users;

pub use dlog_protocol::client::EncodedRequest;

pub use acls::ListedAcl;
pub use admin::{ConfigResource, ReplicaSize, Setting};
pub use cluster::{
    BrokerInfo, Client, ClientClock, ClientConfig, ClusterInfo, PartitionInfo, TopicInfo, address,
};
pub use connection::{Connection, Submitted};
pub use consumer::{Consumer, ConsumerConfig, Fetched, Position};
pub use coordinator::CoordinatorKind;
pub use error::{ClientError, Result, explain_code};
pub use fetcher::{FetchAt, FetchResult, Fetcher, Polled, TopicPartition};
pub use group_consumer::{GroupConsumer, GroupConsumerConfig, GroupEvent, Subscription};
pub use groups::{
    CommittedOffset, CommittedOffsets, GroupInfo, GroupMember, ListedGroup, Partitions,
};
pub use lag::LAG_TAG;
pub use login::ClientLogin;
pub use pending_starts::PendingStarts;
pub use pool::{Lease, LeaseError, Pool};
pub use producer::{
    Conditional, Delivered, DeliveryReport, Outgoing, Producer, ProducerConfig, ProducerIdentity,
    Resumption,
};
pub use quotas::{QuotaTarget, QuotaValues};
pub use ranges::RangeReader;
pub use requests::MAX_ANSWER_BYTES;
#[doc(hidden)]
pub use share_consumer::RecordLock;
pub use share_consumer::{
    Acknowledgement, Deliveries, Delivery, ShareConsumer, ShareConsumerConfig,
};
pub use streams_groups::StreamsTasks;
#[doc(hidden)]
pub use throttle::{Quota, Throttle};
pub use tokens::{CLUSTER_TAG, TokenResult, TokenSource};
pub use transactions::{ActiveProducer, ListedTransaction, TransactionFilter, TransactionInfo};
pub use users::UserInfo;

/// As [`dlog_env::task::BoxFuture`], and `Sync`: programs may rely on that for the futures of public functions.
type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

//! Compatibility: the paths of the broker's internals that release 0.3.0 exposed.
//!
//! Code that uses these paths must keep compiling, but rustdoc does not show them. *Never add a path here.* When an item moves or is
//! renamed, change its `use` line. Other crates of this workspace import internals from the crates that define them.

#![allow(missing_docs, reason = "rustdoc does not show these modules")]

pub mod access {
    pub use dlog_broker_context::access::{
        CommitLines, Denial, Denials, DeniedRequests, PortClients, PortLogins, PortRights, Quotas,
        Rights, Times, Traffic, denied_requests,
    };
}

pub mod api {
    pub use dlog_broker_context::Context;
    pub use dlog_broker_records::dispatch::dispatch;

    pub mod acls {
        pub use dlog_broker_admin_apis::acls::{create, delete, describe};
    }

    pub mod add_offsets_to_txn {
        pub use dlog_broker_client_apis::add_offsets_to_txn::handle;
    }

    pub mod add_partitions_to_txn {
        pub use dlog_broker_client_apis::add_partitions_to_txn::handle;
    }

    pub mod alter_configs {
        pub use dlog_broker_admin_apis::alter_configs::handle;
    }

    pub mod alter_partition_reassignments {
        pub use dlog_broker_admin_apis::alter_partition_reassignments::handle;
    }

    pub mod alter_replica_log_dirs {
        pub use dlog_broker_admin_apis::alter_replica_log_dirs::handle;
    }

    pub mod api_versions {
        pub use dlog_broker_client_apis::api_versions::{handle, unsupported};
    }

    pub mod authorized {
        pub use dlog_broker_client_apis::authorized::{NOT_ASKED, operations};
    }

    pub mod client_quotas {
        pub use dlog_broker_admin_apis::client_quotas::{alter, describe};
    }

    pub mod consumer_group_describe {
        pub use dlog_broker_admin_apis::consumer_group_describe::handle;
    }

    pub mod consumer_group_heartbeat {
        pub use dlog_broker_client_apis::consumer_group_heartbeat::handle;
    }

    pub mod create_partitions {
        pub use dlog_broker_admin_apis::create_partitions::handle;
    }

    pub mod create_topics {
        pub use dlog_broker_admin_apis::create_topics::handle;
    }

    pub mod delegation_tokens {
        pub use dlog_broker_admin_apis::delegation_tokens::{create, describe, expire, renew};
    }

    pub mod delete_groups {
        pub use dlog_broker_admin_apis::delete_groups::handle;
    }

    pub mod delete_records {
        pub use dlog_broker_admin_apis::delete_records::handle;
    }

    pub mod delete_topics {
        pub use dlog_broker_admin_apis::delete_topics::handle;
    }

    pub mod describe_cluster {
        pub use dlog_broker_admin_apis::describe_cluster::handle;
    }

    pub mod describe_configs {
        pub use dlog_broker_admin_apis::describe_configs::handle;
    }

    pub mod describe_groups {
        pub use dlog_broker_admin_apis::describe_groups::handle;
    }

    pub mod describe_log_dirs {
        pub use dlog_broker_admin_apis::describe_log_dirs::handle;
    }

    pub mod describe_producers {
        pub use dlog_broker_admin_apis::describe_producers::handle;
    }

    pub mod describe_quorum {
        pub use dlog_broker_admin_apis::describe_quorum::handle;
    }

    pub mod describe_topic_partitions {
        pub use dlog_broker_admin_apis::describe_topic_partitions::handle;
    }

    pub mod describe_transactions {
        pub use dlog_broker_admin_apis::describe_transactions::handle;
    }

    pub mod elect_leaders {
        pub use dlog_broker_admin_apis::elect_leaders::handle;
    }

    pub mod end_txn {
        pub use dlog_broker_client_apis::end_txn::handle;
    }

    pub mod fetch {
        pub use dlog_broker_hosting::reads::follower_sessions::FollowerSessions;
        pub use dlog_broker_hosting::reads::session::FetchSessions;
        pub use dlog_broker_records::fetch::handle;
    }

    pub mod find_coordinator {
        pub use dlog_broker_client_apis::find_coordinator::handle;
    }

    pub mod heartbeat {
        pub use dlog_broker_client_apis::heartbeat::handle;
    }

    pub mod incremental_alter_configs {
        pub use dlog_broker_admin_apis::incremental_alter_configs::handle;
    }

    pub mod init_producer_id {
        pub use dlog_broker_client_apis::init_producer_id::handle;
    }

    pub mod join_group {
        pub use dlog_broker_client_apis::join_group::handle;
    }

    pub mod leave_group {
        pub use dlog_broker_client_apis::leave_group::handle;
    }

    pub mod list_config_resources {
        pub use dlog_broker_admin_apis::list_config_resources::handle;
    }

    pub mod list_groups {
        pub use dlog_broker_admin_apis::list_groups::handle;
    }

    pub mod list_offsets {
        pub use dlog_broker_client_apis::list_offsets::handle;
    }

    pub mod list_partition_reassignments {
        pub use dlog_broker_admin_apis::list_partition_reassignments::handle;
    }

    pub mod list_transactions {
        pub use dlog_broker_admin_apis::list_transactions::handle;
    }

    pub mod metadata {
        pub use dlog_broker_client_apis::metadata::handle;
    }

    pub mod offset_commit {
        pub use dlog_broker_client_apis::offset_commit::handle;
    }

    pub mod offset_delete {
        pub use dlog_broker_admin_apis::offset_delete::handle;
    }

    pub mod offset_fetch {
        pub use dlog_broker_client_apis::offset_fetch::handle;
    }

    pub mod offset_for_leader_epoch {
        pub use dlog_broker_client_apis::offset_for_leader_epoch::handle;
    }

    pub mod produce {
        pub use dlog_broker_records::produce::{handle, handle_waiting, may_wait};
    }

    pub mod sasl {
        pub use dlog_broker_client_apis::sasl::{authenticate, handshake};
    }

    pub mod scram_credentials {
        pub use dlog_broker_admin_apis::scram_credentials::{alter, describe};
    }

    pub mod served {
        pub use dlog_broker_context::served::{SERVED, find, is_served};
    }

    pub mod share_acknowledge {
        pub use dlog_broker_records::share_acknowledge::handle;
    }

    pub mod share_fetch {
        pub use dlog_broker_records::share_fetch::handle;
    }

    pub mod share_group {

        pub mod alter_offsets {
            pub use dlog_broker_admin_apis::share_group::alter_offsets::handle;
        }

        pub mod delete_offsets {
            pub use dlog_broker_admin_apis::share_group::delete_offsets::handle;
        }

        pub mod describe {
            pub use dlog_broker_admin_apis::share_group::describe::handle;
        }

        pub mod describe_offsets {
            pub use dlog_broker_admin_apis::share_group::describe_offsets::handle;
        }

        pub mod heartbeat {
            pub use dlog_broker_client_apis::share_group_heartbeat::handle;
        }
    }

    pub mod share_group_state {
        pub use dlog_broker_client_apis::share_group_state::{
            delete, initialize, read, summary, write,
        };
    }

    pub mod sync_group {
        pub use dlog_broker_client_apis::sync_group::handle;
    }

    pub mod txn_offset_commit {
        pub use dlog_broker_client_apis::txn_offset_commit::handle;
    }

    pub mod unregister_broker {
        pub use dlog_broker_admin_apis::unregister_broker::handle;
    }

    pub mod update_features {
        pub use dlog_broker_admin_apis::update_features::handle;
    }

    pub mod voters {
        pub use dlog_broker_admin_apis::voters::{add, remove, unregister_controller};
    }

    pub mod write_txn_markers {
        pub use dlog_broker_client_apis::write_txn_markers::handle;
    }
}

pub mod backup {
    pub use dlog_broker_backup_tasks::compat::{FurtherStoreResult, FurtherStoreTask};
    pub use dlog_broker_backup_tasks::{
        Backups, CopiesStatus, MendRequest, RestoreRequest, Restoring, RestoringTopic, StoreResult,
        StoreTask,
    };
}

pub mod cluster {
    pub use dlog_broker_cluster::{
        Answer, Cluster, Command, CredentialChange, Held, IsrProposal, Lane, Links, Peers, Purpose,
        QuotaChange, Registration, Report, SecurityChange, Traffic, bracketed,
    };
    pub use dlog_broker_node::config::PEER_LISTENER;

    pub mod health {
        pub use dlog_broker_cluster::message::{Lagging, LaggingPartition};
    }

    pub mod message {
        pub use dlog_broker_cluster::message::{
            Ahead, Connected, ConnectedClient, Denial, DeniedRequests, FullDisk, Held, Hello,
            Joining, Member, Offline, OfflineReplica, PeerAnswer, PeerRequest, Position, Read,
            RecordRange, Report, Sum, Times,
        };

        pub mod mirror {
            pub use dlog_broker_cluster::message::mirror::{
                Committed, CopiedOffsets, Findings, GroupOffsets, MirrorAnswer, MirrorRequest,
                NodeReport, Progress,
            };
        }

        pub mod remote {
            pub use dlog_broker_cluster::message::uploads::{
                CopyState, Mend, Mended, NodeCopies, NotedEnd, OffloadedState, RemoteAnswer,
                RemoteRequest, TieredFigures, TieredPartition,
            };
        }
    }

    pub mod mirror {
        pub use dlog_broker_cluster::mirror_commands::{
            MirrorChange, MirrorStep, PlanChange, SourceTopic,
        };
        pub use dlog_broker_cluster::plan::mirrored::MIRRORED_SETTINGS;
    }

    pub mod moves {
        pub use dlog_broker_cluster::moves::{Each, Election, PartitionName};
    }

    pub mod tiering {
        pub use dlog_broker_cluster::tiering_commands::TieringStep;
    }
}

pub mod compaction {
    pub use dlog_broker_hosting::compaction::{Cleaners, Compaction};
}

pub mod coordinator {
    pub use dlog_broker_coordinators::CoordinatorState;
    pub use dlog_broker_coordinators::coordinator::{Coordinators, Kind, Place, Shard, Stored};
}

pub mod expiry_clock {
    pub use dlog_broker_node::expiry_clock::{Bounds, ExpiryClock, FILE, Reading};

    pub mod rule {
        pub use dlog_broker_node::expiry_clock::rule::{
            Bounds, Change, Reading, Saved, Step, TOLERANCE_MS, TrustedTime, bounds,
        };
    }
}

pub mod groups {
    pub use dlog_broker_coordinators::groups::{
        ForgottenTopics, GroupKind, Groups, OFFSETS_TOPIC, Shard, confirmed_shard_of,
        consumer_settings, shard_of, share_settings, show_topics,
    };
}

pub mod guard {
    pub use dlog_broker_node::disk_space::{
        DiskGuard, Figures, Level, Limits, RESERVE_FILE, Refused, make_room_to_open, used_ratio,
    };
    pub use dlog_broker_node::state::disk_check_interval as check_interval;

    pub mod policy {
        pub use dlog_broker_node::disk_space::policy::{
            Admission, Level, Limits, MAX_THROTTLE_MS, Refused, ReserveFile, level, reserve_file,
            used_percent, used_ratio,
        };
    }
}

pub mod host {
    pub use dlog_broker_hosting::HostState;
}

pub mod identity {
    pub use dlog_broker_node::identity::{
        FILE, Identity, adopt, kafka_uuid, load_or_create, parse_kafka_uuid, read, write,
    };
}

pub mod internal_topics {
    pub use dlog_broker_coordinators::internal_topics::{
        ALL, PROBE_CLIENT_ID, PROBE_TOPIC, completed, is_closed_to, is_internal, refuse,
    };
}

pub mod loggers {
    pub use dlog_broker_node::loggers::{LEVELS, Loggers, ROOT};
}

pub mod login_folder {
    pub use dlog_broker_node::mounted_credentials::{PASSWORD, USERNAME, read};
}

pub mod metrics {
    pub use dlog_broker_node::metrics::{Metrics, RequestTimer, TopicMetrics, Waits, Watched};
}

pub mod mirror {
    pub use dlog_broker_mirror::{
        Cutover, MirrorQuestion, MirrorReply, MirrorTask, Mirrors, ReadSourceFile,
        ReadSourceTokens, SourceFile, SourceWithTokens,
    };
}

pub mod net {
    pub use dlog_broker_context::connection::{
        ConnectionInfo, FetchNotes, Next, NextHook, from_here,
    };

    pub mod clients {
        pub use dlog_broker_context::connection::clients::{
            Clients, Connected, ConnectedClient, Meter, TransferredBytes, UsedTopics, connected,
        };
    }

    pub mod connection {
        pub use dlog_broker_records::net::connection::Ended;
    }

    pub mod counts {
        pub use dlog_broker_context::connection::counts::{ConnectionCounts, ConnectionPermit};
    }

    pub mod frame {
        pub use dlog_broker_records::net::frame::{FrameBuffer, FrameError};
    }

    pub mod listener {
        pub use dlog_broker_records::net::listener::{
            BoundListener, bind, bind_all, raise_open_file_limit,
        };
    }

    pub mod refused_batches {
        pub use dlog_broker_context::connection::refused_batches::{RefusedBatches, SentBatch};
    }

    pub mod reply {
        pub use dlog_broker_context::reply::{Outcome, PendingReply, Reply, ReplyPart};
    }

    pub mod writer {
        pub use dlog_broker_records::net::writer::WriteError;
    }
}

pub mod node {
    pub use dlog_broker_node::NodeState;
    pub use dlog_broker_node::state::UpkeepWork;
}

pub mod observe {

    pub mod admin {
        pub use dlog_broker_context::compat::{FurtherQuestion, FurtherReply};
        pub use dlog_broker_context::operator_messages::{AclCheck, KEY, Question, Reply};
    }

    pub mod in_sync {
        pub use dlog_broker_monitoring::in_sync::{InSyncCheck, is_slow};
    }

    pub mod lag {
        pub use dlog_broker_context::lag::ahead::{Ahead, Position, ask_leaders, unread};
        pub use dlog_broker_context::lag::snapshot::{GroupLag, Lag, LagSnapshot, PartitionLag};
        pub use dlog_broker_monitoring::lag::measure;
    }

    pub mod offline {
        pub use dlog_broker_monitoring::offline::{FullDisk, Offline, OfflineReplica};
    }

    pub mod probe {}

    pub mod registry {
        pub use dlog_broker_context::schema_registry::{
            RegistryRequest, RegistryResponse, SchemaRegistry,
        };
    }

    pub mod status {
        pub use dlog_broker_cluster::status::{Named, NodeStatus, Status};
    }

    pub mod verify {
        pub use dlog_broker_context::operator_messages::{Finding, Verified};
        pub use dlog_broker_monitoring::verify::{Read, RecordRange, Sum};
    }

    pub mod vitals {
        pub use dlog_broker_monitoring::metrics::vitals::encode;
    }
}

pub mod partitions {
    pub use dlog_broker_node::partitions::{
        Agendas, AppendCondition, CopyError, FetchNotice, FetcherMessage, FlushedPartitions,
        Followers, Held, HostedTopic, Notified, Partition, PartitionAlerts, PartitionKey,
        Partitions, PeriodicTask, ReporterMessage, ServedBy, Standing, Tiering, TopicLock,
        TopicLocks, TopicRef, TopicSettings, Uncommitted, Upstream, WaitList, Waiting,
        append_marker, folder_name,
    };
}

pub mod producer_ids {
    pub use dlog_broker_coordinators::producer_ids::ProducerIds;
}

pub mod remote {
    pub use dlog_broker_uploads::{Remote, location};
}

pub mod replication {
    pub use dlog_broker_hosting::replication::Replication;
}

pub mod request_id {
    pub use dlog_broker_node::request_id::current;
}

pub mod runs {
    pub use dlog_broker_node::run_history::{Registered, Runs};
}

pub mod settings {
    pub use dlog_broker_node::settings::{CurrentSettings, Reloaded, Settings};
}

pub mod share {
    pub use dlog_broker_coordinators::share::{
        AcquireResult, AcquiredRecords, RecordRequest, ShareGroups, SharePart, ShareRefusal,
        TopicPartition, limits,
    };

    pub mod persister {
        pub use dlog_broker_coordinators::share::persister::{
            PendingWrite, delete, initialize, read, summary, write,
        };
    }

    pub mod setup {
        pub use dlog_broker_coordinators::share::setup::{
            delete, delete_all, initialize, key, parts_of, record_change, set_starts,
        };
    }

    pub mod store {
        pub use dlog_broker_coordinators::share::store::{
            Change, STATE_TOPIC, ShareStateKind, ShareStates, delete, initialize, outcome, read,
            summary, write,
        };
    }
}

pub mod state {
    pub use dlog_broker_context::BrokerState;
}

pub mod topics {
    pub use dlog_broker_coordinators::topics::{NewTopic, TopicError, check_name};
}

pub mod transactions {
    pub use dlog_broker_coordinators::transactions::{
        Membership, STATE_TOPIC, Shard, TransactionEnds, TransactionKind, Transactions, join,
        prepare_producer_ids, through_groups, verification_is_on,
    };
}

pub mod upkeep {
    pub use dlog_broker_hosting::maintenance::{Deletions, Upkeep, retire_topic};
}

pub mod view {
    pub use dlog_broker_context::view_state::View;
    pub use dlog_broker_monitoring::view::{events, history, offsets_at, transactions};
}

pub use dlog_broker_context::BrokerState;
pub use dlog_broker_node::partitions::directories::folder_of_deleted;

pub use crate::recover as refound;

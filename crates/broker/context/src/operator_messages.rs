//! The messages of the operator API: JSON on the Kafka port, for the requests that the Kafka protocol lacks.
//!
//! The commands of `dlog` send them, and `dlog-broker-admin-apis` handles them.

use std::net::IpAddr;

use dlog_broker_backup_tasks::{StoreResult, StoreTask};
use dlog_broker_cluster::message::OPERATOR_KEY;
use dlog_broker_cluster::status::Status;
use dlog_broker_mirror::{MirrorQuestion, MirrorReply};
use dlog_security::AccessMode;
use dlog_security::acl::{Acl, Operation, ResourceType};
use dlog_view::why::Explanation;
use serde::{Deserialize, Serialize};

use crate::access::DeniedRequests;
use crate::connection::clients::Connected;
use crate::schema_registry::{RegistryRequest, RegistryResponse};

/// The key of the API. Kafka's are far below.
pub const KEY: i16 = OPERATOR_KEY;

/// A request of an operator. New requests go into [`crate::compat::FurtherQuestion`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Asks for the state of the cluster.
    Status,
    /// Asks for the clients that are connected to its nodes.
    Clients,
    /// Asks for reasons why a node must not be stopped now.
    SafeToStop {
        /// The node.
        node: i32,
    },
    /// Moves all replicas of a node to others, and removes it from the cluster.
    Remove {
        /// The node.
        node: i32,
        /// Cancels the removal.
        cancel: bool,
    },
    /// Makes the next moves towards an even distribution of replicas.
    Rebalance,
    /// Compares the replicas of a partition.
    Verify {
        /// Name of the topic.
        topic: String,
        /// Index in the topic.
        partition: i32,
        /// The offset to begin with.
        from: i64,
    },
    /// Asks whether the ACLs allow an operation.
    AclCheck(AclCheck),
    /// Asks for the requests that the ACLs denied.
    AclDenied,
    /// Asks for the access mode.
    AclMode,
    /// Changes the access mode.
    SetAclMode(AccessMode),
    /// Ends all sessions of the console.
    EndSessions,
    /// Begins a task in the cluster's store, or asks again for its result.
    Store {
        /// A random id, the same in all repetitions.
        id: uuid::Uuid,
        /// The task.
        task: StoreTask,
    },
    /// Asks for the causes of a group's lag. Some need repeated questions to the same node.
    Why {
        /// The group.
        group: String,
    },
    /// A request for the schema registry.
    Registry(RegistryRequest),
    /// A request about mirrors.
    Mirror(MirrorQuestion),
}

/// The question whether the ACLs allow an operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AclCheck {
    /// The principal, such as `User:billing`.
    pub principal: String,
    /// The address of the client. Without it, ACLs for single hosts do not match.
    pub host: Option<IpAddr>,
    /// The operation.
    pub operation: Operation,
    /// Type of the resource.
    pub resource_type: ResourceType,
    /// Name of the resource.
    pub resource: String,
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// To `Status`.
    Status(Box<Status>),
    /// To `Clients`.
    Clients(Connected),
    /// To `SafeToStop`: the reasons; empty if the node may be stopped.
    Reasons(Vec<String>),
    /// To `Verify`.
    Verified(Verified),
    /// To `AclCheck`.
    Decision {
        /// Whether the operation is allowed while the access mode is `on`.
        is_allowed: bool,
        /// The rule that decides.
        rule: String,
        /// The access mode.
        mode: AccessMode,
    },
    /// To `AclDenied`.
    Denied(DeniedRequests),
    /// To `AclMode`.
    AccessMode {
        /// The mode.
        mode: AccessMode,
        /// The users with a password.
        users: Vec<String>,
        /// The ACLs. In the mode `off`, no other request lists them.
        acls: Vec<Acl>,
    },
    /// To `Store`.
    Store(Box<StoreResult>),
    /// To `Why`.
    Why(Explanation),
    /// To `Registry`.
    Registry(RegistryResponse),
    /// To `Mirror`.
    Mirror(MirrorReply),
    /// The command was executed.
    Done,
    /// The command has further steps: send it again.
    GoesOn,
    /// The request was refused.
    Refused {
        /// Kafka's error code.
        code: i16,
        /// The reason, and a way out.
        message: String,
    },
}

/// A replica that differs from its leader, or that could not be compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Its node.
    pub node: i32,
    /// The replica is damaged or differs, and is copied again. Otherwise it was not compared.
    pub is_damaged: bool,
    /// The reason.
    pub reason: String,
}

/// The result of `dlog cluster verify` for one range of records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// Offset of the next piece; `None` at the end of the committed records.
    pub next: Option<i64>,
    /// Bytes that each replica read.
    pub bytes: usize,
    /// Replicas that differ, or were not compared.
    pub findings: Vec<Finding>,
}

#[cfg(test)]
mod tests {
    use crate::compat::{FurtherQuestion, FurtherReply};
    use dlog_broker_mirror::MirrorTask;
    use dlog_messages::check;

    use super::*;

    #[test]
    fn a_mirror_asks_its_source_as_an_operator_does() {
        let question = MirrorQuestion::Status(None);
        let request = question.to_request();
        assert_eq!(request, r#"{"mirror":{"status":null}}"#);
        assert_eq!(
            request,
            serde_json::to_string(&Question::Mirror(question)).unwrap()
        );
    }

    #[test]
    fn dlog_cluster_of_released_versions_reads_these_answers_and_asks_these_questions() {
        check::<Question>("Question");
        check::<MirrorTask>("MirrorTask");
        check::<Reply>("Reply");
        check::<FurtherQuestion>("FurtherQuestion");
        check::<FurtherReply>("FurtherReply");
    }
}

//! Compatibility: the types that exist only because the released [`Question`] and [`Reply`] are exhaustive.
//!
//! A new variant there would break code that was written for 0.3.0, so it goes into the types below.

use dlog_broker_backup_tasks::compat::{FurtherStoreResult, FurtherStoreTask};
use dlog_security::acl::{Acl, Operation, ResourceType};
use dlog_security::{GroupName, Profile};
use dlog_view::throttled::Throttled;
use serde::{Deserialize, Serialize};

use crate::access::Denial;
use crate::operator_messages::AclCheck;
#[cfg(doc)]
use crate::operator_messages::{Question, Reply};

/// A request that [`Question`] lacks. It is sent in the same way, and gets a [`FurtherReply`] or a [`Reply`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FurtherQuestion {
    /// As [`Question::Store`].
    Store {
        /// A random id, the same in all repetitions.
        id: uuid::Uuid,
        /// The task.
        task: FurtherStoreTask,
    },
    /// Moves the leaderships of a node to other nodes, or lets it lead again.
    Demote {
        /// The node.
        node: i32,
        /// `false` ends its demotion and its verdict.
        is_demoted: bool,
    },
    /// Asks for the clients that quotas have throttled recently.
    Throttled,
    /// Asks for the user and the groups of the caller.
    Caller,
    /// As [`Question::AclCheck`], for the caller. It needs no right.
    OwnCheck {
        /// The operation.
        operation: Operation,
        /// Type of the resource.
        resource_type: ResourceType,
        /// Name of the resource.
        resource: String,
    },
    /// As [`Question::AclCheck`], for a user with groups.
    MemberCheck {
        /// The user and the request.
        check: AclCheck,
        /// The groups.
        groups: Vec<GroupName>,
    },
    /// Cancels the removal of a node, and the moves away from it.
    RollBackRemoval {
        /// The node.
        node: i32,
    },
    /// Asks which requests of [`Question::AclDenied`] match a DENY.
    DenyRules,
    /// Asks for warnings about these ACLs, given the token settings of the node. The reply is [`Reply::Reasons`].
    AclWarnings(Vec<Acl>),
}

/// An answer that [`Reply`] lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FurtherReply {
    /// To `Store`.
    Store(FurtherStoreResult),
    /// To `Throttled`.
    Throttled(Throttled),
    /// To `Caller`.
    Caller {
        /// The principal, such as `User:billing`.
        principal: String,
        /// The groups and the person.
        profile: Profile,
        /// Whether `super.users` names the user or one of its groups.
        is_super: bool,
    },
    /// To `DenyRules`: each request with its DENY.
    DenyRules(Vec<(Denial, Acl)>),
}

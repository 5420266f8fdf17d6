//! The lines of the audit log for changes of the metadata that callers have asked for.

use dlog_metadata::MetadataImage;
use dlog_security::{AccessMode, Caller};
use kafka_protocol::ResponseError;

use super::plan::TopicError;
use super::{Answer, Command};
use crate::request_id;

/// A change that is logged when its result is known.
pub(super) struct Audited {
    caller: Caller,
    is_of_security: bool,
    parts: Vec<String>,
}

impl Audited {
    /// `None` for the cluster's own commands. In the access mode `off`, only changes of security are logged.
    pub(super) fn of(command: &Command, image: &MetadataImage) -> Option<Self> {
        let caller = request_id::caller()?;
        let (is_of_security, parts) = match command {
            Command::ChangeSecurity(change) => (true, change.parts()),
            _ if image.security().mode == AccessMode::Off => return None,
            _ => (false, vec![describe(command, image)?]),
        };
        Some(Self {
            caller,
            is_of_security,
            parts,
        })
    }

    /// Logs the change, unless it was refused.
    pub(super) fn log(self, result: &Result<Answer, TopicError>) {
        let result = match result {
            Ok(_) => "done",
            // The controller may have carried it out all the same.
            Err(error) if error.code == ResponseError::RequestTimedOut => "unknown",
            Err(_) => return,
        };
        let principal = self.caller.principal().to_string();
        let (principal, host) = (principal.escape_debug(), self.caller.host());
        for change in self.parts.iter().map(|part| part.escape_debug()) {
            if self.is_of_security {
                tracing::info!(target: "audit", event = "security_changed", %principal, %host, %change, result, "users, ACLs, the access mode or quotas were changed");
            } else {
                tracing::info!(target: "audit", event = "cluster_changed", %principal, %host, %change, result, "topics, settings or nodes were changed");
            }
        }
    }
}

/// The text for a change. It has no values of settings, because they may be secret.
fn describe(command: &Command, image: &MetadataImage) -> Option<String> {
    Some(match command {
        Command::CreateTopic { new, .. } => format!("created the topic {}", new.name),
        Command::AddPartitions { topic, total, .. } => {
            format!("gave the topic {topic} {total} partitions")
        }
        Command::DeleteTopic { id } => {
            format!("deleted the topic {}", image.topic_by_id(*id)?.name)
        }
        Command::Configure {
            resource, changes, ..
        } => {
            let names: Vec<_> = changes.iter().map(|(name, _)| name.as_str()).collect();
            format!("changed {} of {resource:?}", names.join(", "))
        }
        Command::Reassign { partitions, .. } => {
            format!("reassigned {} partitions", partitions.len())
        }
        Command::Elect { election, .. } => format!("elected leaders ({election:?})"),
        Command::Rebalance => "rebalanced the replicas".to_owned(),
        Command::Leave {
            node,
            is_leaving: true,
        } => format!("began to remove node {node}"),
        Command::Leave { node, .. } => format!("cancelled the removal of node {node}"),
        Command::Unregister { node } => format!("unregistered node {node}"),
        _ => return None,
    })
}

//! The lines of the audit log: each change, with its caller.
//!
//! Each change of the metadata passes [`Cluster::submit`](super::Cluster::submit), which logs it. Handlers log all other changes
//! through `access::audit`. *A refused change has no line, and no line has the value of a setting, which may be secret.*

use dlog_broker_node::{request_id, tiering};
use dlog_metadata::MetadataImage;
use dlog_metadata::record::ConfigResource;
use dlog_security::Caller;
use kafka_protocol::ResponseError;

use super::moves::Election;
use super::plan::TopicError;
use super::text::listed;
use super::{Answer, Command};

/// Most bytes of the text of one change. A request may name many partitions, and names of 32 KiB.
const MAX_CHANGE_BYTES: usize = 4_000;

/// The kind of a change. Each one has its event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Users, ACLs, the access mode and quotas.
    Security,
    /// Topics, settings, replicas and nodes.
    Cluster,
    /// Records, groups, their offsets, and transactions.
    Data,
    /// Backups and restores.
    Store,
}

/// The result of a change that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Done,
    /// The caller got a timeout, and the change may have been made all the same.
    Unknown,
}

impl Effect {
    /// The effect of a request with this result; `None` if it was refused.
    pub fn of<T>(result: &Result<T, TopicError>) -> Option<Self> {
        Self::of_code(
            result
                .as_ref()
                .map_or_else(|error| error.code.code(), |_| 0),
        )
    }

    /// As [`Effect::of`], for an error code of an answer.
    pub fn of_code(code: i16) -> Option<Self> {
        match ResponseError::try_from_code(code) {
            None => Some(Self::Done),
            // The last two: the change is in a log, but too few replicas have acknowledged it so far.
            Some(
                ResponseError::RequestTimedOut
                | ResponseError::NotEnoughReplicasAfterAppend
                | ResponseError::CoordinatorNotAvailable,
            ) => Some(Self::Unknown),
            Some(_) => None,
        }
    }
}

/// Writes one line.
pub fn log(caller: &Caller, subject: Subject, change: &str, effect: Effect) {
    let result = match effect {
        Effect::Done => "done",
        Effect::Unknown => "unknown",
    };
    let (principal, host) = (caller.principal().to_string(), caller.host());
    let change = shortened(change, MAX_CHANGE_BYTES);
    let (principal, change) = (principal.escape_debug(), change.escape_debug());
    let person = caller.profile().person();
    match subject {
        Subject::Security => {
            tracing::info!(target: "audit", event = "security_changed", %principal, person, %host, %change, result, "users, ACLs, the access mode or quotas were changed");
        }
        Subject::Cluster => {
            tracing::info!(target: "audit", event = "cluster_changed", %principal, person, %host, %change, result, "topics, settings or nodes were changed");
        }
        Subject::Data => {
            tracing::info!(target: "audit", event = "data_changed", %principal, person, %host, %change, result, "records, groups, offsets or transactions were changed");
        }
        Subject::Store => {
            tracing::info!(target: "audit", event = "store_changed", %principal, person, %host, %change, result, "an object storage task was carried out");
        }
    }
}

/// The beginning of a long text, with a mark at its end.
pub fn shortened(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(max_bytes)])
}

/// A change of the metadata, which is logged when its result is known.
pub(super) struct Audited {
    caller: Caller,
    subject: Subject,
    parts: Vec<String>,
}

impl Audited {
    /// `None` for the cluster's own commands.
    pub(super) fn of(command: &Command, image: &MetadataImage) -> Option<Self> {
        let caller = request_id::caller()?;
        let subject = match command {
            Command::ChangeSecurity(_) => Subject::Security,
            _ => Subject::Cluster,
        };
        Some(Self {
            caller,
            subject,
            parts: describe(command, image),
        })
    }

    /// Logs the parts of the change that were not refused.
    pub(super) fn log(self, result: &Result<Answer, TopicError>) {
        let Some(effect) = Effect::of(result) else {
            return;
        };
        for (at, part) in self.parts.iter().enumerate() {
            if !matches!(result, Ok(Answer::Each(each)) if each.get(at).is_some_and(Result::is_err))
            {
                log(&self.caller, self.subject, part, effect);
            }
        }
    }
}

fn resource_text(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Topic(name) => format!("the topic {name}"),
        ConfigResource::Broker(Some(node)) => format!("node {node}"),
        ConfigResource::Broker(None) => "all nodes".to_owned(),
        ConfigResource::Group(id) => format!("the group {id}"),
        ConfigResource::ClientMetrics(name) => format!("the client metrics subscription {name}"),
    }
}

/// The texts for a command: one for each result, if its answer is [`Answer::Each`].
fn describe(command: &Command, image: &MetadataImage) -> Vec<String> {
    vec![match command {
        Command::ChangeSecurity(change) => return change.parts(),
        Command::Mirror(change) => return change.describe(image),
        Command::CreateTopic { new, .. } => format!("created the topic {}", new.name),
        Command::AddPartitions { topic, total, .. } => {
            format!("gave the topic {topic} {total} partitions")
        }
        Command::DeleteTopic { id } => match image.topic_by_id(*id) {
            Some(topic) => format!("deleted the topic {}", topic.name),
            None => format!("deleted the topic with the id {id}"),
        },
        Command::Configure {
            resource, changes, ..
        } => {
            let names = listed(changes.iter().map(|(name, _)| name));
            let effect = tiering::audit_suffix(image, resource, changes);
            format!("changed {names} of {}{effect}", resource_text(resource))
        }
        Command::Reassign { partitions, .. } => {
            let moves = partitions.iter().map(|(name, replicas)| {
                let (topic, index) = (&name.topic, name.index);
                match replicas {
                    Some(nodes) => format!("reassigned {topic}-{index} to {nodes:?}"),
                    None => format!("cancelled the move of {topic}-{index}"),
                }
            });
            return moves.collect();
        }
        Command::Elect {
            election,
            partitions,
        } => {
            let names = partitions.as_ref().map(|names| {
                listed(
                    names
                        .iter()
                        .map(|name| format!("{}-{}", name.topic, name.index)),
                )
            });
            let names = names.as_deref().unwrap_or("all partitions");
            let kind = match election {
                Election::Preferred => "preferred",
                Election::Unclean => "unclean",
                Election::UncleanWhereAllowed => "unclean where allowed",
            };
            format!("elected leaders ({kind}) for {names}")
        }
        Command::Rebalance => "rebalanced the replicas".to_owned(),
        Command::Leave {
            node,
            is_leaving: true,
            ..
        } => format!("began to remove node {node}"),
        Command::Leave { node, .. } | Command::RollBackRemoval { node, .. } => {
            format!("cancelled the removal of node {node}")
        }
        Command::Demote {
            node,
            is_demoted: true,
            ..
        } => format!("demoted node {node}"),
        Command::Demote { node, .. } => format!("undemoted node {node}"),
        Command::Unregister { node, .. } => format!("unregistered node {node}"),
        _ => return Vec::new(),
    }]
}

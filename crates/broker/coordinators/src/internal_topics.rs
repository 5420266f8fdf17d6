//! The topics in which the coordinators keep their state. This is the one list of them.
//!
//! Clients can read them and change their settings. They cannot write to them, delete them, delete records of them or add
//! partitions: coordinators would read foreign records as commits, or would no longer find what they wrote. Such a topic always
//! gets the settings that its coordinator needs, also when a client creates it.
//!
//! The same restrictions apply to the topic of the schema registry while it is [protected](schemas_topic::is_protected).

use std::borrow::Cow;
use std::sync::Arc;

use dlog_broker_cluster::plan::{NewTopic, TopicError};
use dlog_metadata::{ConfigResource, MetadataImage, schemas_topic};
use dlog_security::{AccessMode, Principal};
use kafka_protocol::ResponseError;

use crate::coordinator::Kind;
use crate::groups::GroupKind;
use crate::share::dead_letters::automatic;
use crate::share::store::ShareStateKind;
use crate::state::CoordinatorState;
use crate::transactions::TransactionKind;

/// The topics of all coordinators.
pub const ALL: [&str; 3] = [
    GroupKind::TOPIC,
    TransactionKind::TOPIC,
    ShareStateKind::TOPIC,
];

/// The topic of the probe's records. The probe is in `dlog-broker-monitoring`.
pub const PROBE_TOPIC: &str = dlog_backup::recovered_metadata::PROBE_TOPIC;

/// The client id of the probe.
pub const PROBE_CLIENT_ID: &str = "dlog-probe";

/// The client id of Kafka's own tools.
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// Whether the topic is the server's own: clients that list topics leave it out.
pub fn is_internal(name: &str) -> bool {
    dlog_backup::recovered_metadata::is_internal(name)
}

/// Whether a caller may not write to the topic. Nodes may write to internal topics, and clients may not. While ACLs are not
/// enforced, the client id decides: Kafka's tools may, and the probe may write to its topic.
pub fn is_closed_to(
    caller: &Principal,
    client_id: Option<&str>,
    mode: AccessMode,
    topic: &str,
) -> bool {
    if !is_internal(topic) || *caller == Principal::Node {
        return false;
    }
    let writer = match topic {
        PROBE_TOPIC => PROBE_CLIENT_ID,
        _ => ADMIN_CLIENT_ID,
    };
    mode == AccessMode::On || client_id != Some(writer)
}

/// Whether a caller may not write to the topic, because it contains the schemas of the built-in registry. Only that registry may.
/// While ACLs are not enforced, its client id identifies it.
pub fn is_reserved_for_registry(
    image: &MetadataImage,
    caller: &Principal,
    client_id: Option<&str>,
    topic: &str,
) -> bool {
    let is_registry = || {
        client_id == Some(schemas_topic::CLIENT_ID)
            && (*caller == Principal::Node || image.security().mode != AccessMode::On)
    };
    has_protected_schemas(image, topic) && !is_registry()
}

fn has_protected_schemas(image: &MetadataImage, topic: &str) -> bool {
    let is_protected = |topic: &Arc<_>| schemas_topic::is_protected(image, topic);
    topic == schemas_topic::NAME && image.topic(topic).is_some_and(is_protected)
}

/// Rejects an operation of clients on the topic of a coordinator or of the registry; `operation` completes "… cannot". The probe's
/// topic has no state: once the probe is turned off, it may be deleted.
///
/// # Errors
/// `INVALID_TOPIC_EXCEPTION`.
pub fn refuse(image: &MetadataImage, topic: &str, operation: &str) -> Result<(), TopicError> {
    if has_protected_schemas(image, topic) {
        let message = schemas_topic::rejection(operation);
        return Err(TopicError::new(
            ResponseError::InvalidTopicException,
            message,
        ));
    }
    if !ALL.contains(&topic) {
        return Ok(());
    }
    let message = format!(
        "{topic} is an internal topic and cannot {operation}: the server keeps the state of its groups and transactions in such topics."
    );
    Err(TopicError::new(
        ResponseError::InvalidTopicException,
        message,
    ))
}

/// The topic as its coordinator creates it.
fn template(state: &CoordinatorState, name: &str) -> Option<NewTopic> {
    match name {
        GroupKind::TOPIC => Some(GroupKind::new_topic(state)),
        TransactionKind::TOPIC => Some(TransactionKind::new_topic(state)),
        ShareStateKind::TOPIC => Some(ShareStateKind::new_topic(state)),
        _ => None,
    }
}

/// An internal topic or an automatic dead-letter topic with the settings that it needs, except those that the request sets. Other
/// topics stay as they are.
pub fn completed<'a>(state: &CoordinatorState, new: &'a NewTopic) -> Cow<'a, NewTopic> {
    let of_dead_letters = || automatic::template(&state.image(), &new.name);
    let Some(template) = template(state, &new.name).or_else(of_dead_letters) else {
        return Cow::Borrowed(new);
    };
    let mut new = new.clone();
    if new.partitions == -1 && new.assignments.is_empty() {
        new.partitions = template.partitions;
    }
    for (name, value) in template.configs {
        if new.configs.iter().all(|(given, _)| *given != name) {
            new.configs.push((name, value));
        }
    }
    Cow::Owned(new)
}

/// Completes the settings of all topics of coordinators when this node starts.
pub async fn repair_all(state: &Arc<CoordinatorState>) {
    for topic in ALL {
        if let Err(error) = repair(state, topic).await {
            tracing::error!(event = "internal_topic_settings", topic, %error, "missing settings of an internal topic could not be set");
        }
    }
}

/// Sets the missing settings that the coordinator needs. Earlier versions created these topics like any other when a client asked
/// for them first: their records would expire.
///
/// # Errors
/// When the metadata cannot be written.
async fn repair(state: &Arc<CoordinatorState>, name: &str) -> Result<(), TopicError> {
    let image = state.image();
    let (Some(topic), Some(template)) = (image.topic(name), template(state, name)) else {
        return Ok(());
    };
    let missing = template
        .configs
        .into_iter()
        .filter(|(config, _)| !topic.configs.contains_key(config));
    let missing: Vec<_> = missing
        .map(|(config, value)| (config, Some(value)))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    tracing::warn!(event = "internal_topic_settings", topic = name, settings = ?missing, "an internal topic lacked required settings; they are set now");
    let topic = ConfigResource::Topic(name.to_owned());
    state.change_configs(&topic, &missing, false).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_id_opens_internal_topics_only_while_acls_are_not_enforced() {
        use AccessMode::{Off, On, Watch};
        let closed = |caller, id, topic| {
            [Off, Watch, On].map(|mode| is_closed_to(&caller, Some(id), mode, topic))
        };
        let offsets = GroupKind::TOPIC;
        let cases = [
            (Principal::Node, "any", offsets, [false; 3]),
            (Principal::Node, "any", PROBE_TOPIC, [false; 3]),
            (Principal::Anonymous, "any", "orders", [false; 3]),
            (Principal::Anonymous, "any", offsets, [true; 3]),
            (
                Principal::Anonymous,
                ADMIN_CLIENT_ID,
                offsets,
                [false, false, true],
            ),
            (
                Principal::Anonymous,
                ADMIN_CLIENT_ID,
                PROBE_TOPIC,
                [true; 3],
            ),
            (
                Principal::Anonymous,
                PROBE_CLIENT_ID,
                PROBE_TOPIC,
                [false, false, true],
            ),
        ];
        for (caller, id, topic, expected) in cases {
            assert_eq!(closed(caller, id, topic), expected, "{id} {topic}");
        }
    }
}

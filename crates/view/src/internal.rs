//! The records of `__consumer_offsets` and `__transaction_state` as JSON. The key of a record decides the form of its value.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dlog_groups::CodecError;
use dlog_groups::codec::{
    CONSUMER_PROTOCOL_TYPE, CurrentValue, GroupEpochValue, GroupMetadataValue, HeldPartitions,
    MemberValue, OffsetCommitValue, RecordKey, RegexValue, ShareCurrentValue, ShareEpochValue,
    ShareMemberValue, SharePartitionsOf, ShareStatePartitionsValue, StoredMember, TargetEpochValue,
    TargetMemberValue, TopicPartitions, assigned_partitions, kind, subscribed_topics,
};
use dlog_transactions::TransactionState;
use dlog_transactions::codec::{TransactionValue, decode_key};
use serde_json::{Value, json};

use crate::snapshot::OFFSETS_TOPIC;
use crate::streams_records;

/// A topic of coordinators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InternalTopic {
    /// `__consumer_offsets`.
    Offsets,
    /// `__transaction_state`.
    Transactions,
}

impl InternalTopic {
    /// Returns the topic with this name.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            OFFSETS_TOPIC => Some(Self::Offsets),
            "__transaction_state" => Some(Self::Transactions),
            _ => None,
        }
    }

    /// Returns the JSON of a key. `None` for a type of record that this release does not know.
    ///
    /// # Errors
    /// When the key is damaged.
    pub fn key(self, key: &[u8]) -> Result<Option<String>, CodecError> {
        let json = match self {
            Self::Offsets => group_key(RecordKey::decode(key)?),
            Self::Transactions => {
                decode_key(key)?.map(|id| json!({"type": "transaction", "transactional_id": id}))
            }
        };
        Ok(json.map(|json| json.to_string()))
    }

    /// Returns the JSON of a value, as [`InternalTopic::key`] does.
    ///
    /// # Errors
    /// When the key or the value is damaged.
    pub fn value(self, key: &[u8], value: &[u8]) -> Result<Option<String>, CodecError> {
        let json = match self {
            Self::Offsets => group_value(RecordKey::decode(key)?, value)?,
            Self::Transactions => decode_key(key)?.map(|_| transaction(value)).transpose()?,
        };
        Ok(json.map(|json| json.to_string()))
    }
}

fn group_key(key: RecordKey<'_>) -> Option<Value> {
    Some(match key {
        RecordKey::Offset {
            group,
            topic,
            partition,
        } => {
            json!({"type": "offset", "group": group, "topic": topic, "partition": partition})
        }
        RecordKey::Group { group } => json!({"type": "classic_group", "group": group}),
        RecordKey::OfGroup { kind, group } => json!({"type": type_name(kind)?, "group": group}),
        RecordKey::OfPart { kind, group, part } => {
            let name = if kind == kind::CONSUMER_REGEX {
                "regex"
            } else {
                "member_id"
            };
            json!({"type": type_name(kind)?, "group": group, name: part})
        }
        RecordKey::Other { .. } => return None,
    })
}

fn type_name(kind: i16) -> Option<&'static str> {
    Some(match kind {
        kind::CONSUMER_GROUP => "consumer_group",
        kind::CONSUMER_PARTITIONS => "consumer_topics",
        kind::CONSUMER_MEMBER => "consumer_member",
        kind::CONSUMER_TARGET => "consumer_target",
        kind::CONSUMER_TARGET_MEMBER => "consumer_target_assignment",
        kind::CONSUMER_CURRENT => "consumer_current_assignment",
        kind::CONSUMER_REGEX => "consumer_regex",
        kind::SHARE_GROUP => "share_group",
        kind::SHARE_MEMBER => "share_member",
        kind::SHARE_TARGET => "share_target",
        kind::SHARE_TARGET_MEMBER => "share_target_assignment",
        kind::SHARE_CURRENT => "share_current_assignment",
        kind::SHARE_STATE_PARTITIONS => "share_partitions",
        kind::STREAMS_GROUP => "streams_group",
        kind::STREAMS_MEMBER => "streams_member",
        kind::STREAMS_TARGET => "streams_target",
        kind::STREAMS_TARGET_MEMBER => "streams_target_assignment",
        kind::STREAMS_CURRENT => "streams_current_assignment",
        kind::STREAMS_TOPOLOGY => "streams_topology",
        _ => return None,
    })
}

fn group_value(key: RecordKey<'_>, value: &[u8]) -> Result<Option<Value>, CodecError> {
    match key {
        RecordKey::Offset { .. } => offset(value).map(Some),
        RecordKey::Group { .. } => classic_group(value).map(Some),
        RecordKey::OfGroup { kind, .. } => of_group(kind, value),
        RecordKey::OfPart { kind, .. } => of_part(kind, value),
        RecordKey::Other { .. } => Ok(None),
    }
}

fn offset(value: &[u8]) -> Result<Value, CodecError> {
    let it = OffsetCommitValue::decode(value)?;
    Ok(json!({
        "offset": it.offset,
        "leader_epoch": it.leader_epoch,
        "metadata": it.metadata,
        "commit_timestamp_ms": it.commit_timestamp_ms,
        "expire_timestamp_ms": it.expire_timestamp_ms,
        "topic_id": it.topic_id,
    }))
}

fn classic_group(value: &[u8]) -> Result<Value, CodecError> {
    let it = GroupMetadataValue::decode(value)?;
    let is_consumer = it.protocol_type == CONSUMER_PROTOCOL_TYPE;
    Ok(json!({
        "protocol_type": it.protocol_type,
        "generation": it.generation,
        "protocol": it.protocol,
        "leader": it.leader,
        "state_timestamp_ms": it.state_timestamp_ms,
        "members": Value::from_iter(it.members.iter().map(|member| classic_member(member, is_consumer))),
    }))
}

/// Subscriptions and assignments of other protocols are in base64.
fn classic_member(it: &StoredMember, is_consumer: bool) -> Value {
    let topics = subscribed_topics(&it.subscription)
        .ok()
        .filter(|_| is_consumer);
    let assigned = assigned_partitions(&it.assignment)
        .ok()
        .filter(|_| is_consumer);
    let of_topic = |(topic, partitions)| json!({"topic": topic, "partitions": partitions});
    json!({
        "member_id": it.member_id,
        "instance_id": it.group_instance_id,
        "client_id": it.client_id,
        "client_host": it.client_host,
        "rebalance_timeout_ms": it.rebalance_timeout_ms,
        "session_timeout_ms": it.session_timeout_ms,
        "subscription": topics.map_or_else(|| STANDARD.encode(&it.subscription).into(), Value::from),
        "assignment": assigned.map_or_else(
            || Value::from(STANDARD.encode(&it.assignment)),
            |all| all.into_iter().map(of_topic).collect(),
        ),
    })
}

fn of_group(kind: i16, value: &[u8]) -> Result<Option<Value>, CodecError> {
    let named = |all: &[SharePartitionsOf]| -> Value {
        let one = |(id, topic, partitions): &SharePartitionsOf| json!({"topic_id": id, "topic": topic, "partitions": partitions});
        all.iter().map(one).collect()
    };
    Ok(Some(match kind {
        kind::CONSUMER_GROUP => {
            let it = GroupEpochValue::decode(value)?;
            json!({"epoch": it.epoch, "metadata_hash": it.metadata_hash})
        }
        kind::SHARE_GROUP => {
            let it = ShareEpochValue::decode(value)?;
            json!({"epoch": it.epoch, "metadata_hash": it.metadata_hash})
        }
        kind::CONSUMER_TARGET | kind::SHARE_TARGET | kind::STREAMS_TARGET => {
            let it = TargetEpochValue::decode(value)?;
            json!({"assignment_epoch": it.assignment_epoch, "timestamp_ms": it.timestamp_ms})
        }
        kind::SHARE_STATE_PARTITIONS => {
            let it = ShareStatePartitionsValue::decode(value)?;
            let deleting = it
                .deleting
                .iter()
                .map(|(id, topic)| json!({"topic_id": id, "topic": topic}));
            json!({
                "initializing": named(&it.initializing),
                "initialized": named(&it.initialized),
                "deleting": Value::from_iter(deleting),
            })
        }
        _ => return streams_records::value(kind, value),
    }))
}

fn of_part(kind: i16, value: &[u8]) -> Result<Option<Value>, CodecError> {
    let by_id = |all: &[TopicPartitions]| -> Value {
        all.iter()
            .map(|(id, partitions)| json!({"topic_id": id, "partitions": partitions}))
            .collect()
    };
    let held = |all: &[HeldPartitions]| -> Value {
        let one = |it: &HeldPartitions| json!({"topic_id": it.topic_id, "partitions": it.partitions, "epochs": it.epochs});
        all.iter().map(one).collect()
    };
    Ok(Some(match kind {
        kind::CONSUMER_MEMBER => consumer_member(&MemberValue::decode(value)?),
        kind::SHARE_MEMBER => {
            let it = ShareMemberValue::decode(value)?;
            json!({"rack_id": it.rack_id, "client_id": it.client_id, "client_host": it.client_host, "topics": it.topic_names})
        }
        kind::CONSUMER_TARGET_MEMBER | kind::SHARE_TARGET_MEMBER => {
            json!({"assigned": by_id(&TargetMemberValue::decode(value)?.topics)})
        }
        kind::CONSUMER_CURRENT => {
            let it = CurrentValue::decode(value)?;
            let (assigned, revoking) = (held(&it.assigned), held(&it.revoking));
            json!({"epoch": it.epoch, "previous_epoch": it.previous_epoch, "state": it.state, "assigned": assigned, "revoking": revoking})
        }
        kind::SHARE_CURRENT => {
            let it = ShareCurrentValue::decode(value)?;
            json!({"epoch": it.epoch, "previous_epoch": it.previous_epoch, "state": it.state, "assigned": by_id(&it.assigned)})
        }
        kind::CONSUMER_REGEX => {
            let it = RegexValue::decode(value)?;
            json!({"topics": it.topics, "version": it.version, "timestamp_ms": it.timestamp_ms})
        }
        _ => return streams_records::value(kind, value),
    }))
}

fn consumer_member(it: &MemberValue) -> Value {
    let classic = it.classic.as_ref().map(|it| {
        let protocols = Vec::from_iter(it.protocols.iter().map(|(name, _)| name));
        json!({"session_timeout_ms": it.session_timeout_ms, "protocols": protocols})
    });
    json!({
        "instance_id": it.instance_id,
        "rack_id": it.rack_id,
        "client_id": it.client_id,
        "client_host": it.client_host,
        "topics": it.topic_names,
        "regex": it.topic_regex,
        "rebalance_timeout_ms": it.rebalance_timeout_ms,
        "assignor": it.server_assignor,
        "classic": classic,
    })
}

fn transaction(value: &[u8]) -> Result<Value, CodecError> {
    let it = TransactionValue::decode(value)?;
    let state = TransactionState::from_id(it.status).map(TransactionState::as_str);
    let partitions = it.partitions.iter().flatten();
    let partitions = partitions.map(|it| json!({"topic": it.topic, "partitions": it.partitions}));
    Ok(json!({
        "state": state.map_or_else(|| Value::from(it.status), Value::from),
        "producer_id": it.producer_id,
        "producer_epoch": it.epoch,
        "previous_producer_id": it.previous_producer_id,
        "next_producer_id": it.next_producer_id,
        "next_producer_epoch": it.next_epoch,
        "timeout_ms": it.timeout_ms,
        "partitions": Value::from_iter(partitions),
        "start_ms": it.start_ms,
        "last_update_ms": it.last_update_ms,
        "transaction_version": it.client_version,
    }))
}

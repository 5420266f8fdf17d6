//! The records of streams groups as JSON.

use dlog_groups::CodecError;
use dlog_groups::codec::kind;
use dlog_groups::codec::streams::{
    CurrentValue, GroupValue, HeldTasks, InternalTopic, KeyValue, MemberValue, TaskIds, TaskLists,
    Topology, decode,
};
use serde_json::{Value, json};

/// Returns the JSON of a value. `None` for other types of records.
pub(crate) fn value(kind: i16, value: &[u8]) -> Result<Option<Value>, CodecError> {
    Ok(Some(match kind {
        kind::STREAMS_GROUP => {
            let it: GroupValue = decode(value)?;
            let settings = it.assignment_settings.as_deref().map(pairs);
            json!({"epoch": it.epoch, "metadata_hash": it.metadata_hash, "validated_topology_epoch": it.validated_topology_epoch, "settings": settings})
        }
        kind::STREAMS_TARGET_MEMBER => {
            let it: TaskLists = decode(value)?;
            json!({"active": tasks(&it.active), "standby": tasks(&it.standby)})
        }
        kind::STREAMS_MEMBER => member(&decode(value)?),
        kind::STREAMS_CURRENT => current(&decode(value)?),
        kind::STREAMS_TOPOLOGY => topology(&decode(value)?),
        _ => return Ok(None),
    }))
}

fn pairs(all: &[KeyValue]) -> Value {
    all.iter()
        .map(|it| (it.key.as_str(), it.value.as_str()))
        .collect()
}

fn tasks(all: &[TaskIds]) -> Value {
    all.iter()
        .map(|it| json!({"subtopology": it.subtopology, "partitions": it.partitions}))
        .collect()
}

fn member(it: &MemberValue) -> Value {
    json!({
        "instance_id": it.instance_id,
        "rack_id": it.rack_id,
        "client_id": it.client_id,
        "client_host": it.client_host,
        "rebalance_timeout_ms": it.rebalance_timeout_ms,
        "topology_epoch": it.topology_epoch,
        "process_id": it.process_id,
        "endpoint": it.endpoint.as_ref().map(|it| format!("{}:{}", it.host, it.port)),
        "tags": pairs(&it.client_tags),
    })
}

fn current(it: &CurrentValue) -> Value {
    let one = |it: &HeldTasks| json!({"subtopology": it.subtopology, "partitions": it.partitions, "epochs": it.epochs});
    json!({
        "epoch": it.epoch,
        "previous_epoch": it.previous_epoch,
        "state": it.state,
        "active": Value::from_iter(it.active.iter().map(one)),
        "standby": Value::from_iter(it.standby.iter().map(one)),
        "revoking_active": Value::from_iter(it.revoking_active.iter().map(one)),
        "revoking_standby": Value::from_iter(it.revoking_standby.iter().map(one)),
    })
}

fn topology(it: &Topology) -> Value {
    let topic = |it: &InternalTopic| json!({"topic": it.name, "partitions": it.partitions, "replication_factor": it.replication_factor, "settings": pairs(&it.configs)});
    let parts = it.subtopologies.iter().map(|it| {
        json!({
            "id": it.id,
            "source_topics": it.source_topics,
            "repartition_sinks": it.repartition_sinks,
            "repartition_sources": Value::from_iter(it.repartition_sources.iter().map(topic)),
            "changelogs": Value::from_iter(it.changelogs.iter().map(topic)),
        })
    });
    json!({"epoch": it.epoch, "subtopologies": Value::from_iter(parts)})
}

#[cfg(test)]
mod tests {
    use dlog_groups::codec::RecordKey;
    use dlog_groups::codec::streams::encode;

    use super::*;
    use crate::internal::InternalTopic::Offsets;

    #[test]
    fn a_target_assignment_names_its_member_and_tasks() {
        let key = RecordKey::OfPart {
            kind: kind::STREAMS_TARGET_MEMBER,
            group: "g",
            part: "m",
        };
        let standby = vec![TaskIds {
            subtopology: "1".to_owned(),
            partitions: vec![2],
        }];
        let (key, value) = (
            key.encode().unwrap(),
            encode(&TaskLists {
                standby,
                ..TaskLists::default()
            })
            .unwrap(),
        );
        let parsed = |text: Option<String>| text.unwrap().parse::<Value>().unwrap();
        assert_eq!(
            parsed(Offsets.key(&key).unwrap()),
            json!({"type": "streams_target_assignment", "group": "g", "member_id": "m"})
        );
        assert_eq!(
            parsed(Offsets.value(&key, &value).unwrap()),
            json!({"active": [], "standby": [{"subtopology": "1", "partitions": [2]}]})
        );
    }
}

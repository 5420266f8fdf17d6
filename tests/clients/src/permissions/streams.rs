//! The APIs of streams groups. Their rows build the request of a consumer group with the same names.

use kafka_protocol::messages::RequestKind;

use crate::streams::messages::{self, DESCRIBE, DESCRIPTION_UPDATE, HEARTBEAT};

/// The body of the request with this key. `None` for other APIs.
pub fn encode(key: i16, version: i16, request: &RequestKind) -> Option<Vec<u8>> {
    Some(match (key, request) {
        (HEARTBEAT, RequestKind::ConsumerGroupHeartbeat(it)) => {
            let sources: Vec<&str> = it
                .subscribed_topic_names
                .iter()
                .flatten()
                .map(|it| it.as_str())
                .collect();
            messages::heartbeat(&it.group_id, &it.member_id, it.member_epoch, Some(&sources))
        }
        (DESCRIPTION_UPDATE, RequestKind::ConsumerGroupHeartbeat(it)) => {
            messages::description_update(&it.group_id, &it.member_id)
        }
        (DESCRIBE, RequestKind::ConsumerGroupDescribe(it)) => messages::describe(
            &Vec::from_iter(it.group_ids.iter().map(|it| it.as_str())),
            version,
        ),
        _ => return None,
    })
}

/// The layout of a refused heartbeat, or of groups without members and internal topics. See [`super::newer::layout`].
pub fn layout(key: i16, version: i16) -> Option<String> {
    let group = "error_code text text text 8 topology?[ 4 parts[ text texts texts a[ ] b[ ] ] ] members[ ] 4";
    Some(match (key, version) {
        (HEARTBEAT, 0) => {
            "4 error_code text text 16 statuses[ ] a[ ] b[ ] c[ ] 4 endpoints[ ]".to_owned()
        }
        (HEARTBEAT, _) => {
            "4 error_code text text 20 statuses[ ] a[ ] b[ ] c[ ] 5 endpoints[ ]".to_owned()
        }
        (DESCRIBE, 0) => format!("4 groups[ {group} ]"),
        (DESCRIBE, _) => format!("4 groups[ {group} description?[ ] 1 text ]"),
        (DESCRIPTION_UPDATE, _) => "4 error_code text".to_owned(),
        _ => return None,
    })
}

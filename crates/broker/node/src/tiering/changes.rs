//! The changes that begin and end tiering, and those that it refuses. It refuses all settings that Kafka refuses.

use dlog_backup::recovered_metadata::{is_internal, is_left_out};
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::topic::{TopicValues, asks_for_tiering, is_tiered};
use dlog_metadata::image::Configs;
use dlog_metadata::record::TIERING_VERSION;
use dlog_metadata::{ConfigResource, MetadataImage};

/// The name of a setting, and its new value. `None` removes the setting.
type Change = (String, Option<String>);

fn switches_on((name, value): &Change) -> bool {
    value.as_ref().is_some_and(|it| asks_for_tiering(name, it))
}

fn switches_off(change: &Change) -> bool {
    change.0 == TopicValues::remote_storage_enable.name && !switches_on(change)
}

/// Whether the settings of a new topic make it tiered.
pub fn is_requested(settings: &[(String, String)]) -> bool {
    settings
        .iter()
        .any(|(name, value)| asks_for_tiering(name, value))
}

/// Whether these changes make a topic tiered that is not tiered yet.
pub fn begins(image: &MetadataImage, resource: &ConfigResource, changes: &[Change]) -> bool {
    matches!(resource, ConfigResource::Topic(_))
        && !image.configs(resource).is_some_and(is_tiered)
        && changes.iter().any(switches_on)
}

/// Returns the end of the audit line for these changes. It is empty unless they switch tiering off.
pub fn audit_suffix(
    image: &MetadataImage,
    resource: &ConfigResource,
    changes: &[Change],
) -> &'static str {
    if image.configs(resource).is_some_and(is_tiered) && changes.iter().any(switches_off) {
        ", which switches tiered storage off and deletes the offloaded records"
    } else {
        ""
    }
}

/// Returns the reason why a broker that `reads` this version of the metadata must not register.
pub fn reader_refusal(image: &MetadataImage, reads: u32) -> Option<&'static str> {
    let message = "the cluster has used tiered storage, which this release cannot read: start the release of the other nodes";
    (reads < TIERING_VERSION && image.tiering().store_id().is_some()).then_some(message)
}

/// Returns the reason why a topic, which may be new, cannot have the settings `after`. The defaults are those of `node_id`.
pub fn settings_refusal(
    image: &MetadataImage,
    name: &str,
    after: &Configs,
    node_id: i32,
    given: &StaticConfigs,
) -> Option<String> {
    let before = image.topic(name).map(|it| &it.configs);
    if !is_tiered(after) && !before.is_some_and(is_tiered) {
        return None;
    }
    let values = TopicValues::resolve(Some(after), image, node_id, given);
    let has_store = image.tiering().store_id().is_some();
    // A topic that is tiered ignores a later default of the server.
    let own_policy = after.contains_key(TopicValues::cleanup_policy.name);
    let is_compacted = values.cleanup_policy.iter().any(|word| word == "compact")
        && (own_policy || !before.is_some_and(is_tiered));
    if !values.remote_storage_enable {
        (!values.remote_log_delete_on_disable).then(|| SWITCHING_OFF.to_owned())
    } else if is_internal(name) {
        Some(format!(
            "{name} is an internal topic, and cannot be tiered."
        ))
    } else if is_compacted {
        Some(COMPACTION.to_owned())
    } else if is_left_out(after) {
        Some(NOT_COPIED.to_owned())
    } else if !has_store && before.is_none_or(|before| !is_tiered(before)) {
        Some(NO_STORE.to_owned())
    } else {
        local_refusal(&values)
    }
}

const SWITCHING_OFF: &str = "Switching tiered storage off deletes the offloaded records: add remote.log.delete.on.disable=true. To keep them, and to offload no further ones, set remote.log.copy.disable=true instead, with local.retention.ms and local.retention.bytes at -2.";

const COMPACTION: &str = "A compacted topic cannot be tiered: set cleanup.policy=delete, or leave remote.storage.enable off.";

const NOT_COPIED: &str = "A tiered topic must be uploaded to object storage: remove dlog.remote.copy=false, or leave remote.storage.enable off.";

/// The refusal of a cluster without a store.
pub const NO_STORE: &str =
    "Tiered storage needs object storage: set dlog.remote.url on all nodes, and send them SIGHUP.";

/// The reason why a local retention does not fit the total one.
fn local_refusal(values: &TopicValues) -> Option<String> {
    let limits = [
        ("ms", values.local_retention_ms, values.retention_ms),
        (
            "bytes",
            values.local_retention_bytes,
            values.retention_bytes,
        ),
    ];
    limits.into_iter().find_map(|(unit, local, total)| {
        let (local_name, name) = (format!("local.retention.{unit}"), format!("retention.{unit}"));
        if local == -2 || local == total {
            None
        } else if total != -1 && (local == -1 || local > total) {
            Some(format!(
                "{local_name}={local} keeps more than {name}={total}: lower the first, or raise the second."
            ))
        } else {
            values.remote_log_copy_disable.then(|| format!(
                "With remote.log.copy.disable=true no records leave the disks, so {local_name}={local} cannot be enforced: set it to -2."
            ))
        }
    })
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, topic_records};
    use dlog_metadata::MetadataRecord;
    use dlog_metadata::record::PartitionState;

    use super::*;

    #[test]
    fn only_a_changed_switch_begins_or_ends_tiering() {
        let name = TopicValues::remote_storage_enable.name;
        let [on, off, removed] = [Some("true"), Some("false"), None]
            .map(|value| [(name.to_owned(), value.map(str::to_owned))]);
        let topic = ConfigResource::Topic("t".to_owned());
        let mut image = MetadataImage::default();
        apply(
            &mut image,
            topic_records("t", vec![PartitionState::new(vec![1])]),
        );
        assert!(begins(&image, &topic, &on));
        assert!(!begins(&image, &topic, &off));
        assert!(!begins(&image, &ConfigResource::Broker(None), &on));
        assert_eq!(audit_suffix(&image, &topic, &off), "");

        let tiered = MetadataRecord::ConfigChanged {
            resource: topic.clone(),
            name: name.to_owned(),
            value: Some("true".to_owned()),
        };
        apply(&mut image, [tiered]);
        assert!(!begins(&image, &topic, &on));
        assert_eq!(audit_suffix(&image, &topic, &on), "");
        assert_ne!(audit_suffix(&image, &topic, &off), "");
        assert_ne!(audit_suffix(&image, &topic, &removed), "");
    }
}

//! The checks of the settings of tiered topics. They refuse all that Kafka refuses, with its error code.

use dlog_backup::recovered_metadata::{is_internal, is_left_out};
use dlog_metadata::configs::topic::{TopicValues, is_tiered};
use dlog_metadata::image::Configs;
use kafka_protocol::ResponseError;

use super::{Planner, TopicError};

impl Planner<'_> {
    /// Checks the settings that a topic has after a change. `before` is `None` for a new topic.
    pub(super) fn check_tiering(
        &self,
        name: &str,
        before: Option<&Configs>,
        after: &Configs,
    ) -> Result<(), TopicError> {
        if !is_tiered(after) && !before.is_some_and(is_tiered) {
            return Ok(());
        }
        let values =
            TopicValues::resolve(Some(after), self.image, self.node_id, &self.settings.given);
        let has_store = self.image.tiering().store_id().is_some();
        // A topic that is tiered ignores a later default of the server.
        let own_policy = after.contains_key(TopicValues::cleanup_policy.name);
        let is_compacted = values.cleanup_policy.iter().any(|word| word == "compact")
            && (own_policy || !before.is_some_and(is_tiered));
        let refusal = if !values.remote_storage_enable {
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
        };
        refusal.map_or(Ok(()), |message| {
            Err(TopicError::new(ResponseError::InvalidConfig, message))
        })
    }
}

const SWITCHING_OFF: &str = "Switching tiered storage off deletes the offloaded records: add remote.log.delete.on.disable=true. To keep them, and to offload no further ones, set remote.log.copy.disable=true instead, with local.retention.ms and local.retention.bytes at -2.";

const COMPACTION: &str = "A compacted topic cannot be tiered: set cleanup.policy=delete, or leave remote.storage.enable off.";

const NOT_COPIED: &str = "A tiered topic needs its copies in the store: remove dlog.remote.copy=false, or leave remote.storage.enable off.";

/// The refusal of a cluster without a store.
pub(crate) const NO_STORE: &str =
    "Tiered storage needs a store: set dlog.remote.url on all nodes, and send them SIGHUP.";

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
                "With remote.log.copy.disable=true no records leave the disks, so {local_name}={local} cannot hold: set it to -2."
            ))
        }
    })
}

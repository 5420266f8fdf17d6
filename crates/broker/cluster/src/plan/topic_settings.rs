//! Changes of a topic's settings. *Clients, restores and mirrors all pass [`Planner::topic_settings`].*

use dlog_broker_node::tiering;
use dlog_metadata::configs::{ConfigError, check_topic_config};
use dlog_metadata::{ConfigResource, MetadataRecord, schemas_topic};
use kafka_protocol::ResponseError;

use super::mirrored::{MIRRORED_SETTINGS, check_not_mirrored, refusal};
use super::readers::check_topic_setting;
use super::{Planner, TopicError, changed, unknown_topic};

impl Planner<'_> {
    /// Returns the records that set (`Some`) and remove (`None`) settings of a topic, which may be new.
    ///
    /// # Errors
    /// When a value is invalid, a node would ignore it, or the resulting settings contradict each other.
    pub(crate) fn topic_settings(
        &self,
        topic: &str,
        changes: &[(String, Option<String>)],
    ) -> Result<Vec<MetadataRecord>, TopicError> {
        let before = self.image.topic(topic).map(|it| &it.configs);
        let mut records = Vec::new();
        for (name, value) in changes {
            match check_topic_config(name, value.as_deref()) {
                // Tools may remove settings of an older server.
                Err(ConfigError::UnknownTopicConfig(_)) if value.is_none() => continue,
                checked => checked?,
            };
            if let Some(value) = value {
                check_topic_setting(self.image, name, value)?;
            }
            if before.and_then(|it| it.get(name)) != value.as_ref() {
                records.push(MetadataRecord::ConfigChanged {
                    resource: ConfigResource::Topic(topic.to_owned()),
                    name: name.clone(),
                    value: value.clone(),
                });
            }
        }
        let (after, given) = (changed(before, changes), &self.settings.given);
        match tiering::settings_refusal(self.image, topic, &after, self.node_id, given) {
            Some(message) => Err(TopicError::new(ResponseError::InvalidConfig, message)),
            None => Ok(records),
        }
    }

    /// As [`Planner::topic_settings`], for a client. A mirrored topic keeps the settings and the records of its source, and
    /// the registry's topic keeps its schemas.
    pub(super) fn configure_topic(
        &self,
        name: &str,
        changes: &[(String, Option<String>)],
    ) -> Result<Vec<MetadataRecord>, TopicError> {
        let topic = self.image.topic(name).ok_or_else(|| unknown_topic(name))?;
        let after = changed(Some(&topic.configs), changes);
        if schemas_topic::is_protected(self.image, topic)
            && let Some(setting) = schemas_topic::forbidden_change(&topic.configs, &after)
        {
            let message = schemas_topic::rejection(&format!("get this value of {setting}"));
            return Err(TopicError::new(ResponseError::InvalidConfig, message));
        }
        if let Some(mirrored) = self.image.mirrored(topic.id) {
            let optional = mirrored.seen.optional_settings.iter().map(String::as_str);
            let mut copied = optional.chain(MIRRORED_SETTINGS);
            if copied.any(|name| after.get(name) != topic.configs.get(name)) {
                check_not_mirrored(self.image, topic.id)?;
            }
            if let Some(message) = tiering::mirror_refusal(topic, &after) {
                return Err(refusal(message));
            }
        }
        self.topic_settings(name, changes)
    }
}

//! The rules for the dead letter topics of share groups (KIP-1191).

use super::setting;
use crate::configs::Check::Any;
use crate::configs::Section::Groups;
use crate::configs::Update::ClusterWide;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Settings for dead letter topics. They are no part of [`BrokerValues`](super::BrokerValues), because a new field there would
    /// break programs.
    #[non_exhaustive]
    pub struct DeadLetterValues = setting, Groups;

    /// Whether the server creates a missing dead-letter topic.
    errors_deadletterqueue_auto_create_topics_enable: bool = ("errors.deadletterqueue.auto.create.topics.enable", Some("false"), Any, ClusterWide);

    /// Required prefix of dead-letter topic names. An empty value allows any name.
    errors_deadletterqueue_topic_name_prefix: String = ("errors.deadletterqueue.topic.name.prefix", Some("dlq."), Any, ClusterWide);
}

impl DeadLetterValues {
    /// The effective values of a node.
    pub fn resolve(image: &MetadataImage, node_id: i32, statics: &StaticConfigs) -> Self {
        Self::read(&|def| resolve_broker(def, image, Some(node_id), statics))
    }

    /// Checks the name of a dead letter topic.
    ///
    /// # Errors
    /// The reason, for an operator.
    pub fn check_name(&self, topic: &str) -> Result<(), String> {
        let prefix = &self.errors_deadletterqueue_topic_name_prefix;
        if topic.starts_with(prefix) {
            return Ok(());
        }
        let setting = Self::errors_deadletterqueue_topic_name_prefix.name;
        Err(format!(
            "the name of the dead letter topic {topic} must begin with '{prefix}' ({setting})"
        ))
    }
}

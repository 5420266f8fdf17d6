//! The safeguards against deleting topics. Both the node that receives a request and the controller check them, because either may
//! run an earlier release or have other settings.

use dlog_metadata::TopicImage;
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::DeletionValues;
use dlog_metadata::configs::topic::is_deletion_protected;
use kafka_protocol::ResponseError;

use super::TopicError;

/// Checks `delete.topic.enable`.
pub fn check_enabled(given: &StaticConfigs) -> Result<(), TopicError> {
    if DeletionValues::given(given).delete_topic_enable {
        return Ok(());
    }
    let message = "Topic deletion is disabled, because delete.topic.enable is false.";
    Err(TopicError::new(
        ResponseError::TopicDeletionDisabled,
        message,
    ))
}

/// Checks `dlog.deletion.protection`.
pub fn check_unprotected(topic: &TopicImage) -> Result<(), TopicError> {
    if !is_deletion_protected(&topic.configs) {
        return Ok(());
    }
    let name = &topic.name;
    let message = format!(
        "The topic is protected from deletion. To remove the protection: dlog topic alter {name} --reset dlog.deletion.protection"
    );
    Err(TopicError::new(
        ResponseError::TopicDeletionDisabled,
        message,
    ))
}

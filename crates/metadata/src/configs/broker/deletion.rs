//! The server's safeguard against deleting topics.

use super::setting;
use crate::configs::Check::Any;
use crate::configs::Section::Topics;
use crate::configs::Update::ReadOnly;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Settings for topic deletion. They are not part of [`BrokerValues`](super::BrokerValues), because a new field there would
    /// break programs.
    #[non_exhaustive]
    #[doc(hidden)]
    pub struct DeletionValues = setting, Topics;

    /// Whether topics can be deleted. Use the same value on all nodes. To protect a single topic, set
    /// dlog.deletion.protection.
    delete_topic_enable: bool = ("delete.topic.enable", Some("true"), Any, ReadOnly);
}

impl DeletionValues {
    /// The values of a server that was started with these settings.
    pub fn given(statics: &StaticConfigs) -> Self {
        let image = MetadataImage::default();
        Self::read(&|def| resolve_broker(def, &image, Some(-1), statics))
    }
}

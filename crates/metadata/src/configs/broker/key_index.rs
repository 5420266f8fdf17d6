//! Settings of the key index.

use super::setting;
use crate::configs::Check::AtLeast;
use crate::configs::Section::Upkeep;
use crate::configs::Update::ClusterWide;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Settings of the key index.
    #[non_exhaustive]
    #[doc(hidden)]
    pub struct KeyIndexValues = setting, Upkeep;

    /// Maximum rate, in bytes per second, at which each node reads existing records to index their keys.
    dlog_key_index_bytes_per_second: u64 = ("dlog.key.index.bytes.per.second", Some("67108864"), AtLeast(65536), ClusterWide);
}

impl KeyIndexValues {
    /// The current values on a node.
    pub fn resolve(image: &MetadataImage, node_id: i32, statics: &StaticConfigs) -> Self {
        Self::read(&|def| resolve_broker(def, image, Some(node_id), statics))
    }
}

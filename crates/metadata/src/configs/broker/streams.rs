//! The server's limits for streams groups (KIP-1071). The bounds for the settings of single groups are in [`super::groups`].

use super::setting;
use crate::configs::Check::{AtLeast, ListOf};
use crate::configs::Section::Groups;
use crate::configs::Update::ReadOnly;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Limits of streams groups. They are no part of [`BrokerValues`](super::BrokerValues), because a new field there would break
    /// programs.
    #[non_exhaustive]
    pub struct StreamsLimitValues = setting, Groups;

    /// Assignors for streams groups.
    group_streams_assignors: Vec<String> = ("group.streams.assignors", Some("sticky"), ListOf(&["sticky"]), ReadOnly);

    /// Maximum number of members in a streams group.
    group_streams_max_size: u32 = ("group.streams.max.size", Some("2147483647"), AtLeast(1), ReadOnly);
}

impl StreamsLimitValues {
    /// The effective values of a node.
    pub fn resolve(image: &MetadataImage, node_id: i32, statics: &StaticConfigs) -> Self {
        Self::read(&|def| resolve_broker(def, image, Some(node_id), statics))
    }
}

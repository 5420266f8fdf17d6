//! Settings of the metadata quorum.

use super::setting;
use crate::configs::Check::OneOf;
use crate::configs::Section::Server;
use crate::configs::Update::ClusterWide;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Settings of the metadata quorum.
    #[non_exhaustive]
    #[doc(hidden)]
    pub struct VoterValues = setting, Server;

    /// Maximum number of nodes that elect the controller: 3, 5 or 7. Three voters survive one failure, and five survive two.
    dlog_controller_voters: u32 = ("dlog.controller.voters", Some("5"), OneOf(&["3", "5", "7"]), ClusterWide);
}

impl VoterValues {
    /// The current values on a node.
    pub fn resolve(image: &MetadataImage, node_id: i32, statics: &StaticConfigs) -> Self {
        Self::read(&|def| resolve_broker(def, image, Some(node_id), statics))
    }
}

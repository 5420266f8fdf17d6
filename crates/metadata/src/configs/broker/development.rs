//! Settings that let one node stand in for a cluster.

use super::setting;
use crate::configs::Check::Any;
use crate::configs::Section::Topics;
use crate::configs::Update::ReadOnly;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Settings for development. They are no part of [`BrokerValues`](super::BrokerValues), because a new field there would break
    /// programs.
    #[non_exhaustive]
    pub struct DevelopmentValues = setting, Topics;

    /// Whether a replication factor above the number of nodes is lowered instead of rejected. min.insync.replicas is
    /// then capped at the number of replicas. `dlog dev` enables this; do not use it in production.
    dlog_replicas_capped: bool = ("dlog.replicas.capped", Some("false"), Any, ReadOnly);
}

impl DevelopmentValues {
    /// The values of a server that was started with these settings.
    pub fn given(statics: &StaticConfigs) -> Self {
        let image = MetadataImage::default();
        Self::read(&|def| resolve_broker(def, &image, Some(-1), statics))
    }
}

//! The deletions that the settings of a topic allow. This follows the manual, and uses none of the server's rules.

use dlog_metadata::{MetadataImage, TopicImage};
use uuid::Uuid;

/// See the module's documentation. The simulated servers have no default retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Whether records may be compacted.
    pub compacts: bool,
    /// Older records may be deleted.
    pub retention_ms: Option<i64>,
    /// Records may be deleted while this size stays.
    pub retention_bytes: Option<i64>,
    /// Whether tiering was switched off, which deletes the offloaded records.
    pub deletes_offloaded: bool,
    /// The topic at the source of a mirror, whose deletions this one follows.
    pub source: Option<Uuid>,
}

impl Policy {
    /// The policy of a topic in some metadata.
    pub fn of(image: &MetadataImage, topic: &TopicImage) -> Self {
        let setting = |name: &str| topic.configs.get(name).map(String::as_str);
        let cleanup = setting("cleanup.policy").unwrap_or("delete");
        let mirrored = image.mirrored(topic.id).filter(|it| !it.state.is_done());
        let limit = |name| {
            let limit: i64 = setting(name)?.parse().ok()?;
            (limit >= 0 && cleanup.contains("delete") && mirrored.is_none()).then_some(limit)
        };
        Self {
            compacts: cleanup.contains("compact"),
            retention_ms: limit("retention.ms"),
            retention_bytes: limit("retention.bytes"),
            deletes_offloaded: !topic.is_tiered()
                && setting("remote.log.delete.on.disable") == Some("true"),
            source: mirrored.map(|it| it.source_id),
        }
    }
}

//! The settings of a share group, as its share-partitions need them.

use std::sync::Arc;

use dlog_broker_cluster::plan::Author;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::group::queue::{QueueValues, named_target, needs_queue_version};
use dlog_metadata::configs::group::{GroupSettings, GroupValues};
use dlog_metadata::image::Configs;
use dlog_share::{Reading, Rules, ShareLimits};

use crate::state::CoordinatorState;

/// The destination of a group's dead letters.
#[derive(Clone, Debug)]
pub struct DeadLetterTarget {
    pub topic: String,
    /// Whether letters have a copy of their record.
    pub(crate) copies: bool,
    pub(super) author: Author,
}

/// The settings of one group in one version of the metadata.
#[derive(Debug)]
pub struct QueueSettings {
    pub(crate) values: QueueValues,
    pub target: Option<DeadLetterTarget>,
    /// A dead letter topic that an older release has stored. It has no effect until it is set again.
    pub inactive_target: Option<String>,
    pub(super) is_committed_only: bool,
    limits: ShareLimits,
    /// The settings that are set on the group. Its other settings cannot change while the node runs.
    own: Option<Configs>,
}

/// The limits of a group.
pub fn limits(state: &CoordinatorState, group: &str) -> ShareLimits {
    limits_of(&state.group_settings(group))
}

fn limits_of(settings: &GroupValues) -> ShareLimits {
    ShareLimits {
        max_deliveries: u16::try_from(settings.share_delivery_count_limit).unwrap_or(u16::MAX),
        lock_ms: i64::from(settings.share_record_lock_duration_ms),
        max_in_flight: i64::from(settings.share_partition_max_record_locks),
        may_renew: settings.share_renew_acknowledge_enable,
    }
}

impl CoordinatorState {
    /// Resolves the settings of a share group from the newest metadata of this node.
    pub fn queue_settings(&self, group: &str) -> Arc<QueueSettings> {
        let (image, given) = (self.image(), self.settings().given.clone());
        let settings = GroupSettings::new(&image, group, self.node_id(), &given);
        let (common, values) = (
            GroupValues::resolve(&settings),
            QueueValues::resolve(&settings),
        );
        let own = image.group_config(group);
        let (named, author) = (own.and_then(named_target), own.and_then(Author::of));
        Arc::new(QueueSettings {
            inactive_target: named.filter(|_| author.is_none()).map(str::to_owned),
            target: named.zip(author).map(|(topic, author)| DeadLetterTarget {
                topic: topic.to_owned(),
                copies: values.errors_deadletterqueue_copy_record_enable,
                author,
            }),
            is_committed_only: common.share_isolation_level == "read_committed",
            limits: limits_of(&common),
            own: own.cloned(),
            values,
        })
    }
}

impl QueueSettings {
    /// Whether the group still has these settings.
    pub(super) fn is_current(&self, image: &MetadataImage, group: &str) -> bool {
        image.group_config(group) == self.own.as_ref()
    }

    /// Whether the group has dead letters, or any setting that Kafka lacks.
    pub(super) fn is_queue(&self) -> bool {
        let mut names = self.own.iter().flat_map(|own| own.keys());
        names.any(|name| needs_queue_version(name))
    }

    pub(super) fn reading(&self) -> Reading {
        if self.values.dlog_share_order == "key" {
            Reading::OrderedRecords
        } else if self.delay_header().is_some() {
            Reading::Records
        } else {
            Reading::Batches
        }
    }

    pub(super) fn delay_header(&self) -> Option<&[u8]> {
        Some(self.values.dlog_share_delay_header.as_bytes()).filter(|name| !name.is_empty())
    }

    /// The destination of the letters for the records of a topic. The records of the destination itself get none.
    pub(super) fn target_for(&self, topic: &str) -> Option<&DeadLetterTarget> {
        self.target.as_ref().filter(|target| target.topic != topic)
    }

    /// The rules of a share-partition of this topic.
    pub(super) fn rules(&self, topic: &str) -> Rules {
        Rules {
            limits: self.limits,
            window: i64::from(self.values.dlog_share_window_records),
            backoff_ms: self.values.dlog_share_retry_backoff_ms,
            max_backoff_ms: self.values.dlog_share_retry_backoff_max_ms,
            max_delay_ms: self.values.dlog_share_delay_max_ms,
            has_dead_letters: self.target_for(topic).is_some(),
        }
    }
}

//! The settings of a share group, as its share-partitions need them.

use std::sync::Arc;

use dlog_broker_cluster::plan::Author;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::group::queue::{QueueValues, named_target, needs_queue_version};
use dlog_metadata::configs::group::{GroupSettings, GroupValues, ReleaseBackoffValues};
use dlog_metadata::image::Configs;
use dlog_security::dead_letter_topics;
use dlog_share::{Reading, Rules, ShareLimits};
use uuid::Uuid;

use crate::state::CoordinatorState;

/// The destination of a group's dead letters.
#[derive(Clone, Debug)]
pub struct DeadLetterTarget {
    pub topic: String,
    /// Whether letters have a copy of their record.
    pub(crate) copies: bool,
    /// The user who configured the topic; `None` for an automatic topic.
    pub(super) author: Option<Author>,
}

/// The settings of one group in one version of the metadata.
#[derive(Debug)]
pub struct QueueSettings {
    pub(crate) values: QueueValues,
    /// The configured dead-letter topic.
    pub target: Option<DeadLetterTarget>,
    /// A dead letter topic that an older release has stored. It has no effect until it is set again.
    pub inactive_target: Option<String>,
    pub(super) is_committed_only: bool,
    limits: ShareLimits,
    /// The first and the longest backoff, in ms.
    pauses_ms: (i64, i64),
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
        let pauses_ms = match ReleaseBackoffValues::resolve(&settings) {
            Some(backoff) => backoff.pauses_ms(),
            None => (
                values.dlog_share_retry_backoff_ms,
                values.dlog_share_retry_backoff_max_ms,
            ),
        };
        Arc::new(QueueSettings {
            pauses_ms,
            inactive_target: named.filter(|_| author.is_none()).map(str::to_owned),
            target: named.zip(author).map(|(topic, author)| DeadLetterTarget {
                topic: topic.to_owned(),
                copies: values.errors_deadletterqueue_copy_record_enable,
                author: Some(author),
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

    /// Whether the group has a configured dead-letter topic, or any setting that Kafka lacks.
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

    /// Whether each topic of the group has an automatic dead-letter topic.
    pub fn has_automatic_targets(&self) -> bool {
        self.target.is_none() && self.values.dlog_share_auto_dead_letters_enable
    }

    /// The records of the configured dead-letter topic itself get no dead letters.
    fn configured_target_for(&self, topic: &str) -> Option<&DeadLetterTarget> {
        self.target.as_ref().filter(|target| target.topic != topic)
    }

    /// The destination of the dead letters for the records of a topic.
    pub fn target_for(&self, topic: &str, id: Uuid) -> Option<DeadLetterTarget> {
        let automatic = self.has_automatic_targets().then(|| DeadLetterTarget {
            topic: dead_letter_topics::name_for(topic, id),
            copies: true,
            author: None,
        });
        automatic.or_else(|| self.configured_target_for(topic).cloned())
    }

    /// The rules of a share-partition of this topic.
    pub(super) fn rules(&self, topic: &str) -> Rules {
        let has_configured_target = self.configured_target_for(topic).is_some();
        Rules {
            limits: self.limits,
            window: i64::from(self.values.dlog_share_window_records),
            backoff_ms: self.pauses_ms.0,
            max_backoff_ms: self.pauses_ms.1,
            max_delay_ms: self.values.dlog_share_delay_max_ms,
            has_dead_letters: has_configured_target || self.has_automatic_targets(),
            rejects_invalid_delays: has_configured_target,
        }
    }
}

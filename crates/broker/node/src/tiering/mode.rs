//! The effects of a topic's settings for tiered storage on its logs.

use dlog_metadata::configs::topic::TopicValues;
use dlog_storage::{CleanupPolicy, LocalRetention};

/// The use of tiered storage by a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tiering {
    /// The topic is not tiered. Records that are offloaded all the same stay readable.
    #[default]
    Off,
    /// The topic is not tiered, and its leaders delete the offloaded records.
    Deleting,
    /// The topic is tiered, and no further records leave the disks.
    Paused,
    /// Records past these limits leave the disks.
    On(LocalRetention),
}

impl Tiering {
    pub(crate) fn of(topic: &TopicValues) -> Self {
        let or_total = |local: i64, total: i64| if local == -2 { total } else { local };
        match topic.remote_storage_enable {
            false if topic.remote_log_delete_on_disable => Self::Deleting,
            false => Self::Off,
            true if topic.remote_log_copy_disable => Self::Paused,
            true => Self::On(LocalRetention {
                ms: Some(or_total(topic.local_retention_ms, topic.retention_ms))
                    .filter(|ms| *ms >= 0),
                bytes: or_total(topic.local_retention_bytes, topic.retention_bytes)
                    .try_into()
                    .ok(),
            }),
        }
    }

    /// Whether the topic has `remote.storage.enable=true`.
    pub fn is_tiered(self) -> bool {
        matches!(self, Self::Paused | Self::On(_))
    }

    /// The limits of the disks, if records may leave them.
    pub fn local_retention(self) -> Option<LocalRetention> {
        match self {
            Self::On(retention) => Some(retention),
            Self::Off | Self::Deleting | Self::Paused => None,
        }
    }

    /// Whether the records must be copied to the store, whatever `dlog.remote.copy` is.
    pub(crate) fn needs_copies(self) -> bool {
        self.is_tiered()
    }

    /// Returns the cleanup policy in force. A tiered topic deletes instead of compacting: the default of the server may have
    /// changed since the topic was tiered.
    pub(crate) fn cleanup(self, configured: CleanupPolicy) -> CleanupPolicy {
        CleanupPolicy {
            delete: configured.delete || (configured.compact && self.is_tiered()),
            compact: configured.compact && !self.is_tiered(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tiered_topic_deletes_instead_of_compacting() {
        let policy = |delete, compact| CleanupPolicy { delete, compact };
        let (compact, keep) = (policy(false, true), policy(false, false));
        assert_eq!(Tiering::Paused.cleanup(compact), policy(true, false));
        assert_eq!(Tiering::Paused.cleanup(keep), keep);
        assert_eq!(Tiering::Deleting.cleanup(compact), compact);
    }
}

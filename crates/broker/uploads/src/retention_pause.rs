//! Suspends retention by age after a restore. Restored records are often older than their retention, and would be deleted at once.

use std::collections::BTreeMap;

use dlog_broker_node::partitions::Partition;
use dlog_metadata::{MetadataImage, TopicImage, restore};
use dlog_storage::Log;

use super::Remote;

/// The time at which retention resumes after a restore that finished at `finished_ms`.
///
/// Newer records cannot be deleted before restored ones, so the pause could fill the disk. On a nearly full disk it therefore lasts
/// only until the records that were written after the restore begin to expire.
fn resumes_ms(finished_ms: i64, pause_ms: i64, retention_ms: i64, needs_space: bool) -> i64 {
    let limit_ms = if needs_space { retention_ms } else { i64::MAX };
    finished_ms.saturating_add(pause_ms.min(limit_ms))
}

impl Remote {
    fn pause_ms(&self) -> Option<i64> {
        let settings = &self.node.settings().remote;
        Some(settings.dlog_remote_restore_retention_pause_ms).filter(|ms| *ms > 0)
    }

    /// How long retention is suspended for a restored topic with these settings, in ms. `None` if its records never expire by age.
    pub fn retention_pause_ms(&self, configs: &BTreeMap<String, String>) -> Option<i64> {
        let log = self.topic_settings(&self.cluster.image(), configs).log;
        (self.pause_ms()).filter(|_| log.cleanup.delete && log.retention_ms.is_some())
    }

    /// The time at which retention resumes for a restored topic, in Unix ms. `None` if it is not suspended.
    pub fn retention_resumes_ms(&self, image: &MetadataImage, topic: &TopicImage) -> Option<i64> {
        let finished_ms = restore::finished_ms(image, topic.id)?;
        let resumes_ms = finished_ms.saturating_add(self.retention_pause_ms(&topic.configs)?);
        (self.node.now_ms() < resumes_ms).then_some(resumes_ms)
    }

    pub(super) fn is_retention_paused(
        &self,
        partition: &Partition,
        log: &Log,
        now_ms: i64,
    ) -> bool {
        let Some((pause_ms, retention_ms)) = self.pause_ms().zip(log.config().retention_ms) else {
            return false;
        };
        let (image, topic) = (self.cluster.image(), partition.topic_id);
        let needs_space = self.node.guard.level().needs_space();
        // A partition serves before the other partitions of its topic are restored.
        image.restore(topic).is_some()
            || restore::finished_ms(&image, topic)
                .is_some_and(|ms| now_ms < resumes_ms(ms, pause_ms, retention_ms, needs_space))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_shortens_the_pause_to_the_retention() {
        for (retention_ms, needs_space, expected) in
            [(10, false, 1100), (10, true, 1010), (500, true, 1100)]
        {
            assert_eq!(resumes_ms(1000, 100, retention_ms, needs_space), expected);
        }
    }
}

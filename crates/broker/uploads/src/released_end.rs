//! The answers to clients that depend on the released end of a led partition. Nothing here asks the store.

use dlog_broker_node::partitions::{HostedTopic, Partition};
use dlog_storage::Log;

use super::Remote;

impl Remote {
    /// Whether a client may read this offset from a follower. A follower may have offloaded each released record.
    pub fn followers_can_serve(&self, partition: &Partition, offset: i64) -> bool {
        let manifest = self.led(partition).and_then(|led| led.manifest());
        let released = manifest.filter(|it| it.has_released());
        offset >= released.map_or(0, |it| it.released_end())
    }

    /// Returns Kafka's last copied offset, which is the last released one here.
    pub fn last_tiered_offset(&self, topic: &HostedTopic, partition: &Partition) -> Option<i64> {
        if !topic.settings.load().tiering.is_tiered() {
            return None;
        }
        Some(self.last_released_end(partition)? - 1)
    }

    /// Returns the first offset that waits for its release.
    pub fn first_pending_offset(
        &self,
        topic: &HostedTopic,
        partition: &Partition,
        log: &Log,
    ) -> Option<i64> {
        if !topic.settings.load().tiering.is_tiered() {
            return None;
        }
        match self.last_released_end(partition) {
            // As in Kafka, a disk without records has nothing to upload.
            _ if log.local_start_offset() == log.log_end_offset() => None,
            Some(end) => Some(end.max(log.log_start_offset())),
            // The leader has not read the manifest yet.
            None if log.has_offloaded() => None,
            None => Some(log.log_start_offset()),
        }
    }

    /// Returns the released end, also after the log start has passed all released records.
    fn last_released_end(&self, partition: &Partition) -> Option<i64> {
        self.led(partition)?.state.lock().released_end
    }
}

//! The oldest record of each partition that a share group has not finished. Retention by time waits for these records.
//!
//! The offsets come from the share coordinators, and may be a few seconds old. That is safe, because they only advance, except
//! when a group is created or reset. *Until all coordinators have responded in one round, every record counts as unfinished.*

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::partitions::PartitionKey;

/// The topic in which the share coordinators store the state of the groups. A cluster without it has no share group.
pub const STATE_TOPIC: &str = "__share_group_state";

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct QueueBacklog(Mutex<Option<HashMap<PartitionKey, i64>>>);

impl QueueBacklog {
    /// Stores the start offsets of groups. Unless all coordinators have responded, no known offset advances.
    pub fn update(&self, starts: impl IntoIterator<Item = (PartitionKey, i64)>, is_complete: bool) {
        let mut known = self.0.lock();
        if is_complete {
            *known = Some(HashMap::new());
        }
        let Some(known) = &mut *known else {
            return;
        };
        for (partition, start) in starts {
            let oldest = known.entry(partition).or_insert(start);
            *oldest = start.min(*oldest);
        }
    }

    /// The first offset that may be unfinished; `None` if no share group reads the partition.
    pub fn first_unfinished(&self, partition: PartitionKey) -> Option<i64> {
        let known = self.0.lock();
        known
            .as_ref()
            .map_or(Some(0), |known| known.get(&partition).copied())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_a_complete_round_releases_records() {
        let (a, b) = ((Uuid::nil(), 0), (Uuid::nil(), 1));
        let backlog = QueueBacklog::default();
        for (starts, is_complete, expected) in [
            (vec![(a, 5)], false, [Some(0), Some(0)]),
            (vec![(a, 7), (a, 5)], true, [Some(5), None]),
            (vec![(a, 9), (b, 2)], false, [Some(5), Some(2)]),
            (vec![(a, 9)], true, [Some(9), None]),
        ] {
            backlog.update(starts, is_complete);
            assert_eq!([a, b].map(|it| backlog.first_unfinished(it)), expected);
        }
    }
}

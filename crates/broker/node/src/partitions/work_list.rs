//! The list of partitions that a periodic task, such as retention or compaction, must visit.
//!
//! A node may have tens of thousands of partitions, nearly all of them idle. So a task visits only partitions that
//! changed since its last visit (records, settings, the opening), and those whose next visit is due. Each visit plans
//! the next one, for example for the time when the oldest segment expires.
//!
//! Invariant: a change of a partition after it was taken from the list puts it there again, because its mark is
//! cleared before the visit begins (see [`Partition::begin_visit`]).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use super::{Partition, Partitions};

/// A partition, by its topic's id: a topic created again under the same name is another one.
pub type PartitionKey = (Uuid, i32);

/// A periodic task with an agenda.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeriodicTask {
    /// Deleting old segments, and forgetting producers.
    Retention,
    /// Keeping the newest record of each key.
    Compaction,
}

impl PeriodicTask {
    const ALL: [Self; 2] = [Self::Retention, Self::Compaction];

    /// The mark of a partition that is on the agenda of this task.
    const fn mark(self) -> u8 {
        1 << self as u8
    }
}

/// The marks of all tasks, including unused ones.
pub(super) const ALL_MARKS: u8 = u8::MAX;

/// The agendas of all periodic tasks.
#[derive(Debug, Default)]
pub struct Agendas([Mutex<Visits>; PeriodicTask::ALL.len()]);

impl Agendas {
    /// Adds a partition that has changed to the agendas whose marks it did not have before.
    pub(super) fn changed(&self, key: PartitionKey, marked: u8) {
        for task in PeriodicTask::ALL {
            if marked & task.mark() == 0 {
                self.0[task as usize].lock().changed.push(key);
            }
        }
    }

    /// Adds a partition to all agendas, whatever marks it has, since tasks can find it only now.
    pub(super) fn add(&self, partition: &Partition) {
        partition.mark_all();
        self.changed(partition.key(), 0);
    }

    /// Cancels the planned visits of a partition that is gone.
    pub(super) fn forget(&self, key: PartitionKey) {
        for task in PeriodicTask::ALL {
            self.visit_at(task, key, None);
        }
    }

    /// Plans the next visit of a partition for `at_ms` (Unix ms), in place of an earlier plan.
    pub fn visit_at(&self, task: PeriodicTask, key: PartitionKey, at_ms: Option<i64>) {
        self.0[task as usize].lock().plan(key, at_ms);
    }

    /// Takes the partitions that a task has to visit now from its agenda.
    pub fn take(
        &self,
        task: PeriodicTask,
        now_ms: i64,
        hosted: &Partitions,
    ) -> Vec<Arc<Partition>> {
        let keys = self.0[task as usize].lock().take(now_ms);
        let partitions = keys.into_iter().filter_map(|(topic, index)| {
            let partition = hosted.topic_by_id(topic)?.partition(index)?.clone();
            partition.begin_visit(task.mark());
            Some(partition)
        });
        partitions.collect()
    }
}

/// The agenda of one task.
#[derive(Debug, Default)]
struct Visits {
    changed: Vec<PartitionKey>,
    /// Unix ms.
    time_of: HashMap<PartitionKey, i64>,
    /// The same, the next one first.
    by_time: BTreeSet<(i64, PartitionKey)>,
}

impl Visits {
    fn plan(&mut self, key: PartitionKey, at_ms: Option<i64>) {
        let before = match at_ms {
            Some(at_ms) => self.time_of.insert(key, at_ms),
            None => self.time_of.remove(&key),
        };
        if let Some(before) = before {
            self.by_time.remove(&(before, key));
        }
        if let Some(at_ms) = at_ms {
            self.by_time.insert((at_ms, key));
        }
    }

    /// Each partition once, in an order that does not depend on the order of the changes.
    fn take(&mut self, now_ms: i64) -> BTreeSet<PartitionKey> {
        let mut keys = BTreeSet::new();
        keys.extend(std::mem::take(&mut self.changed));
        while let Some(&(at_ms, key)) = self.by_time.first()
            && at_ms <= now_ms
        {
            self.plan(key, None);
            keys.insert(key);
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(index: i32) -> PartitionKey {
        (Uuid::from_u128(7), index)
    }

    fn taken(visits: &mut Visits, now_ms: i64) -> Vec<i32> {
        visits.take(now_ms).iter().map(|key| key.1).collect()
    }

    #[test]
    fn a_partition_is_visited_when_something_happened_and_when_its_time_came() {
        let mut visits = Visits::default();
        visits.changed.extend([key(3), key(1), key(3)]);
        visits.plan(key(2), Some(500));
        assert_eq!(taken(&mut visits, 499), [1, 3]);
        assert_eq!(taken(&mut visits, 499), [0; 0]);
        assert_eq!(taken(&mut visits, 500), [2]);
        assert_eq!(taken(&mut visits, i64::MAX), [0; 0]);
    }

    #[test]
    fn only_the_last_plan_counts() {
        let mut visits = Visits::default();
        visits.plan(key(1), Some(500));
        visits.plan(key(1), Some(900));
        visits.plan(key(2), Some(500));
        visits.plan(key(2), None);
        assert_eq!(taken(&mut visits, 899), [0; 0]);
        assert_eq!(taken(&mut visits, 900), [1]);
        assert!(visits.time_of.is_empty() && visits.by_time.is_empty());
    }
}

//! Earlier positions of the groups whose causes were asked for. They give the rates of a group.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use uuid::Uuid;

use super::facts::{Facts, Mark};

/// Older samples are dropped.
const MAX_WINDOW_MS: i64 = 80_000;

/// Shortest time between two samples.
const SAMPLE_PAUSE_MS: i64 = 4_500;

/// Limit of watched groups.
const MAX_GROUPS: usize = 100;

/// Limit of partitions and members in all samples of all groups. It is enough for one group with 10,000 partitions.
const MAX_ENTRIES: usize = 200_000;

/// Limit of the members of a group that are remembered as having joined or left.
const MAX_CHANGED_MEMBERS: usize = 20;

/// The positions by topic and partition.
type Marks = HashMap<(Uuid, i32), Mark>;

/// The watched groups. Times are monotonic.
#[derive(Debug, Default)]
pub struct Watches(BTreeMap<String, Watch>);

#[derive(Debug, Default)]
struct Watch {
    asked_ms: i64,
    epoch: i32,
    /// The samples of this epoch, the oldest first.
    samples: VecDeque<(i64, Marks)>,
    /// The names of the members, by id.
    members: BTreeMap<Arc<str>, String>,
    changed_members: BTreeSet<String>,
}

impl Watches {
    /// Takes a sample of a group, and completes its facts with the earlier ones.
    pub fn complete(&mut self, group: &str, epoch: i32, facts: &mut Facts, now_ms: i64) {
        self.forget_old(now_ms);
        let is_new = !self.0.contains_key(group);
        let watch = self.0.entry(group.to_owned()).or_default();
        watch.asked_ms = now_ms;
        watch.note_members(facts, is_new);
        if std::mem::replace(&mut watch.epoch, epoch) != epoch {
            watch.samples.clear();
        }
        watch.sample(facts, now_ms);
        watch.fill(facts, now_ms);
        while self.0.len() > MAX_GROUPS
            || (self.0.len() > 1
                && self.0.values().map(Watch::entries).sum::<usize>() > MAX_ENTRIES)
        {
            let others = self.0.iter().filter(|(id, _)| *id != group);
            let Some((oldest, _)) = others.min_by_key(|(_, it)| it.asked_ms) else {
                break;
            };
            self.0.remove(&oldest.clone());
        }
    }

    /// Drops the groups that were not asked for during the longest window.
    pub fn forget_old(&mut self, now_ms: i64) {
        self.0.retain(|_, it| now_ms - it.asked_ms <= MAX_WINDOW_MS);
    }
}

impl Watch {
    fn entries(&self) -> usize {
        self.members.len() + self.samples.iter().map(|it| it.1.len()).sum::<usize>()
    }

    fn note_members(&mut self, facts: &Facts, is_new: bool) {
        let mut now = BTreeMap::new();
        now.extend(facts.members.iter().map(|it| (it.id.clone(), it.name())));
        let left = self.members.iter().filter(|(id, _)| !now.contains_key(*id));
        let joined = now
            .iter()
            .filter(|(id, _)| !is_new && !self.members.contains_key(*id));
        let room = MAX_CHANGED_MEMBERS - self.changed_members.len();
        self.changed_members
            .extend(left.chain(joined).map(|it| it.1.clone()).take(room));
        self.members = now;
    }

    fn sample(&mut self, facts: &Facts, now_ms: i64) {
        self.samples.retain(|it| now_ms - it.0 <= MAX_WINDOW_MS);
        if self
            .samples
            .back()
            .is_none_or(|it| now_ms - it.0 >= SAMPLE_PAUSE_MS)
        {
            let marks = facts
                .partitions
                .iter()
                .filter_map(|it| Some(((it.topic_id, it.index), it.mark()?)));
            self.samples.push_back((now_ms, marks.collect()));
        }
    }

    fn fill(&self, facts: &mut Facts, now_ms: i64) {
        facts.changed_members = self.changed_members.iter().cloned().collect();
        let Some((first_ms, first)) = self.samples.front() else {
            return;
        };
        facts.window_ms = now_ms - first_ms;
        for partition in &mut facts.partitions {
            let key = (partition.topic_id, partition.index);
            partition.before = first.get(&key).copied();
            let Some(now) = partition.mark() else {
                continue;
            };
            let same = self.samples.iter().rev();
            let same =
                same.take_while(|it| it.1.get(&key).is_some_and(|it| it.consumed == now.consumed));
            partition.still_ms = partition
                .still_ms
                .max(same.last().map_or(0, |it| now_ms - it.0));
        }
    }
}

//! The facts about a group, and the terms that all causes share.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::BEHIND_AFTER_MS;
use super::queue;
use super::reports::{Fetcher, KeySample, ReportedWindow};
use crate::answers::Ahead;

/// A partition lags if its unread records were there at the start of a window of this length, whatever their timestamps say.
const LONG_WINDOW_MS: i64 = 55_000;

/// A younger transaction explains no lag, even if its records have old timestamps.
const LONG_TRANSACTION_MS: i64 = 10_000;

/// Consumers that work commit within this time. Kafka Streams commits every 30 s, and Kafka Connect every 60 s.
pub(super) const MAX_COMMIT_PAUSE_MS: i64 = 70_000;

/// The facts about a group. They cover only the topics that the caller sees.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Whether it is a share group.
    pub is_share: bool,
    /// Whether no rebalance is in progress.
    pub is_stable: bool,
    /// Whether it is a streams group that lacks a topic, or has one that does not fit.
    pub is_not_ready: bool,
    /// Its members.
    pub members: Vec<Member>,
    /// The partitions with an offset or a member.
    pub partitions: Vec<Partition>,
    /// Whether it has further partitions.
    pub is_cut: bool,
    /// The age of each recent rebalance in ms, and the number of members afterwards. The oldest is first.
    pub rebalances: Vec<(i64, usize)>,
    /// The names of the members that have joined or left while the group was watched.
    pub changed_members: Vec<String>,
    /// The time since [`Partition::before`]. No rebalance lies in it.
    pub window_ms: i64,
    /// The connections with the client id and the address of a member. `None` if a node has not reported its own.
    pub fetchers: Option<Vec<Fetcher>>,
}

/// A member of the group.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its member id.
    pub id: Arc<str>,
    /// Its client id and its address.
    pub client: (String, String),
}

impl Member {
    pub(super) fn name(&self) -> String {
        let (id, host) = &self.client;
        format!("{} at {host}", if id.is_empty() { "a member" } else { id })
    }
}

/// The group in one partition.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Id of the topic.
    pub topic_id: Uuid,
    /// Index in the topic.
    pub index: i32,
    /// Its member, as an index into [`Facts::members`].
    pub owner: Option<usize>,
    /// The committed offset, or the start offset of a share group.
    pub committed: Option<i64>,
    /// Later records that members of a share group have finished, and later offsets in gaps.
    pub done: i64,
    /// Number of unread records whose backoff or delay has not ended. `None` if all records are due when they are written.
    pub not_due: Option<i64>,
    /// The time of the commit by the coordinator's clock, Unix ms.
    pub commit_ms: Option<i64>,
    /// The group has not moved here for at least this time.
    pub still_ms: i64,
    /// If it has no running leader: the nodes of its replicas that do not run.
    pub leaderless: Option<Vec<i32>>,
    /// `None` if the leader has not answered.
    pub log: Option<Log>,
    /// The position at the start of the window.
    pub before: Option<Mark>,
    /// The open transaction that the next record belongs to.
    pub blocker: Option<Blocker>,
    /// A sample of its unread records; see [`hot_partition`](super::hot_partition).
    pub keys: Option<KeySample>,
    /// The window of a share group, if the leader has loaded it.
    pub window: Option<ReportedWindow>,
}

/// The log of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Log {
    /// The first offset that can be read.
    pub start: i64,
    /// The offset after the last unread record.
    pub end: i64,
    /// The age of the oldest due record, by its timestamp or the end of its delay.
    pub age_ms: Option<i64>,
}

/// The position of a group and the end of a log at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The committed offset, plus the finished records of a share group.
    pub consumed: Option<i64>,
    /// The end of the log.
    pub end: i64,
    /// The time of the commit by the coordinator's clock.
    pub commit_ms: Option<i64>,
}

/// An open transaction.
#[derive(Clone, Debug, Default)]
pub struct Blocker {
    /// Its transactional id, if it is known and the caller may see it.
    pub id: Option<Arc<str>>,
    /// The time since it began.
    pub age_ms: i64,
    /// Whether no coordinator will end it.
    pub is_hanging: bool,
}

impl Partition {
    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }

    /// Applies the leader's answer. Gaps of recoveries count as finished records, so that neither the lag nor a rate includes them.
    pub fn set_log(&mut self, ahead: &Ahead, now_ms: i64) {
        let mut end = ahead.end;
        if let (Some(committed), Some(_)) = (self.committed, ahead.gaps) {
            // Without a further record, the answer's end is before the gaps.
            end = ahead.high_watermark.unwrap_or(end);
            self.done = end
                .saturating_sub(ahead.unread(committed, self.done))
                .saturating_sub(committed);
        }
        self.not_due = ahead.due.map(|due| due.not_due);
        self.log = Some(Log {
            start: ahead.start,
            end,
            age_ms: ahead
                .due_since_ms()
                .map(|ms| now_ms.saturating_sub(ms).max(0)),
        });
    }

    /// The offset of the first unread record, or of a marker before it.
    pub fn first_unread(&self) -> Option<i64> {
        Some(self.committed?.max(self.log?.start))
    }

    pub(super) fn mark(&self) -> Option<Mark> {
        Some(Mark {
            consumed: self.committed.map(|it| it.saturating_add(self.done)),
            end: self.log?.end,
            commit_ms: self.commit_ms,
        })
    }

    /// Deleted records do not count. It is 0 without an offset or an answer of the leader.
    pub(super) fn unread(&self) -> i64 {
        let unread = || {
            let (log, consumed) = (self.log?, self.mark()?.consumed?);
            Some(log.end.saturating_sub(consumed.max(log.start)).max(0))
        };
        unread().unwrap_or(0)
    }

    /// The unread records that wait for neither a backoff nor a delay.
    pub(super) fn due(&self) -> i64 {
        self.unread()
            .saturating_sub(self.not_due.unwrap_or(0))
            .max(0)
    }

    /// The offsets in the log, if the group has committed none of them.
    pub(super) fn records_without_commit(&self) -> i64 {
        let log = self.log.filter(|_| self.committed.is_none());
        log.map_or(0, |log| log.end.saturating_sub(log.start).max(0))
    }

    /// The transaction that keeps the group behind here. Healthy readers wait for others all the time.
    pub(super) fn long_blocker(&self) -> Option<&Blocker> {
        let is_old = self
            .log
            .is_some_and(|it| it.age_ms >= Some(BEHIND_AFTER_MS));
        let least_ms = if is_old {
            LONG_TRANSACTION_MS
        } else {
            BEHIND_AFTER_MS
        };
        self.blocker
            .as_ref()
            .filter(|it| it.is_hanging || it.age_ms >= least_ms)
    }

    /// Whether the group has read all that was there at the start of the window.
    fn has_caught_up(&self) -> bool {
        self.mark()
            .zip(self.before)
            .is_some_and(|(now, before)| now.consumed >= Some(before.end))
    }

    /// The records that were produced and consumed in the window.
    fn progress(&self) -> (i64, i64) {
        let Some((now, before)) = self.mark().zip(self.before) else {
            return (0, 0);
        };
        let consumed = now
            .consumed
            .zip(before.consumed)
            .map_or(0, |(consumed, before)| {
                consumed.min(now.end).saturating_sub(before)
            });
        (now.end.saturating_sub(before.end).max(0), consumed.max(0))
    }

    /// Whether the committed offset is above the end of the log, for example after a reset for an earlier topic of that name.
    pub(super) fn is_beyond_end(&self) -> bool {
        self.log.is_some_and(|log| self.committed > Some(log.end))
    }

    /// Whether it has unread records, or got some in the window.
    pub(super) fn is_busy(&self) -> bool {
        self.unread() > 0 || self.progress().0 > 0
    }
}

/// A member with its partitions. All members of a share group are one reader, and so are the partitions without a member.
#[derive(Debug)]
pub(super) struct Reader<'a> {
    pub(super) members: Vec<&'a Member>,
    pub(super) partitions: Vec<&'a Partition>,
    /// Those that lag, and not because of a transaction or the rules of a queue.
    pub(super) lagging: Vec<&'a Partition>,
    /// Records per second in its partitions.
    pub(super) produced: f64,
    pub(super) consumed: f64,
    /// The time between the two commits that `consumed` comes from.
    pub(super) between_ms: i64,
    /// It has had its partitions, and has not moved in any, for at least this time.
    pub(super) still_ms: i64,
}

impl Reader<'_> {
    pub(super) fn unread(&self) -> i64 {
        self.lagging
            .iter()
            .map(|it| it.unread())
            .fold(0, i64::saturating_add)
    }
}

impl Facts {
    /// Whether the group is behind in a partition. A group that has read all that was there at the start of the window is not, even
    /// if producers write old timestamps.
    pub(super) fn lags(&self, partition: &Partition) -> bool {
        let Some((log, now)) = partition.log.zip(partition.mark()) else {
            return false;
        };
        let is_long = self.window_ms >= LONG_WINDOW_MS;
        if now.consumed.is_none() {
            return partition.owner.is_some()
                && partition.progress().0 > 0
                && partition.still_ms >= MAX_COMMIT_PAUSE_MS;
        }
        // Records that were there at the start of the window may have become due only now.
        let was_due = partition.not_due.is_none() || log.age_ms.is_none();
        let is_old = log.age_ms >= Some(BEHIND_AFTER_MS)
            || (is_long && partition.before.is_some() && was_due);
        partition.due() > 0 && !partition.has_caught_up() && is_old
    }

    /// The words before the number of unread records: `at least ` if it leaves out a partition that may have some.
    pub(super) fn lag_bound(&self) -> &'static str {
        let is_left_out = |it: &Partition| it.log.is_none() || it.records_without_commit() > 0;
        match self.partitions.iter().any(is_left_out) {
            true => "at least ",
            false => "",
        }
    }

    pub(super) fn readers(&self) -> Vec<Reader<'_>> {
        let mut owned: BTreeMap<Option<usize>, Vec<&Partition>> = BTreeMap::new();
        for partition in &self.partitions {
            let owner = partition.owner.map(|at| if self.is_share { 0 } else { at });
            owned.entry(owner).or_default().push(partition);
        }
        let readers = owned.into_iter().map(|(owner, partitions)| {
            let members = match owner {
                Some(_) if self.is_share => self.members.iter().collect(),
                _ => Vec::from_iter(owner.and_then(|at| self.members.get(at))),
            };
            self.reader(members, partitions)
        });
        readers.collect()
    }

    fn reader<'a>(&self, members: Vec<&'a Member>, partitions: Vec<&'a Partition>) -> Reader<'a> {
        let all = || partitions.iter().copied();
        let sum = |of: fn(&Partition) -> i64| all().map(|it| of(it) as f64).sum::<f64>();
        let per_second = |records: f64, ms: i64| records * 1000.0 / ms.max(1000) as f64;
        // Committed offsets rise in steps, so their rate is that between two commits.
        let (last, first) = (
            all().filter_map(|it| it.commit_ms).max(),
            all().filter_map(|it| it.before?.commit_ms).max(),
        );
        let assigned_ms = self
            .rebalances
            .last()
            .filter(|_| !members.is_empty())
            .map(|it| it.0);
        let between_ms = last
            .zip(first)
            .map(|(last, first)| last.saturating_sub(first));
        // The earlier commit may be that of another member, or from before a stall.
        let longest_ms = assigned_ms
            .unwrap_or(i64::MAX)
            .min(self.window_ms + MAX_COMMIT_PAUSE_MS);
        let between_ms = between_ms
            .filter(|ms| *ms > 0)
            .map_or(self.window_ms, |ms| ms.min(longest_ms));
        Reader {
            lagging: all()
                .filter(|it| self.lags(it) && it.blocker.is_none())
                .filter(|it| queue::obstacle(self, it).is_none())
                .collect(),
            produced: per_second(sum(|it| it.progress().0), self.window_ms),
            consumed: per_second(sum(|it| it.progress().1), between_ms),
            still_ms: all()
                .map(|it| it.still_ms)
                .chain(assigned_ms)
                .min()
                .unwrap_or(0),
            between_ms,
            members,
            partitions,
        }
    }

    /// Whether the lag may show only in a long window: the group has never committed, it has neither committed nor fetched the
    /// records of a partition, or its unread records have no timestamp.
    pub(super) fn is_undecided(&self) -> bool {
        let all = || self.partitions.iter();
        let has_records =
            |it: &Partition| it.owner.is_some() && it.log.is_some_and(|log| log.end > log.start);
        let has_no_age = |it: &Partition| {
            it.due() > 0 && it.log.is_some_and(|log| log.age_ms.is_none()) && !it.has_caught_up()
        };
        let fetched = LazyCell::new(|| self.fetched_offsets());
        let is_unread = |it: &Partition| {
            let end = it.before.map(|it| it.end).or(it.log.map(|it| it.end));
            it.committed.is_none()
                && has_records(it)
                && fetched.get(&(it.topic_id, it.index)).copied() < end
        };
        (all().all(|it| it.committed.is_none()) && all().any(has_records))
            || all().any(|it| is_unread(it) || has_no_age(it))
    }

    /// The highest offset that a connection has asked for, by topic and partition.
    fn fetched_offsets(&self) -> HashMap<(Uuid, i32), i64> {
        let mut highest = HashMap::new();
        for position in self.fetchers.iter().flatten().flat_map(|it| &it.positions) {
            let offset = highest
                .entry((position.topic, position.partition))
                .or_default();
            *offset = position.offset.max(*offset);
        }
        highest
    }
}

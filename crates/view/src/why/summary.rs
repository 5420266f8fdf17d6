//! The records of a share group by their state. The command and the console show this one summary.
//!
//! *Commands and nodes of different releases exchange these types.* `tests/messages` says how they may change.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::facts::{Facts, Partition};
use super::queue::describe;
use super::reports::{NamedKey, ReportedWindow};
use super::words::{count, whole};

/// The unfinished records of a share group, in the topics that the caller sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// Number of records that wait for a delivery.
    pub waiting: i64,
    /// The part of `waiting` that members could fetch now. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<i64>,
    /// The part of `waiting` whose backoff or delay has not ended.
    pub not_due: i64,
    /// The part of `waiting` that is behind an earlier record of its key.
    pub behind_key: i64,
    /// Number of records that members hold.
    pub locked: i64,
    /// Number of records whose dead letters are not written yet.
    pub letters: i64,
    /// Number of partitions that these numbers may leave out.
    pub unknown_partitions: usize,
    /// The record for which most others wait, or else the oldest one of the longest partition.
    pub blocker: Option<QueueBlocker>,
    /// The configured topic for dead letters, if the group has one and the caller sees it.
    pub dead_letters: Option<DeadLetters>,
    /// The automatic dead-letter topics that the caller sees, one for each topic of the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub automatic_dead_letters: Vec<DeadLetters>,
    /// Whether the group discards its failed records. `false` without DESCRIBE_CONFIGS on the group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discards: bool,
    /// A topic for dead letters that an older release has stored. It has no effect until it is set again.
    pub inactive_target: Option<String>,
    /// Names and values of the queue's settings. Empty without DESCRIBE_CONFIGS on the group.
    pub settings: Vec<(String, String)>,
}

/// The record that holds up a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueBlocker {
    /// The topic.
    pub topic: Arc<str>,
    /// Index in the topic.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its key, if that is short and the caller may read the topic.
    pub key: Option<NamedKey>,
    /// Number of records of its key that wait for it.
    pub behind: i64,
    /// Sentences that name it, and say why it is not finished.
    pub detail: String,
}

/// The topic for the dead letters of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetters {
    /// Its name.
    pub topic: String,
    /// Number of its records, including those of other groups. `None` if it does not exist, or a leader has not answered.
    pub records: Option<i64>,
}

impl Queue {
    /// The summary of the windows. The caller adds the settings and the topic for dead letters.
    pub(super) fn new(facts: &Facts) -> Self {
        let all = || facts.partitions.iter();
        let sum = |of: fn(&ReportedWindow) -> i64| {
            let windows = all().filter_map(|it| it.window.as_ref());
            windows.map(of).fold(0, i64::saturating_add)
        };
        // A leader loads a window when a member fetches.
        let is_unknown = |it: &&Partition| {
            it.log.is_none() || (it.window.is_none() && it.owner.is_some() && it.unread() > 0)
        };
        Self {
            waiting: all().map(waiting).fold(0, i64::saturating_add),
            ready: all().try_fold(0_i64, |sum, it| Some(sum.saturating_add(ready(it)?))),
            not_due: sum(|it| it.not_due),
            behind_key: sum(|it| it.behind_key),
            locked: sum(|it| it.locked),
            letters: sum(|it| it.letters),
            unknown_partitions: all().filter(is_unknown).count(),
            blocker: blocker(facts),
            ..Self::default()
        }
    }

    /// The summary in sentences, without the blocker and the settings.
    pub fn sentences(&self) -> Vec<String> {
        // Both are also 0 while no leader has loaded a window.
        let reasons = match (self.not_due, self.behind_key) {
            (0, 0) => String::new(),
            (due, key) => {
                let ready = self
                    .ready
                    .map(|ready| format!("{} ready, ", whole(ready)))
                    .unwrap_or_default();
                format!(
                    " ({ready}{} not due, {} behind their key)",
                    whole(due),
                    whole(key)
                )
            }
        };
        let mut sentences = vec![format!(
            "Records: {} waiting{reasons}, {} locked, {} waiting to be dead-lettered.",
            whole(self.waiting),
            whole(self.locked),
            whole(self.letters),
        )];
        if self.unknown_partitions > 0 {
            let partitions = count(self.unknown_partitions, "partition");
            sentences.push(format!("The states in {partitions} are unknown."));
        }
        if self.discards {
            sentences.push(
                "Failed records are discarded, because the group has no dead-letter topic."
                    .to_owned(),
            );
        }
        let targets = self.dead_letters.iter().chain(&self.automatic_dead_letters);
        for DeadLetters { topic, records } in targets {
            let has = records.map(|records| {
                format!(
                    ", which has {}, including any of other groups and any that were sent back",
                    count(records, "record")
                )
            });
            let has = has.unwrap_or_default();
            sentences.push(format!("Dead letters go to {topic}{has}."));
        }
        if let Some(topic) = &self.inactive_target {
            sentences.push(format!(
                "No dead letters go to {topic}, because an older release has stored that name. Set errors.deadletterqueue.topic.name again."
            ));
        }
        sentences
    }
}

fn waiting(partition: &Partition) -> i64 {
    let Some(window) = &partition.window else {
        return partition.unread();
    };
    let unfinished = partition.unread().max(window.unfinished);
    let others = window.locked.saturating_add(window.letters);
    unfinished.saturating_sub(others).max(0)
}

/// `None` if the leader runs an earlier release.
fn ready(partition: &Partition) -> Option<i64> {
    let ready = partition
        .window
        .as_ref()
        .map_or(Some(i64::MAX), |it| it.ready)?;
    Some(ready.min(waiting(partition)))
}

fn blocker(facts: &Facts) -> Option<QueueBlocker> {
    let partitions = facts.partitions.iter();
    let all = partitions.filter_map(|it| Some((it, it.window.as_ref()?.blocker.as_ref()?)));
    let (partition, record) = all.max_by_key(|(it, record)| (record.behind, it.unread()))?;
    Some(QueueBlocker {
        topic: partition.topic.clone(),
        partition: partition.index,
        offset: record.offset,
        key: record.key.clone(),
        behind: record.behind,
        detail: describe(facts, partition, record),
    })
}

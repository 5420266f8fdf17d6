//! The causes of a group's lag: [`why`] is a pure function of [`Facts`].
//!
//! * `reports`: the answers of nodes. `facts`: the facts made of them. `watch`: earlier positions of a group, for rates.
//! * `blocked`: causes that show at once. `stalled`: members that do not move. `capacity`: members that move too slowly.
//! * `queue` and `failed_deliveries`: the causes that only share groups have. `summary`: their records by state.
//! * `connections`: matches members with their fetches. `words`: numbers and names in sentences.
//!
//! *A wrong cause is worse than none.* Each cause explains some partitions, and later checks see only the rest. So a hanging member is
//! never taken for a lack of members.

mod blocked;
mod capacity;
mod connections;
mod facts;
mod failed_deliveries;
mod queue;
mod reports;
mod stalled;
mod summary;
#[cfg(test)]
mod tests;
mod watch;
mod words;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use capacity::hot_partition;
pub use facts::{Blocker, Facts, Log, Mark, Member, Partition};
use facts::{MAX_COMMIT_PAUSE_MS, Reader};
pub use reports::{
    CoordinatedGroup, FetchPosition, Fetcher, GroupReport, HeldRecord, Hold, KeySample, NamedKey,
    ReportedMember, ReportedOffset, ReportedWindow, client_key,
};
pub use summary::{DeadLetters, Queue, QueueBlocker};
pub use watch::Watches;
use words::{count, duration, rate};

/// A group is behind when its oldest unread record has been due for this long.
pub const BEHIND_AFTER_MS: i64 = 60_000;

/// Rates need this much time. Clients commit every 5 s by default.
pub const MIN_WINDOW_MS: i64 = 15_000;

/// The result of [`why`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Explanation {
    /// The result in one word.
    pub verdict: Verdict,
    /// The causes, in the order in which they should be removed.
    pub causes: Vec<Cause>,
    /// Sentences about the group that hold whatever the cause is.
    pub facts: Vec<String>,
    /// Whether further causes may follow when the group was watched for longer.
    pub is_measuring: bool,
    /// The records of a share group by their state. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<Box<Queue>>,
}

/// The result in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The group is not behind.
    Healthy,
    /// There is at least one cause.
    Explained,
    /// No cause was found.
    #[serde(other)]
    Unknown,
}

/// One cause of a lag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cause {
    /// Its name for programs, such as `no_members`.
    pub kind: String,
    /// The cause, in one sentence.
    pub title: String,
    /// The evidence.
    pub detail: String,
    /// The way to remove it.
    pub remedy: String,
    /// Numbers of one unit, with their labels.
    pub bars: Vec<(String, i64)>,
    /// The place to look at.
    pub place: Option<Place>,
}

impl Cause {
    fn new(kind: &str, title: String, detail: String, remedy: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            title,
            detail,
            remedy: remedy.to_owned(),
            ..Self::default()
        }
    }

    fn at(self, partition: &Partition) -> Self {
        let place = Place {
            topic: partition.topic.clone(),
            partition: partition.index,
            offset: partition.first_unread(),
            key: None,
        };
        Self {
            place: Some(place),
            ..self
        }
    }
}

/// The records that a cause is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The topic.
    pub topic: Arc<str>,
    /// Index in the topic.
    pub partition: i32,
    /// The first unread offset.
    pub offset: Option<i64>,
    /// The key, if the cause is about one that is text.
    pub key: Option<String>,
}

/// Finds the causes of a group's lag.
pub fn why(facts: &Facts) -> Explanation {
    let checks = [
        blocked::not_ready,
        blocked::no_leader,
        blocked::no_members,
        blocked::open_transaction,
        blocked::lost_records,
    ];
    let mut causes: Vec<Cause> = checks.iter().filter_map(|check| check(facts)).collect();
    if causes.iter().all(|it| it.kind != "lost_records") {
        causes.extend(failed_deliveries::deleted_records(facts));
    }
    causes.extend(queue::find(facts));
    let repeated_work = failed_deliveries::repeated_work(facts);
    let repeats_work = repeated_work.is_some();
    causes.extend(repeated_work);
    let is_behind = facts.partitions.iter().any(|it| facts.lags(it));
    let is_undecided = facts.is_undecided();
    let mut is_measuring = is_undecided && facts.window_ms < MAX_COMMIT_PAUSE_MS;
    if !blocked::stops_all(facts) {
        let readers = facts.readers();
        let is_young =
            |it: &Partition| facts.lags(it) && it.blocker.is_some() && it.long_blocker().is_none();
        is_measuring |= facts.partitions.iter().any(is_young);
        if facts.window_ms < MIN_WINDOW_MS {
            is_measuring |= readers.iter().any(|it| !it.lagging.is_empty());
        } else {
            let stalls = stalled::find(facts, &readers);
            is_measuring |= stalls.is_measuring;
            causes.extend(stalls.causes);
            let not_begun = stalled::not_begun(&stalls.others);
            // The lag in the partitions with an offset may fall while the whole lag grows.
            let may_catch_up = not_begun.is_none() && !repeats_work;
            causes.extend(not_begun);
            let found = capacity::find(facts, &stalls.others).into_iter();
            causes.extend(found.filter(|it| may_catch_up || it.kind != "catching_up"));
        }
    }
    causes.extend(failed_deliveries::discarded_records(facts));
    causes.extend(failed_deliveries::dead_letters(facts));
    // While rebalances go on, no cause with rates comes before them.
    causes.extend(blocked::rebalances(facts));
    // The fetches of a member show whether it reads a partition without a commit.
    let is_unread = |it: &Partition| it.owner.is_none() && it.records_without_commit() > 0;
    let has_known_lag = |it: &Partition| it.log.is_some() && !it.is_beyond_end() && !is_unread(it);
    let is_known = !facts.is_cut && !is_undecided && facts.partitions.iter().all(has_known_lag);
    let verdict = match causes.is_empty() {
        false => Verdict::Explained,
        true if is_known && !is_behind => Verdict::Healthy,
        true => Verdict::Unknown,
    };
    Explanation {
        verdict,
        causes,
        facts: sentences(facts),
        is_measuring,
        queue: facts.is_share.then(|| Box::new(Queue::new(facts))),
    }
}

fn sentences(facts: &Facts) -> Vec<String> {
    let all = &facts.partitions;
    let unread = all
        .iter()
        .map(Partition::unread)
        .fold(0, i64::saturating_add);
    let mut sentences = vec![format!(
        "The group has {} and {}{} in {}.",
        count(facts.members.len(), "member"),
        facts.lag_bound(),
        count(unread, "unread record"),
        count(all.len(), "partition"),
    )];
    let not_due = all
        .iter()
        .map(|it| it.unread() - it.due())
        .fold(0, i64::saturating_add);
    let oldest = if not_due > 0 {
        let records = count(not_due, "record");
        sentences.push(format!(
            "This includes {records} whose backoff or delay has not ended."
        ));
        "due record"
    } else {
        "of them"
    };
    let waiting = all.iter().filter(|it| it.due() > 0);
    let oldest_ms = waiting.filter_map(|it| it.log?.age_ms).max();
    if let Some(age_ms) = oldest_ms.filter(|age_ms| *age_ms < BEHIND_AFTER_MS)
        && !all.iter().any(|it| facts.lags(it))
    {
        sentences.push(format!(
            "The oldest {oldest} is {} old. A group counts as behind once that age reaches {}.",
            duration(age_ms),
            duration(BEHIND_AFTER_MS),
        ));
    }
    if facts.window_ms >= MIN_WINDOW_MS {
        let readers = facts.readers();
        let sum = |of: fn(&Reader<'_>) -> f64| rate(readers.iter().map(of).sum());
        sentences.push(format!(
            "In the last {}, {} records a second were produced and {} were consumed.",
            duration(facts.window_ms),
            sum(|it| it.produced),
            sum(|it| it.consumed),
        ));
    }
    let unknown = all.iter().filter(|it| it.log.is_none()).count();
    if unknown > 0 {
        sentences.push(format!(
            "The lag of {} is unknown.",
            count(unknown, "partition")
        ));
    }
    let uncommitted = all.iter().filter(|it| it.committed.is_none()).count();
    if uncommitted > 0 {
        sentences.push(format!(
            "It has no committed offset in {}.",
            count(uncommitted, "partition")
        ));
    }
    let beyond = all.iter().filter(|it| it.is_beyond_end()).count();
    if beyond > 0 {
        sentences.push(format!(
            "Its offset is beyond the end of the log in {}. Consumers continue there according to auto.offset.reset.",
            count(beyond, "partition")
        ));
    }
    if facts.is_cut {
        sentences.push("The group has further partitions, which were not checked.".to_owned());
    }
    sentences
}

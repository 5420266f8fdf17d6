//! The causes that only share groups have: members are free, but the rules of the queue give them no record.
//!
//! A partition with an [`Obstacle`] is left out of all checks of members. More members would not get more records there.
//!
//! Except for unreadable records and failed dead letters, a cause requires that the group is behind in the partition or that its
//! window is full. For a hot key, a window counts as full at three quarters of its size.

use std::collections::BTreeMap;

use super::connections::IDLE_AFTER_MS;
use super::facts::{Facts, Partition};
use super::reports::{HeldRecord, Hold, ReportedWindow};
use super::words::{agree, count, duration, partition_names, whole};
use super::{Cause, Place};

/// A key is hot if this many records wait for it, and they are most of the window.
const HOT_KEY_RECORDS: i64 = 20;

/// Deliverable records do not count if this many times more records wait for a time or a letter.
const WAITING_FACTOR: i64 = 10;

/// The reason why members get no records of a partition. The causes have this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    Unreadable,
    Letters,
    HotKey,
    Locked,
    Backoff,
    Delay,
    /// Most records wait for a time, but the blocker does not.
    NotDue,
}

pub(super) fn obstacle(facts: &Facts, partition: &Partition) -> Option<Obstacle> {
    let window = partition.window.as_ref()?;
    if window.unreadable_offset.is_some() {
        return Some(Obstacle::Unreadable);
    }
    let blocker = window.blocker.as_ref()?;
    let held = window.not_due.saturating_add(window.letters);
    let reachable = if is_full(window) {
        window.unfinished
    } else {
        window.unfinished.max(partition.unread())
    };
    // These records are locked, or a member can fetch them.
    let deliverable = reachable.saturating_sub(held.saturating_add(window.behind_key));
    let is_mostly_held = held > 0 && deliverable.saturating_mul(WAITING_FACTOR) <= held;
    if deliverable > facts.members.len() as i64 && (!is_mostly_held || facts.members.is_empty()) {
        return None;
    }
    let is_moving = partition.still_ms < IDLE_AFTER_MS;
    match blocker.hold {
        Hold::Letter => Some(Obstacle::Letters),
        Hold::Backoff => Some(Obstacle::Backoff),
        Hold::Delay => Some(Obstacle::Delay),
        _ if has_hot_key(window) && is_moving => Some(Obstacle::HotKey),
        _ if is_mostly_held && window.not_due >= window.letters => Some(Obstacle::NotDue),
        _ if is_mostly_held => Some(Obstacle::Letters),
        Hold::Locked => Some(Obstacle::Locked),
        Hold::Ready | Hold::Storing | Hold::Unknown => None,
    }
}

fn has_hot_key(window: &ReportedWindow) -> bool {
    let behind = window.blocker.as_ref().map_or(0, |it| it.behind);
    behind >= HOT_KEY_RECORDS && behind > window.unfinished / 2
}

/// A leader refills a moving window in steps. So the window of a hot key counts as full from three quarters on.
fn is_full(window: &ReportedWindow) -> bool {
    window.is_full || (has_hot_key(window) && window.unfinished >= window.size / 4 * 3)
}

/// A partition with its window.
type Found<'a> = (&'a Partition, &'a ReportedWindow);

/// Reads and letters that fail, and full windows show at once. The other obstacles are causes only where the group is behind.
pub(super) fn find(facts: &Facts) -> Vec<Cause> {
    let mut blocked: BTreeMap<Obstacle, Vec<Found<'_>>> = BTreeMap::new();
    let mut full = Vec::new();
    for partition in &facts.partitions {
        let Some(window) = &partition.window else {
            continue;
        };
        let (found, obstacle) = ((partition, window), obstacle(facts, partition));
        let is_full = is_full(window) && partition.unread() > window.unfinished;
        let is_failing = window.letters > 0 && window.letter_error.is_some();
        if is_failing {
            blocked.entry(Obstacle::Letters).or_default().push(found);
        }
        // Letters without an error are being written.
        let Some(obstacle) = obstacle.filter(|it| *it != Obstacle::Letters || is_failing) else {
            continue;
        };
        let shows = is_full || obstacle == Obstacle::Unreadable || facts.lags(partition);
        if obstacle != Obstacle::Letters && shows {
            blocked.entry(obstacle).or_default().push(found);
        }
        full.extend(is_full.then_some(found));
    }
    let causes = blocked.iter().map(|(kind, all)| cause(facts, *kind, all));
    causes.chain([full_window(&full)]).flatten().collect()
}

fn cause(facts: &Facts, obstacle: Obstacle, all: &[Found<'_>]) -> Option<Cause> {
    let (partition, window) = *all.iter().max_by_key(|it| it.1.unfinished)?;
    let (kind, title, remedy) = texts(obstacle, &names(all));
    if let (Obstacle::Unreadable, Some(offset)) = (obstacle, window.unreadable_offset) {
        let name = partition.name();
        let detail = format!("The last read of offset {offset} of {name} has failed.");
        return Some(Cause::new(kind, title, detail, remedy));
    }
    let blocker = window.blocker.as_ref();
    let mut sentences = Vec::from_iter(blocker.map(|it| describe(facts, partition, it)));
    if let (Obstacle::Letters, Some(error)) = (obstacle, &window.letter_error) {
        let letters = count(window.letters, "dead letter");
        let error = error.trim_end_matches('.');
        sentences.push(format!("Writing {letters} has failed: {error}."));
    }
    Some(Cause {
        bars: bars(window),
        place: Some(place(partition, window)),
        ..Cause::new(kind, title, sentences.join(" "), remedy)
    })
}

/// The kind, the title and the remedy of an obstacle in these partitions.
fn texts(obstacle: Obstacle, names: &str) -> (&'static str, String, &'static str) {
    match obstacle {
        Obstacle::Unreadable => (
            "unreadable",
            format!("Records of {names} cannot be read"),
            "Check the object store with dlog remote status, and the disk of the leader with dlog cluster status. The group skips no record.",
        ),
        Obstacle::Letters => (
            "letters_not_written",
            format!("Dead letters of {names} cannot be written"),
            "Fix the error; the broker keeps retrying. Without errors.deadletterqueue.topic.name, the group uses an automatic dead-letter topic.",
        ),
        Obstacle::HotKey => (
            "hot_key",
            format!("One key fills {names}"),
            "Records of one key are delivered one at a time. Choose a key with more values, or process each record faster. More members do not help.",
        ),
        Obstacle::Locked => (
            "locked",
            format!("A locked record holds up {names}"),
            "Inspect the record and the member. The lock expires after share.record.lock.duration.ms, unless the member renews it.",
        ),
        Obstacle::Backoff => (
            "backoff",
            format!("Records of {names} wait for a retry"),
            "Find out why members release the record. dlog.share.retry.backoff.ms sets the pause. More members do not help.",
        ),
        Obstacle::Delay => (
            "delay",
            format!("Records of {names} wait for their delay"),
            "No change is needed if the producers want this delay. More members do not help.",
        ),
        Obstacle::NotDue => (
            "not_due",
            format!("Records of {names} wait for their delay or a retry"),
            "No change is needed if these pauses are intended. More members do not help.",
        ),
    }
}

fn full_window(all: &[Found<'_>]) -> Option<Cause> {
    let (partition, window) = *all.iter().max_by_key(|it| it.0.unread())?;
    let title = format!(
        "The {} of {} {} full",
        agree(all.len(), "window", "windows"),
        names(all),
        agree(all.len(), "is", "are"),
    );
    let detail = format!(
        "The window of {} holds at most {}. The {} after them cannot be delivered yet, regardless of their key or delay.",
        partition.name(),
        count(window.size, "unfinished record"),
        whole(partition.unread().saturating_sub(window.unfinished)),
    );
    let remedy = "Remove the cause above, or raise the group's dlog.share.window.records.";
    Some(Cause::new("full_window", title, detail, remedy))
}

fn names(all: &[Found<'_>]) -> String {
    partition_names(&Vec::from_iter(all.iter().map(|it| it.0)))
}

fn place(partition: &Partition, window: &ReportedWindow) -> Place {
    let blocker = window.blocker.as_ref();
    let key = blocker.and_then(|it| it.key.as_ref());
    Place {
        topic: partition.topic.clone(),
        partition: partition.index,
        offset: blocker.map(|it| it.offset),
        key: key.filter(|it| !it.is_hex).map(|it| it.text.clone()),
    }
}

fn bars(window: &ReportedWindow) -> Vec<(String, i64)> {
    let all = [
        ("locked", window.locked),
        ("not due", window.not_due),
        ("behind their key", window.behind_key),
        ("waiting to be dead-lettered", window.letters),
    ];
    let present = all.into_iter().filter(|it| it.1 > 0);
    present.map(|(label, n)| (label.to_owned(), n)).collect()
}

/// Names a record, the reason why it is not finished, and the records that wait for it.
pub(super) fn describe(facts: &Facts, partition: &Partition, record: &HeldRecord) -> String {
    let key = record.key.as_ref().map_or_else(String::new, |key| {
        let prefix = if key.is_hex { "0x" } else { "" };
        format!(", with the key {prefix}{},", key.text)
    });
    let (attempt, left) = (record.deliveries, duration(record.due_in_ms));
    let unreadable = partition
        .window
        .as_ref()
        .and_then(|it| it.unreadable_offset);
    let is_unreadable = unreadable == Some(record.offset);
    let state = match record.hold {
        Hold::Ready if is_unreadable => "waits until it can be read".to_owned(),
        Hold::Ready => "waits for a member".to_owned(),
        Hold::Locked => {
            let mut members = facts.members.iter();
            let member = members.find(|it| Some(&it.id) == record.member.as_ref());
            let name = member.map_or_else(|| "a member that has left".to_owned(), |it| it.name());
            format!("is locked by {name}, in attempt {attempt}")
        }
        Hold::Backoff => format!("has failed in attempt {attempt}, and its backoff ends in {left}"),
        Hold::Delay => format!("is delayed for another {left}"),
        Hold::Letter => "waits to be dead-lettered".to_owned(),
        Hold::Storing => "waits until its new state is stored".to_owned(),
        Hold::Unknown => "is not finished".to_owned(),
    };
    let behind = match record.behind {
        ..=0 => String::new(),
        1 => " 1 record of its key waits for it.".to_owned(),
        behind => format!(" {} records of its key wait for it.", whole(behind)),
    };
    let (offset, name) = (record.offset, partition.name());
    format!("Offset {offset} of {name}{key} {state}.{behind}")
}

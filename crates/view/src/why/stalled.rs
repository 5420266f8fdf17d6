//! The causes of single readers: a quota, a hanging member, missing commits, and partitions without a member or an offset.

use std::collections::BTreeSet;

use super::Cause;
use super::blocked::STOPPED_AFTER_MS;
use super::connections::{Clients, Connections, IDLE_AFTER_MS};
use super::facts::{Facts, MAX_COMMIT_PAUSE_MS, Reader};
use super::words::{agree, count, duration, names, partition_names, unread_bars};

/// Fetches are far ahead of the commits from this many records on, or from half of the lag.
const FAR_AHEAD_RECORDS: i64 = 1_000;

/// The result for all readers.
pub(super) struct Stalls<'a> {
    pub(super) causes: Vec<Cause>,
    /// Whether a reader has not moved, but for too short a time to say why.
    pub(super) is_measuring: bool,
    /// The readers that keep up, or lag while they move.
    pub(super) others: Vec<&'a Reader<'a>>,
}

enum State {
    Moving,
    Throttled,
    Hanging,
    /// Its fetches are this many records ahead.
    NotCommitting(i64),
    Unassigned,
    Measuring,
    Unexplained,
}

pub(super) fn find<'a>(facts: &'a Facts, readers: &'a [Reader<'a>]) -> Stalls<'a> {
    let clients = Clients::new(facts);
    let mut stalls = Stalls {
        causes: Vec::new(),
        is_measuring: false,
        others: Vec::new(),
    };
    let (mut throttled, mut hanging, mut silent, mut ahead, mut unassigned) =
        (Vec::new(), Vec::new(), Vec::new(), 0_i64, None);
    for reader in readers {
        match state(facts, reader, clients.as_ref()) {
            State::Moving => stalls.others.push(reader),
            State::Throttled => throttled.push(reader),
            State::Hanging => hanging.push(reader),
            State::NotCommitting(records) => {
                silent.push(reader);
                ahead = ahead.saturating_add(records);
            }
            State::Unassigned => unassigned = Some(without_member(reader)),
            State::Measuring => stalls.is_measuring = true,
            State::Unexplained => {}
        }
    }
    let causes = [
        hanging_member(&hanging),
        no_commits(&silent, ahead),
        quota(&throttled),
        unassigned,
    ];
    stalls.causes = causes.into_iter().flatten().collect();
    stalls
}

fn state(facts: &Facts, reader: &Reader<'_>, clients: Option<&Clients<'_>>) -> State {
    if reader.lagging.is_empty() {
        return State::Moving;
    }
    if reader.members.is_empty() {
        return match reader.still_ms >= STOPPED_AFTER_MS {
            true if facts.is_stable => State::Unassigned,
            false if reader.consumed > 0.0 && facts.members.is_empty() => State::Moving,
            _ => State::Measuring,
        };
    }
    let connections = clients.map(|it| it.of(reader));
    let connections = connections.as_ref();
    if connections.is_some_and(Connections::are_throttled) {
        return State::Throttled;
    }
    let is_idle = connections.map(|it| it.idle_ms >= IDLE_AFTER_MS);
    let ahead = connections.and_then(|it| it.ahead(reader));
    let is_far = |ahead: &i64| *ahead > 0 && *ahead >= FAR_AHEAD_RECORDS.min(reader.unread() / 2);
    match (is_idle, ahead.filter(is_far)) {
        (Some(true), _) if reader.still_ms >= IDLE_AFTER_MS => State::Hanging,
        (Some(false), Some(ahead)) if reader.still_ms >= MAX_COMMIT_PAUSE_MS => {
            State::NotCommitting(ahead)
        }
        _ if reader.consumed > 0.0
            && reader.still_ms < IDLE_AFTER_MS.max(reader.between_ms * 5 / 4) =>
        {
            State::Moving
        }
        _ if reader.still_ms < MAX_COMMIT_PAUSE_MS || facts.window_ms < MAX_COMMIT_PAUSE_MS => {
            State::Measuring
        }
        _ => State::Unexplained,
    }
}

/// A cause of these readers. `predicate` has its title without the subject, for one member and for several.
fn of_members(
    kind: &str,
    readers: &[&Reader<'_>],
    predicate: [&str; 2],
    detail: String,
    remedy: &str,
) -> Option<Cause> {
    let members: Vec<_> = readers
        .iter()
        .flat_map(|it| &it.members)
        .map(|it| it.name())
        .collect();
    let lagging = || readers.iter().flat_map(|it| it.lagging.iter().copied());
    let title = format!(
        "{} {}",
        names(&members),
        agree(members.len(), predicate[0], predicate[1])
    );
    let cause = Cause::new(kind, title, detail, remedy).at(lagging().max_by_key(|it| it.unread())?);
    Some(Cause {
        bars: unread_bars(lagging()),
        ..cause
    })
}

fn still(readers: &[&Reader<'_>]) -> String {
    duration(readers.iter().map(|it| it.still_ms).min().unwrap_or(0))
}

fn hanging_member(readers: &[&Reader<'_>]) -> Option<Cause> {
    let detail = format!(
        "Its session has not expired, but there was no fetch for {} or more, and the offsets have not moved for {}.",
        duration(IDLE_AFTER_MS),
        still(readers),
    );
    let remedy = "A consumer that has exited remains a member for session.timeout.ms. If it is still running, it is blocked or still processing one poll: inspect the next records and a thread dump.";
    of_members(
        "hanging_member",
        readers,
        ["has stopped reading", "have stopped reading"],
        detail,
        remedy,
    )
}

fn no_commits(readers: &[&Reader<'_>], ahead: i64) -> Option<Cause> {
    let detail = format!(
        "The fetches are {} ahead of the offsets, which have not moved for {}.",
        count(ahead, "record"),
        still(readers)
    );
    let remedy = "Check that the consumer commits, and that its commits succeed. With librdkafka it may also hang while the library fetches ahead.";
    of_members(
        "no_commits",
        readers,
        ["fetches but does not commit", "fetch but do not commit"],
        detail,
        remedy,
    )
}

fn quota(readers: &[&Reader<'_>]) -> Option<Cause> {
    let detail = "The quota consumer_byte_rate has delayed fetches in the last minute.".to_owned();
    let remedy = "Raise the quota of this user or client id. dlog quota list shows it.";
    of_members(
        "throttled",
        readers,
        ["is throttled by a quota", "are throttled by a quota"],
        detail,
        remedy,
    )
}

/// The partitions without an offset, of readers that move and are behind in other partitions.
pub(super) fn not_begun(readers: &[&Reader<'_>]) -> Option<Cause> {
    let behind = readers.iter().filter(|it| it.unread() > 0);
    let all = behind.flat_map(|it| it.partitions.iter().copied());
    let waiting: Vec<_> = all.filter(|it| it.records_without_commit() > 0).collect();
    let first = waiting.first()?;
    let records = waiting.iter().map(|it| it.records_without_commit());
    let title = format!(
        "The group has committed nothing in {}",
        count(waiting.len(), "partition")
    );
    let detail = format!(
        "The lag leaves out up to {} in {}, so it can fall while the group gets further behind.",
        count(records.fold(0, i64::saturating_add), "record"),
        partition_names(&waiting),
    );
    let remedy = "A member that is behind reads one partition for a long time before the next. Add members, or make them faster. With auto.offset.reset=latest it skips these records.";
    Some(Cause::new("not_begun", title, detail, remedy).at(first))
}

fn without_member(reader: &Reader<'_>) -> Cause {
    let mut topics = BTreeSet::new();
    topics.extend(reader.lagging.iter().map(|it| &it.topic));
    let title = format!(
        "No member reads {} of {}",
        count(reader.lagging.len(), "partition"),
        names(topics)
    );
    let detail = format!(
        "The group has offsets there, which have not moved for {}.",
        duration(reader.still_ms)
    );
    let remedy =
        "Subscribe a consumer to the topic. If the group no longer needs it, delete these offsets.";
    Cause {
        bars: unread_bars(reader.lagging.iter().copied()),
        ..Cause::new("unassigned", title, detail, remedy)
    }
}

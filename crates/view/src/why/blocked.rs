//! The causes that need no rates.

use std::collections::BTreeSet;

use super::Cause;
use super::facts::{Facts, Partition};
use super::queue;
use super::words::{agree, count, duration, names, partition_names, unread_bars};

/// Consumers that assign partitions themselves commit without being members. A group counts as stopped after this time without a
/// commit.
pub(super) const STOPPED_AFTER_MS: i64 = 20_000;

/// Rebalances count for this long.
const REBALANCE_WINDOW_MS: i64 = 600_000;

/// This many rebalances are a cause.
const MANY_REBALANCES: usize = 3;

/// A cooperative assignor rebalances again within this time after a member has joined.
const FOLLOW_UP_MS: i64 = 10_000;

/// Rebalances that ended this long ago leave room for other causes.
const SETTLED_AFTER_MS: i64 = 60_000;

/// Whether one of these causes affects all members, so that their rates say nothing.
pub(super) fn stops_all(facts: &Facts) -> bool {
    let is_unsettled = facts
        .rebalances
        .last()
        .is_some_and(|it| it.0 < SETTLED_AFTER_MS);
    facts.is_not_ready
        || no_members(facts).is_some()
        || (is_unsettled && rebalances(facts).is_some())
}

pub(super) fn not_ready(facts: &Facts) -> Option<Cause> {
    let title = "The group is not ready, so its members have no tasks";
    let detail = "A topic of its topology is missing, or has the wrong number of partitions.";
    let remedy =
        "The application's log shows which topic. Correct the topic and restart the application.";
    let cause = || Cause::new("not_ready", title.to_owned(), detail.to_owned(), remedy);
    facts.is_not_ready.then(cause)
}

pub(super) fn no_members(facts: &Facts) -> Option<Cause> {
    let unread: Vec<_> = facts
        .partitions
        .iter()
        .filter(|it| it.unread() > 0 && queue::obstacle(facts, it).is_none())
        .collect();
    let committed = facts.partitions.iter().filter(|it| it.committed.is_some());
    let still_ms = committed.map(|it| it.still_ms).min()?;
    let is_stopped = match facts.rebalances.last() {
        // The members of a share group are its only readers.
        _ if facts.is_share => true,
        // No commit has followed the departure of the last member.
        Some((left_ms, _)) if still_ms >= *left_ms => *left_ms >= STOPPED_AFTER_MS,
        _ => still_ms >= STOPPED_AFTER_MS && unread.iter().any(|it| facts.lags(it)),
    };
    if !facts.members.is_empty() || unread.is_empty() || !is_stopped {
        return None;
    }
    let records = unread
        .iter()
        .map(|it| it.unread())
        .fold(0, i64::saturating_add);
    let bound = facts.lag_bound();
    let mut detail = format!("It has {bound}{}.", count(records, "unread record"));
    if !facts.is_share {
        detail += &format!(" Its offsets have not moved for {}.", duration(still_ms));
    }
    let remedy = "Start a consumer of this group. Applications that assign partitions manually, such as Flink, do not count as members: check that they are running and committing offsets.";
    let cause = Cause::new(
        "no_members",
        "The group has no members".to_owned(),
        detail,
        remedy,
    );
    Some(Cause {
        bars: unread_bars(unread),
        ..cause
    })
}

pub(super) fn no_leader(facts: &Facts) -> Option<Cause> {
    let found: Vec<_> = facts
        .partitions
        .iter()
        .filter(|it| it.leaderless.is_some())
        .collect();
    let first = found.first()?;
    let mut nodes: BTreeSet<&i32> = BTreeSet::new();
    nodes.extend(found.iter().flat_map(|it| it.leaderless.iter().flatten()));
    let title = format!(
        "{} {} no leader",
        partition_names(&found),
        agree(found.len(), "has", "have")
    );
    let (detail, remedy) = match nodes.len() {
        0 => (
            "No client can read there.".to_owned(),
            "dlog cluster status shows the state of the replicas.",
        ),
        count => {
            let down = names(nodes.iter().map(|it| format!("node {it}")));
            (
                format!(
                    "No client can read there, because {down} {} down.",
                    agree(count, "is", "are")
                ),
                "Start the nodes that are down.",
            )
        }
    };
    Some(Cause::new("no_leader", title, detail, remedy).at(first))
}

pub(super) fn open_transaction(facts: &Facts) -> Option<Cause> {
    let found: Vec<_> = facts
        .partitions
        .iter()
        .filter(|it| it.long_blocker().is_some())
        .collect();
    let oldest = found
        .iter()
        .max_by_key(|it| it.long_blocker().map(|it| it.age_ms))?;
    let blocker = oldest.long_blocker()?;
    let title = format!("An open transaction blocks {}", partition_names(&found));
    let name = blocker.id.as_ref().map_or_else(
        || "The transaction".to_owned(),
        |id| format!("The transaction of {id}"),
    );
    let detail = format!(
        "{name} has been open for {}. Consumers with read_committed wait at its first record.",
        duration(blocker.age_ms)
    );
    let remedy = match blocker.is_hanging {
        true => "No coordinator will end this transaction. Abort it.",
        false => {
            "Check why its producer does not finish. The coordinator aborts it after transaction.timeout.ms. An abort discards its records."
        }
    };
    Some(Cause {
        bars: unread_bars(found.iter().copied()),
        ..Cause::new("open_transaction", title, detail, remedy).at(oldest)
    })
}

pub(super) fn lost_records(facts: &Facts) -> Option<Cause> {
    let lost = |it: &Partition| {
        it.log
            .zip(it.committed)
            .map_or(0, |(log, committed)| log.start.saturating_sub(committed))
    };
    // A single offset may be the marker behind the last record that was read. Members may also have left a topic on purpose.
    let is_read = |it: &Partition| it.owner.is_some() || facts.members.is_empty();
    let found: Vec<_> = facts
        .partitions
        .iter()
        .filter(|it| lost(it) > 1 && is_read(it))
        .collect();
    let first = found.first()?;
    let sum = found.iter().map(|it| lost(it)).fold(0, i64::saturating_add);
    let detail = format!(
        "The group has missed {} in {}. Consumers continue according to auto.offset.reset.",
        count(sum, "offset"),
        partition_names(&found),
    );
    let remedy =
        "If retention has deleted them, raise retention.ms or retention.bytes of the topic.";
    Some(
        Cause::new(
            "lost_records",
            "Records were deleted before they were read".to_owned(),
            detail,
            remedy,
        )
        .at(first),
    )
}

/// Rebalances that only add members do not count: each group begins with some.
pub(super) fn rebalances(facts: &Facts) -> Option<Cause> {
    let (mut found, mut last_growth_ms) = (Vec::new(), i64::MAX);
    let mut members = None;
    for &(age_ms, now) in &facts.rebalances {
        match members.replace(now) {
            Some(before)
                if now < before || (now == before && last_growth_ms - age_ms > FOLLOW_UP_MS) =>
            {
                found.push(age_ms);
            }
            Some(before) if now == before => {}
            _ => last_growth_ms = age_ms,
        }
    }
    found.retain(|age_ms| *age_ms <= REBALANCE_WINDOW_MS);
    if facts.is_share
        || found.len() < MANY_REBALANCES
        || !facts.partitions.iter().any(|it| facts.lags(it))
    {
        return None;
    }
    let mut detail = format!(
        "It had {} in the last {}, most recently {} ago. Reading pauses each time.",
        count(found.len(), "rebalance"),
        duration(*found.first()?),
        duration(*found.last()?),
    );
    if !facts.changed_members.is_empty() {
        detail += &format!(
            " These members joined or left: {}.",
            names(&facts.changed_members)
        );
    }
    let remedy = "Unless a deployment caused this, check the consumers' logs. They may be crashing, or taking longer than max.poll.interval.ms between two polls.";
    Some(Cause::new(
        "rebalances",
        "The group has rebalanced often".to_owned(),
        detail,
        remedy,
    ))
}

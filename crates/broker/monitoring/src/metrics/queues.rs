//! Metrics of share groups: their windows on this node, their dead letters, and their oldest records.

use std::cmp::Reverse;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use dlog_broker_context::BrokerState;
use dlog_broker_coordinators::share::status::GroupSums;
use dlog_broker_node::metrics::encode;
use dlog_share::Events;
use prometheus_client::encoding::DescriptorEncoder;

use super::coordinators::{GroupLabel, MAX_GROUPS, age_s, sorted};

/// A gauge of each group: its name, its help, and its value.
type Gauge = (&'static str, &'static str, fn(&GroupSums) -> i64);

/// A counter of each group: its name, its help, and its value.
type Counter = (&'static str, &'static str, fn(&Events) -> i64);

const GAUGES: [Gauge; 6] = [
    (
        "queue_ready_records",
        "Records that members could fetch now",
        |it| it.ready,
    ),
    (
        "queue_unfinished_records",
        "Unfinished records in the share group's windows",
        |it| it.unfinished,
    ),
    (
        "queue_locked_records",
        "Records acquired by members",
        |it| it.locked,
    ),
    (
        "queue_not_due_records",
        "Records waiting for a backoff or delay",
        |it| it.not_due,
    ),
    (
        "queue_full_windows",
        "Partitions whose window is full",
        |it| it.full_windows,
    ),
    (
        "queue_failing_letters",
        "Dead letters that cannot be written",
        |it| it.failing_letters,
    ),
];

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, state: &BrokerState) -> fmt::Result {
    let mut groups = Vec::from_iter(state.share.sums(&state.coordinators));
    groups.sort_by_key(|(_, it)| {
        Reverse((
            it.failing_letters,
            // An abandoned group has a backlog too, but no member that locks records.
            it.locked > 0,
            it.full_windows,
            it.unfinished + it.ready,
        ))
    });
    encode::gauge(
        encoder,
        "queue_omitted_groups",
        "Share groups without queue metrics because those are limited to 100 groups",
        groups.len().saturating_sub(MAX_GROUPS),
    )?;
    groups.truncate(MAX_GROUPS);
    for (name, help, value) in GAUGES {
        let values = groups
            .iter()
            .map(|(group, sums)| (GroupLabel::of(group), value(sums)));
        encode::gauges(encoder, name, help, values)?;
    }
    let mut events = state.share.counters.by_group();
    for (group, _) in &groups {
        // Prometheus would miss the increase of a series that begins above 0.
        events.entry(group.clone()).or_default();
    }
    let mut events = Vec::from_iter(events);
    events.sort_by_key(|(_, it)| {
        Reverse((
            it.deleted,
            it.discarded,
            it.dead_letters,
            it.expired_locks,
            it.redeliveries,
        ))
    });
    events.truncate(MAX_GROUPS);
    // The generator of docs/METRICS.md takes the type of a table from the next call that exports one.
    let event_counters: [Counter; 5] = [
        (
            "queue_dead_lettered_records",
            "Records that the share group has moved to a dead-letter topic",
            |it| it.dead_letters,
        ),
        (
            "queue_discarded_records",
            "Failed records that the share group has discarded without a dead letter",
            |it| it.discarded,
        ),
        (
            "queue_expired_locks",
            "Records whose lock expired before their member acknowledged them",
            |it| it.expired_locks,
        ),
        (
            "queue_redeliveries",
            "Deliveries of records after their first one",
            |it| it.redeliveries,
        ),
        (
            "queue_lost_records",
            "Records that retention or compaction deleted before the share group finished them",
            |it| it.deleted,
        ),
    ];
    for (name, help, value) in event_counters {
        let values = events
            .iter()
            .map(|(group, events)| (GroupLabel::of(group), value(events).unsigned_abs()));
        encode::counters(encoder, name, help, values)?;
    }
    let (lag, now_ms) = (state.lag.known(), state.now_ms());
    let shared = sorted(&lag)
        .into_iter()
        .filter(|it| it.membership.is_none());
    let ages = shared
        .take(MAX_GROUPS)
        .map(|it| (GroupLabel::of(&it.group_id), age_s(it.oldest_ms(), now_ms)));
    let help = "Age of the oldest unfinished record, by its timestamp";
    encode::gauges(encoder, "queue_oldest_unfinished_seconds", help, ages)?;
    let help = "Memory used by decoded records";
    encode::gauge(
        encoder,
        "queue_cache_bytes",
        help,
        state.share.cached_bytes(),
    )?;
    let counters = &state.share.counters;
    let mut counter = |name, help, value: &AtomicU64| {
        encode::counter(encoder, name, help, value.load(Ordering::Relaxed))
    };
    counter("queue_letters", "Dead letters written", &counters.letters)?;
    let help = "Dead letters written without the requested copy of the record";
    counter(
        "queue_letters_without_copy",
        help,
        &counters.letters_without_copy,
    )?;
    let help = "Dead letters discarded because the group lost its dead-letter topic";
    counter("queue_letters_given_up", help, &counters.letters_given_up)?;
    let help = "Unfinished records of all share groups that retention or compaction deleted";
    counter("queue_deleted_records", help, &counters.deleted_records)
}

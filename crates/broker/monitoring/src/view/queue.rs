//! The windows and the settings of a share group, for the explanation of its lag.
//!
//! *Rights:* a key needs READ on its topic. The settings need DESCRIBE_CONFIGS on the group. The name of the topic for dead
//! letters, and the errors of writing to it, need DESCRIBE on that topic.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use dlog_broker_context::BrokerState;
use dlog_broker_context::access::Rights;
use dlog_broker_context::lag::ahead::ask_leaders;
use dlog_broker_coordinators::share::warnings::{self, Warning};
use dlog_metadata::configs::group::{GROUP_CONFIGS, GroupSettings, ReleaseBackoffValues};
use dlog_security::acl::{Operation, Resource};
use dlog_share::Unfinished;
use dlog_view::answers::Position;
use dlog_view::why::{DeadLetters, Facts, HeldRecord, Hold, NamedKey, Queue, ReportedWindow};
use futures_util::future::join_all;

use super::group::MAX_PARTITIONS;
use super::why::LEADER_TIMEOUT;

/// The settings of a queue, in the order in which they are shown.
const SETTINGS: [&str; 11] = [
    "dlog.share.order",
    "share.delivery.count.limit",
    "share.record.lock.duration.ms",
    "dlog.share.retry.backoff.ms",
    "dlog.share.retry.backoff.max.ms",
    "dlog.share.delay.header",
    "dlog.share.delay.max.ms",
    "dlog.share.window.records",
    "dlog.share.auto.dead.letters.enable",
    "errors.deadletterqueue.topic.name",
    "errors.deadletterqueue.copy.record.enable",
];

/// The windows that this node has loaded. This may wait for the disk.
pub(super) fn windows(state: &BrokerState, group: &str) -> Vec<ReportedWindow> {
    let statuses = state.share.statuses(&state.coordinators, group).into_iter();
    let windows = statuses.take(MAX_PARTITIONS).map(|it| ReportedWindow {
        topic: it.key.topic_id,
        partition: it.key.partition,
        size: it.window,
        unfinished: it.counts.unfinished,
        ready: Some(it.ready),
        locked: it.counts.locked,
        not_due: it.counts.not_due,
        behind_key: it.counts.behind_key,
        letters: it.counts.letters,
        is_full: it.counts.is_full,
        blocker: it
            .blocker
            .map(|record| held(record, it.blocker_key.as_deref())),
        letter_error: it.letter_error,
        unreadable_offset: it.unreadable_offset,
        expired_locks: it.recent_events.expired_locks,
        redeliveries: it.recent_events.redeliveries,
        deleted: it.recent_events.deleted,
        dead_letters: it.recent_events.dead_letters,
        discarded: it.recent_events.discarded,
    });
    windows.collect()
}

fn held(record: Unfinished, key: Option<&[u8]>) -> HeldRecord {
    let (hold, member, due_in_ms) = match record.hold {
        dlog_share::Hold::Ready => (Hold::Ready, None, 0),
        dlog_share::Hold::Locked(member) => (Hold::Locked, Some(member), 0),
        dlog_share::Hold::Backoff(left_ms) => (Hold::Backoff, None, left_ms),
        dlog_share::Hold::Delay(left_ms) => (Hold::Delay, None, left_ms),
        dlog_share::Hold::Storing => (Hold::Storing, None, 0),
        dlog_share::Hold::Letter => (Hold::Letter, None, 0),
    };
    HeldRecord {
        offset: record.offset,
        deliveries: record.deliveries,
        hold,
        member,
        due_in_ms,
        behind: record.behind,
        key: key.and_then(NamedKey::new),
    }
}

/// Gives each partition its window, without the parts that the caller may not see.
pub(super) fn add_windows(
    state: &BrokerState,
    rights: &Rights<'_>,
    group: &str,
    facts: &mut Facts,
    windows: Vec<ReportedWindow>,
) {
    if windows.is_empty() {
        return;
    }
    let settings = state.queue_settings(group);
    let by_partition = windows.into_iter().map(|it| ((it.topic, it.partition), it));
    let mut windows: HashMap<_, _> = by_partition.collect();
    for partition in &mut facts.partitions {
        let Some(mut window) = windows.remove(&(partition.topic_id, partition.index)) else {
            continue;
        };
        if let Some(blocker) = &mut window.blocker
            && !rights.sees(Operation::Read, Resource::topic(&partition.topic))
        {
            blocker.key = None;
        }
        if let Some(error) = &mut window.letter_error
            && let target = settings.target_for(&partition.topic, partition.topic_id)
            && !target.is_some_and(|it| sees_topic(rights, &it.topic))
        {
            "viewing the reason requires DESCRIBE on the dead-letter topic".clone_into(error);
        }
        partition.window = Some(window);
    }
}

/// Adds the settings and the dead-letter topics to a summary.
pub(super) async fn complete(
    state: &Arc<BrokerState>,
    rights: &Rights<'_>,
    group: &str,
    facts: &Facts,
    summary: &mut Queue,
) {
    let settings = state.queue_settings(group);
    if rights.sees(Operation::DescribeConfigs, Resource::group(group)) {
        summary.settings = shown_settings(state, group);
        summary.discards = settings.target.is_none() && !settings.has_automatic_targets();
    }
    if settings.has_automatic_targets() {
        let sources =
            BTreeSet::from_iter(facts.partitions.iter().map(|it| (&it.topic, it.topic_id)));
        let targets = sources
            .into_iter()
            .filter_map(|(name, id)| settings.target_for(name, id));
        let topics = Vec::from_iter(
            targets
                .map(|it| it.topic)
                .filter(|it| sees_topic(rights, it)),
        );
        let counted = topics.into_iter().map(|topic| async {
            let records = records_of(state, &topic).await;
            DeadLetters { topic, records }
        });
        summary.automatic_dead_letters = join_all(counted).await;
    }
    let inactive = settings.inactive_target.clone();
    summary.inactive_target = inactive.filter(|topic| sees_topic(rights, topic));
    if let Some(target) = &settings.target
        && sees_topic(rights, &target.topic)
    {
        summary.dead_letters = Some(DeadLetters {
            topic: target.topic.clone(),
            records: records_of(state, &target.topic).await,
        });
    }
}

/// The warnings about the settings of a group, as sentences. They reveal the settings, so they need the same rights.
pub(super) fn warnings(
    state: &BrokerState,
    rights: &Rights<'_>,
    group: &str,
    facts: &Facts,
) -> Vec<String> {
    if !rights.sees(Operation::DescribeConfigs, Resource::group(group)) {
        return Vec::new();
    }
    let topics = BTreeSet::from_iter(facts.partitions.iter().map(|it| &*it.topic));
    let warnings = warnings::find(state, &state.queue_settings(group), topics);
    let is_visible = |it: &&Warning| match it {
        Warning::DelayExceedsRetention { topic, .. } => {
            rights.sees(Operation::DescribeConfigs, Resource::topic(topic))
        }
        _ => sees_topic(rights, it.topic()),
    };
    let visible = warnings.iter().filter(is_visible);
    visible.map(|it| format!("Warning: {it}.")).collect()
}

fn sees_topic(rights: &Rights<'_>, topic: &str) -> bool {
    rights.sees(Operation::Describe, Resource::topic(topic))
}

fn shown_settings(state: &BrokerState, group: &str) -> Vec<(String, String)> {
    let (image, given) = (state.image(), &state.settings().given);
    let settings = GroupSettings::new(&image, group, state.node_id(), given);
    let has_release_backoff = ReleaseBackoffValues::resolve(&settings).is_some();
    let replaced = |name: &str| has_release_backoff && name.starts_with("dlog.share.retry.");
    let replacing = ReleaseBackoffValues::DEFS
        .iter()
        .filter(|_| has_release_backoff);
    let names = SETTINGS.into_iter().filter(|name| !replaced(name));
    let shown = names
        .chain(replacing.map(|def| def.name))
        .filter_map(|name| {
            let resolved = settings.resolve(GROUP_CONFIGS.iter().find(|def| def.name == name)?);
            let value = resolved.value().unwrap_or_default();
            Some((name.to_owned(), value.to_owned()))
        });
    shown.collect()
}

/// The number of records in a topic. `None` if it does not exist, or a leader does not answer.
async fn records_of(state: &Arc<BrokerState>, name: &str) -> Option<i64> {
    let topic = state.image().topic(name)?.clone();
    let positions = (0..)
        .take(topic.partitions.len())
        .map(|partition| Position {
            topic: topic.id,
            partition,
            offset: 0,
            wants_time: false,
            share_group: None,
        });
    let answers = ask_leaders(state, &Vec::from_iter(positions), LEADER_TIMEOUT).await;
    let mut answers = answers.into_iter();
    answers.try_fold(0_i64, |sum, it| Some(sum.saturating_add(it?.unread(0, 0))))
}

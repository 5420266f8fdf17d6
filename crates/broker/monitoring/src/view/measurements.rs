//! Collects the throughput, sizes and lag that this node contributes to the console's snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::BrokerState;
use dlog_broker_context::lag::snapshot::LagSnapshot;
use dlog_broker_node::disk_space::Level;
use dlog_broker_node::partitions::HostedTopic;
use dlog_groups::GroupCoordinator;
use dlog_view::figures::{Disk, Figures, GroupFigures, GroupLag, Lag, TopicFigures};
use kafka_protocol::messages::ApiKey;

use crate::offline;

/// Time limit for the first measurement of the lag. It is below the time that the asking node waits.
pub(super) const LAG_TIMEOUT: Duration = Duration::from_millis(400);

/// Size limit of the groups in an answer. Clients choose their names, which may have 32 KiB each.
const MAX_GROUP_BYTES: usize = 4 << 20;

/// Approximate size of a group in an answer, without its name.
const GROUP_BYTES: usize = 64;

/// The figures of this node; `None` while its runtime shuts down.
pub async fn figures_here(state: &Arc<BrokerState>) -> Option<Figures> {
    state.view.asked.note_scrape();
    let lag = state.lag.recent(LAG_TIMEOUT).await;
    let reading = state.clone();
    // Asking for the free space may wait for the disk.
    let collected = state.run_blocking(move || collect(&reading, lag.as_deref()));
    collected.await.ok()
}

/// The figures that rates are made of, and no others.
pub(super) fn counters_here(state: &BrokerState) -> Figures {
    let (started, started_ms) = state.view.started(state.now_ms());
    let topics = state.partitions.topics();
    Figures {
        started_ms,
        uptime_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        produce_latency: state.metrics.requests.latency(ApiKey::Produce).buckets(),
        topics: topics.iter().map(|topic| counters(state, topic)).collect(),
        ..Figures::default()
    }
}

fn collect(state: &BrokerState, lag: Option<&LagSnapshot>) -> Figures {
    let (groups, groups_left_out) = groups(state);
    let mut has_room = room();
    let measured = lag.map_or(&[][..], |lag| &lag.groups);
    let lags = measured.iter().take_while(|it| has_room(&it.group_id));
    let measured_ms = lag.map_or(0, |lag| lag.measured_ms);
    let lags: Vec<_> = lags.map(|group| by_topic(group, measured_ms)).collect();
    Figures {
        release: dlog_env::release::name().to_owned(),
        disk: disk(state),
        offline_replicas: offline::here(state).count,
        groups,
        groups_left_out,
        has_all_lags: lag.is_some_and(|lag| lag.left_out == 0 && lags.len() == measured.len()),
        lags,
        ..counters_here(state)
    }
}

/// A function that says for one group after the other whether it still fits into the answer.
fn room() -> impl FnMut(&str) -> bool {
    let mut used = 0;
    move |id| {
        used += GROUP_BYTES + id.len();
        used <= MAX_GROUP_BYTES
    }
}

fn disk(state: &BrokerState) -> Option<Disk> {
    let space = state.env.disk.space(&state.config.data_dir).ok()?;
    let level = state.guard.level();
    Some(Disk {
        used_bytes: space.used_bytes,
        free_bytes: space.free_bytes,
        is_filling_up: level >= Level::Alert,
        is_full: level == Level::Refuse,
    })
}

fn counters(state: &BrokerState, topic: &HostedTopic) -> TopicFigures {
    let mut figures = TopicFigures {
        id: topic.id,
        records_in: topic.metrics.messages_in.get(),
        bytes_in: topic.metrics.bytes_in.get(),
        bytes_out: topic.metrics.bytes_out.get(),
        ..TopicFigures::default()
    };
    for partition in topic.partitions() {
        let Ok(log) = partition.log() else { continue };
        let bytes = log.size_bytes();
        figures.replica_bytes += bytes;
        if partition.leads() {
            let offsets = log.high_watermark() - log.log_start_offset();
            figures.led_bytes += bytes;
            figures.led_offsets += u64::try_from(offsets).unwrap_or(0);
            figures.led_with_records += usize::from(offsets > 0);
            state.remote.add_to_figures(topic, partition, &mut figures);
        }
    }
    figures
}

/// The groups that this node coordinates, and the number of those that do not fit.
fn groups(state: &BrokerState) -> (Vec<GroupFigures>, usize) {
    let shards = state.groups.here();
    let all = shards
        .iter()
        .flat_map(|it| it.read(GroupCoordinator::figures));
    let mut has_room = room();
    let (named, left_out): (Vec<_>, Vec<_>) = all.partition(|it| has_room(&it.group_id));
    let named = named.into_iter().map(|group| GroupFigures {
        id: group.group_id,
        kind: group.group_type.as_str().to_owned(),
        state: group.state.as_str().to_owned(),
        members: group.members,
    });
    (named.collect(), left_out.len())
}

pub(super) fn by_topic(
    group: &dlog_broker_context::lag::snapshot::GroupLag,
    measured_ms: i64,
) -> GroupLag {
    let mut topics = BTreeMap::new();
    for one in &group.partitions {
        let sum: &mut Lag = topics.entry(one.topic_id).or_default();
        *sum = sum.plus(Lag {
            records: one.records,
            not_due: one.not_due,
            age_ms: one.since_ms.map(|ms| measured_ms.saturating_sub(ms).max(0)),
            known_partitions: usize::from(one.is_known),
            unknown_partitions: usize::from(!one.is_known),
            empty_partitions: usize::from(one.is_empty),
            ..Lag::default()
        });
    }
    GroupLag {
        id: group.group_id.clone(),
        topics: topics.into_iter().collect(),
    }
}

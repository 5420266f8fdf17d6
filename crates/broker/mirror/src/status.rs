//! The state of a mirror, as operators see it.

use std::collections::BTreeMap;

use dlog_broker_cluster::message::mirror::Progress;
use dlog_broker_cluster::text::listed;
use dlog_metadata::mirror::{Mirror, Mirrored};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_security::acl::Resource;
use dlog_view::mirrors::{MirrorStatus, TopicStatus};

use super::leader::Reports;
use super::{Handle, tombstones};

/// Whether the caller has DESCRIBE on a topic or a group.
pub(crate) type MaySee<'a> = &'a (dyn Fn(Resource<'_>) -> bool + Sync);

/// Returns the lag of partitions in offsets, if all are known.
pub(super) fn lag_of<'a>(partitions: impl Iterator<Item = Option<&'a Progress>>) -> Option<i64> {
    partitions
        .map(|it| Some((it?.source_end? - it?.committed).max(0)))
        .try_fold(0_i64, |sum, lag| Some(sum.saturating_add(lag?)))
}

/// Returns the rest of a sentence about a topic of the source that the mirror has refused.
pub(super) fn skipped_reason(handle: &Handle, name: &str, reason: &str) -> String {
    let image = handle.state().image();
    match image.topic(name).and_then(|it| image.mirrored(it.id)) {
        Some(it) if it.mirror == *handle.name => format!("no longer follows the source: {reason}"),
        _ => format!("is not mirrored: {reason}"),
    }
}

/// Returns the line for a topic whose source has deleted records before their copy.
pub(super) fn missed_line(
    topic: &TopicImage,
    mirrored: &Mirrored,
    reports: &Reports,
) -> Option<String> {
    let missed = reports.missed(topic, mirrored);
    let each = missed
        .iter()
        .map(|(index, (start, end))| format!("{start} to {end} of partition {index}"));
    (!missed.is_empty()).then(|| {
        format!(
            "{} lacks records that the source has deleted before their copy, among the offsets {}",
            topic.name,
            listed(each)
        )
    })
}

pub(super) fn of(
    handle: &Handle,
    image: &MetadataImage,
    mirror: &Mirror,
    reports: &Reports,
    may_see: MaySee<'_>,
) -> MirrorStatus {
    let (now_ms, findings) = (
        handle.state().now_ms(),
        reports.findings.clone().unwrap_or_default(),
    );
    let topics = image
        .topics_of_mirror(&handle.name)
        .filter(|(topic, _)| may_see(Resource::topic(&topic.name)));
    let visible = Vec::from_iter(topics);
    let topics = visible.iter().map(|(topic, mirrored)| TopicStatus {
        late_records: findings.late.get(&*topic.name).copied().unwrap_or(0),
        ..of_topic(topic, mirrored, reports, now_ms)
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    let skipped = findings
        .skipped
        .iter()
        .filter(|(name, _)| may_see(Resource::topic(name)));
    let skipped =
        skipped.map(|(name, reason)| format!("{name} {}", skipped_reason(handle, name, reason)));
    let mut problems: Vec<_> = [
        findings.topics_error.clone(),
        findings.offsets_error.clone(),
    ]
    .into_iter()
    .flatten()
    .collect();
    problems.dedup();
    problems.extend(skipped);
    for (topic, mirrored) in visible {
        problems.extend(tombstones::lost(&topic.name, mirrored));
        problems.extend(missed_line(topic, mirrored, reports));
    }
    let is_copying = image
        .topics_of_mirror(&handle.name)
        .any(|(_, it)| it.state.is_fetching());
    MirrorStatus {
        name: handle.name.to_string(),
        source: mirror.plan.source.to_string(),
        is_paused: mirror.is_paused,
        failure: mirror.failure.clone(),
        problems,
        groups: findings.groups,
        offsets_age_ms: findings
            .offsets_ms
            .filter(|_| is_copying)
            .map(|at_ms| now_ms - at_ms),
        topics,
    }
}

fn of_topic(
    topic: &TopicImage,
    mirrored: &Mirrored,
    reports: &Reports,
    now_ms: i64,
) -> TopicStatus {
    let partitions = reports.of(topic);
    // A leader that has never reached the end of the source is behind too.
    let complete_ms = partitions
        .clone()
        .flatten()
        .map(|it| it.complete_ms.unwrap_or(it.watched_ms))
        .min();
    let waiting = partitions
        .clone()
        .zip(0..)
        .filter(|(_, index)| !mirrored.state.is_done() && !mirrored.stopped.contains_key(index));
    let problems = waiting.filter_map(|(progress, index)| match progress {
        Some(progress) => Some((index, progress.problem.clone()?)),
        None => Some((index, "it has no leader that responds".to_owned())),
    });
    let mut waiting = BTreeMap::new();
    waiting.extend(problems);
    TopicStatus {
        name: topic.name.to_string(),
        state: mirrored.state,
        partitions: topic.partitions.len(),
        lag_records: lag_of(partitions.clone()),
        lag_ms: complete_ms.map(|at_ms| (now_ms - at_ms).max(0)),
        late_records: 0,
        stopped: mirrored.stopped.clone(),
        waiting,
    }
}

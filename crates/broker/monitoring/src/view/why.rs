//! Collects the facts about a group from all nodes, and finds the causes of its lag.
//!
//! *The facts cover only the topics that the caller sees.* Keys are sampled and named only with READ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_context::BrokerState;
use dlog_broker_context::access::Rights;
use dlog_broker_context::lag::ahead::ask_leaders;
use dlog_broker_coordinators::groups::OFFSETS_TOPIC;
use dlog_broker_coordinators::topics::TopicError;
use dlog_groups::partition_for_group;
use dlog_security::acl::{Operation, Resource};
use dlog_view::answers::{Ahead, Position};
use dlog_view::questions::{ViewAnswer, ViewRequest};
use dlog_view::why::{
    Blocker, CoordinatedGroup, Explanation, Facts, Fetcher, KeySample, Member, Partition,
    ReportedOffset, ReportedWindow, hot_partition, why,
};
use kafka_protocol::ResponseError;
use tokio::time::timeout;

use super::group::MAX_PARTITIONS;
use super::questions::{ask, ask_all, of_serving};
use super::queue;
use super::transactions::transactions;

/// Time limit of the leaders for the offsets of their partitions.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a further one waits before it is refused.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The causes of a group's lag. Those that need rates are found when this node is asked again after some time.
pub async fn explain(
    state: &Arc<BrokerState>,
    rights: &Rights<'_>,
    id: &str,
) -> Result<Explanation, TopicError> {
    let busy = || {
        TopicError::new(
            ResponseError::RequestTimedOut,
            "this node is explaining the lag of other groups: try again",
        )
    };
    let _place = timeout(MAX_WAIT, state.view.explanations.0.acquire())
        .await
        .map_err(|_| busy())?;
    let (group, offsets, windows) = ask_for_group(state, id).await?;
    let mut facts = facts_of(state, &group, &offsets);
    queue::add_windows(state, rights, id, &mut facts, windows);
    let share_group = group.is_share.then(|| Arc::from(id));
    let positions = facts.partitions.iter().map(|it| Position {
        topic: it.topic_id,
        partition: it.index,
        offset: it.committed.unwrap_or(0),
        wants_time: it.committed.is_some(),
        share_group: share_group.clone(),
    });
    let positions: Vec<_> = positions.collect();
    let (ahead, fetchers) = tokio::join!(
        ask_leaders(state, &positions, LEADER_TIMEOUT),
        ask_for_fetchers(state, &facts)
    );
    facts.fetchers = fetchers;
    for (partition, ahead) in facts.partitions.iter_mut().zip(&ahead) {
        if let Some(ahead) = ahead {
            partition.set_log(ahead, state.now_ms());
        }
    }
    add_blockers(state, rights, &mut facts, &ahead).await;
    // All callers share the samples, so these have all topics.
    state
        .view
        .watches
        .lock()
        .complete(id, group.epoch, &mut facts, state.monotonic_ms());
    facts
        .partitions
        .retain(|it| rights.sees(Operation::Describe, Resource::topic(&it.topic)));
    if let Some(hot) = hot_partition(&facts).map(|at| &mut facts.partitions[at])
        && rights.sees(Operation::Read, Resource::topic(&hot.topic))
    {
        hot.keys = ask_for_keys(state, hot).await;
    }
    let mut found = why(&facts);
    if let Some(summary) = &mut found.queue {
        queue::complete(state, rights, id, &facts, summary).await;
        let warnings = queue::warnings(state, rights, id, &facts);
        found.facts.extend(warnings);
    }
    Ok(found)
}

async fn ask_for_group(
    state: &Arc<BrokerState>,
    id: &str,
) -> Result<(CoordinatedGroup, Vec<ReportedOffset>, Vec<ReportedWindow>), TopicError> {
    let read = |answer| match answer {
        ViewAnswer::Group(report) => Some(report),
        _ => None,
    };
    let answers = ask_all(state, &ViewRequest::Group(id.to_owned()), read).await;
    let coordinator = state.image().topic(OFFSETS_TOPIC).map(|topic| {
        let index = partition_for_group(id, topic.partitions.len() as u32);
        topic
            .partitions
            .get(index as usize)
            .and_then(|it| it.leader)
    });
    let is_answered = coordinator.is_none_or(|node| {
        answers
            .iter()
            .any(|it| Some(it.0) == node && it.1.is_some())
    });
    let (mut group, mut offsets, mut windows) = (None, Vec::new(), Vec::new());
    for report in answers.into_iter().filter_map(|it| it.1) {
        group = group.or(report.group);
        offsets.extend(report.offsets);
        windows.extend(report.windows);
    }
    let missing = || match is_answered {
        true => TopicError::new(
            ResponseError::GroupIdNotFound,
            format!("there is no group {id}"),
        ),
        false => TopicError::new(
            ResponseError::CoordinatorNotAvailable,
            "the coordinator of the group is down, does not respond, or runs an older release",
        ),
    };
    Ok((group.ok_or_else(missing)?, offsets, windows))
}

/// The facts that the metadata and the coordinators have.
fn facts_of(state: &BrokerState, group: &CoordinatedGroup, offsets: &[ReportedOffset]) -> Facts {
    let image = state.image();
    let mut found: BTreeMap<_, (Option<&ReportedOffset>, Option<usize>)> = BTreeMap::new();
    for offset in offsets {
        found.entry((offset.topic, offset.partition)).or_default().0 = Some(offset);
    }
    for (at, member) in group.members.iter().enumerate() {
        for key in member
            .assigned
            .iter()
            .flat_map(|(topic, of)| of.iter().map(|index| (*topic, *index)))
        {
            found.entry(key).or_default().1 = Some(at);
        }
    }
    if group.members.is_empty() {
        // No assignment names the partitions in which the group has committed nothing.
        let topics = BTreeSet::from_iter(offsets.iter().map(|it| it.topic));
        for topic in topics.into_iter().filter_map(|id| image.topic_by_id(id)) {
            for (index, _) in (0..).zip(topic.partitions.iter()) {
                found.entry((topic.id, index)).or_default();
            }
        }
    }
    let is_cut = found.len() > MAX_PARTITIONS;
    let partitions = found.into_iter().take(MAX_PARTITIONS).filter_map(
        |((topic_id, index), (offset, owner))| {
            let topic = image.topic_by_id(topic_id)?;
            let (now, commit) = (topic.partition(index)?, offset.and_then(|it| it.commit));
            let is_led = now
                .leader
                .is_some_and(|node| state.cluster.is_there(&image, node));
            Some(Partition {
                topic: topic.name.clone(),
                topic_id,
                index,
                owner,
                committed: offset.map(|it| it.offset),
                done: offset.map_or(0, |it| it.done),
                commit_ms: commit.map(|it| it.0),
                still_ms: commit.map_or(0, |it| it.1),
                leaderless: (!is_led).then(|| {
                    now.replicas
                        .iter()
                        .copied()
                        .filter(|node| !state.cluster.is_there(&image, *node))
                        .collect()
                }),
                ..Partition::default()
            })
        },
    );
    Facts {
        is_share: group.is_share,
        is_stable: group.is_stable,
        is_not_ready: group.is_not_ready,
        members: group
            .members
            .iter()
            .map(|it| Member {
                id: it.id.clone(),
                client: it.client.clone(),
            })
            .collect(),
        partitions: partitions.collect(),
        is_cut,
        rebalances: group.rebalances.clone(),
        ..Facts::default()
    }
}

async fn ask_for_fetchers(state: &Arc<BrokerState>, facts: &Facts) -> Option<Vec<Fetcher>> {
    let request = ViewRequest::Fetchers {
        clients: BTreeSet::from_iter(facts.members.iter().map(|it| it.client.clone()))
            .into_iter()
            .collect(),
        topics: BTreeSet::from_iter(facts.partitions.iter().map(|it| it.topic_id))
            .into_iter()
            .collect(),
    };
    let read = |answer| match answer {
        ViewAnswer::Fetchers(fetchers) => Some(fetchers),
        _ => None,
    };
    let answers = of_serving(state, ask_all(state, &request, read).await);
    Some(answers.into_iter().collect::<Option<Vec<_>>>()?.concat())
}

/// Adds the transactions in which the next records are. `ahead` has the order of the partitions.
async fn add_blockers(
    state: &Arc<BrokerState>,
    rights: &Rights<'_>,
    facts: &mut Facts,
    ahead: &[Option<Ahead>],
) {
    let offsets = ahead.iter().map(|it| it.and_then(|it| it.waits_at()));
    let waiting = facts.partitions.iter_mut().zip(offsets);
    let mut waiting: BTreeMap<_, _> = waiting
        .filter_map(|(it, offset)| Some((((it.topic.clone(), it.index), offset?), it)))
        .collect();
    if waiting.is_empty() {
        return;
    }
    for open in transactions(state).await.open {
        let id = open.coordinated.as_ref().map(|it| &it.id);
        let id = id.filter(|id| rights.sees(Operation::Describe, Resource::transactional_id(id)));
        for part in &open.parts {
            if let Some(partition) = waiting.get_mut(&(part.partition.clone(), part.first_offset)) {
                partition.blocker = Some(Blocker {
                    id: id.cloned(),
                    age_ms: open.age_ms(),
                    is_hanging: open.is_hanging,
                });
            }
        }
    }
}

async fn ask_for_keys(state: &Arc<BrokerState>, of: &Partition) -> Option<KeySample> {
    let leader = state
        .image()
        .topic_by_id(of.topic_id)?
        .partition(of.index)?
        .leader?;
    let request = ViewRequest::Keys {
        topic: of.topic_id,
        partition: of.index,
        from: of.first_unread()?,
    };
    match ask(state, leader, &request).await? {
        ViewAnswer::Keys(sample) => sample,
        _ => None,
    }
}

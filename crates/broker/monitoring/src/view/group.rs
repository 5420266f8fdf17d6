//! This node's knowledge of one group, and of the connections of its members.

use std::collections::HashSet;

use dlog_broker_context::BrokerState;
use dlog_groups::{AssignedMember, GroupProgress, GroupState, GroupType};
use dlog_metadata::MetadataImage;
use dlog_share::StateCoordinator;
use dlog_view::why::{
    CoordinatedGroup, Fetcher, GroupReport, ReportedMember, ReportedOffset, client_key,
};
use uuid::Uuid;

/// Limit of partitions whose lag is explained.
pub(super) const MAX_PARTITIONS: usize = 10_000;

/// Limit of positions in the answer about connections. Further connections are reported without theirs.
const MAX_POSITIONS: usize = 50_000;

/// The report has one offset more than the limit, so that the asking node sees the cut.
pub(super) fn report(state: &BrokerState, id: &str) -> GroupReport {
    let image = state.image();
    let shards = state.groups.here();
    let mut current = shards.iter().filter(|it| it.is_current(&image));
    let progress = current.find_map(|it| it.read(|groups| groups.progress(id, MAX_PARTITIONS + 1)));
    let committed = progress.iter().flat_map(|it| &it.offsets);
    let committed = committed.filter_map(|(topic, partition, offset, commit_ms)| {
        Some(ReportedOffset {
            topic: image.topic(topic)?.id,
            partition: *partition,
            offset: *offset,
            done: 0,
            commit: Some((*commit_ms, state.now_ms().saturating_sub(*commit_ms).max(0))),
        })
    });
    GroupReport {
        offsets: committed
            .chain(start_offsets(state, id))
            .take(MAX_PARTITIONS + 1)
            .collect(),
        windows: super::queue::windows(state, id),
        group: progress.map(|it| coordinated(it, &image, state.monotonic_ms())),
    }
}

/// The start offsets of a share group that this node keeps.
fn start_offsets(state: &BrokerState, id: &str) -> impl Iterator<Item = ReportedOffset> {
    let shards = state.share_states.here().into_iter();
    let all = shards.flat_map(|it| it.read(StateCoordinator::summaries));
    let begun = all.filter(move |(key, summary)| *key.group == *id && summary.start_offset >= 0);
    begun.map(|(key, summary)| ReportedOffset {
        topic: key.topic_id,
        partition: key.partition,
        offset: summary.start_offset,
        done: i64::from(summary.delivery_complete_count.max(0)),
        commit: None,
    })
}

fn coordinated(progress: GroupProgress, image: &MetadataImage, now_ms: i64) -> CoordinatedGroup {
    let member = |member: AssignedMember| ReportedMember {
        client: client_key(&member.client_id, &member.client_host),
        id: member.member_id,
        assigned: member
            .assigned
            .into_iter()
            .filter_map(|(topic, of)| Some((image.topic(&topic)?.id, of)))
            .collect(),
    };
    CoordinatedGroup {
        is_share: progress.figures.group_type == GroupType::Share,
        is_stable: progress.figures.state == GroupState::Stable,
        is_not_ready: progress.figures.state == GroupState::NotReady,
        epoch: progress.figures.epoch,
        members: progress.members.into_iter().map(member).collect(),
        rebalances: progress
            .rebalances
            .iter()
            .map(|(at_ms, members)| (now_ms - at_ms, *members))
            .collect(),
    }
}

/// The connections of these clients that fetch one of the topics. They note their positions from now on.
pub(super) fn fetchers(
    state: &BrokerState,
    clients: Vec<(String, String)>,
    topics: &[Uuid],
) -> Vec<Fetcher> {
    let (image, clients) = (state.image(), HashSet::<_>::from_iter(clients));
    let names: Vec<_> = topics
        .iter()
        .filter_map(|id| Some(image.topic_by_id(*id)?.name.clone()))
        .collect();
    let mut room = MAX_POSITIONS;
    let found = state.clients.open().into_iter().filter_map(|connection| {
        let client_id = connection.client_id.get().map_or("", String::as_str);
        let client = client_key(client_id, &connection.peer.ip().to_string());
        (clients.contains(&client) && connection.topics.has_any(&names)).then_some(())?;
        let mut fetcher = connection.fetches.watch(client, state.monotonic_ms())?;
        match room.checked_sub(fetcher.positions.len()) {
            Some(left) => room = left,
            None => fetcher.positions.clear(),
        }
        Some(fetcher)
    });
    found.collect()
}

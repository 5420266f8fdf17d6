//! Copies the offsets of groups. The controller's node reads them at the source, and sends them to the coordinators here.
//!
//! Copied offsets are capped at the end of the copied records, follow resets and deletions at the source, and do not expire while
//! they are being copied. A group that has committed in any mirrored topic receives only the offsets that it lacks.

use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_cluster::message::mirror::{Committed, GroupOffsets, MirrorAnswer, MirrorRequest};
use dlog_broker_node::partitions::PartitionKey;
use dlog_client::ClientError;
use dlog_metadata::mirror::MirrorState;
use futures_util::{StreamExt as _, stream};
use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::leader::Reports;
use super::source::{SourceClient, SourceError};
use super::source_groups::{Listing, Offsets, Reader, Scope, same_topics};
use super::{Handle, share_starts};

/// The most requests for groups that wait at the source.
const PARALLEL_GROUPS: usize = 16;

/// The most groups in one request to a coordinator.
const GROUPS_AT_ONCE: usize = 100;

const IN_TRANSACTION: &str = "an open transaction at the source has its offsets in these topics";
const DENIED: &str = "the mirror lacks the DESCRIBE permission on it at the source; `dlog mirror alter NAME --groups PATTERNS` can leave it out";

/// The result for each group that has offsets in mirrored topics.
pub(super) type Results = BTreeMap<String, Committed>;

/// The kind of a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass<'a> {
    /// The regular one.
    Periodic {
        /// Whether the start offsets of share groups are also stored if they have only risen.
        stores_progress: bool,
    },
    /// It only compares the offsets in these topics.
    Check(&'a [Uuid]),
    /// The last one of the cut-over with this id.
    Final(Uuid),
}

/// A group whose offsets are read.
#[derive(Default)]
struct Candidate {
    is_share_group: bool,
    /// The partitions in which it has offsets from earlier copies.
    copied: BTreeSet<PartitionKey>,
}

struct Copying<'a> {
    source: &'a SourceClient,
    scope: Scope<'a>,
    /// The offsets that a group may have in each partition, so that no consumer resets. A partition with a problem has none,
    /// because its offsets at the source may stand for other records.
    bounds: BTreeMap<PartitionKey, (i64, i64)>,
    pass: Pass<'a>,
}

/// Copies the offsets of groups.
pub(super) async fn copy(
    handle: &Handle,
    source: &SourceClient,
    (listing, reports): (&Listing, &Reports),
    pass: Pass<'_>,
) -> Result<Results, SourceError> {
    let image = handle.state().image();
    let topics = image
        .topics_of_mirror(&handle.name)
        .filter(|(topic, it)| match pass {
            Pass::Periodic { .. } => it.state.is_fetching(),
            Pass::Check(ids) => it.state.is_fetching() && ids.contains(&topic.id),
            Pass::Final(attempt) => it.state == MirrorState::Draining { attempt },
        });
    let mut scope = Scope::new();
    scope.extend(topics.map(|(topic, it)| (&*topic.name, (&**topic, it))));
    if scope.is_empty() {
        return Ok(Results::new());
    }
    let candidates = candidates(handle, listing, &scope).await;
    let bounds = bounds(&scope, reports);
    let copying = Copying {
        source,
        scope,
        bounds,
        pass,
    };
    let (all, mut results) = copying.read_all(candidates).await?;
    let (shares, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.is_share_group);
    results.extend(send(handle, others).await);
    match pass {
        Pass::Periodic { stores_progress } => {
            share_starts::store(handle, &copying.scope, (listing, &shares), stores_progress)
                .await?;
            results.extend(shares.into_iter().map(|it| (it.group, Committed::Done)));
        }
        // A share group gets its start only once, so that waits until nothing else delays the cut-over.
        Pass::Final(_) if check_committed(&results).is_err() => {}
        Pass::Check(_) | Pass::Final(_) => results.extend(send(handle, shares).await),
    }
    Ok(results)
}

fn bounds(scope: &Scope<'_>, reports: &Reports) -> BTreeMap<PartitionKey, (i64, i64)> {
    let sound = scope.values().flat_map(|(topic, mirrored)| {
        let all = reports.of(topic).flatten();
        all.filter(|it| it.problem.is_none() && !mirrored.stopped.contains_key(&it.key.1))
    });
    let mut bounds = BTreeMap::new();
    bounds.extend(sound.map(|it| (it.key, (it.start, it.committed))));
    bounds
}

/// Returns the listed groups, and those with earlier copies. A list lacks the groups of a dead broker and those without a right,
/// so only the coordinator's answer shows that a group was deleted.
async fn candidates(
    handle: &Handle,
    listing: &Listing,
    scope: &Scope<'_>,
) -> BTreeMap<String, Candidate> {
    let mut all = BTreeMap::<String, Candidate>::new();
    for (_, answer) in handle
        .all
        .ask_all(&MirrorRequest::Copied(handle.name.to_string()))
        .await
    {
        let Some(MirrorAnswer::Copied(groups)) = answer else {
            continue;
        };
        for (group, topics) in groups {
            let keys = topics
                .iter()
                .flat_map(|(id, indexes)| indexes.iter().map(|index| (*id, *index)));
            all.entry(group).or_default().copied.extend(keys);
        }
    }
    for (group, starts) in share_starts::stored(scope.values()) {
        let candidate = all.entry(group).or_default();
        candidate.is_share_group = true;
        candidate.copied.extend(starts.iter().map(|(key, ..)| *key));
    }
    all.retain(|group, _| listing.patterns.has(group));
    for it in &listing.groups {
        all.entry(it.group.clone()).or_default().is_share_group =
            it.kind.eq_ignore_ascii_case("share");
    }
    all
}

impl Copying<'_> {
    /// Returns the changes of the groups, and the results of those that the source does not reveal.
    async fn read_all(
        &self,
        candidates: BTreeMap<String, Candidate>,
    ) -> Result<(Vec<GroupOffsets>, Results), SourceError> {
        let (mut all, mut results) = (Vec::new(), Results::new());
        let read = |(group, it): (String, _)| async move { (self.read(&group, it).await, group) };
        let mut reading = stream::iter(candidates)
            .map(read)
            .buffered(PARALLEL_GROUPS)
            .boxed();
        while let Some((read, group)) = reading.next().await {
            match read.as_ref().err().and_then(ClientError::response_error) {
                Some(ResponseError::UnstableOffsetCommit) => {
                    drop(results.insert(group, Committed::Failed(IN_TRANSACTION.to_owned())));
                }
                Some(ResponseError::GroupAuthorizationFailed) => {
                    drop(results.insert(group, Committed::Refused(DENIED.to_owned())));
                }
                _ => all.push(read?),
            }
        }
        // The source may have created a topic again since the leaders have reported.
        let offsets = all.iter().flat_map(|it| &it.offsets);
        let mut ids = BTreeSet::new();
        ids.extend(offsets.map(|((id, _), ..)| *id));
        let count = ids.len();
        let same = same_topics(&*self.source.client.any().await?, &self.scope, ids).await?;
        if same.len() < count && matches!(self.pass, Pass::Final(_)) {
            return Err(SourceError::Unavailable(
                "a broker of the source lacks a topic of the cut-over".to_owned(),
            ));
        }
        all.retain_mut(|it| {
            it.offsets.retain(|((id, _), ..)| same.contains(id));
            !it.offsets.is_empty() || !it.deleted.is_empty()
        });
        Ok((all, results))
    }

    async fn read(&self, group: &str, candidate: Candidate) -> Result<GroupOffsets, ClientError> {
        let reader = Reader {
            source: self.source,
            scope: &self.scope,
            group,
        };
        let found = if candidate.is_share_group {
            reader.share_starts().await
        } else {
            reader
                .committed(!matches!(self.pass, Pass::Periodic { .. }))
                .await
        };
        let found = match found {
            Err(error) if error.response_error() == Some(ResponseError::GroupIdNotFound) => {
                Offsets::new()
            }
            found => found?,
        };
        let mut deleted = Vec::from_iter(candidate.copied);
        deleted.retain(|key| self.bounds.contains_key(key) && !found.contains_key(key));
        if !deleted.is_empty() {
            // The source also drops the offsets of a deleted or hidden topic. Its copy stays, and so do its offsets.
            let mut ids = BTreeSet::new();
            ids.extend(deleted.iter().map(|(id, _)| *id));
            let same = same_topics(&*reader.coordinator().await?, &self.scope, ids).await?;
            deleted.retain(|(id, _)| same.contains(id));
        }
        let offsets = found.into_iter().filter_map(|(key, (offset, text))| {
            let (start, end) = self.bounds.get(&key)?;
            Some((key, offset.min(*end).max(*start), text))
        });
        Ok(GroupOffsets {
            group: group.to_owned(),
            offsets: offsets.collect(),
            is_share_group: candidate.is_share_group,
            is_dry_run: matches!(self.pass, Pass::Check(_)),
            deleted,
            state: Some(match self.pass {
                Pass::Final(attempt) => MirrorState::Draining { attempt },
                Pass::Periodic { .. } | Pass::Check(_) => MirrorState::Copying,
            }),
        })
    }
}

/// Sends the offsets of each group to its coordinator here.
pub(super) async fn send(handle: &Handle, all: Vec<GroupOffsets>) -> Results {
    let state = handle.state();
    let (mut results, mut by_node) = (Results::new(), BTreeMap::<i32, Vec<_>>::new());
    for wanted in all {
        let place = state.groups.place(state, &wanted.group).await;
        results.insert(
            wanted.group.clone(),
            Committed::Failed("its coordinator here does not respond".to_owned()),
        );
        if let Some(node) = place.ok().and_then(|it| it.leader) {
            by_node.entry(node).or_default().push(wanted);
        }
    }
    for (node, all) in &by_node {
        for groups in all.chunks(GROUPS_AT_ONCE) {
            let request = MirrorRequest::Commit(groups.to_vec());
            let Some(MirrorAnswer::Committed(each)) = handle.all.ask(*node, request).await else {
                break;
            };
            results.extend(groups.iter().map(|it| it.group.clone()).zip(each));
        }
    }
    results
}

/// Fails if the offsets of a group were not read or not stored.
pub(super) fn check_committed(results: &Results) -> Result<(), SourceError> {
    results.iter().try_for_each(|(group, result)| match result {
        Committed::Failed(reason) | Committed::Refused(reason) => Err(SourceError::Unavailable(
            format!("the offsets of the group {group} were not stored: {reason}"),
        )),
        _ => Ok(()),
    })
}

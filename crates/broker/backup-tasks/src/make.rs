//! The steps of a backup. Any node can make one.
//!
//! 1. All transaction coordinators hold commits back, and finish those that they have decided.
//! 2. The leaders name their high watermarks, those of the coordinators' topics first. So no committed offset lies beyond its
//!    partition.
//! 3. The coordinators release the commits. The state is atomic if all have held without a break, and no leader has changed.
//! 4. The leaders copy up to the noted ends.
//! 5. This node writes the lists of the segments, and then the object that completes the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_backup::recovered_metadata::is_recovered;
use dlog_backup::verify::Sizes;
use dlog_backup::{Archive, Error, NewBackup};
use dlog_broker_cluster::Purpose;
use dlog_broker_cluster::message::uploads::{CopyState, NotedEnd, RemoteAnswer, RemoteRequest};
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_coordinators::transactions::STATE_TOPIC;
use dlog_broker_uploads::{Session, periods, sleep_ms};
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_remote::{Backup, BackupKind, PartitionCopy, PartitionId};
use futures_util::future::join_all;
use uuid::Uuid;

use super::steps::MARKERS_TIMEOUT;
use super::{applied_metadata, ask, ask_all, is_uploaded, write_metadata};

/// Number of attempts to note an atomic state, and to copy a state before compaction passes it.
const ATTEMPTS: u32 = 3;

/// Pause between two attempts, in ms. An election takes less.
const ATTEMPT_PAUSE_MS: i64 = 1_000;

/// Time limit for the answers that commits wait for.
const QUICK_TIMEOUT: Duration = Duration::from_millis(500);

/// Time limit for the high watermarks, if no commit waits for them.
const ENDS_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for an answer with lists of segments.
const COPIES_TIMEOUT: Duration = Duration::from_secs(10);

/// The ends of all partitions at one time.
struct Noted {
    image: Arc<MetadataImage>,
    /// `None` for a partition without a leader.
    ends: BTreeMap<PartitionId, Option<NotedEnd>>,
    at_ms: i64,
    is_atomic: bool,
    /// The partitions whose copies lack records.
    lacking: BTreeSet<PartitionId>,
}

impl Noted {
    /// The ends of the chosen topics. `named` was requested after `before` was current, and before `image` was.
    ///
    /// The state is atomic only as far as the leaders are concerned.
    fn new(
        before: &MetadataImage,
        image: Arc<MetadataImage>,
        mut named: Vec<NotedEnd>,
        is_chosen: impl Fn(&TopicImage) -> bool,
        at_ms: i64,
    ) -> Self {
        named.sort_by_key(|end| end.leader_epoch);
        let named: BTreeMap<_, _> = named.into_iter().map(|end| (end.id, end)).collect();
        let (mut ends, mut is_atomic) = (BTreeMap::new(), true);
        for topic in image.topics().filter(|topic| is_chosen(topic)) {
            for (index, now) in (0..).zip(topic.partitions.iter()) {
                let id = (topic.id, index).into();
                let earlier = before
                    .topic_by_id(topic.id)
                    .and_then(|it| it.partition(index));
                // A leader that was already deposed does not know the records that its successor has acknowledged.
                let is_current =
                    |end: &&NotedEnd| earlier.is_none_or(|it| end.leader_epoch >= it.leader_epoch);
                let end = named.get(&id).filter(is_current);
                // A leader that has its epoch in the later metadata was not deposed when it responded.
                is_atomic &= end.is_some_and(|end| end.leader_epoch == now.leader_epoch);
                ends.insert(id, end.copied());
            }
        }
        Self {
            image,
            ends,
            at_ms,
            is_atomic,
            lacking: BTreeSet::new(),
        }
    }
}

/// Has the leaders of a topic upload it up to their high watermarks. Returns the partitions for which that succeeded.
pub(super) async fn upload_topic(
    state: &Arc<CoordinatorState>,
    session: &Session,
    topic: Uuid,
) -> Result<Vec<PartitionCopy>, Error> {
    for attempt in 1..=ATTEMPTS {
        let (before, at_ms) = (newest_metadata(state).await?, session.now_ms(state));
        let named = named_ends(state, ENDS_TIMEOUT).await;
        let image = newest_metadata(state).await?;
        let mut noted = Noted::new(&before, image, named, |it| it.id == topic, at_ms);
        if attempt < ATTEMPTS && noted.ends.values().any(Option::is_none) {
            sleep_ms(ATTEMPT_PAUSE_MS).await;
        } else if let Some(mut copies) = copy(state, session, &mut noted).await? {
            copies.retain(|copy| !noted.lacking.contains(&copy.id));
            return Ok(copies);
        }
    }
    Ok(Vec::new())
}

/// Makes a backup. A repeated call with the same id returns the first result.
pub(super) async fn make(
    state: &Arc<CoordinatorState>,
    session: &Session,
    id: Uuid,
    name: &str,
    kind: BackupKind,
) -> Result<Backup, Error> {
    let archive = &session.background;
    match archive.find_backup(name).await? {
        Some(backup) if backup.id == id => return Ok(backup),
        Some(_) => return Err(archive.name_is_taken(name)),
        None => {}
    }
    if is_recovering(state) {
        return Err(Error::Refused("the cluster is still being recovered: wait until `dlog remote status` shows no restore".to_owned()));
    }
    for _ in 0..ATTEMPTS {
        let mut noted = note_ends(state, session).await?;
        let Some(mut partitions) = copy(state, session, &mut noted).await? else {
            continue;
        };
        noted
            .lacking
            .extend(find_and_repair_damage(state, archive, &partitions).await?);
        for copy in &mut partitions {
            copy.lacks_records = noted.lacking.contains(&copy.id);
        }
        // So the newest state is never older than a backup, also after the store has lost its metadata.
        if session.is_writable(&state.remote) {
            let (image, index) = applied_metadata(state);
            write_metadata(state, archive, image, index).await?;
        }
        let expires_ms = Some(noted.at_ms + periods(state).backup_life_ms());
        let new = NewBackup {
            id,
            name: name.to_owned(),
            kind,
            created_ms: noted.at_ms,
            expires_ms,
            is_atomic: noted.is_atomic,
            lacking_partitions: noted.lacking.len(),
        };
        let backup = archive.write_backup(new, &noted.image, partitions).await?;
        tracing::info!(
            event = "backup_made",
            backup = name,
            is_atomic = backup.is_atomic,
            bytes = backup.size_bytes,
            "a backup was created"
        );
        return Ok(backup);
    }
    Err(Error::Refused("compaction, an unclean election or dlog.remote.copy has changed the records of the backup three times: try again".to_owned()))
}

/// Returns the partitions whose segments the store has lost. Their leaders copy them again, and also those without a manifest.
async fn find_and_repair_damage(
    state: &Arc<CoordinatorState>,
    archive: &Archive,
    partitions: &[PartitionCopy],
) -> Result<Vec<PartitionId>, Error> {
    let sizes = Sizes::list(archive, partitions).await?;
    let damaged = sizes.incomplete(archive, partitions);
    if let Some((_, error)) = damaged.first() {
        tracing::warn!(event = "remote_copy_damaged", %error, "a backup is missing records: their partitions are uploaded again");
    }
    let damaged: Vec<_> = damaged.into_iter().map(|(id, _)| id).collect();
    let unlisted = partitions
        .iter()
        .filter(|copy| sizes.lacks_manifest(archive, copy));
    let repaired: Vec<_> = unlisted
        .map(|copy| copy.id)
        .chain(damaged.iter().copied())
        .collect();
    if !repaired.is_empty() {
        // A leader that misses the request gets another one from the next backup.
        ask_all(
            state,
            Purpose::Copies,
            &RemoteRequest::Repair(repaired),
            COPIES_TIMEOUT,
        )
        .await;
    }
    Ok(damaged)
}

/// Whether partitions are being restored from another cluster. A backup would lack them.
pub(super) fn is_recovering(state: &CoordinatorState) -> bool {
    state
        .image()
        .restores()
        .any(|(_, restore)| restore.cluster != state.identity.cluster_id)
}

async fn newest_metadata(state: &CoordinatorState) -> Result<Arc<MetadataImage>, Error> {
    match state.cluster.catch_up().await {
        true => Ok(state.image()),
        false => Err(Error::Refused(
            "there is no controller at the moment: a majority of the voters must be running"
                .to_owned(),
        )),
    }
}

async fn note_ends(state: &Arc<CoordinatorState>, session: &Session) -> Result<Noted, Error> {
    let mut noted = try_to_note_ends(state, session).await;
    for _ in 1..ATTEMPTS {
        if noted.as_ref().is_ok_and(|noted| noted.is_atomic) {
            break;
        }
        sleep_ms(ATTEMPT_PAUSE_MS).await;
        noted = try_to_note_ends(state, session).await;
    }
    noted
}

async fn try_to_note_ends(
    state: &Arc<CoordinatorState>,
    session: &Session,
) -> Result<Noted, Error> {
    // Commits do not wait for an election.
    let before = newest_metadata(state).await?;
    let hold = state.random.uuid();
    tracing::debug!(step = "hold", "a backup notes its state");
    let held = holders(
        state,
        RemoteRequest::Hold(hold),
        MARKERS_TIMEOUT + QUICK_TIMEOUT,
    )
    .await;
    let at_ms = session.now_ms(state);
    tracing::debug!(step = "ends", "a backup notes its state");
    let named = named_ends(state, QUICK_TIMEOUT).await;
    tracing::debug!(step = "release", "a backup notes its state");
    let released = holders(state, RemoteRequest::Release(hold), QUICK_TIMEOUT).await;

    let image = newest_metadata(state).await?;
    let coordinators = image
        .topic(STATE_TOPIC)
        .into_iter()
        .flat_map(|topic| (0..).zip(topic.partitions.iter()));
    let mut coordinators = coordinators.map(|(index, now)| (index, now.leader_epoch));
    let have_held = coordinators.all(|place| held.contains(&place) && released.contains(&place));
    let is_chosen = |topic: &TopicImage| is_recovered(&topic.name);
    let mut noted = Noted::new(&before, image.clone(), named, is_chosen, at_ms);
    noted.is_atomic &= have_held;
    Ok(noted)
}

/// The high watermarks that the nodes report for the partitions that they lead.
async fn named_ends(state: &Arc<CoordinatorState>, time_limit: Duration) -> Vec<NotedEnd> {
    let mut named = Vec::new();
    for of_coordinators in [true, false] {
        let request = RemoteRequest::Ends { of_coordinators };
        for (_, answer) in ask_all(state, Purpose::Backups, &request, time_limit).await {
            if let Some(RemoteAnswer::Ends(ends)) = answer {
                named.extend(ends);
            }
        }
    }
    named
}

async fn holders(
    state: &Arc<CoordinatorState>,
    request: RemoteRequest,
    time_limit: Duration,
) -> BTreeSet<(i32, i32)> {
    let answers = ask_all(state, Purpose::Backups, &request, time_limit).await;
    let held = answers.into_iter().filter_map(|(_, answer)| match answer? {
        RemoteAnswer::Held(places) => Some(places),
        _ => None,
    });
    held.flatten().collect()
}

/// Waits until the leaders have copied up to the noted ends. `None` if the noted state is gone.
async fn copy(
    state: &Arc<CoordinatorState>,
    session: &Session,
    noted: &mut Noted,
) -> Result<Option<Vec<PartitionCopy>>, Error> {
    let (mut copies, mut unled) = (Vec::new(), Vec::new());
    // Each end with the last time at which its leader was working on it.
    let mut waiting = BTreeMap::new();
    let topics = noted.image.topics();
    let uploaded = topics.filter(|topic| is_uploaded(state, &noted.image, topic));
    let uploaded: BTreeSet<_> = uploaded.map(|topic| topic.id).collect();
    for (id, end) in &noted.ends {
        let is_required = uploaded.contains(&id.topic);
        let end = end.map(|end| NotedEnd { is_required, ..end });
        waiting.extend(end.map(|end| (*id, (end, state.monotonic_ms()))));
        unled.extend(end.is_none().then_some(*id));
    }
    while !waiting.is_empty() {
        let (answers, periods, now_ms) = (
            ask_leaders(state, session, &waiting).await,
            periods(state),
            state.monotonic_ms(),
        );
        for (id, answer) in answers {
            let Some((end, worked_ms)) = waiting.get_mut(&id) else {
                continue;
            };
            let is_late = now_ms - *worked_ms >= periods.backup_patience_ms();
            let is_left_out_now = || {
                let image = state.image();
                (image.topic_by_id(id.topic)).is_some_and(|it| !is_uploaded(state, &image, it))
            };
            match answer {
                CopyState::NotLed if end.is_required && is_left_out_now() => return Ok(None),
                CopyState::Done(copy) => copies.extend(waiting.remove(&id).map(|_| copy)),
                CopyState::Gone => return Ok(None),
                CopyState::Waits => *worked_ms = now_ms,
                CopyState::Fails(reason) if is_late => return Err(Error::Refused(reason)),
                CopyState::NotLed if is_late || state.image().topic_by_id(id.topic).is_none() => {
                    unled.extend(waiting.remove(&id).map(|_| id));
                }
                CopyState::Fails(_) | CopyState::NotLed => {}
            }
        }
        if session.now_ms(state) - noted.at_ms >= periods.day_ms() {
            return Err(Error::Refused("the records could not be uploaded within a day: try again when `dlog remote status` shows no lag".to_owned()));
        }
        sleep_ms(if waiting.is_empty() {
            0
        } else {
            periods.tick_ms() / 4
        })
        .await;
    }
    for id in unled {
        let (archive, end) = (&session.background, noted.ends.get(&id).copied().flatten());
        let manifest = archive.read_manifest(id).await?;
        let mut copy = PartitionCopy::of_manifest(&archive.names, id, &manifest);
        if end.is_none_or(|it| copy.offsets.end < it.end) {
            noted.lacking.insert(id);
        }
        noted.is_atomic &= end.is_some_and(|it| {
            copy.offsets.end >= it.end
                && it
                    .last_epoch
                    .is_none_or(|epoch| manifest.offsets_of_epoch(epoch).contains(&(it.end - 1)))
                && manifest.origin.compacted_before <= it.end
        });
        copy.cut(end.map_or(i64::MAX, |it| it.end.max(manifest.origin.compacted_before)));
        copies.push(copy);
    }
    for copy in &mut copies {
        copy.is_left_out = !uploaded.contains(&copy.id.topic) && copy.pieces.is_empty();
    }
    Ok(Some(copies))
}

/// Asks the current leaders. So a backup goes on when a leader fails.
async fn ask_leaders(
    state: &Arc<CoordinatorState>,
    session: &Session,
    waiting: &BTreeMap<PartitionId, (NotedEnd, i64)>,
) -> Vec<(PartitionId, CopyState)> {
    let image = state.image();
    let mut by_leader: BTreeMap<Option<i32>, Vec<NotedEnd>> = BTreeMap::new();
    for (id, (end, _)) in waiting {
        let leader = image
            .topic_by_id(id.topic)
            .and_then(|topic| topic.partition(id.partition)?.leader);
        by_leader.entry(leader).or_default().push(*end);
    }
    let asked = by_leader.into_iter().map(|(leader, ends)| async move {
        let ids: Vec<_> = ends.iter().map(|end| end.id).collect();
        let request = RemoteRequest::Copies {
            url: session.archive.store.url().to_owned(),
            ends,
        };
        let answer = match leader {
            Some(node) => ask(state, node, Purpose::Copies, request, COPIES_TIMEOUT).await,
            None => None,
        };
        let states = match answer {
            Some(RemoteAnswer::Copies(states)) => states,
            _ => Vec::new(),
        };
        ids.into_iter().zip(
            states
                .into_iter()
                .chain(std::iter::repeat(CopyState::NotLed)),
        )
    });
    join_all(asked.collect::<Vec<_>>())
        .await
        .into_iter()
        .flatten()
        .collect()
}

#[cfg(test)]
mod tests {
    use dlog_metadata::{MetadataRecord, PartitionImage};

    use super::*;

    #[test]
    fn the_end_of_a_leader_that_was_deposed_before_the_backup_does_not_count() {
        let (mut image, topic_id) = (MetadataImage::default(), Uuid::max());
        let mut partition = PartitionImage::new(vec![1, 2]);
        partition.leader_epoch = 5;
        for record in [
            MetadataRecord::TopicCreated {
                topic_id,
                name: "t".to_owned(),
                has_given_replicas: false,
            },
            MetadataRecord::PartitionsAdded {
                topic_id,
                first: 0,
                partitions: vec![partition],
            },
        ] {
            image.apply(&record).unwrap();
        }
        let (image, id) = (Arc::new(image), (topic_id, 0).into());
        for (leader_epoch, counts) in [(4, false), (5, true)] {
            let end = NotedEnd {
                id,
                end: 10,
                leader_epoch,
                last_epoch: Some(4),
                is_required: false,
            };
            let noted = Noted::new(&image, image.clone(), vec![end], |_| true, 0);
            assert_eq!(noted.ends[&id].is_some(), counts);
        }
    }
}

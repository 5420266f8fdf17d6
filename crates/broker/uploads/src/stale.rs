//! Compares the log of a leader that may be stale with the manifest, before it serves.
//!
//! The metadata mark such a partition after an unclean election, and after its last in-sync replica has lost data. A log that ends
//! or differs before the released end begins again there. So the released records stay in the partition, and keep their offsets.
//! The log then takes the later records of the store, too.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_backup::Error;
use dlog_broker_cluster::Command;
use dlog_broker_cluster::tiering_commands::TieringStep;
use dlog_broker_node::partitions::{Partition, PartitionKey};
use dlog_metadata::MetadataImage;
use dlog_remote::{Manifest, PartitionId};
use dlog_storage::{Log, OffloadedPrefix, Role};
use futures_util::future::join_all;

use super::{Failed, Remote, Session, periods, read, refill, retry_ms, sleep_ms};

/// The name of the problem.
const WORK: &str = "stale leaders";

/// Number of partitions that share one reading of the tails.
const PARTITIONS_AT_A_TIME: usize = 512;

/// Longest pause after a failure. Each attempt may download records again.
const MAX_PAUSE_TICKS: i64 = 10;

/// A partition whose log may lack records of the store, with its manifest.
type Behind = (Arc<Partition>, Manifest);

/// Never returns.
pub(super) async fn run(remote: &Arc<Remote>) {
    let mut metadata = remote.cluster.controller.watch();
    let mut failures = 0_u32;
    loop {
        let image = metadata.borrow_and_update().image.clone();
        let waiting = waiting(&image, remote.node.node_id());
        if !waiting.is_empty() {
            let problem = compare_all(remote, &image, &waiting).await;
            failures = problem.as_ref().map_or(0, |_| failures.saturating_add(1));
            remote.report(WORK, problem);
            let tick_ms = periods(&remote.node).tick_ms();
            let pause_ms = match failures {
                0 => tick_ms / 5,
                _ => retry_ms(&remote.node, failures, MAX_PAUSE_TICKS * tick_ms),
            };
            sleep_ms(pause_ms).await;
            continue;
        }
        remote.report(WORK, None);
        if metadata.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// The marked partitions that a node leads, with their leader epochs.
fn waiting(image: &MetadataImage, node: i32) -> Vec<(PartitionKey, i32)> {
    let led = image.tiering().stale().filter_map(|(id, index)| {
        let now = image.topic_by_id(id)?.partition(index)?;
        (now.leader == Some(node)).then_some(((id, index), now.leader_epoch))
    });
    led.collect()
}

/// Returns the last problem.
async fn compare_all(
    remote: &Arc<Remote>,
    image: &MetadataImage,
    waiting: &[(PartitionKey, i32)],
) -> Option<String> {
    let mut problem = None;
    for some in waiting.chunks(PARTITIONS_AT_A_TIME) {
        let results = compare_and_refill(remote, image, some).await;
        let mut compared = Vec::new();
        for (((id, index), epoch), result) in some.iter().copied().zip(results) {
            let name = image
                .topic_by_id(id)
                .map(|topic| topic.name.clone())
                .unwrap_or_default();
            match result {
                Ok(()) => compared.push(((id, index), epoch)),
                Err(Failed::Changed) => {}
                Err(error) => {
                    problem = Some(format!(
                        "{name}-{index} may lack records that are in object storage, and serves only after it has read its manifest and \
                         these records: {error}"
                    ));
                }
            }
        }
        if !compared.is_empty() {
            // The next round repeats it.
            let _ = remote
                .cluster
                .submit(Command::Tiering(TieringStep::Compared(compared)))
                .await;
        }
    }
    problem
}

/// The result for each partition, in their order.
async fn compare_and_refill(
    remote: &Arc<Remote>,
    image: &MetadataImage,
    waiting: &[(PartitionKey, i32)],
) -> Vec<Result<(), Failed>> {
    let comparisons = waiting
        .iter()
        .map(|(key, epoch)| compare(remote, image, *key, *epoch));
    let (mut manifests, mut compared) = (BTreeMap::new(), Vec::new());
    for result in join_all(comparisons.collect::<Vec<_>>()).await {
        compared.push(result.map(|behind| {
            let (partition, manifest) = behind?;
            manifests.insert(PartitionId::from(partition.key()), manifest);
            Some(partition)
        }));
    }
    let copies =
        async { Ok::<_, Failed>(session(remote)?.archive.readable_copies(&manifests).await?) };
    let (copies, manifests) = (&copies.await.map_err(|error| error.to_string()), &manifests);
    let mut refills = Vec::new();
    for (behind, (_, epoch)) in compared.into_iter().zip(waiting) {
        refills.push(async move {
            let Some(partition) = behind? else {
                return Ok(());
            };
            let (id, session) = (PartitionId::from(partition.key()), session(remote)?);
            let copies = copies
                .as_ref()
                .map_err(|reason| Failed::Other(reason.clone()))?;
            let copy = copies
                .iter()
                .find(|it| it.id == id)
                .ok_or(Failed::Changed)?
                .clone();
            refill::run(
                remote,
                &session,
                (&partition, *epoch),
                &manifests[&id],
                copy,
            )
            .await
        });
    }
    join_all(refills).await
}

fn session(remote: &Remote) -> Result<Arc<Session>, Failed> {
    remote
        .session()
        .ok_or_else(|| Failed::Other("this node has no dlog.remote.url".to_owned()))
}

/// Gives a log the released records. `None` if it takes no later ones from the store.
async fn compare(
    remote: &Arc<Remote>,
    image: &MetadataImage,
    (id, index): PartitionKey,
    epoch: i32,
) -> Result<Option<Behind>, Failed> {
    let hosted = remote.partitions.topic_by_id(id);
    let partition = hosted.and_then(|topic| topic.partition(index).cloned());
    let partition = partition.ok_or(Failed::Changed)?;
    let role = partition.online_log()?.role();
    // Switching tiering off is the way out if the store is gone for good.
    let is_tiered = image.topic_by_id(id).is_some_and(|topic| topic.is_tiered());
    if role == (Role::Leader { epoch }) || !is_tiered {
        return Ok(None);
    }
    if role != (Role::Follower { epoch }) {
        return Err(Failed::Changed);
    }
    let session = session(remote)?;
    session.check_store_id(remote).await?;
    let manifest = match session.prompt.read_manifest((id, index).into()).await {
        // The partition halts as soon as it serves.
        Err(error @ Error::Format { .. }) if error.is_damage() => return Ok(None),
        manifest => manifest?,
    };
    let adopted = move || {
        adopt(&partition, epoch, &manifest)?;
        let log = partition.online_log()?;
        // A log takes no batches of later epochs than its own. Offloaded records that the manifest lacks halt the partition.
        let may_continue = manifest.exists()
            && manifest.leader_epoch() <= epoch
            && !is_newer(log, &manifest)
            && (!log.has_offloaded() || log.local_start_offset() <= manifest.released_end());
        Ok(may_continue.then_some((partition, manifest)))
    };
    session.read(remote, adopted).await
}

/// Whether a later leader than the manifest's has written to a log. It may have acknowledged these records, so the log wins.
fn is_newer(log: &Log, manifest: &Manifest) -> bool {
    log.epoch_at(log.log_end_offset() - 1) > Some(manifest.leader_epoch())
}

/// Resets a log that lacks released records.
fn adopt(partition: &Partition, epoch: i32, manifest: &Manifest) -> Result<(), Failed> {
    let log = partition.online_log()?;
    if has_released(log, manifest)? {
        return Ok(());
    }
    let end = log.log_end_offset();
    let prefix = prefix_of(manifest, log.log_start_offset());
    partition.while_following(epoch, |log| log.reset_after(&prefix))?;
    tracing::warn!(event = "stale_log_replaced", topic = %partition.topic, partition = partition.index, end, start = prefix.local_start, "this leader lacked offloaded records, so its log restarts after them");
    Ok(())
}

/// Whether a log has all released records, or wins against them.
fn has_released(log: &Log, manifest: &Manifest) -> Result<bool, Failed> {
    let released_end = manifest.released_end();
    // The released records that a newer log contradicts are held.
    if !manifest.has_released() || log.log_start_offset() >= released_end || is_newer(log, manifest)
    {
        return Ok(true);
    }
    for segment in manifest
        .segments()
        .iter()
        .filter(|it| it.end_offset >= released_end)
    {
        let (last, epoch) = (segment.content.last, log.epoch_at(segment.end_offset - 1));
        let has_epoch = last.epoch < 0 || epoch.is_none_or(|epoch| epoch == last.epoch);
        // A repair lists lost offsets without a checksum.
        let is_passed = segment.name.change.is_nil() && log.log_end_offset() >= segment.end_offset;
        if is_passed || (has_epoch && read::has_last_batch(log, segment)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The released records of a manifest from an offset on, for a log that begins after them. Their transactions have ended.
pub(super) fn prefix_of(manifest: &Manifest, start: i64) -> OffloadedPrefix {
    let timestamps = manifest.released().map(|it| it.summary().max_timestamp_ms);
    let epochs = manifest.origin.epochs.iter();
    OffloadedPrefix {
        log_start: manifest.log_start().max(start),
        local_start: manifest.released_end(),
        max_timestamp_ms: timestamps.max().unwrap_or(-1),
        // The manifest does not say which release has accepted the batches.
        is_checked: false,
        epochs: epochs.map(|it| (it.epoch, it.offset)).collect(),
        producers: Vec::new(),
    }
}

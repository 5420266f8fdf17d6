//! Resolves the faults of replicas: hands over their work, repairs them from other replicas, and reopens them.
//!
//! | fault | response |
//! |---|---|
//! | reads or writes keep failing, or the log is offline | other replicas take over |
//! | a read has failed | its segment is verified; `scrubber` verifies all segments periodically |
//! | a segment is damaged | `segment` fetches the damaged batches from other replicas |
//! | no replica can supply them, as in a compacted range | `replacement` copies the whole log |
//! | a bad sector keeps the log from opening | it is repaired or copied like a damaged one |
//! | the log is offline after an I/O error | it is recovered as after a crash |
//!
//! *No file is replaced or deleted before a sound copy of its records has been verified.*

pub mod checksum;
pub mod peer_check;
mod replacement;
pub mod scrubber;
pub mod segment;
mod state_file;
mod unrepaired;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::disk_faults::Cause;
use dlog_broker_node::partitions::Partition;
use dlog_env::task::BoxFuture;
use dlog_storage::integrity::{DamagedSegment, Scrub, Scrubbed};
use dlog_storage::planted::{Fault, is_planted};
use dlog_storage::{Result, StorageError};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};

use crate::reconcile;
use crate::state::HostState;
use segment::Outcome;
use unrepaired::Unrepaired;

/// Interval of the checks of a faulty replica.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Pause between two attempts to hand over or to reopen a replica.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Longest pause between two attempts to repair a replica.
const MAX_REPAIR_PAUSE: Duration = Duration::from_secs(600);

/// Number of replicas that are repaired at the same time.
const PARALLEL_REPAIRS: usize = 2;

/// Attends to each partition that reports a fault.
pub fn run(
    state: Arc<HostState>,
    mut faulty: UnboundedReceiver<Arc<Partition>>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let slots = Semaphore::new(PARALLEL_REPAIRS);
        let unrepaired = Unrepaired::load(&state).await;
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = state.stopping.cancelled() => return,
                Some(()) = running.next() => {}
                Some(partition) = faulty.recv() => running.push(attend(&state, partition, &slots, &unrepaired)),
            }
        }
    })
}

async fn attend(
    state: &Arc<HostState>,
    partition: Arc<Partition>,
    slots: &Semaphore,
    unrepaired: &Unrepaired,
) {
    tokio::select! {
        biased;
        () = hand_over_while_failing(state, &partition) => {}
        () = repair_until_resolved(state, &partition, slots, unrepaired) => partition.report(),
    }
}

/// Has other replicas take over whenever this one cannot serve. Never returns.
async fn hand_over_while_failing(state: &HostState, partition: &Arc<Partition>) {
    let mut was_failing = false;
    loop {
        let offline = partition.offline_reason();
        let is_offline = offline.is_some();
        let failure = offline.or_else(|| partition.lasting_failure());
        match &failure {
            Some(error) if !was_failing => {
                let cause = if partition.is_damaged() || partition.first_damage().is_some() {
                    Cause::DamagedLog
                } else {
                    Cause::FailingIo
                };
                state
                    .partitions
                    .disk_faults
                    .record(cause, format!("{}: {error}", partition.name()));
            }
            // The replica may join the ISR again.
            None if was_failing => partition.report(),
            _ => {}
        }
        was_failing = failure.is_some();
        let standing = partition.standing().clone();
        let (now, own) = (&standing.state, state.node_id());
        let is_spare =
            standing.is_in_sync(own) && now.isr.len() > now.min_isr_size(standing.min_insync);
        let may_be_elected = is_offline && partition.is_verified_in(&state.image(), own);
        if was_failing
            && (partition.leads() || is_spare || may_be_elected)
            && !is_planted(Fault::FailingLeaderStays)
            && !(is_offline && is_planted(Fault::OfflineReplicaRejoins))
        {
            partition.give_up();
            sleep(RETRY_INTERVAL).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns when the replica has no fault left, or was reopened, replaced, moved or deleted.
async fn repair_until_resolved(
    state: &Arc<HostState>,
    partition: &Arc<Partition>,
    slots: &Semaphore,
    unrepaired: &Unrepaired,
) {
    let began = Instant::now();
    while state
        .partitions
        .by_key(partition.key())
        .is_some_and(|it| Arc::ptr_eq(&it, partition))
    {
        let slot = slots.acquire().await;
        let attempt_began = Instant::now();
        if let Err(error) = Box::pin(attempt(state, partition, began.elapsed())).await {
            tracing::debug!(partition = partition.name(), %error, "a repair has failed and will be retried");
        } else {
            unrepaired
                .set(state, partition.key(), damaged_segments(partition))
                .await;
        }
        drop(slot);
        if partition.finish_repair() {
            return;
        }
        // Repeated attempts use at most a tenth of the time.
        let pause = (began.elapsed() / 2).clamp(CHECK_INTERVAL, RETRY_INTERVAL);
        sleep((attempt_began.elapsed() * 10).clamp(pause, MAX_REPAIR_PAUSE)).await;
    }
}

/// One attempt to resolve the faults of a replica that has been faulty for `age`.
async fn attempt(state: &Arc<HostState>, partition: &Arc<Partition>, age: Duration) -> Result<()> {
    let mut needs_copy = partition.with_faults(|faults| faults.needs_copy);
    if partition.is_damaged() {
        match repair_unopened_segment(state, partition).await? {
            Outcome::Repaired { fetched_bytes: 1.. } => return reopen(state, partition).await,
            Outcome::Postponed => {}
            // Without a fetched batch, the same error would occur again.
            Outcome::Repaired { .. } | Outcome::Impossible => needs_copy = true,
        }
    } else if partition.offline_reason().is_none() {
        needs_copy |= repair_open_log(state, partition).await?;
    } else if age >= RETRY_INTERVAL && partition.has_other_replicas() {
        if partition.is_unreadable() {
            return repair_unreadable_log(state, partition).await;
        } else if !partition.can_retry_open() {
            return reopen(state, partition).await;
        }
    }
    // If the disk refuses the deletion, the replica is reopened as damaged. Each attempt begins a leader epoch, so it waits first.
    if needs_copy && partition.has_other_replicas() && age >= CHECK_INTERVAL {
        replacement::replace(state, partition).await;
    }
    Ok(())
}

async fn repair_unopened_segment(state: &HostState, partition: &Arc<Partition>) -> Result<Outcome> {
    match partition.unopened_segment() {
        Some(base_offset) => segment::repair(state, partition, base_offset).await,
        None => Ok(Outcome::Impossible),
    }
}

/// Replaces the file that the disk cannot read. The log is then reopened in any case, because the error may have ended.
async fn repair_unreadable_log(state: &Arc<HostState>, partition: &Arc<Partition>) -> Result<()> {
    let (host, unopened) = (state.clone(), partition.clone());
    let is_unopened = blocking(state, move || {
        let _changing = host.partitions.changing.topic(&unopened.topic);
        Ok(unopened.stop_open_attempts())
    });
    if !is_unopened.await? {
        return Ok(());
    }
    let outcome = repair_unopened_segment(state, partition).await;
    if matches!(outcome, Ok(Outcome::Impossible)) {
        replacement::replace(state, partition).await;
    }
    reopen(state, partition).await
}

fn damaged_segments(partition: &Arc<Partition>) -> Vec<i64> {
    partition.with_faults(|faults| faults.damaged.keys().copied().collect())
}

/// Verifies the suspect segments, and repairs the damaged ones. Returns whether the whole log must be copied.
async fn repair_open_log(state: &Arc<HostState>, partition: &Arc<Partition>) -> Result<bool> {
    let end = partition.online_log()?.log_end_offset();
    for suspect in partition.with_faults(|faults| std::mem::take(&mut faults.suspects)) {
        verify(
            state,
            partition,
            suspect.map_or(0..end, |it| it..it.saturating_add(1)),
        )
        .await?;
    }
    let mut needs_copy = false;
    for base in damaged_segments(partition) {
        let outcome = segment::repair(state, partition, base).await?;
        // Retention or a truncation may also have removed the damage.
        if verify(state, partition, base..base + 1).await? {
            partition.with_faults(|faults| faults.clear_damage(base));
        } else {
            // If no batch was needed, a whole segment is missing that the manifest does not list.
            needs_copy |= matches!(
                outcome,
                Outcome::Impossible | Outcome::Repaired { fetched_bytes: 0 }
            );
        }
    }
    Ok(needs_copy)
}

/// Verifies the segments with these offsets, and records their damage. Returns whether all are sound.
async fn verify(
    state: &HostState,
    partition: &Arc<Partition>,
    offsets: Range<i64>,
) -> Result<bool> {
    let (mut scrub, mut is_sound) = (Scrub::new(offsets), true);
    loop {
        match scrub_step(state, partition, &mut scrub).await? {
            Scrubbed::Sound(_) => {}
            Scrubbed::Damaged(_) => is_sound = false,
            Scrubbed::Finished => return Ok(is_sound),
        }
    }
}

/// Runs one step of a verification, and records the damage that it finds.
async fn scrub_step(
    state: &HostState,
    partition: &Arc<Partition>,
    scrub: &mut Scrub,
) -> Result<Scrubbed> {
    let (log, mut next) = (partition.online_log()?.clone(), scrub.clone());
    let result;
    (result, *scrub) = blocking(state, move || Ok((next.step(&log)?, next))).await?;
    if let Scrubbed::Damaged(damage) = &result
        && partition
            .with_faults(|faults| faults.damaged.insert(damage.base_offset, damage.clone()))
            .is_none()
    {
        state
            .partitions
            .disk_faults
            .record(Cause::DamagedLog, describe(partition, damage));
        state.metrics.damaged_on_disk.inc();
    }
    Ok(result)
}

/// The partition, the offsets and the cause of some damage.
pub fn describe(partition: &Partition, damage: &DamagedSegment) -> String {
    let (first, last) = (damage.offsets.start, damage.offsets.end - 1);
    format!(
        "damage was found in {} within offsets {first} to {last}: {}",
        partition.name(),
        damage.reason
    )
}

/// Reports the logs that recovery has truncated before sound batches. Unless the power was lost, only damage can cause that.
pub fn report_recovery_cuts(state: &HostState) {
    for topic in state.partitions.topics() {
        for partition in topic.partitions() {
            if let Some(cut) = partition.log().ok().and_then(|log| log.recovery_cut())
                && let Some(sound) = cut.sound
            {
                let outcome = if !partition.has_other_replicas() {
                    "No other replica exists; see docs/RUNBOOKS.md#truncated-records"
                } else if dlog_metadata::replica_flags::are_in_force(&state.image()) {
                    "Acknowledged records are copied back from the other replicas"
                } else {
                    "The other replicas may lose them too, because a node runs a release before 0.4.0; see \
                     docs/RUNBOOKS.md#truncated-records"
                };
                let detail = format!(
                    "recovery removed offsets {} to {} from {}: {}. {outcome}",
                    cut.next_offset,
                    sound.last_offset,
                    partition.name(),
                    cut.reason
                );
                state
                    .partitions
                    .disk_faults
                    .record(Cause::DamagedLog, detail);
            }
        }
    }
}

async fn reopen(state: &Arc<HostState>, partition: &Arc<Partition>) -> Result<()> {
    let (host, old) = (state.clone(), partition.clone());
    blocking(state, move || {
        reconcile::reopen_replica(&host, &old);
        Ok(())
    })
    .await
}

/// Runs work that waits for the disk.
async fn blocking<T: Send + 'static>(
    state: &HostState,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    // Only a runtime that shuts down drops blocking work.
    let closed = |_| StorageError::Closed {
        dir: state.config.data_dir.clone(),
    };
    state.run_blocking(work).await.map_err(closed)?
}

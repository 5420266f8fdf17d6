//! Verifies the segments and state files of every local replica once per `dlog.scrub.interval.ms`, at a limited rate.
//!
//! The file `scrub-progress` lets a pass resume after a restart. Without it, a new pass begins.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_node::disk_faults::Cause;
use dlog_broker_node::partitions::{Partition, PartitionKey};
use dlog_env::task::BoxFuture;
use dlog_storage::StorageError;
use dlog_storage::integrity::{Scrub, Scrubbed, repair_state_files};
use dlog_storage::planted::{Fault, is_planted};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{blocking, scrub_step, state_file};
use crate::state::HostState;

const FILE: &str = "scrub-progress";

/// Time after a start in which the scrubber leaves the disk to replicas that catch up, unless its interval is shorter.
const START_DELAY: Duration = Duration::from_secs(300);

/// Interval of the checks whether a pass is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// A small segment counts as this many bytes, which limits the rate of seeks.
const MIN_STEP_BYTES: u64 = 64 << 10;

/// Many small reads delay the syncs of producers less than a few large reads do.
const STEPS_PER_SECOND: u64 = 256;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Progress {
    /// The start of the last pass, Unix ms.
    started_ms: i64,
    /// The partition and offset at which that pass continues; `None` if it is complete.
    next: Option<(PartitionKey, i64)>,
}

/// Runs passes. Never returns.
pub fn run(state: Arc<HostState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let began = Instant::now();
        wait_until(&state, |interval| {
            began.elapsed() >= START_DELAY.min(interval)
        })
        .await;
        let mut progress: Progress = state_file::load(&state, FILE).await;
        loop {
            if progress.next.is_none() {
                // The clock may have been set back.
                let age =
                    || Duration::from_millis((state.env.clock)().abs_diff(progress.started_ms));
                wait_until(&state, |interval| age() >= interval).await;
                progress.started_ms = (state.env.clock)();
            }
            let bytes = Box::pin(run_pass(&state, progress)).await;
            tracing::info!(
                event = "scrub_finished",
                bytes,
                "the scrubber has finished a pass; any damage was logged as disk_fault"
            );
            progress.next = None;
            state_file::save(&state, FILE, &progress).await;
            sleep(CHECK_INTERVAL).await;
        }
    })
}

/// Waits until the scrubber is enabled, and `is_due` accepts its interval.
async fn wait_until(state: &HostState, is_due: impl Fn(Duration) -> bool) {
    loop {
        let interval = Duration::from_millis(state.settings().integrity.dlog_scrub_interval_ms);
        if !interval.is_zero() && is_due(interval) && !is_planted(Fault::NoScrubbing) {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Verifies the rest of a pass, and returns the number of sound bytes.
async fn run_pass(state: &HostState, mut progress: Progress) -> u64 {
    let (first, first_offset) = progress.next.unwrap_or_default();
    let mut keys = Vec::new();
    for topic in state.partitions.topics() {
        keys.extend(
            topic
                .partitions()
                .iter()
                .map(|it| it.key())
                .filter(|key| *key >= first),
        );
    }
    keys.sort_unstable();
    let (mut total_bytes, mut saved_at) = (0, Instant::now());
    for key in keys {
        let Some(partition) = state.partitions.by_key(key) else {
            continue;
        };
        wait_until(state, |_| true).await;
        if let Err(error) = verify_state_files(state, &partition).await {
            log_skipped(&partition, &error);
        }
        let start = if key == first { first_offset } else { 0 };
        let mut scrub = Scrub::new(start..partition.log().map_or(0, |log| log.log_end_offset()));
        loop {
            wait_until(state, |_| true).await;
            let rate = state.settings().integrity.dlog_scrub_bytes_per_second;
            scrub.limit_step((rate / STEPS_PER_SECOND).max(MIN_STEP_BYTES));
            let bytes = match scrub_step(state, &partition, &mut scrub).await {
                Ok(Scrubbed::Sound(bytes)) => bytes,
                Ok(Scrubbed::Damaged(_)) => 0,
                Ok(Scrubbed::Finished) => break,
                Err(error) => {
                    log_skipped(&partition, &error);
                    break;
                }
            };
            total_bytes += bytes;
            state.env.flusher.pacer().spend(bytes);
            if saved_at.elapsed() >= SAVE_INTERVAL {
                (progress.next, saved_at) = (Some((key, scrub.resume_offset())), Instant::now());
                state_file::save(state, FILE, &progress).await;
            }
            sleep(Duration::from_secs_f64(
                bytes.max(MIN_STEP_BYTES) as f64 / rate as f64,
            ))
            .await;
        }
    }
    total_bytes
}

/// Rewrites and reports the damaged state files of a replica.
async fn verify_state_files(state: &HostState, partition: &Partition) -> Result<(), StorageError> {
    let log = partition.online_log()?.clone();
    for path in blocking(state, move || repair_state_files(&log)).await? {
        let detail = format!("{} was damaged, and was rewritten", path.display());
        state
            .partitions
            .disk_faults
            .record(Cause::DamagedLog, detail);
        state.metrics.damaged_on_disk.inc();
    }
    Ok(())
}

/// Logs the error of a check, unless the log is closed or offline.
fn log_skipped(partition: &Partition, error: &StorageError) {
    if !matches!(
        error,
        StorageError::Closed { .. } | StorageError::Offline { .. }
    ) {
        tracing::warn!(event = "scrub_skipped", topic = %partition.topic, partition = partition.index, %error, "the scrubber cannot verify a partition in this pass");
    }
}

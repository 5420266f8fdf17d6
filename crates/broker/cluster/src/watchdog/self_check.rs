//! The condition of this node's disk and workers, from their readings: a state machine without a clock.
//!
//! *The time in which the whole process was paused counts against neither of them.*

use std::collections::VecDeque;
use std::time::Duration;

use dlog_broker_node::disk_watch::DiskReading;

use super::{Condition, MAX_TICK_MS, median, millis};

/// Number of samples in the median of the syncs. A sample is the mean of one tick.
const SAMPLES: usize = 5;

/// A sample leaves the median when another one is this much newer.
const SAMPLE_AGE_MS: u64 = 3_000;

/// Time for which a long operation stays the peak.
const PEAK_AGE_MS: u64 = 2_000;

/// Time for which a node counts as writing after a sync. A slow disk gets its verdict within it.
const WRITING_MS: u64 = 4_000;

/// A probe is needed only after this time without a sync.
const PROBE_INTERVAL_MS: u64 = 200;

/// The readings of one tick.
pub(super) struct Readings {
    pub(super) disk: DiskReading,
    /// The age of the probe that has not ended.
    pub(super) probing_ms: u64,
    /// The time of the probe that has ended since the last tick.
    pub(super) probed: Option<Duration>,
    /// The time for which a task has waited for a worker.
    pub(super) blocked_ms: u64,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct SelfCheck {
    last_tick_ms: Option<u64>,
    /// The end of the last pause of the process.
    running_since_ms: u64,
    /// The number and the total time of the syncs at the last tick.
    totals: (u64, Duration),
    written_ms: Option<u64>,
    /// The times of syncs in µs, each with its tick.
    samples: VecDeque<(u64, u64)>,
    /// The longest operation of each tick in ms, with the tick.
    peaks: VecDeque<(u64, u64)>,
}

impl SelfCheck {
    /// Returns the figures of disk and workers. The other fields have their defaults.
    pub(super) fn tick(&mut self, now_ms: u64, readings: &Readings) -> Condition {
        let last = self.last_tick_ms.replace(now_ms);
        if last.is_none_or(|last| now_ms - last > MAX_TICK_MS) {
            self.running_since_ms = now_ms;
        }
        let running_ms = now_ms - self.running_since_ms;
        let (synced, writing_ms) = (
            self.mean_sync(&readings.disk),
            millis(readings.disk.stalled_for),
        );
        if synced.is_some() || writing_ms > 0 {
            self.written_ms = Some(now_ms);
        }
        let sample = synced
            .or(readings.probed)
            .filter(|it| millis(*it) < running_ms);
        if let Some(sample) = sample {
            self.samples.push_front((
                u64::try_from(sample.as_micros()).unwrap_or(u64::MAX),
                now_ms,
            ));
            self.samples.truncate(SAMPLES);
            self.samples.retain(|(_, at)| now_ms - at < SAMPLE_AGE_MS);
        }
        let stalled_ms = writing_ms.max(readings.probing_ms).min(running_ms);
        self.peaks.retain(|(_, at)| now_ms - at < PEAK_AGE_MS);
        self.peaks
            .push_back((stalled_ms.max(sample.map_or(0, millis)), now_ms));
        Condition {
            stalled_ms,
            peak_ms: self.peaks.iter().map(|(ms, _)| *ms).max().unwrap_or(0),
            sync_us: median(self.samples.iter().map(|(us, _)| *us)),
            since_sync_ms: self.samples.front().map(|(_, at)| now_ms - at),
            is_writing: self.written_ms.is_some_and(|at| now_ms - at < WRITING_MS),
            blocked_ms: readings.blocked_ms.min(running_ms),
            ..Condition::default()
        }
    }

    /// The mean of the syncs that have ended since the last tick.
    fn mean_sync(&mut self, disk: &DiskReading) -> Option<Duration> {
        let count = u32::try_from(disk.syncs - self.totals.0).unwrap_or(u32::MAX);
        let mean = disk
            .sync_time
            .saturating_sub(self.totals.1)
            .checked_div(count)?;
        self.totals = (disk.syncs, disk.sync_time);
        Some(mean)
    }
}

/// Whether a disk does too little work to be measured without a probe.
pub(super) fn is_idle(own: &Condition) -> bool {
    own.stalled_ms < PROBE_INTERVAL_MS && own.since_sync_ms.is_none_or(|it| it >= PROBE_INTERVAL_MS)
}

//! The figures of a round, and their spread over several rounds.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::bench::report::{median, number};

/// The figures of one round.
pub type Figures = BTreeMap<Measure, f64>;

/// A quantity with its unit. An MB is 10⁶ bytes of record values; for a fetch, of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    MbPerS,
    /// Throughput if the time includes a sync of the file system after the load.
    SyncedMbPerS,
    RecordsPerS,
    /// Part of a fixed rate that the broker has accepted.
    ReachedPercent,
    P50Ms,
    P99Ms,
    P999Ms,
    /// The p99 of plain writes with `fdatasync`, right after the load.
    PlainP99Ms,
    PlainP999Ms,
    ReaderMbPerS,
    CpuPerGib,
    CpuPercent,
    CpuUsPerRecord,
    ContextSwitchesPerRecord,
    SystemCallsPerRecord,
    /// The share of Java's compilers in all CPU time of the broker. The other measures leave that time out.
    CompilerPercent,
    DiskRequestsPerMb,
    DiskRequestsPerS,
    DiskMbPerMb,
    /// The most that the disk wrote in a tenth of a second. A sync can queue behind such a burst.
    DiskBurstMb,
    /// The most anonymous memory during the round.
    MemoryMib,
    /// Anonymous memory after the start, without topics.
    IdleMemoryMib,
    StartUpMs,
    LogGib,
    RecoveryMs,
    SequentialMbPerS,
    LoopbackMbPerS,
}

impl Measure {
    pub fn title(self) -> &'static str {
        match self {
            Self::MbPerS => "MB/s",
            Self::SyncedMbPerS => "MB/s with the final sync",
            Self::RecordsPerS => "records/s",
            Self::ReachedPercent => "% of the rate reached",
            Self::P50Ms => "p50 ms",
            Self::P99Ms => "p99 ms",
            Self::P999Ms => "p99.9 ms",
            Self::PlainP99Ms => "p99 ms of a plain write with `fdatasync`",
            Self::PlainP999Ms => "p99.9 ms of a plain write with `fdatasync`",
            Self::ReaderMbPerS => "MB/s of the reader",
            Self::CpuPerGib => "broker CPU s/GiB",
            Self::CpuPercent => "broker CPU, % of a core",
            Self::CpuUsPerRecord => "broker CPU µs/record",
            Self::ContextSwitchesPerRecord => "context switches/record",
            Self::SystemCallsPerRecord => "system calls/record",
            Self::CompilerPercent => "% of the CPU time in Java's compilers",
            Self::DiskRequestsPerMb => "disk requests/MB",
            Self::DiskRequestsPerS => "disk requests/s",
            Self::DiskMbPerMb => "MB written/MB",
            Self::DiskBurstMb => "most MB written in 0.1 s",
            Self::MemoryMib => "memory, MiB",
            Self::IdleMemoryMib => "memory when idle, MiB",
            Self::StartUpMs => "start-up, ms",
            Self::LogGib => "least size of the log, GiB",
            Self::RecoveryMs => "all partitions served again, ms",
            Self::SequentialMbPerS => "MB/s of sequential writes, with a sync after each MiB",
            Self::LoopbackMbPerS => "MB/s over one loopback connection",
        }
    }

    pub fn is_more_better(self) -> bool {
        matches!(
            self,
            Self::MbPerS
                | Self::SyncedMbPerS
                | Self::RecordsPerS
                | Self::ReachedPercent
                | Self::ReaderMbPerS
                | Self::SequentialMbPerS
                | Self::LoopbackMbPerS
        )
    }
}

/// The median, lowest and highest value of a measure.
#[derive(Clone, Copy, Debug)]
pub struct Spread {
    pub median: f64,
    pub lowest: f64,
    pub highest: f64,
}

impl Spread {
    /// Returns `None` if no round has the measure.
    pub fn of(rounds: &[Figures], measure: Measure) -> Option<Self> {
        let values = rounds
            .iter()
            .filter_map(|round| round.get(&measure).copied());
        Some(Self {
            median: median(values.clone())?,
            lowest: values.clone().reduce(f64::min)?,
            highest: values.reduce(f64::max)?,
        })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, lowest, highest] = [self.median, self.lowest, self.highest].map(number);
        if lowest == highest {
            return f.write_str(&median);
        }
        write!(f, "{median} ({lowest}–{highest})")
    }
}

/// Some figures of a round, in one line.
pub fn line(figures: &Figures, measures: &[Measure]) -> String {
    let shown = measures.iter().filter_map(|measure| {
        let value = number(*figures.get(measure)?);
        Some(format!("{value} {}", measure.title()))
    });
    shown.collect::<Vec<_>>().join("; ")
}

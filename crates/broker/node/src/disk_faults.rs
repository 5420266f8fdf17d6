//! The recent faults of this node's disk, for the log, the cluster status and the metrics.
//!
//! They stay listed after their repair, because the disk may have to be replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for which a fault is listed.
const RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Minimum interval between two log lines about failing I/O, which may affect all partitions at once.
const IO_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The kind of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    DamagedLog,
    DamagedJournal,
    DamagedMetadata,
    FailingIo,
    /// A replica had to truncate records that may have been acknowledged.
    DiscardedRecords,
}

impl Cause {
    const ALL: [Self; 5] = [
        Self::DamagedLog,
        Self::DamagedJournal,
        Self::DamagedMetadata,
        Self::FailingIo,
        Self::DiscardedRecords,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::DamagedLog => "damaged_log",
            Self::DamagedJournal => "damaged_journal",
            Self::DamagedMetadata => "damaged_metadata",
            Self::FailingIo => "failing_io",
            Self::DiscardedRecords => "discarded_records",
        }
    }
}

/// Faults of one cause, each less than [`RETENTION`] after the previous one.
#[derive(Debug)]
struct Series {
    count: i64,
    /// The description and time of the last logged fault.
    last: (String, Instant),
}

/// The recent faults, by cause.
#[derive(Debug, Default)]
pub struct DiskFaults(Mutex<BTreeMap<Cause, Series>>);

impl DiskFaults {
    fn with_recent<T>(&self, work: impl FnOnce(&mut BTreeMap<Cause, Series>) -> T) -> T {
        let mut all = self.0.lock();
        all.retain(|_, series| series.last.1.elapsed() < RETENTION);
        work(&mut all)
    }

    /// Logs and lists a fault.
    pub fn record(&self, cause: Cause, detail: String) {
        self.with_recent(|all| match all.get_mut(&cause) {
            Some(series)
                if cause == Cause::FailingIo && series.last.1.elapsed() < IO_LOG_INTERVAL =>
            {
                series.count += 1;
            }
            known => {
                tracing::error!(
                    event = "disk_fault",
                    cause = cause.name(),
                    detail,
                    "this node has detected a storage fault; see docs/RUNBOOKS.md#a-disk-is-faulty"
                );
                let count = known.map_or(0, |it| it.count) + 1;
                all.insert(
                    cause,
                    Series {
                        count,
                        last: (detail, Instant::now()),
                    },
                );
            }
        });
    }

    /// The name and the number of faults of each cause.
    pub fn counts(&self) -> [(&'static str, i64); Cause::ALL.len()] {
        self.with_recent(|all| {
            Cause::ALL.map(|cause| (cause.name(), all.get(&cause).map_or(0, |it| it.count)))
        })
    }

    /// One message for each cause that has occurred on this node.
    pub fn describe(&self, node: i32) -> Vec<String> {
        let describe = |(
            cause,
            Series {
                count,
                last: (detail, at),
            },
        ): (&Cause, &Series)| {
            let (cause, minutes) = (cause.name(), at.elapsed().as_secs() / 60);
            format!(
                "node {node} had {count} storage fault(s) of type {cause}, the last {minutes} min ago: {detail}"
            )
        };
        self.with_recent(|all| all.iter().map(describe).collect())
    }
}

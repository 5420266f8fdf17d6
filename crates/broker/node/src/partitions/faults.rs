//! The unresolved faults of one replica. Any thread may report one, and `dlog-broker-hosting` resolves them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use dlog_storage::StorageError;
use dlog_storage::integrity::{self, DamagedSegment, Operation};
use tokio::time::Instant;

use super::Partition;

/// Time for which reads or writes must keep failing before other replicas take over.
const MIN_FAILURE_TIME: Duration = Duration::from_secs(1);

/// Time after the last failure at which the replica gets another chance.
const RECOVERY_TIME: Duration = Duration::from_secs(15);

/// Consecutive failures of reads, or of writes.
#[derive(Debug)]
struct Failures {
    first: Instant,
    last: Instant,
    error: String,
    /// The durable end at the first failure. Writes work again when it has moved.
    durable_end: i64,
}

impl Failures {
    fn is_lasting(&self) -> bool {
        self.last - self.first >= MIN_FAILURE_TIME
    }
}

/// The unresolved faults of a replica.
#[derive(Debug, Default)]
pub struct Faults {
    reads: Option<Failures>,
    writes: Option<Failures>,
    /// Offsets whose segments must be verified. `None` stands for the whole log.
    pub suspects: BTreeSet<Option<i64>>,
    /// The damaged segments, by base offset.
    pub damaged: BTreeMap<i64, DamagedSegment>,
    /// The whole replica must be copied again.
    pub needs_copy: bool,
}

impl Faults {
    fn expire(&mut self, durable_end: i64) {
        self.reads.take_if(|it| it.last.elapsed() >= RECOVERY_TIME);
        self.writes
            .take_if(|it| it.last.elapsed() >= RECOVERY_TIME || it.durable_end != durable_end);
    }

    /// Forgets a segment that is sound again, and the reads that failed before.
    pub fn clear_damage(&mut self, base_offset: i64) {
        self.damaged.remove(&base_offset);
        self.reads = None;
    }

    fn is_empty(&self) -> bool {
        self.reads.is_none()
            && self.writes.is_none()
            && self.suspects.is_empty()
            && self.damaged.is_empty()
            && !self.needs_copy
    }
}

impl Partition {
    fn durable_end(&self) -> i64 {
        self.log().map_or(0, |log| log.durable_end())
    }

    /// Changes the faults. If there were none, the partition is handed to the repair task.
    pub fn with_faults<T>(self: &Arc<Self>, change: impl FnOnce(&mut Faults) -> T) -> T {
        let mut slot = self.faults.lock();
        let faults = slot.get_or_insert_with(|| {
            // The receiver ends with the server.
            let _ = self.roles.alerts.damaged.send(self.clone());
            Box::default()
        });
        faults.expire(self.durable_end());
        change(faults)
    }

    /// Hands an offline partition to the repair task.
    pub fn report_if_offline(self: &Arc<Self>) {
        if self.offline_reason().is_some() {
            self.with_faults(|_| ());
        }
    }

    /// Records an operation that has failed because of the disk.
    pub(super) fn report_failure(self: &Arc<Self>, operation: Operation, error: &StorageError) {
        let (now, durable_end) = (Instant::now(), self.durable_end());
        self.with_faults(|faults| {
            let failures = match operation {
                Operation::Write => {
                    if matches!(error, StorageError::Io { source, .. } if source.kind() == ErrorKind::NotFound)
                    {
                        // The directory may have been deleted. Reads do not notice that while their files are open.
                        faults.suspects.insert(None);
                    }
                    &mut faults.writes
                }
                Operation::Read => {
                    faults
                        .suspects
                        .extend(integrity::segment_of(error).map(Some));
                    &mut faults.reads
                }
            };
            let new = || Failures {
                first: now,
                last: now,
                error: error.to_string(),
                durable_end,
            };
            failures.get_or_insert_with(new).last = now;
        });
    }

    /// Has the segment with this offset, or the whole log, verified and repaired. Returns whether other replicas exist.
    pub fn report_damage(self: &Arc<Self>, offset: Option<i64>) -> bool {
        self.with_faults(|faults| faults.suspects.insert(offset));
        self.has_other_replicas()
    }

    /// Requests the replacement of a damaged log: it is deleted and copied again, once another replica has been verified.
    /// Returns `false` when there are no others.
    pub fn request_replacement(self: &Arc<Self>) -> bool {
        let has_others = self.has_other_replicas();
        self.with_faults(|faults| faults.needs_copy |= has_others);
        has_others
    }

    pub fn has_other_replicas(&self) -> bool {
        self.standing().state.replicas.len() > 1
    }

    /// The error with which reads or writes keep failing.
    pub fn lasting_failure(&self) -> Option<String> {
        let mut slot = self.faults.lock();
        let faults = slot.as_mut()?;
        faults.expire(self.durable_end());
        let mut all = faults.writes.iter().chain(&faults.reads);
        all.find(|it| it.is_lasting()).map(|it| it.error.clone())
    }

    /// Whether reads keep failing, so that followers may be unable to copy this log.
    pub fn keeps_failing_reads(&self) -> bool {
        self.faults.lock().as_mut().is_some_and(|faults| {
            faults.expire(self.durable_end());
            faults.reads.as_ref().is_some_and(Failures::is_lasting)
        })
    }

    /// Whether a read has failed recently.
    pub(super) fn has_failed_reads(&self) -> bool {
        self.faults
            .lock()
            .as_ref()
            .is_some_and(|it| it.reads.is_some())
    }

    /// The first damaged segment that is not repaired yet.
    pub fn first_damage(&self) -> Option<DamagedSegment> {
        self.faults
            .lock()
            .as_ref()?
            .damaged
            .values()
            .next()
            .cloned()
    }

    /// Takes the partition back from the repair task if no fault is left. Returns whether it did.
    pub fn finish_repair(&self) -> bool {
        let mut slot = self.faults.lock();
        let resolved = slot.take_if(|faults| {
            faults.expire(self.durable_end());
            faults.is_empty() && self.offline_reason().is_none()
        });
        resolved.is_some()
    }
}

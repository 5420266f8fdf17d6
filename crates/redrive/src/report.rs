//! The outcome of a redrive.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::claims::LetterId;
use crate::job::Job;

/// The number of different reasons that a report lists.
const MAX_REASONS: usize = 20;

/// Counts of dead letters. In a dry run, `sent` contains those that would be sent.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// By source topic.
    pub sent: BTreeMap<String, usize>,
    /// The part of `sent` that was read from the source topic, because the dead letter contains no copy.
    pub read_from_source: usize,
    /// The part of `sent` that lost an invalid delay header.
    pub delay_removed: usize,
    /// Skipped, because they do not match the filter.
    pub unmatched: usize,
    /// Skipped, because another run has sent them.
    pub already_sent: usize,
    /// Skipped, because no header specifies a source topic.
    pub without_source: usize,
    /// Those that cannot be sent. A later run tries them again.
    pub failed: usize,
    /// The first reasons for `failed`.
    pub failures: Vec<Failure>,
    /// After an error: the source topic and the size of a batch that may or may not have been written.
    #[serde(skip)]
    pub unconfirmed: Option<(String, usize)>,
}

/// Dead letters that cannot be sent for the same reason.
#[derive(Clone, Debug, Serialize)]
pub struct Failure {
    /// The reason.
    pub reason: String,
    /// The number of dead letters.
    pub count: usize,
    /// The partition of the first one.
    pub partition: i32,
    /// The offset of the first one.
    pub offset: i64,
}

impl Report {
    pub(crate) fn add_sent(&mut self, topic: &str, job: &Job) {
        *self.sent.entry(topic.to_owned()).or_default() += 1;
        self.read_from_source += usize::from(job.is_original);
        self.delay_removed += usize::from(job.has_delay_removed);
    }

    pub(crate) fn add_failure(&mut self, LetterId(partition, offset, _): LetterId, reason: String) {
        self.failed += 1;
        if let Some(failure) = self.failures.iter_mut().find(|it| it.reason == reason) {
            failure.count += 1;
        } else if self.failures.len() < MAX_REASONS {
            self.failures.push(Failure {
                reason,
                count: 1,
                partition,
                offset,
            });
        }
    }
}

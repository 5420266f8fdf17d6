//! The audit log for changes outside the metadata: records, groups, offsets, transactions, loggers and the store.
//!
//! The daily work of clients has no lines: producing, a producer's own transactions, membership in groups, and a member's commits.
//! A commit without membership may be a reset by an operator, or the daily work of a consumer that assigns its own partitions. The
//! requests are the same, so [`CommitLines`] bounds their lines.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use dlog_backup::topic::Source;
use parking_lot::Mutex;

use crate::api::Context;
use crate::backup::{StoreResult, StoreTask};
use crate::cluster::audit::{self, Effect, Subject, listed};
use crate::request_id;
use crate::topics::TopicError;

/// Number of commits of one client and group that are logged in quick succession.
const BURST: i64 = 10;

/// After a burst, one commit is logged in this time, in ms.
const INTERVAL_MS: i64 = 600_000;

/// Most pairs of client and group that have a bound of their own. Further ones share one bound for each user.
const MAX_COMMITTERS: usize = 10_000;

/// Shortest time between two searches for committers that can be forgotten, in ms.
const SWEEP_INTERVAL_MS: i64 = 60_000;

impl Context {
    /// Logs a change by the caller. `code` is its error code in the answer; a refused change has no line.
    pub(crate) fn audit(&self, subject: Subject, change: &str, code: i16) {
        if let Some(effect) = Effect::of_code(code) {
            audit::log(self.caller(), subject, change, effect);
        }
    }

    /// Logs a change of data in several parts, such as the partitions of a topic. Each part has its error code.
    pub(crate) fn audit_parts(
        &self,
        change: &str,
        parts: impl IntoIterator<Item = (impl Display, i16)>,
    ) {
        let parts: Vec<_> = parts.into_iter().collect();
        for effect in [Effect::Done, Effect::Unknown] {
            let with_effect = parts
                .iter()
                .filter(|(_, code)| Effect::of_code(*code) == Some(effect));
            let list = listed(with_effect.map(|(part, _)| part));
            if !list.is_empty() {
                audit::log(
                    self.caller(),
                    Subject::Data,
                    &format!("{change}: {list}"),
                    effect,
                );
            }
        }
    }

    /// Logs a commit without membership, within the bounds of [`CommitLines`]. Each offset has its topic, partition and error code.
    pub(crate) fn audit_commit<'a>(
        &self,
        group: &str,
        offsets: impl Iterator<Item = (&'a str, i32, i64, i16)> + Clone,
    ) {
        if offsets
            .clone()
            .all(|(.., code)| Effect::of_code(code).is_none())
        {
            return;
        }
        let (user, client_id) = (self.caller().principal(), self.client_id.as_deref());
        let keys = [
            hash((user, self.caller().host(), client_id, group)),
            hash(user),
        ];
        let noted = self
            .state
            .commit_lines
            .note(keys, self.state.monotonic_ms());
        let change = match noted {
            None => return,
            Some(0) => format!("set offsets of the group {group}"),
            Some(skipped) => {
                format!("set offsets of the group {group}, after {skipped} commits without a line")
            }
        };
        let parts = offsets
            .map(|(topic, index, offset, code)| (format!("{topic}-{index} to {offset}"), code));
        self.audit_parts(&change, parts);
    }
}

/// Begins the line for a task in the store. Call it in the request, and its result with the outcome of the task. The task outlives
/// the request, so the line does not depend on a client that waits.
pub(crate) fn of_store_task(
    task: &StoreTask,
) -> impl FnOnce(&Result<StoreResult, TopicError>) + use<> {
    let change = match task {
        StoreTask::Status | StoreTask::ListBackups | StoreTask::TailEnds => None,
        StoreTask::Check => Some("checked the store with test objects".to_owned()),
        StoreTask::CreateBackup(name) => Some(format!("created the backup {name}")),
        StoreTask::DeleteBackup(name) => Some(format!("deleted the backup {name}")),
        StoreTask::RestoreTopic(request) => {
            let source = match &request.source {
                Source::Backup(name) => format!("the backup {name}"),
                Source::Lost => "its lost records".to_owned(),
                _ => "its copies".to_owned(),
            };
            let (topic, name) = (&request.topic, &request.new_name);
            Some(format!(
                "began to restore the topic {topic} as {name} from {source}"
            ))
        }
    };
    let caller = request_id::caller();
    move |outcome| {
        if let (Some(caller), Some(change), Some(effect)) = (caller, change, Effect::of(outcome)) {
            audit::log(&caller, Subject::Store, &change, effect);
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Bounds the lines for commits without membership: a burst of lines for each client and group, and then one in each interval.
#[derive(Debug, Default)]
pub struct CommitLines(Mutex<Committers>);

#[derive(Debug, Default)]
struct Committers {
    /// By hash, because clients choose names of any length.
    budgets: BTreeMap<u64, Budget>,
    next_sweep_ms: i64,
}

#[derive(Debug, Default)]
struct Budget {
    /// The time at which a whole burst is allowed again. Each line adds an interval.
    full_ms: i64,
    /// Number of commits since the last line.
    skipped: u64,
}

impl CommitLines {
    /// Counts a commit. If it gets a line, returns the number of commits since the last line.
    fn note(&self, [of_client, of_user]: [u64; 2], now_ms: i64) -> Option<u64> {
        let Committers {
            budgets,
            next_sweep_ms,
        } = &mut *self.0.lock();
        if now_ms >= *next_sweep_ms {
            budgets.retain(|_, budget| budget.full_ms > now_ms);
            *next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
        }
        let has_room = budgets.len() < MAX_COMMITTERS || budgets.contains_key(&of_client);
        let key = if has_room { of_client } else { of_user };
        let budget = budgets.entry(key).or_default();
        if budget.full_ms - now_ms > (BURST - 1) * INTERVAL_MS {
            budget.skipped += 1;
            return None;
        }
        budget.full_ms = budget.full_ms.max(now_ms) + INTERVAL_MS;
        Some(std::mem::take(&mut budget.skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_has_few_lines_and_hides_no_other_client() {
        let lines = CommitLines::default();
        let hour = (0..3_600_000).step_by(5_000);
        let logged: Vec<_> = hour
            .filter_map(|now_ms| lines.note([1, 0], now_ms))
            .collect();
        assert_eq!(
            logged,
            [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 110, 119, 119, 119, 119]
        );
        assert_eq!(lines.note([2, 0], 3_600_000), Some(0));
    }

    #[test]
    fn invented_names_fill_neither_log_nor_memory_and_hide_no_other_user() {
        let lines = CommitLines::default();
        let logged = (10..50_000).filter_map(|client| lines.note([client, 0], 0));
        assert_eq!(logged.count(), MAX_COMMITTERS + BURST as usize);
        assert_eq!(lines.note([2, 1], 0), Some(0));
        lines.note([3, 1], BURST * INTERVAL_MS);
        assert_eq!(lines.0.lock().budgets.len(), 1);
    }
}

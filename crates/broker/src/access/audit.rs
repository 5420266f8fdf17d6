//! The audit log for changes outside the metadata: records, groups, offsets, transactions, loggers and the store.
//!
//! The daily work of clients has no lines: producing, a producer's own transactions, membership in groups, and a member's commits.
//! A commit without membership may be a reset by an operator, or the daily work of a consumer that assigns its own partitions. The
//! requests are the same, so [`CommitLines`] bounds their lines, unless the client is a known tool.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use dlog_backup::topic::Source;
use dlog_security::Caller;
use parking_lot::Mutex;

use crate::api::Context;
use crate::backup::{StoreResult, StoreTask};
use crate::cluster::audit::{self, Effect, Subject, listed, shortened};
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

/// Most bytes of a group's name in the line of a commit. So the name leaves room for the offsets.
const MAX_GROUP_BYTES: usize = 255;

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

    /// Logs a commit without membership, with a line for each topic. Each offset has its topic, partition and error code.
    pub(crate) fn audit_commit<'a>(
        &self,
        group: &str,
        offsets: impl Iterator<Item = (&'a str, i32, i64, i16)> + Clone,
    ) {
        let is_refused = |(.., code): (&str, i32, i64, i16)| Effect::of_code(code).is_none();
        if offsets.clone().all(is_refused) || !self.is_commit_line_due(group) {
            return;
        }
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (topic, index, offset, code) in offsets {
            let part = (format!("{topic}-{index} to {offset}"), code);
            topics.entry(topic).or_default().push(part);
        }
        let change = commit_text(group);
        for parts in topics.into_values() {
            self.audit_parts(&change, parts);
        }
    }

    /// Whether a commit without membership gets lines. Logs the numbers of earlier commits that got none.
    fn is_commit_line_due(&self, group: &str) -> bool {
        let client_id = self.client_id.as_deref().unwrap_or_default();
        let software = self.connection.software.get();
        if is_tool(software.map(|(name, _)| name.as_str()), client_id) {
            return true;
        }
        let (lines, now_ms) = (&self.state.commit_lines, self.state.monotonic_ms());
        let (is_due, skipped) = lines.note(self.caller(), client_id, group, now_ms);
        for one in skipped {
            let change = format!("{} in {} commits without a line", one.change, one.commits);
            audit::log(&one.caller, Subject::Data, &change, Effect::Done);
        }
        is_due
    }
}

/// Whether each commit without membership by this client is a reset. That holds for Kafka's admin client, the commands and the console.
/// The gRPC port has the same software as these two, but commits for consumers.
fn is_tool(software: Option<&str>, client_id: &str) -> bool {
    client_id.starts_with("adminclient-") || (software == Some("dlog") && client_id != "grpc")
}

fn commit_text(group: &str) -> String {
    let group = shortened(group, MAX_GROUP_BYTES);
    format!("set offsets of the group {group}")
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
    /// The commits since the last line.
    skipped: Option<Skipped>,
}

/// Commits that got no line.
#[derive(Debug)]
struct Skipped {
    /// The caller of the first one.
    caller: Caller,
    change: String,
    commits: u64,
}

impl CommitLines {
    /// Counts a commit. Returns whether it gets a line, and the earlier commits whose numbers must be logged now: those before this
    /// line, and those of forgotten committers.
    fn note(
        &self,
        caller: &Caller,
        client_id: &str,
        group: &str,
        now_ms: i64,
    ) -> (bool, Vec<Skipped>) {
        let Committers {
            budgets,
            next_sweep_ms,
        } = &mut *self.0.lock();
        let mut skipped = Vec::new();
        if now_ms >= *next_sweep_ms {
            budgets.retain(|_, budget| {
                let stays = budget.full_ms > now_ms;
                skipped.extend(budget.skipped.take_if(|_| !stays));
                stays
            });
            *next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
        }
        let own = hash((caller, client_id, group));
        let has_room = budgets.len() < MAX_COMMITTERS || budgets.contains_key(&own);
        let key = if has_room {
            own
        } else {
            hash(caller.principal())
        };
        let budget = budgets.entry(key).or_default();
        if budget.full_ms - now_ms > (BURST - 1) * INTERVAL_MS {
            let first = || Skipped {
                caller: caller.clone(),
                change: match has_room {
                    true => commit_text(group),
                    false => "set offsets of groups".to_owned(),
                },
                commits: 0,
            };
            budget.skipped.get_or_insert_with(first).commits += 1;
            return (false, skipped);
        }
        budget.full_ms = budget.full_ms.max(now_ms) + INTERVAL_MS;
        skipped.extend(budget.skipped.take());
        (true, skipped)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn user(name: &str) -> Caller {
        let principal = format!("User:{name}").parse().unwrap();
        Caller::new(principal, Ipv4Addr::LOCALHOST.into())
    }

    /// The number of skipped commits that are logged with this one, if it gets a line.
    fn note(lines: &CommitLines, name: &str, client_id: &str, now_ms: i64) -> Option<u64> {
        let (is_due, skipped) = lines.note(&user(name), client_id, "g", now_ms);
        is_due.then(|| skipped.iter().map(|one| one.commits).sum())
    }

    #[test]
    fn a_consumer_has_few_lines_and_hides_no_other_client() {
        let lines = CommitLines::default();
        let hour = (0..3_600_000).step_by(5_000);
        let logged: Vec<_> = hour
            .filter_map(|now_ms| note(&lines, "ann", "1", now_ms))
            .collect();
        assert_eq!(
            logged,
            [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 110, 119, 119, 119, 119]
        );
        assert_eq!(note(&lines, "ann", "2", 3_600_000), Some(0));
    }

    #[test]
    fn invented_names_fill_neither_log_nor_memory_and_hide_no_other_user() {
        let lines = CommitLines::default();
        let logged = (10..50_000).filter_map(|client| note(&lines, "ann", &client.to_string(), 0));
        assert_eq!(logged.count(), MAX_COMMITTERS + BURST as usize);
        assert_eq!(note(&lines, "bob", "2", 0), Some(0));
        note(&lines, "bob", "3", BURST * INTERVAL_MS);
        assert_eq!(lines.0.lock().budgets.len(), 1);
    }

    #[test]
    fn the_skipped_commits_of_a_forgotten_committer_are_logged() {
        let lines = CommitLines::default();
        for _ in 0..BURST + 2 {
            note(&lines, "ann", "1", 0);
        }
        let (_, skipped) = lines.note(&user("bob"), "2", "other", BURST * INTERVAL_MS);
        let found = skipped
            .iter()
            .map(|it| (&it.caller, &*it.change, it.commits));
        let expected = (&user("ann"), "set offsets of the group g", 2);
        assert_eq!(Vec::from_iter(found), [expected]);
    }

    #[test]
    fn tools_are_told_from_consumers() {
        for (software, client_id, expected) in [
            ("dlog", "dlog", true),
            ("dlog", "console", true),
            ("dlog", "from-a-file", true),
            ("dlog", "grpc", false),
            ("apache-kafka-java", "adminclient-1", true),
            ("apache-kafka-java", "consumer-g-1", false),
        ] {
            assert_eq!(is_tool(Some(software), client_id), expected, "{client_id}");
        }
    }
}

//! Bounds the lines of the audit log for commits without membership.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use dlog_broker_cluster::audit::shortened;
use dlog_security::Caller;
use parking_lot::Mutex;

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

/// The change that a line for a commit names.
pub(super) fn commit_text(group: &str) -> String {
    let group = shortened(group, MAX_GROUP_BYTES);
    format!("set offsets of the group {group}")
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
pub(super) struct Skipped {
    /// The caller of the first one.
    pub(super) caller: Caller,
    pub(super) change: String,
    pub(super) commits: u64,
}

impl CommitLines {
    /// Counts a commit. Returns whether it gets a line, and the earlier commits whose numbers must be logged now: those before this
    /// line, and those of forgotten committers.
    pub(super) fn note(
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
}

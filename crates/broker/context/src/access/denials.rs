//! The denials of this node, for operators: in the log, and in the list that `dlog acl denied` prints.

use std::collections::BTreeMap;

use dlog_broker_cluster::audit;
use dlog_security::acl::{Acl, Operation, Resource};
use dlog_security::{Caller, Profile};
use parking_lot::Mutex;

pub use dlog_broker_cluster::message::{Denial, DeniedRequests, Times};

/// Maximum number of kinds of denial that are kept. The one that is longest ago makes room for a new one, unless it happened
/// within the last minute. So a client that invents names cannot flood the log.
const MAX_KINDS: usize = 1_000;

/// Most bytes of a name or a client id that are kept and logged. Requests may have names of 32 KiB.
const MAX_NAME_BYTES: usize = 1_000;

/// Time in which one kind of denial is logged once, in ms.
const LOG_INTERVAL_MS: i64 = 60_000;

#[derive(Clone, Debug)]
struct Kept {
    /// The groups of the last caller.
    profile: Profile,
    times: Times,
    logged_ms: i64,
}

/// The denials of this node since its start.
#[derive(Debug, Default)]
pub struct Denials(Mutex<Kinds>);

#[derive(Debug, Default)]
struct Kinds {
    kept: BTreeMap<Denial, Kept>,
    /// The time at which a new kind last found no room.
    full_ms: Option<i64>,
}

impl Kinds {
    /// Makes room for a new kind, if that is possible.
    fn make_room(&mut self, new: &Denial, now_ms: i64) -> bool {
        let is_recent = |at_ms: i64| (now_ms - at_ms).abs() < LOG_INTERVAL_MS;
        if self.kept.len() < MAX_KINDS {
            return true;
        }
        if self.full_ms.is_some_and(is_recent) {
            return false;
        }
        let oldest = self.kept.iter().min_by_key(|(_, kept)| kept.times.last_ms);
        let oldest = oldest.filter(|(_, kept)| !is_recent(kept.times.last_ms));
        if let Some(oldest) = oldest.map(|(denial, _)| denial.clone()) {
            self.kept.remove(&oldest);
            return true;
        }
        self.full_ms = Some(now_ms);
        tracing::warn!(target: "audit", event = "denials_dropped", principal = %new.principal.escape_debug(), host = new.host, "more than {MAX_KINDS} kinds of request were denied within a minute: new kinds are not recorded during the next minute");
        false
    }
}

fn shortened(text: &str) -> String {
    audit::shortened(text, MAX_NAME_BYTES)
}

impl Denials {
    /// Counts a denial, and logs it unless the same kind was logged a short time ago. `denied_by` is the DENY that matches the
    /// request, if there is one.
    pub(super) fn record(
        &self,
        caller: &Caller,
        client_id: &str,
        (operation, on): (Operation, Resource<'_>),
        denied_by: Option<&Acl>,
        is_enforced: bool,
        now_ms: i64,
    ) {
        let denial = Denial {
            principal: caller.principal().to_string(),
            host: caller.host().to_string(),
            operation,
            resource_type: on.resource_type,
            resource: shortened(on.name),
        };
        if !self.note(&denial, caller.profile(), now_ms) {
            return;
        }
        let Denial {
            principal,
            host,
            resource,
            ..
        } = &denial;
        let reason = match denied_by {
            Some(acl) if acl.has_group() && caller.profile().has_unknown_groups() => {
                let acl = shortened(&acl.to_string());
                format!("{acl}, which applies because the token has no groups claim")
            }
            Some(acl) => shortened(&acl.to_string()),
            None => "no ACL allows it".to_owned(),
        };
        tracing::warn!(
            target: "audit",
            event = "denied",
            principal = %principal.escape_debug(),
            person = caller.profile().person(),
            host,
            client_id = %shortened(client_id).escape_debug(),
            %operation,
            resource_type = %on.resource_type,
            resource = %resource.escape_debug(),
            is_enforced,
            reason = %reason.escape_debug(),
            "the ACLs deny this request; `dlog acl denied` shows the missing ALLOW or the matching DENY"
        );
    }

    /// Counts a denial. Returns whether it should be logged.
    fn note(&self, denial: &Denial, profile: &Profile, now_ms: i64) -> bool {
        let mut kinds = self.0.lock();
        if let Some(kept) = kinds.kept.get_mut(denial) {
            kept.profile.clone_from(profile);
            kept.times.count += 1;
            kept.times.last_ms = now_ms;
            let is_due = now_ms - kept.logged_ms >= LOG_INTERVAL_MS;
            if is_due {
                kept.logged_ms = now_ms;
            }
            return is_due;
        }
        if !kinds.make_room(denial, now_ms) {
            return false;
        }
        let times = Times {
            count: 1,
            last_ms: now_ms,
        };
        let kept = Kept {
            profile: profile.clone(),
            times,
            logged_ms: now_ms,
        };
        kinds.kept.insert(denial.clone(), kept);
        true
    }

    /// All kinds of denial that are kept.
    pub fn list(&self) -> Vec<(Denial, Times)> {
        self.select(|_, _| true)
    }

    /// All kinds of denial, each with the groups of its last caller.
    pub(super) fn with_profiles(&self) -> Vec<(Denial, Profile)> {
        let kinds = self.0.lock();
        let all = kinds.kept.iter();
        all.map(|(denial, kept)| (denial.clone(), kept.profile.clone()))
            .collect()
    }

    /// The kinds that `is_wanted` accepts. It runs without the lock.
    pub(super) fn select(
        &self,
        is_wanted: impl Fn(&Denial, &Profile) -> bool,
    ) -> Vec<(Denial, Times)> {
        let all = self.0.lock().kept.clone();
        let wanted = all
            .into_iter()
            .filter(|(denial, kept)| is_wanted(denial, &kept.profile));
        wanted.map(|(denial, kept)| (denial, kept.times)).collect()
    }
}

#[cfg(test)]
mod tests {
    use dlog_security::acl::ResourceType;

    use super::*;

    fn denial(resource: usize) -> Denial {
        Denial {
            principal: "User:a".to_owned(),
            host: "10.0.0.1".to_owned(),
            operation: Operation::Read,
            resource_type: ResourceType::Topic,
            resource: resource.to_string(),
        }
    }

    #[test]
    fn a_kind_is_logged_once_a_minute_and_counted_each_time() {
        let denials = Denials::default();
        let logged = [0, 1, 59_999, 60_000, 60_001]
            .map(|at| denials.note(&denial(1), &Profile::default(), at));
        assert_eq!(logged, [true, false, false, true, false]);
        let times = Times {
            count: 5,
            last_ms: 60_001,
        };
        assert_eq!(denials.list(), [(denial(1), times)]);
    }

    #[test]
    fn the_oldest_kind_makes_room() {
        let denials = Denials::default();
        for (at, now_ms) in (0..=MAX_KINDS).zip((0..).step_by(100)) {
            denials.note(&denial(at), &Profile::default(), now_ms);
        }
        let kept = denials.list();
        assert_eq!(kept.len(), MAX_KINDS);
        assert!(!kept.iter().any(|(kept, _)| *kept == denial(0)));
    }

    #[test]
    fn invented_names_fill_neither_log_nor_memory() {
        let denials = Denials::default();
        let logged = |names: std::ops::Range<usize>, now_ms| {
            names
                .filter(|name| denials.note(&denial(*name), &Profile::default(), now_ms))
                .count()
        };
        assert_eq!(logged(0..50_000, 0), MAX_KINDS);
        assert_eq!(logged(50_000..50_010, 59_999), 0);
        assert_eq!(logged(50_000..50_010, 60_000), 10);
        assert_eq!(shortened(&"€".repeat(10_000)), "€".repeat(333) + "…");
    }
}

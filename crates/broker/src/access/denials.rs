//! The denials of this node, for operators: in the log, and in the list that `dlog acl denied` prints.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_security::acl::{Acls, Operation, Resource, ResourceType};
use dlog_security::{AccessSettings, AllowRule, Caller, Decision, decide, decide_any_topic};
use parking_lot::Mutex;

use crate::api::Context;
pub use crate::cluster::message::{Denial, DeniedRequests, Times};
use crate::cluster::{PeerAnswer, PeerRequest, audit};
use crate::state::BrokerState;

/// Maximum number of kinds of denial that are kept. The one that is longest ago makes room for a new one, unless it happened
/// within the last minute. So a client that invents names cannot flood the log.
const MAX_KINDS: usize = 1_000;

/// Most bytes of a name or a client id that are kept and logged. Requests may have names of 32 KiB.
const MAX_NAME_BYTES: usize = 1_000;

/// Time in which one kind of denial is logged once, in ms.
const LOG_INTERVAL_MS: i64 = 60_000;

/// Timeout for the answers of other nodes.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
struct Kept {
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
    pub(super) fn record(
        &self,
        context: &Context,
        operation: Operation,
        on: Resource<'_>,
        is_enforced: bool,
    ) {
        let client_id = context.client_id.as_deref().unwrap_or_default();
        let now_ms = context.state.now_ms();
        self.record_of(
            context.caller(),
            client_id,
            (operation, on),
            is_enforced,
            now_ms,
        );
    }

    /// As [`Denials::record`], for a caller that has sent no request of Kafka.
    pub(super) fn record_of(
        &self,
        caller: &Caller,
        client_id: &str,
        (operation, on): (Operation, Resource<'_>),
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
        if !self.note(&denial, now_ms) {
            return;
        }
        let Denial {
            principal,
            host,
            resource,
            ..
        } = &denial;
        tracing::warn!(
            target: "audit",
            event = "denied",
            principal = %principal.escape_debug(),
            host,
            client_id = %shortened(client_id).escape_debug(),
            %operation,
            resource_type = %on.resource_type,
            resource = %resource.escape_debug(),
            is_enforced,
            "no ACL allows this; dlog acl denied prints the command that does"
        );
    }

    /// Counts a denial. Returns whether it should be logged.
    fn note(&self, denial: &Denial, now_ms: i64) -> bool {
        let mut kinds = self.0.lock();
        if let Some(kept) = kinds.kept.get_mut(denial) {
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
            times,
            logged_ms: now_ms,
        };
        kinds.kept.insert(denial.clone(), kept);
        true
    }

    /// All kinds of denial that are kept.
    pub fn list(&self) -> Vec<(Denial, Times)> {
        let kinds = self.0.lock();
        kinds
            .kept
            .iter()
            .map(|(denial, kept)| (denial.clone(), kept.times))
            .collect()
    }
}

/// The denials of all nodes that answer, without those that the ACLs allow by now.
pub async fn denied_requests(state: &Arc<BrokerState>) -> DeniedRequests {
    let others = state
        .cluster
        .ask_others(&PeerRequest::Denials, PEER_TIMEOUT);
    let mut kinds: BTreeMap<_, _> = state.denials.list().into_iter().collect();
    let mut silent = Vec::new();
    for (node, answer) in others.await {
        let Some(PeerAnswer::Denials(denials)) = answer else {
            silent.push(node);
            continue;
        };
        for (denial, times) in denials {
            let sum = kinds.entry(denial).or_insert(Times {
                count: 0,
                last_ms: times.last_ms,
            });
            sum.count += times.count;
            sum.last_ms = sum.last_ms.max(times.last_ms);
        }
    }
    let (image, settings) = (state.image(), state.settings());
    kinds.retain(|denial, _| !is_allowed(&image.security().acls, &settings.access, denial));
    DeniedRequests {
        kinds: without_needless(kinds),
        silent,
    }
}

/// Whether a request that was denied would be allowed now.
fn is_allowed(acls: &Acls, settings: &AccessSettings, denial: &Denial) -> bool {
    let (Ok(principal), Ok(host)) = (denial.principal.parse(), denial.host.parse()) else {
        return false;
    };
    let caller = Caller::new(principal, host);
    let on = Resource {
        resource_type: denial.resource_type,
        name: &denial.resource,
    };
    let decision = decide(acls, settings, &caller, denial.operation, on);
    match denial.operation {
        Operation::ClusterAction => false,
        Operation::IdempotentWrite if !decision.is_allowed() => {
            decide_any_topic(acls, settings, &caller, Operation::Write).is_allowed()
        }
        // Some operations are denied in spite of `allow.everyone.if.no.acl.found`.
        _ => matches!(decision, Decision::Allowed(rule) if rule != AllowRule::NoAclFound),
    }
}

/// Leaves out IDEMPOTENT_WRITE of principals that also need WRITE on a topic, which includes it.
fn without_needless(kinds: BTreeMap<Denial, Times>) -> Vec<(Denial, Times)> {
    let writes = kinds.keys().filter(|denial| {
        (denial.operation, denial.resource_type) == (Operation::Write, ResourceType::Topic)
    });
    let writers: BTreeSet<_> = writes.map(|denial| denial.principal.clone()).collect();
    let needed = kinds.into_iter().filter(|(denial, _)| {
        denial.operation != Operation::IdempotentWrite || !writers.contains(&denial.principal)
    });
    needed.collect()
}

#[cfg(test)]
mod tests {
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
        let logged = [0, 1, 59_999, 60_000, 60_001].map(|at| denials.note(&denial(1), at));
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
            denials.note(&denial(at), now_ms);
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
                .filter(|name| denials.note(&denial(*name), now_ms))
                .count()
        };
        assert_eq!(logged(0..50_000, 0), MAX_KINDS);
        assert_eq!(logged(50_000..50_010, 59_999), 0);
        assert_eq!(logged(50_000..50_010, 60_000), 10);
        assert_eq!(shortened(&"€".repeat(10_000)), "€".repeat(333) + "…");
    }

    #[test]
    fn a_writer_needs_no_right_to_be_idempotent() {
        let of = |principal: &str, operation| {
            let denial = Denial {
                principal: principal.to_owned(),
                operation,
                ..denial(0)
            };
            (
                denial,
                Times {
                    count: 1,
                    last_ms: 0,
                },
            )
        };
        let needed = [
            of("User:a", Operation::Write),
            of("User:b", Operation::IdempotentWrite),
        ];
        let all = needed
            .iter()
            .cloned()
            .chain([of("User:a", Operation::IdempotentWrite)]);
        assert_eq!(without_needless(all.collect()), needed);
    }
}

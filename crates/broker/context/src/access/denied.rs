//! The list that `dlog acl denied` prints: the denials of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::message::{Denial, DeniedRequests, Times};
use dlog_broker_cluster::{PeerAnswer, PeerRequest};
use dlog_security::acl::{Acl, Acls, Operation, Resource, ResourceType};
use dlog_security::{
    AccessSettings, AllowRule, Caller, Decision, Profile, decide, decide_any_topic,
};

use crate::state::BrokerState;

/// Timeout for the answers of other nodes.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The denials of all nodes that answer, without those that the ACLs allow by now.
pub async fn denied_requests(state: &Arc<BrokerState>) -> DeniedRequests {
    let others = state
        .cluster
        .ask_others(&PeerRequest::Denials, PEER_TIMEOUT);
    let mut kinds = BTreeMap::new();
    kinds.extend(still_denied(state));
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
    let acls = &image.security().acls;
    // Nodes of earlier releases send all their denials. A cluster with ACLs for groups has no such node.
    if !acls.denies_groups() {
        kinds.retain(|denial, _| !is_allowed(acls, &settings.access, denial, &Profile::default()));
    }
    DeniedRequests {
        kinds: without_needless(kinds),
        silent,
    }
}

/// The denials of this node, without those that the ACLs allow by now. Only this node knows the groups of their callers.
pub fn still_denied(state: &BrokerState) -> Vec<(Denial, Times)> {
    let (image, settings) = (state.image(), state.settings());
    let acls = &image.security().acls;
    state
        .denials
        .select(|denial, profile| !is_allowed(acls, &settings.access, denial, profile))
}

/// The denied requests of all nodes that no ALLOW can permit, each with the DENY that matches it. Nodes of earlier releases report
/// none.
pub async fn deny_rules(state: &Arc<BrokerState>) -> Vec<(Denial, Acl)> {
    let others = state
        .cluster
        .ask_others(&PeerRequest::DenyRules, PEER_TIMEOUT);
    let mut rules = local_deny_rules(state);
    for (_, answer) in others.await {
        if let Some(PeerAnswer::DenyRules(further)) = answer {
            rules.extend(further);
        }
    }
    rules
}

/// As [`deny_rules`], for this node.
pub fn local_deny_rules(state: &BrokerState) -> Vec<(Denial, Acl)> {
    let (image, settings) = (state.image(), state.settings());
    let acls = &image.security().acls;
    let with_rule = |(denial, profile): (Denial, Profile)| {
        let (caller, on) = request_of(&denial, &profile)?;
        let decision = decide(acls, &settings.access, &caller, denial.operation, on);
        let rule = decision.denying_acl()?.clone();
        Some((denial, rule))
    };
    let denials = state.denials.with_profiles().into_iter();
    denials.filter_map(with_rule).collect()
}

fn request_of<'a>(denial: &'a Denial, profile: &Profile) -> Option<(Caller, Resource<'a>)> {
    let caller = Caller::new(denial.principal.parse().ok()?, denial.host.parse().ok()?);
    let on = Resource {
        resource_type: denial.resource_type,
        name: &denial.resource,
    };
    Some((caller.with_profile(profile.clone()), on))
}

/// Whether a request that was denied would be allowed now.
fn is_allowed(acls: &Acls, settings: &AccessSettings, denial: &Denial, profile: &Profile) -> bool {
    let Some((caller, on)) = request_of(denial, profile) else {
        return false;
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
    let mut writers = BTreeSet::new();
    writers.extend(writes.map(|denial| denial.principal.clone()));
    let needed = kinds.into_iter().filter(|(denial, _)| {
        denial.operation != Operation::IdempotentWrite || !writers.contains(&denial.principal)
    });
    needed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_needs_no_right_to_be_idempotent() {
        let of = |principal: &str, operation| {
            let denial = Denial {
                principal: principal.to_owned(),
                operation,
                host: "10.0.0.1".to_owned(),
                resource_type: ResourceType::Topic,
                resource: "t".to_owned(),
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

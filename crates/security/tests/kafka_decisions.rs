//! The decisions agree with those of Apache Kafka's `StandardAuthorizer` on random questions.
//!
//! Two differences are intended:
//! - Only nodes and super users have CLUSTER_ACTION. Kafka grants it like any other operation.
//! - ACLs on `*` match all names. Kafka skips them, a DENY too, for a longer name that begins with `*`, such as the group `*a`.
//!
//! These commands write the fixture again, in `tests/compat/java`. The arguments are the seed and the number of sets.
//!
//! ```sh
//! mvn -q -P kafka4 dependency:build-classpath -Dmdep.outputFile=/tmp/classpath
//! java -Dstdout.encoding=UTF-8 -Dfile.encoding=UTF-8 -cp "$(cat /tmp/classpath)" oracle/Decisions.java 1 230 \
//!     > ../../../crates/security/testdata/decisions.txt
//! ```
//!
//! | line of the fixture | meaning |
//! |---|---|
//! | `hosts ADDRESS…` | the addresses of callers; a question has an index into them |
//! | `set ALLOW_EVERYONE SUPER_USERS` | new settings, without ACLs |
//! | `ALLOW USER ADDRESS OPERATION TYPE NAME PATTERN`, `DENY …` | an ACL, with the codes of Kafka's protocol |
//! | `+ USER HOST OPERATION TYPE NAME`, `- …` | a question that Kafka allowed or denied |
//! | `+ USER HOST`, `- …` | the same for WRITE on any topic |

use std::collections::BTreeMap;
use std::net::IpAddr;

use dlog_security::acl::{
    Acl, AclFields, Acls, Operation, PatternType, Permission, Resource, ResourceType,
};
use dlog_security::{
    AccessSettings, AllowRule, Caller, Decision, DenyRule, decide, decide_any_topic,
};

const FIXTURE: &str = include_str!("../testdata/decisions.txt");

/// The state that the lines before a question have built.
#[derive(Default)]
struct Replay {
    hosts: Vec<IpAddr>,
    settings: AccessSettings,
    acls: Acls,
    /// The same ACLs, except those on `*`.
    without_wildcards: Acls,
}

impl Replay {
    /// Applies a line that is not a question.
    fn apply(&mut self, fields: &[&str]) {
        match *fields {
            ["#", ..] => {}
            ["hosts", ref hosts @ ..] => {
                self.hosts = hosts.iter().map(|host| host.parse().unwrap()).collect();
            }
            ["set", allow_everyone, super_users] => {
                self.settings.allow_everyone_if_no_acl_found = allow_everyone.parse().unwrap();
                self.settings.super_users = super_users.parse().unwrap();
                self.acls = Acls::default();
                self.without_wildcards = Acls::default();
            }
            _ => {
                let acl = acl(fields);
                assert!(self.acls.add(&acl));
                if (acl.pattern_type, &*acl.name) != (PatternType::Literal, "*") {
                    assert!(self.without_wildcards.add(&acl));
                }
            }
        }
    }

    /// Decides a question. An empty `action` means WRITE on any topic.
    fn decide<'a>(&self, acls: &'a Acls, user: &str, host: &str, action: &[&str]) -> Decision<'a> {
        let host = self.hosts[host.parse::<usize>().unwrap()];
        let caller = Caller::new(format!("User:{user}").parse().unwrap(), host);
        let [operation, resource_type, name] = *action else {
            return decide_any_topic(acls, &self.settings, &caller, Operation::Write);
        };
        let operation = Operation::from_code(operation.parse().unwrap()).unwrap();
        let on = Resource {
            resource_type: ResourceType::from_code(resource_type.parse().unwrap()).unwrap(),
            name,
        };
        let decision = decide(acls, &self.settings, &caller, operation, on);
        if decision == Decision::Denied(DenyRule::NodesOnly) {
            assert_eq!(operation, Operation::ClusterAction);
        }
        decision
    }
}

fn acl(fields: &[&str]) -> Acl {
    let [permission, user, host, operation, kind, name, pattern] = fields.try_into().unwrap();
    Acl::from_fields(&AclFields {
        resource_type: kind.parse().unwrap(),
        pattern_type: pattern.parse().unwrap(),
        name: Some(name),
        principal: Some(&format!("User:{user}")),
        host: Some(host),
        operation: operation.parse().unwrap(),
        permission: permission.parse::<Permission>().unwrap().code(),
    })
    .unwrap()
}

/// The kind of rule that decided.
fn rule(decision: Decision<'_>) -> String {
    match decision {
        Decision::Allowed(AllowRule::Acl(acl)) | Decision::Denied(DenyRule::Acl(acl)) => {
            format!("{} {}", acl.permission, acl.pattern_type)
        }
        _ => decision.to_string(),
    }
}

#[test]
fn decisions_agree_with_kafka() {
    let mut replay = Replay::default();
    let mut agreed = BTreeMap::<String, usize>::new();
    for (number, line) in (1..).zip(FIXTURE.lines()) {
        let fields: Vec<&str> = line.split(' ').collect();
        let [answer @ ("+" | "-"), user, host, ref action @ ..] = fields[..] else {
            replay.apply(&fields);
            continue;
        };
        let decision = replay.decide(&replay.acls, user, host, action);
        let kafka_allows = answer == "+";
        if decision.is_allowed() == kafka_allows {
            *agreed.entry(rule(decision)).or_default() += 1;
            continue;
        }
        let is_intended = match action {
            [.., name] if name.len() > 1 && name.starts_with('*') => {
                let as_kafka = replay.decide(&replay.without_wildcards, user, host, action);
                as_kafka.is_allowed() == kafka_allows
            }
            _ => decision == Decision::Denied(DenyRule::NodesOnly),
        };
        assert!(is_intended, "line {number}, `{line}`: {decision}");
    }
    // Each of the eight kinds of rule decides many questions.
    println!("{agreed:#?}");
    assert_eq!(agreed.values().filter(|&&count| count >= 100).count(), 8);
    assert!(agreed.values().sum::<usize>() >= 10_000);
}

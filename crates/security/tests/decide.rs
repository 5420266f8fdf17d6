//! Decisions about callers, operations and resources.

use dlog_security::acl::{
    Acl, AclFields, Acls, Operation, PatternType, Permission, Resource, ResourceType,
};
use dlog_security::{
    AccessSettings, AllowRule, Caller, Decision, DenyRule, Principal, authorized_operations,
    decide, decide_any_topic,
};

/// An ACL such as `allow read topic orders User:billing`; `orders*` is a prefix, and `@10.0.0.5` at the end is a host.
fn acl(text: &str) -> Acl {
    let (rule, host) = text.split_once('@').unwrap_or((text, "*"));
    let [permission, operation, resource_type, name, principal] =
        rule.split(' ').collect::<Vec<_>>().try_into().unwrap();
    let (name, pattern_type) = match name.strip_suffix('*') {
        Some(prefix) if !prefix.is_empty() => (prefix, PatternType::Prefixed),
        _ => (name, PatternType::Literal),
    };
    Acl::from_fields(&AclFields {
        resource_type: resource_type.parse::<ResourceType>().unwrap().code(),
        pattern_type: pattern_type.code(),
        name: Some(name),
        principal: Some(principal),
        host: Some(host),
        operation: operation.parse::<Operation>().unwrap().code(),
        permission: permission.parse::<Permission>().unwrap().code(),
    })
    .unwrap()
}

/// ACLs that are separated by `; `.
fn acls(texts: &str) -> Acls {
    let mut acls = Acls::default();
    for text in texts.split("; ").filter(|text| !text.is_empty()) {
        assert!(acls.add(&acl(text)));
    }
    acls
}

fn caller(principal: &str) -> Caller {
    Caller::new(principal.parse().unwrap(), [10, 0, 0, 5].into())
}

fn settings() -> AccessSettings {
    AccessSettings {
        super_users: "User:admin".parse().unwrap(),
        allow_everyone_if_no_acl_found: false,
    }
}

#[test]
fn the_rules_of_acls() {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    // Whether `User:billing` at 10.0.0.5 may do the operation on the topic `orders`.
    #[rustfmt::skip]
    let cases = [
        ("", Read, false),
        // Patterns.
        ("allow read topic orders User:billing", Read, true),
        ("allow read topic order User:billing", Read, false),
        ("allow read topic ord* User:billing", Read, true),
        ("allow read topic orders* User:billing", Read, true),
        ("allow read topic orders2* User:billing", Read, false),
        ("allow read topic * User:billing", Read, true),
        ("allow read group orders User:billing", Read, false),
        // Principals and hosts.
        ("allow read topic orders User:*", Read, true),
        ("allow read topic orders User:bill", Read, false),
        ("allow read topic orders User:ANONYMOUS", Read, false),
        ("allow read topic orders User:billing@10.0.0.5", Read, true),
        ("allow read topic orders User:billing@::ffff:10.0.0.5", Read, true),
        ("allow read topic orders User:billing@10.0.0.6", Read, false),
        // A DENY wins over each ALLOW, on all patterns.
        ("allow all topic orders User:billing; deny read topic * User:*", Read, false),
        ("allow read topic * User:billing; deny read topic orders User:billing", Read, false),
        ("allow read topic orders User:billing; deny all topic o* User:billing", Read, false),
        ("allow read topic orders User:billing; deny write topic o* User:billing", Read, true),
        ("allow read topic orders User:billing; deny all topic p* User:billing", Read, true),
        ("allow read topic orders User:*; deny read topic orders User:*@10.0.0.6", Read, true),
        // Operations that imply others.
        ("allow all topic orders User:billing", AlterConfigs, true),
        ("allow read topic orders User:billing", Write, false),
        ("allow read topic orders User:billing", Describe, true),
        ("allow write topic orders User:billing", Describe, true),
        ("allow delete topic orders User:billing", Describe, true),
        ("allow alter topic orders User:billing", Describe, true),
        ("allow create topic orders User:billing", Describe, false),
        ("allow describe topic orders User:billing", Read, false),
        ("allow alterConfigs topic orders User:billing", DescribeConfigs, true),
        ("allow alterConfigs topic orders User:billing", Describe, false),
        ("allow alter topic orders User:billing", DescribeConfigs, false),
        ("allow all topic orders User:billing; deny read topic orders User:*", Describe, true),
        ("allow all topic orders User:billing; deny alter topic orders User:*", Delete, true),
        ("allow all topic orders User:billing; deny describe topic orders User:*", Alter, true),
        ("allow all topic orders User:billing; deny describe topic orders User:*", Describe, false),
        ("allow all topic orders User:billing; deny create topic orders User:*", Create, false),
    ];
    let (settings, billing) = (settings(), caller("User:billing"));
    for (texts, operation, allowed) in cases {
        let acls = acls(texts);
        let decision = decide(
            &acls,
            &settings,
            &billing,
            operation,
            Resource::topic("orders"),
        );
        assert_eq!(
            decision.is_allowed(),
            allowed,
            "{operation} with {texts:?}: {decision}"
        );
    }
}

#[test]
fn a_decision_names_its_rule() {
    let acls = acls("allow read topic orders User:*; deny read topic orders User:mallory");
    let settings = settings();
    let check = |caller: &Caller, operation, rule: &str| {
        let decision = decide(
            &acls,
            &settings,
            caller,
            operation,
            Resource::topic("orders"),
        );
        assert_eq!(decision.to_string(), rule);
    };
    let node = Caller::new(Principal::Node, [10, 0, 0, 1].into());
    check(&node, Operation::Write, "allowed: the caller is a node");
    check(
        &caller("User:admin"),
        Operation::Write,
        "allowed by super.users",
    );
    check(
        &caller("User:billing"),
        Operation::Write,
        "denied: no ACL allows it",
    );
    let allow = "allowed by ALLOW READ on LITERAL TOPIC `orders` for User:* from *";
    check(&caller("User:ANONYMOUS"), Operation::Read, allow);
    let deny = "denied by DENY READ on LITERAL TOPIC `orders` for User:mallory from *";
    check(&caller("User:mallory"), Operation::Read, deny);
}

#[test]
fn a_super_user_and_a_node_need_no_acl_and_obey_no_deny() {
    let acls = acls("deny all topic * User:*; deny all cluster * User:*");
    let (settings, admin) = (settings(), caller("User:admin"));
    let node = Caller::new(Principal::Node, [10, 0, 0, 1].into());
    for caller in [&admin, &node] {
        for operation in [Operation::Write, Operation::ClusterAction] {
            assert!(decide(&acls, &settings, caller, operation, Resource::CLUSTER).is_allowed());
        }
        assert!(decide_any_topic(&acls, &settings, caller, Operation::Write).is_allowed());
    }
}

#[test]
fn no_acl_makes_a_client_a_node() {
    let acls = acls("allow all cluster * User:*; allow clusterAction cluster * User:*");
    let open = AccessSettings {
        allow_everyone_if_no_acl_found: true,
        ..settings()
    };
    let billing = caller("User:billing");
    for acls in [&acls, &Acls::default()] {
        let decision = decide(
            acls,
            &open,
            &billing,
            Operation::ClusterAction,
            Resource::CLUSTER,
        );
        assert_eq!(decision, Decision::Denied(DenyRule::NodesOnly));
    }
}

#[test]
fn an_automatic_dead_letter_topic_also_requires_the_permission_on_its_source() {
    let open = AccessSettings {
        allow_everyone_if_no_acl_found: true,
        ..settings()
    };
    #[rustfmt::skip]
    let cases = [
        ("allow read topic dlq.* User:a; allow read topic jobs User:a", "dlq.jobs.auto", true),
        ("allow read topic dlq.* User:a; allow read topic jobs User:b", "dlq.jobs.auto", false),
        ("allow read topic dlq.* User:a; allow write topic jobs User:a", "dlq.jobs.auto", false),
        ("allow read topic dlq.* User:b; allow read topic jobs User:a", "dlq.jobs.auto", false),
        ("allow read topic * User:a; deny read topic jobs User:a", "dlq.jobs.auto", false),
        ("allow read topic * User:a; deny read topic jobs User:a", "dlq.dlq.jobs.auto.auto", false),
        ("allow read topic jobs User:b", "dlq.jobs.auto", false),
        ("allow read topic jobs User:b", "dlq.jobs", true),
        ("allow read topic * User:a", "dlq.7.auto-id", false),
    ];
    for (rules, topic, expected) in cases {
        let (acls, on) = (acls(rules), Resource::topic(topic));
        let may = |user| decide(&acls, &open, &caller(user), Operation::Read, on).is_allowed();
        assert_eq!(may("User:a"), expected, "{rules}: {topic}");
        assert!(may("User:admin"));
    }
}

#[test]
fn resources_without_acls_can_be_open() {
    let acls = acls("allow read topic orders User:other; allow read topic pay* User:other");
    let open = AccessSettings {
        allow_everyone_if_no_acl_found: true,
        ..settings()
    };
    let billing = caller("User:billing");
    let may = |name| {
        decide(
            &acls,
            &open,
            &billing,
            Operation::Read,
            Resource::topic(name),
        )
    };
    assert_eq!(may("clicks"), Decision::Allowed(AllowRule::NoAclFound));
    assert_eq!(may("orders"), Decision::Denied(DenyRule::NoAclAllows));
    assert_eq!(may("payments"), Decision::Denied(DenyRule::NoAclAllows));
    let group = Resource::group("orders");
    assert!(decide(&acls, &open, &billing, Operation::Read, group).is_allowed());
}

#[test]
fn any_topic_needs_an_allow_that_no_deny_covers() {
    // Whether `User:billing` may write to any topic.
    #[rustfmt::skip]
    let cases = [
        ("", false),
        ("allow write topic orders User:billing", true),
        ("allow all topic ord* User:*", true),
        ("allow write topic * User:billing", true),
        ("allow read topic * User:billing", false),
        ("allow write group * User:billing", false),
        ("allow write topic orders User:billing@10.0.0.6", false),
        ("allow write topic orders User:other", false),
        // A DENY that covers the ALLOW.
        ("allow write topic orders User:billing; deny write topic * User:*", false),
        ("allow write topic * User:billing; deny all topic * User:*", false),
        ("allow write topic orders User:billing; deny write topic orders User:*", false),
        ("allow write topic orders User:billing; deny write topic ord* User:*", false),
        ("allow write topic orders* User:billing; deny write topic ord* User:*", false),
        ("allow write topic ord* User:billing; deny write topic ord* User:*", false),
        // A DENY that leaves names over.
        ("allow write topic * User:billing; deny write topic ord* User:*", true),
        ("allow write topic ord* User:billing; deny write topic orders* User:*", true),
        ("allow write topic ord* User:billing; deny write topic ord User:*", true),
        ("allow write topic orders User:billing; deny read topic orders User:*", true),
        ("allow write topic orders User:billing; deny all topic * User:*@10.0.0.6", true),
        ("allow write topic a User:billing; deny write topic a User:billing; allow write topic b User:*", true),
    ];
    let (settings, billing) = (settings(), caller("User:billing"));
    for (texts, allowed) in cases {
        let acls = acls(texts);
        let decision = decide_any_topic(&acls, &settings, &billing, Operation::Write);
        assert_eq!(decision.is_allowed(), allowed, "{texts:?}: {decision}");
    }
}

#[test]
fn any_topic_is_open_if_topics_without_acls_are() {
    let open = AccessSettings {
        allow_everyone_if_no_acl_found: true,
        ..settings()
    };
    let billing = caller("User:billing");
    let may = |texts: &str| {
        decide_any_topic(&acls(texts), &open, &billing, Operation::Write).is_allowed()
    };
    assert!(may(""));
    assert!(may("deny write topic ord* User:*"));
    assert!(!may("allow read topic * User:*"));
}

#[test]
fn authorized_operations_are_bits() {
    let acls = acls("allow read topic orders User:billing");
    let (settings, billing) = (settings(), caller("User:billing"));
    let bits = |on| authorized_operations(&acls, &settings, &billing, on);
    assert_eq!(bits(Resource::topic("orders")), 1 << 3 | 1 << 8);
    assert_eq!(bits(Resource::topic("clicks")), 0);
    assert_eq!(bits(Resource::CLUSTER), 0);
    let admin = authorized_operations(
        &acls,
        &settings,
        &caller("User:admin"),
        Resource::group("g"),
    );
    assert_eq!(admin, 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11);
}

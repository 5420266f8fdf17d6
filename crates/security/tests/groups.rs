//! ACLs and super users for groups.

use dlog_security::acl::{Acl, Acls, Operation, Resource};
use dlog_security::{AccessSettings, Caller, GroupName, Profile, decide, decide_any_topic};

/// The user `a` with these groups.
fn member(groups: &[&str]) -> Caller {
    let groups = groups.iter().map(|it| GroupName::new(it).unwrap());
    Caller::new("User:a".parse().unwrap(), [10, 0, 0, 1].into())
        .with_profile(Profile::of_groups(groups))
}

fn acl(permission: &str, principal: &str) -> Acl {
    let acl = serde_json::json!({
        "resource_type": "topic", "pattern_type": "prefixed", "name": "t", "principal": principal,
        "host": "*", "operation": "write", "permission": permission,
    });
    serde_json::from_value(acl).unwrap()
}

/// Tries each set of ALLOW and DENY for six principals. Users and groups share names.
#[test]
fn a_deny_for_the_user_or_any_group_wins() {
    const OWN: u8 = 0b1111;
    let principals = [
        "User:a", "User:*", "Group:b", "Group:c", "Group:a", "User:b",
    ];
    let (caller, settings, mut acls) = (
        member(&["c", "b"]),
        AccessSettings::default(),
        Acls::default(),
    );
    let unknown = member(&[]).with_profile(Profile::of_unknown_groups());
    for (allowed, denied) in (0..64).flat_map(|a| (0..64).map(move |d| (a, d))) {
        for (at, principal) in principals.iter().enumerate() {
            for (set, acl) in [
                (allowed, acl("allow", principal)),
                (denied, acl("deny", principal)),
            ] {
                if set & 1_u8 << at == 0 {
                    acls.remove(&acl);
                } else {
                    acls.add(&acl);
                }
            }
        }
        let decisions = [
            decide(
                &acls,
                &settings,
                &caller,
                Operation::Write,
                Resource::topic("t1"),
            ),
            decide_any_topic(&acls, &settings, &caller, Operation::Write),
        ];
        let expected = allowed & OWN != 0 && denied & OWN == 0;
        assert_eq!(
            decisions.map(|it| it.is_allowed()),
            [expected; 2],
            "{allowed:b} {denied:b}"
        );
        let decisions = [
            decide(
                &acls,
                &settings,
                &unknown,
                Operation::Write,
                Resource::topic("t1"),
            ),
            decide_any_topic(&acls, &settings, &unknown, Operation::Write),
        ];
        let expected = allowed & 0b11 != 0 && denied & 0b11111 == 0;
        assert_eq!(
            decisions.map(|it| it.is_allowed()),
            [expected; 2],
            "unknown groups: {allowed:b} {denied:b}"
        );
        assert_eq!(acls.denies_groups(), denied & 0b11100 != 0);
        assert_eq!(acls.iter().count(), acls.len());
    }
}

#[test]
fn a_group_can_have_all_rights() {
    let settings = AccessSettings {
        super_users: "Group:a; Group:CN=ops,O=x ;User:b".parse().unwrap(),
        ..AccessSettings::default()
    };
    let may = |groups| {
        decide(
            &Acls::default(),
            &settings,
            &member(groups),
            Operation::Alter,
            Resource::CLUSTER,
        )
        .is_allowed()
    };
    assert_eq!(
        [may(&["z", "CN=ops,O=x"]), may(&["b"]), may(&[])],
        [true, false, false]
    );
}

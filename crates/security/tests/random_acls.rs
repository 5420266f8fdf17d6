//! The indexed decisions agree with a scan over all ACLs.
//!
//! A failure prints its seed: `DLOG_SEED=n cargo test -p dlog-security --test all random_acls::` repeats it.

use std::net::IpAddr;

use dlog_security::acl::{
    Acl, AclHost, AclPrincipal, Acls, Operation, PatternType, Permission, Resource, ResourceType,
};
use dlog_security::{AccessSettings, Caller, Principal, UserName, decide, decide_any_topic};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const USERS: [&str; 3] = ["a", "b", "admin"];

/// Names that share beginnings, and characters of several bytes.
fn name(random: &mut StdRng) -> String {
    let len = random.random_range(1..6);
    (0..len)
        .map(|_| ['a', 'b', 'ж', 'з'].choose(random).copied().unwrap())
        .collect()
}

fn host(random: &mut StdRng) -> IpAddr {
    [10, 0, 0, random.random_range(1..3)].into()
}

fn acl(random: &mut StdRng) -> Acl {
    let pattern_type = *PatternType::ALL.choose(random).unwrap();
    let any = pattern_type == PatternType::Literal && random.random_ratio(1, 20);
    Acl {
        resource_type: *[ResourceType::Topic, ResourceType::Group]
            .choose(random)
            .unwrap(),
        pattern_type,
        name: if any { "*".into() } else { name(random).into() },
        principal: match random.random_range(0..5) {
            0 => AclPrincipal::Everyone,
            1 => AclPrincipal::Anonymous,
            _ => AclPrincipal::User(UserName::new(USERS.choose(random).unwrap()).unwrap()),
        },
        host: match random.random_range(0..5) {
            0 => AclHost::Address(host(random)),
            1 => "10.0.0.2/31".parse().unwrap(),
            _ => AclHost::Any,
        },
        operation: *Operation::ALL.choose(random).unwrap(),
        permission: *Permission::ALL.choose(random).unwrap(),
    }
}

fn caller(random: &mut StdRng) -> Caller {
    let principal = match random.random_range(0..6) {
        0 => Principal::Anonymous,
        1 => Principal::Node,
        _ => Principal::User(UserName::new(USERS.choose(random).unwrap()).unwrap()),
    };
    Caller::new(principal, host(random))
}

/// Whether the ACL says anything about the operation of the caller, on whatever resource.
fn applies(acl: &Acl, caller: &Caller, operation: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let sufficient: &[Operation] = match (operation, acl.permission) {
        (Describe, Permission::Allow) => &[All, Describe, Read, Write, Delete, Alter],
        (DescribeConfigs, Permission::Allow) => &[All, DescribeConfigs, AlterConfigs],
        _ => &[All, operation],
    };
    let principal = match (&acl.principal, caller.principal()) {
        (_, Principal::Node) => false,
        (AclPrincipal::Everyone, _) | (AclPrincipal::Anonymous, Principal::Anonymous) => true,
        (AclPrincipal::User(wanted), Principal::User(name)) => wanted == name,
        _ => false,
    };
    let host = match acl.host {
        AclHost::Any => true,
        AclHost::Address(address) => address == caller.host(),
        AclHost::Range(_) => caller.host() == IpAddr::from([10, 0, 0, 2]),
    };
    principal && host && sufficient.contains(&acl.operation)
}

fn matches(acl: &Acl, on: Resource<'_>) -> bool {
    acl.resource_type == on.resource_type
        && match acl.pattern_type {
            PatternType::Literal => *acl.name == *on.name || &*acl.name == "*",
            PatternType::Prefixed => on.name.starts_with(&*acl.name),
        }
}

fn unlimited(caller: &Caller) -> bool {
    matches!(caller.principal(), Principal::Node) || caller.principal().to_string() == "User:admin"
}

fn naive(
    acls: &[Acl],
    open: bool,
    caller: &Caller,
    operation: Operation,
    on: Resource<'_>,
) -> bool {
    let matching: Vec<&Acl> = acls.iter().filter(|acl| matches(acl, on)).collect();
    let has = |permission| {
        let mut applying = matching
            .iter()
            .filter(|acl| applies(acl, caller, operation));
        applying.any(|acl| acl.permission == permission)
    };
    unlimited(caller)
        || operation != Operation::ClusterAction
            && !has(Permission::Deny)
            && (has(Permission::Allow) || open && matching.is_empty())
}

/// Tries names instead of comparing patterns: each name in an ACL, with an end that no ACL has.
fn naive_any_topic(acls: &[Acl], open: bool, caller: &Caller, operation: Operation) -> bool {
    let names = acls
        .iter()
        .filter(|acl| &*acl.name != "*")
        .map(|acl| &*acl.name);
    let mut names = names
        .flat_map(|name| [name.to_owned(), format!("{name}~")])
        .chain(["~".to_owned()]);
    names.any(|name| naive(acls, open, caller, operation, Resource::topic(&name)))
}

fn check(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut acls = Acls::default();
    let mut all: Vec<Acl> = Vec::new();
    for _ in 0..random.random_range(0..60) {
        if !all.is_empty() && random.random_ratio(1, 4) {
            let removed = all.swap_remove(random.random_range(0..all.len()));
            assert!(acls.remove(&removed));
        } else {
            let acl = acl(&mut random);
            assert_eq!(acls.add(&acl), !all.contains(&acl));
            if !all.contains(&acl) {
                all.push(acl);
            }
        }
    }
    assert_eq!(acls.len(), all.len());
    let open = random.random_ratio(1, 3);
    let settings = AccessSettings {
        super_users: "User:admin".parse().unwrap(),
        allow_everyone_if_no_acl_found: open,
    };
    for _ in 0..50 {
        let (caller, name) = (caller(&mut random), name(&mut random));
        let operation = *Operation::ALL[1..].choose(&mut random).unwrap();
        let on = [Resource::topic(&name), Resource::group(&name)][random.random_range(0..2)];
        let decision = decide(&acls, &settings, &caller, operation, on);
        let expected = naive(&all, open, &caller, operation, on);
        assert_eq!(
            decision.is_allowed(),
            expected,
            "{caller}, {operation}, {on:?}: {decision}; {all:#?}"
        );
        let decision = decide_any_topic(&acls, &settings, &caller, Operation::Write);
        let expected = naive_any_topic(&all, open, &caller, Operation::Write);
        assert_eq!(
            decision.is_allowed(),
            expected,
            "{caller}, any topic: {decision}; {all:#?}"
        );
    }
}

#[test]
fn the_index_agrees_with_a_scan() {
    let seeds = match std::env::var("DLOG_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) => (0..200).map(|_| rand::random()).collect(),
    };
    for seed in seeds {
        let result = std::panic::catch_unwind(|| check(seed));
        if let Err(panic) = result {
            eprintln!("DLOG_SEED={seed} repeats this failure");
            std::panic::resume_unwind(panic);
        }
    }
}

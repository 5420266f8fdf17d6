//! Warnings about ACLs for groups that the token settings of a node make ineffective or harmful.

use std::collections::BTreeSet;

use dlog_metadata::configs::broker::SecurityValues;
use dlog_security::acl::{Acl, AclPrincipal, Permission};

/// Most groups that one warning lists.
const MAX_LISTED_GROUPS: usize = 3;

/// Returns at most one warning about these ACLs. ACLs for users are ignored.
pub fn acl_warnings<'a>(
    acls: impl IntoIterator<Item = &'a Acl>,
    values: &SecurityValues,
) -> Vec<String> {
    let (mut allowed, mut denied) = (BTreeSet::new(), BTreeSet::new());
    for acl in acls.into_iter().filter(|acl| acl.has_group()) {
        match acl.permission {
            Permission::Allow => allowed.insert(&acl.principal),
            Permission::Deny => denied.insert(&acl.principal),
        };
    }
    let has_claim = values.groups_claim().is_some();
    let warning = if !has_claim && !denied.is_empty() {
        format!(
            "All new token authentications and console sign-ons are rejected, because there is a DENY for {} and \
             dlog.oauthbearer.groups.claim is not set. Set it on all nodes, or remove the DENY.",
            listed(&denied)
        )
    } else if !has_claim && !allowed.is_empty() {
        format!(
            "The ACLs for {} have no effect, because dlog.oauthbearer.groups.claim is not set. Set it on all nodes.",
            listed(&allowed)
        )
    } else {
        return Vec::new();
    };
    vec![warning]
}

fn listed(groups: &BTreeSet<&AclPrincipal>) -> String {
    let first = groups.iter().take(MAX_LISTED_GROUPS);
    let first = Vec::from_iter(first.map(ToString::to_string)).join(", ");
    match groups.len().saturating_sub(MAX_LISTED_GROUPS) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

#[cfg(test)]
mod tests {
    use dlog_metadata::configs::broker::BrokerValues;
    use dlog_security::acl::{AclHost, Operation, PatternType, ResourceType};

    use super::*;

    /// Each ACL is a principal, with `-` before it for a DENY.
    fn warnings(acls: &str, claim: Option<&str>) -> Vec<String> {
        let acl = |text: &str| Acl {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            name: "salaries".into(),
            principal: text.trim_start_matches('-').parse().unwrap(),
            host: AclHost::Any,
            operation: Operation::Read,
            permission: if text.starts_with('-') {
                Permission::Deny
            } else {
                Permission::Allow
            },
        };
        let mut values = BrokerValues::default().security;
        values.dlog_oauthbearer_groups_claim = claim.map(str::to_owned);
        acl_warnings(&Vec::from_iter(acls.split(' ').map(acl)), &values)
    }

    #[test]
    fn acls_for_groups_are_checked_against_the_token_settings() {
        let claim = Some("groups");
        for (acls, claim, expected) in [
            ("User:a -User:b", None, None),
            ("Group:a -User:b", claim, None),
            ("Group:a -Group:b", claim, None),
            ("Group:a", None, Some("for Group:a have no effect")),
            ("Group:a", Some(""), Some("have no effect")),
            (
                "Group:a -Group:b",
                None,
                Some("are rejected, because there is a DENY for Group:b and"),
            ),
            (
                "Group:e Group:a Group:a Group:b Group:c Group:d",
                None,
                Some("for Group:a, Group:b, Group:c and 2 more have"),
            ),
        ] {
            match (warnings(acls, claim).as_slice(), expected) {
                ([], None) => {}
                ([warning], Some(part)) => assert!(warning.contains(part), "{warning}"),
                (found, _) => panic!("{acls}: {found:?}"),
            }
        }
    }
}

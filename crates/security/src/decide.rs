//! The decision whether a caller may do an operation on a resource.

use std::fmt;

use crate::acl::{ANY_NAME, Acl, Acls, Operation, PatternType, Permission, Resource, ResourceType};
use crate::dead_letter_topics::{Source, source_of};
use crate::principal::{Caller, Principal};
use crate::settings::AccessSettings;

/// A decision, with the rule that decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// The caller may do the operation.
    Allowed(AllowRule<'a>),
    /// The caller may not do the operation.
    Denied(DenyRule<'a>),
}

/// The rule that allowed an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowRule<'a> {
    /// The caller is a node of this cluster.
    Node,
    /// The caller is in `super.users`.
    SuperUser,
    /// The ACL allows it, and no ACL denies it.
    Acl(&'a Acl),
    /// No ACL matches the resource, and `allow.everyone.if.no.acl.found` is set.
    NoAclFound,
}

/// The rule that denied an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenyRule<'a> {
    /// The ACL denies it.
    Acl(&'a Acl),
    /// No ACL allows it.
    NoAclAllows,
    /// CLUSTER_ACTION is for nodes; no ACL grants it.
    NodesOnly,
    /// The resource is an automatic dead-letter topic, and the operation is denied on its source topic.
    SourceTopic,
    /// The resource is an automatic dead-letter topic whose name does not identify its source topic.
    SuperUsersOnly,
}

impl<'a> Decision<'a> {
    /// The DENY that decided, if there is one. No ALLOW can override it.
    #[must_use]
    #[doc(hidden)]
    pub fn denying_acl(&self) -> Option<&'a Acl> {
        match self {
            Self::Denied(DenyRule::Acl(acl)) => Some(acl),
            _ => None,
        }
    }
}

impl Decision<'_> {
    /// Whether the caller may do the operation.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allowed(_))
    }
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Allowed(AllowRule::Node) => f.write_str("allowed: the caller is a node"),
            Self::Allowed(AllowRule::SuperUser) => f.write_str("allowed by super.users"),
            Self::Allowed(AllowRule::Acl(acl)) => write!(f, "allowed by {acl}"),
            Self::Allowed(AllowRule::NoAclFound) => {
                f.write_str("allowed by allow.everyone.if.no.acl.found")
            }
            Self::Denied(DenyRule::Acl(acl)) => write!(f, "denied by {acl}"),
            Self::Denied(DenyRule::NoAclAllows) => f.write_str("denied: no ACL allows it"),
            Self::Denied(DenyRule::NodesOnly) => f.write_str("denied: only nodes may do it"),
            Self::Denied(DenyRule::SourceTopic) => f.write_str(
                "denied: this dead-letter topic requires the same permission on its source topic",
            ),
            Self::Denied(DenyRule::SuperUsersOnly) => {
                f.write_str("denied: only super users may access this dead-letter topic")
            }
        }
    }
}

/// Decides whether a caller may do an operation on a resource.
///
/// Nodes and super users may do everything. For all others, a matching DENY for the user or one of its groups wins over each
/// ALLOW. Without an ALLOW the operation is denied. An [automatic dead-letter topic](crate::dead_letter_topics) also requires the
/// permission on its source topic.
#[must_use]
pub fn decide<'a>(
    acls: &'a Acls,
    settings: &AccessSettings,
    caller: &Caller,
    operation: Operation,
    on: Resource<'_>,
) -> Decision<'a> {
    if let Some(rule) = unlimited(settings, caller) {
        return Decision::Allowed(rule);
    }
    if operation == Operation::ClusterAction {
        return Decision::Denied(DenyRule::NodesOnly);
    }
    let decision = decide_by_acls(acls, settings, caller, operation, on);
    if !decision.is_allowed() || on.resource_type != ResourceType::Topic {
        return decision;
    }
    match source_of(on.name) {
        None => decision,
        Some(Source::Unnamed) => Decision::Denied(DenyRule::SuperUsersOnly),
        Some(Source::Named(source)) => {
            if decide(acls, settings, caller, operation, Resource::topic(source)).is_allowed() {
                decision
            } else {
                Decision::Denied(DenyRule::SourceTopic)
            }
        }
    }
}

fn decide_by_acls<'a>(
    acls: &'a Acls,
    settings: &AccessSettings,
    caller: &Caller,
    operation: Operation,
    on: Resource<'_>,
) -> Decision<'a> {
    let mut allow = None;
    for acl in acls.matching(caller, on) {
        if !acl.decides_on(caller, operation) {
            continue;
        }
        match acl.permission {
            Permission::Deny => return Decision::Denied(DenyRule::Acl(acl)),
            Permission::Allow => allow = allow.or(Some(acl)),
        }
    }
    match allow {
        Some(acl) => Decision::Allowed(AllowRule::Acl(acl)),
        None if settings.allow_everyone_if_no_acl_found && !acls.any_matches(on) => {
            Decision::Allowed(AllowRule::NoAclFound)
        }
        None => Decision::Denied(DenyRule::NoAclAllows),
    }
}

/// Decides whether a caller may do an operation on at least one topic, existing or not.
///
/// InitProducerId needs WRITE on any topic. One ALLOW must remain that no DENY covers: a DENY on `*`, on the same
/// literal, or on a prefix of it.
#[must_use]
pub fn decide_any_topic<'a>(
    acls: &'a Acls,
    settings: &AccessSettings,
    caller: &Caller,
    operation: Operation,
) -> Decision<'a> {
    if let Some(rule) = unlimited(settings, caller) {
        return Decision::Allowed(rule);
    }
    let denies_all = denying(acls, caller, operation, ANY_NAME).find(|deny| is_any(deny));
    if let Some(deny) = denies_all {
        return Decision::Denied(DenyRule::Acl(deny));
    }
    let mut allowing = acls
        .of_type(caller, ResourceType::Topic)
        .filter(|acl| acl.permission == Permission::Allow && acl.decides_on(caller, operation));
    let remaining = allowing.find(|allow| {
        let mut denying = denying(acls, caller, operation, &allow.name);
        is_any(allow) || !denying.any(|deny| covers_pattern(deny, allow))
    });
    match remaining {
        Some(acl) => Decision::Allowed(AllowRule::Acl(acl)),
        // Without an ACL on `*`, there are names that no ACL matches.
        None if settings.allow_everyone_if_no_acl_found
            && !acls.any_matches(Resource::topic(ANY_NAME)) =>
        {
            Decision::Allowed(AllowRule::NoAclFound)
        }
        None => Decision::Denied(DenyRule::NoAclAllows),
    }
}

/// The operations that [`decide`] allows on a resource, as Kafka's protocol encodes them: the bit `1 << code` for each.
#[must_use]
pub fn authorized_operations(
    acls: &Acls,
    settings: &AccessSettings,
    caller: &Caller,
    on: Resource<'_>,
) -> i32 {
    let operations = on.resource_type.operations().iter();
    let allowed = operations.filter(|&&op| decide(acls, settings, caller, op, on).is_allowed());
    allowed.fold(0, |bits, op| bits | 1 << op.code())
}

/// The rule for callers that need no ACL.
fn unlimited(settings: &AccessSettings, caller: &Caller) -> Option<AllowRule<'static>> {
    if *caller.principal() == Principal::Node {
        Some(AllowRule::Node)
    } else if settings.super_users.includes(caller) {
        Some(AllowRule::SuperUser)
    } else {
        None
    }
}

/// The ACLs that deny the caller this operation on the topic `name`.
fn denying<'a, 'b>(
    acls: &'a Acls,
    caller: &'b Caller,
    operation: Operation,
    name: &'b str,
) -> impl Iterator<Item = &'a Acl> + use<'a, 'b> {
    acls.matching(caller, Resource::topic(name))
        .filter(move |acl| acl.permission == Permission::Deny && acl.decides_on(caller, operation))
}

/// Whether the pattern of the ACL matches all names.
pub(crate) fn is_any(acl: &Acl) -> bool {
    acl.pattern_type == PatternType::Literal && *acl.name == *ANY_NAME
}

/// Whether `deny` matches every name that `allow` matches, if it matches the name of `allow`.
fn covers_pattern(deny: &Acl, allow: &Acl) -> bool {
    deny.pattern_type == PatternType::Prefixed || allow.pattern_type == PatternType::Literal
}

impl Acl {
    /// Whether host and operation of the ACL match. Only an ALLOW includes the operations that its own one implies.
    fn decides_on(&self, caller: &Caller, operation: Operation) -> bool {
        let matches_operation = self.operation == Operation::All
            || self.operation == operation
            || self.permission == Permission::Allow && implies(self.operation, operation);
        matches_operation && self.host.includes(caller.host())
    }
}

/// Whether the right to one operation includes the right to another.
pub(crate) fn implies(allowed: Operation, operation: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    match operation {
        Describe => matches!(allowed, Read | Write | Delete | Alter),
        DescribeConfigs => allowed == AlterConfigs,
        _ => false,
    }
}

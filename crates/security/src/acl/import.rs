//! Selects the ACLs of another cluster that `dlog acl add` can add here. Pure.
//!
//! Invariant: the selected ACLs allow no request that the whole list denies. If a DENY is left out and may apply to a client, each
//! ALLOW that it limits is left out too.

use std::net::{IpAddr, Ipv6Addr};

use super::{
    ANY_NAME, Acl, AclError, AclFields, AclPrincipal, CLUSTER_NAME, Operation, PatternType,
    Permission, ResourceType,
};
use crate::decide::{implies, is_any};

/// The reason why an ACL of another cluster is left out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeftOut {
    /// This server refuses the ACL.
    #[error(transparent)]
    Refused(#[from] AclError),
    /// The operation does not fit the type of the resource.
    #[error("no request needs this operation on such a resource")]
    Operation,
    /// The name has a NUL, or ends with a line feed.
    #[error("a shell cannot pass its name to a command")]
    Name,
    /// An ALLOW has no effect in Kafka, and would have one here.
    #[error("Kafka matches no client with an address in this form, and this cluster would")]
    AddressForm,
    /// The other cluster may take its groups from another place, such as LDAP.
    #[error(
        "only tokens have groups here: add this ACL yourself if the members authenticate with tokens"
    )]
    Group,
    /// An ALLOW overlaps this DENY, which is left out.
    #[error("it would allow too much without {0}; add ACLs that deny the same, and then this one")]
    NeedsDeny(String),
}

/// Returns the counterpart of each ACL, in the same order. With `compares_text`, the other cluster compares single addresses as
/// text, as Kafka does.
#[must_use]
pub fn counterparts(listed: &[AclFields<'_>], compares_text: bool) -> Vec<Result<Acl, LeftOut>> {
    select(listed, compares_text, |fields| match counterpart(fields)? {
        acl if acl.has_group() => Err(LeftOut::Group),
        acl => Ok(acl),
    })
}

/// As [`counterparts`], for another DistributedLog. Its addresses and groups mean the same as here.
#[must_use]
pub fn own_counterparts(listed: &[AclFields<'_>]) -> Vec<Result<Acl, LeftOut>> {
    select(listed, false, counterpart)
}

fn select(
    listed: &[AclFields<'_>],
    compares_text: bool,
    counterpart: fn(&AclFields<'_>) -> Result<Acl, LeftOut>,
) -> Vec<Result<Acl, LeftOut>> {
    let lost_denies: Vec<_> = listed
        .iter()
        .filter(|it| it.permission != Permission::Allow.code() && counterpart(it).is_err())
        .filter_map(|it| Some((it, widest_meaning(it)?)))
        .collect();
    let select = |fields| {
        let acl = counterpart(fields)?;
        if acl.permission == Permission::Deny {
            return Ok(acl);
        }
        if compares_text && fields.host.is_some_and(differs_from_java) {
            return Err(LeftOut::AddressForm);
        }
        match lost_denies.iter().find(|(_, deny)| limits(deny, &acl)) {
            Some((deny, _)) => Err(LeftOut::NeedsDeny(deny.to_string())),
            None => Ok(acl),
        }
    };
    listed.iter().map(select).collect()
}

/// Whether each POSIX shell can pass a text as an argument, from a line of visible characters.
#[must_use]
pub fn fits_argument(text: &str) -> bool {
    !text.contains('\0') && !text.ends_with('\n')
}

/// Whether a host is an address that Java writes in another way. Java shortens no IPv6 address.
#[must_use]
pub fn differs_from_java(host: &str) -> bool {
    host.parse::<Ipv6Addr>().is_ok_and(|address| {
        let groups = address.segments().map(|group| format!("{group:x}"));
        matches!(address.to_canonical(), IpAddr::V4(_)) || groups.join(":") != host
    })
}

/// Reads an ACL. All patterns for the cluster become its name.
fn read(fields: &AclFields<'_>) -> Result<Acl, LeftOut> {
    let mut acl = Acl::from_fields(fields)?;
    if acl.operation != Operation::All && !acl.resource_type.operations().contains(&acl.operation) {
        return Err(LeftOut::Operation);
    }
    if acl.resource_type == ResourceType::Cluster {
        (acl.pattern_type, acl.name) = (PatternType::Literal, CLUSTER_NAME.into());
    }
    Ok(acl)
}

fn counterpart(fields: &AclFields<'_>) -> Result<Acl, LeftOut> {
    let acl = read(fields)?;
    fits_argument(&acl.name).then_some(acl).ok_or(LeftOut::Name)
}

/// Returns an ACL that denies all that this one may deny. `None` if it applies to no request, as with a host name.
fn widest_meaning(deny: &AclFields<'_>) -> Option<Acl> {
    let mut widest = AclFields {
        permission: Permission::Deny.code(),
        ..*deny
    };
    // Any user may have a group or a role.
    if !deny.principal?.starts_with("User:") {
        widest.principal = Some("User:*");
    }
    // Java reads more forms of ranges, and its IPv6 addresses may have a zone.
    if deny.host?.contains(['/', '%']) {
        widest.host = Some("*");
    }
    if PatternType::from_code(deny.pattern_type).is_none() {
        (widest.pattern_type, widest.name) = (PatternType::Literal.code(), Some(ANY_NAME));
    }
    read(&widest).ok()
}

/// Whether one request may match both ACLs, whatever their hosts are.
fn limits(deny: &Acl, allow: &Acl) -> bool {
    let either = |has: fn(&Acl, &Acl) -> bool| has(deny, allow) || has(allow, deny);
    let has_name = |a: &Acl, b: &Acl| match a.pattern_type {
        PatternType::Literal => is_any(a) || a.name == b.name,
        PatternType::Prefixed => b.name.starts_with(&*a.name),
    };
    deny.resource_type == allow.resource_type
        && either(has_name)
        && either(|a, b| {
            a.principal == AclPrincipal::Everyone || a.has_group() || a.principal == b.principal
        })
        && (either(|a, b| a.operation == Operation::All || a.operation == b.operation)
            || implies(allow.operation, deny.operation))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `PERMISSION PRINCIPAL HOST OPERATION TYPE PATTERN NAME`.
    fn fields(text: &str) -> AclFields<'_> {
        let words = Vec::from_iter(text.split(' '));
        AclFields {
            permission: words[0].parse::<Permission>().unwrap().code(),
            principal: Some(words[1]),
            host: Some(words[2]),
            operation: words[3].parse().map_or(99, Operation::code),
            resource_type: words[4].parse::<ResourceType>().unwrap().code(),
            pattern_type: words[5].parse().map_or(99, PatternType::code),
            name: Some(words[6]),
        }
    }

    #[test]
    fn an_allow_is_left_out_with_a_deny_that_limits_it() {
        let allow = fields("allow User:a * read group prefixed shop");
        for (other, is_allow_kept) in [
            ("deny Group:x * read group literal shop-1", false),
            ("deny Group:x * all group prefixed s", false),
            ("deny Group:x * describe group literal *", false),
            ("deny User:a 010.0.0.0/8 read group literal shop", false),
            ("deny User:* fe80::1%2 read group prefixed shops", false),
            ("deny User:a * read group regex .*", false),
            ("deny User:a * read group literal shop\0", false),
            ("deny Group:x * read group literal s", true),
            ("deny Group:x * read topic literal shop", true),
            ("deny Group:x * delete group literal shop", true),
            ("deny User:b 010.0.0.0/8 read group literal shop", true),
            ("deny User:a db.example read group literal shop", true),
            ("deny User:a * write group literal shop", true),
            ("deny User:a * newer group literal shop", true),
            ("allow Group:x * read group literal shop", true),
        ] {
            let found = counterparts(&[allow, fields(other)], true);
            assert_eq!(found[0].is_ok(), is_allow_kept, "{other}");
            assert!(found[1].is_err(), "{other}");
        }
    }

    #[test]
    fn an_allow_that_kafka_ignores_gets_no_effect() {
        for (permission, host, is_kept) in [
            ("allow", "::1", false),
            ("allow", "0:0:0:0:0:ffff:a00:1", false),
            ("allow", "0:0:0:0:0:0:0:1", true),
            ("allow", "::1/128", true),
            ("allow", "10.0.0.1", true),
            ("deny", "::1", true),
        ] {
            let text = format!("{permission} User:a {host} read topic literal t");
            let is_selected =
                |compares_text| counterparts(&[fields(&text)], compares_text)[0].is_ok();
            assert_eq!(
                (is_selected(true), is_selected(false)),
                (is_kept, true),
                "{text}"
            );
        }
    }
}

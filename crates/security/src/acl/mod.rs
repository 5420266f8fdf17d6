//! Access control lists: which principals may do what with which resources.
//!
//! [`Acls`] holds all ACLs; [`decide`](crate::decide) reads them. An [`AclFilter`] selects ACLs to list or delete.

mod check;
mod filter;
pub mod import;
mod index;
mod kinds;
mod range;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::principal::{
    ANONYMOUS, EVERYONE, Principal, PrincipalError, UserName, strip_user_prefix,
};
use crate::profile::{GROUP_PREFIX, GroupName};

pub use check::AclError;
pub use filter::AclFilter;
pub use index::Acls;
pub use kinds::{Operation, PatternType, Permission, ResourceType, UnknownName};
pub use range::AddressRange;

/// The name of the only resource of the type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// A literal pattern with this name matches all resources of its type.
pub const ANY_NAME: &str = "*";

/// A resource that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// Type of the resource.
    pub resource_type: ResourceType,
    /// Name of the resource.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster.
    pub const CLUSTER: Resource<'static> = Resource {
        resource_type: ResourceType::Cluster,
        name: CLUSTER_NAME,
    };

    /// The topic with this name.
    #[must_use]
    pub const fn topic(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::Topic,
            name,
        }
    }

    /// The group with this id.
    #[must_use]
    pub const fn group(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::Group,
            name,
        }
    }

    /// The transactional id with this name.
    #[must_use]
    pub const fn transactional_id(name: &'a str) -> Self {
        Self {
            resource_type: ResourceType::TransactionalId,
            name,
        }
    }
}

/// One rule: it allows or denies an operation on the resources of a pattern to a principal on a host.
///
/// [`Acls::add`] expects a checked ACL, from [`Acl::from_fields`] or after [`Acl::check`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// Type of the resources.
    pub resource_type: ResourceType,
    /// How `name` is compared.
    pub pattern_type: PatternType,
    /// Name or prefix of the resources.
    pub name: Arc<str>,
    /// The principals that the ACL applies to.
    pub principal: AclPrincipal,
    /// The hosts that the ACL applies to.
    pub host: AclHost,
    /// The operation.
    pub operation: Operation,
    /// Whether the ACL allows or denies the operation.
    pub permission: Permission,
}

impl Acl {
    /// Whether the host is a range. Older releases cannot read such an ACL.
    #[must_use]
    pub fn has_range(&self) -> bool {
        matches!(self.host, AclHost::Range(_))
    }

    /// Whether the principal is a group. Older releases cannot read such an ACL.
    #[must_use]
    pub fn has_group(&self) -> bool {
        matches!(self.principal, AclPrincipal::Group(_))
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} on {} {} `{}` for {} from {}",
            self.permission,
            self.operation,
            self.pattern_type,
            self.resource_type,
            self.name,
            self.principal,
            self.host
        )
    }
}

/// The principals that an ACL applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum AclPrincipal {
    /// `User:*`: all callers except for nodes.
    Everyone,
    /// `User:ANONYMOUS`: callers without a login.
    Anonymous,
    /// `User:NAME`: one user.
    User(UserName),
    /// `Group:NAME`: the users whose tokens have this group.
    Group(GroupName),
}

impl AclPrincipal {
    /// The text after `User:` or `Group:`. It differs for all users, because none is named `*` or `ANONYMOUS`.
    pub(crate) fn key(&self) -> &str {
        match self {
            Self::Everyone => EVERYONE,
            Self::Anonymous => ANONYMOUS,
            Self::User(name) => name.as_str(),
            Self::Group(name) => name.as_str(),
        }
    }

    /// Whether the ACL applies to this principal, whatever its groups are.
    #[must_use]
    pub fn includes(&self, principal: &Principal) -> bool {
        match principal.user_name() {
            None => false,
            Some(_) if matches!(self, Self::Group(_)) => false,
            Some(name) => *self == Self::Everyone || self.key() == name,
        }
    }
}

impl std::str::FromStr for AclPrincipal {
    type Err = PrincipalError;

    fn from_str(text: &str) -> Result<Self, PrincipalError> {
        if let Some(group) = GroupName::of_principal(text) {
            return Ok(Self::Group(group));
        }
        match strip_user_prefix(text)? {
            EVERYONE => Ok(Self::Everyone),
            ANONYMOUS => Ok(Self::Anonymous),
            name => Ok(Self::User(UserName::new(name)?)),
        }
    }
}

impl fmt::Display for AclPrincipal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "{GROUP_PREFIX}{name}"),
            _ => write!(f, "User:{}", self.key()),
        }
    }
}

impl TryFrom<String> for AclPrincipal {
    type Error = PrincipalError;

    fn try_from(text: String) -> Result<Self, PrincipalError> {
        text.parse()
    }
}

impl From<AclPrincipal> for String {
    fn from(principal: AclPrincipal) -> Self {
        principal.to_string()
    }
}

/// The hosts that an ACL applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum AclHost {
    /// `*`: all hosts.
    Any,
    /// One address, never an IPv4 address in IPv6 form.
    Address(IpAddr),
    /// A range of addresses.
    Range(AddressRange),
}

/// A host in an ACL that is not `*`, an address or a range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not an IP address, or a range such as 10.0.0.0/8; ACLs do not support host names"
)]
pub struct HostError(String);

impl AclHost {
    /// Whether the ACL applies to this address, as [`Caller::host`](crate::Caller::host) returns it.
    #[must_use]
    pub fn includes(&self, host: IpAddr) -> bool {
        match self {
            Self::Any => true,
            Self::Address(address) => *address == host,
            Self::Range(range) => range.includes(host),
        }
    }
}

impl std::str::FromStr for AclHost {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        if text == "*" {
            return Ok(Self::Any);
        }
        match text.parse::<IpAddr>() {
            Ok(address) => Ok(Self::Address(address.to_canonical())),
            Err(_) => AddressRange::parse(text)
                .map(Self::Range)
                .ok_or_else(|| HostError(text.to_owned())),
        }
    }
}

impl fmt::Display for AclHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Address(address) => address.fmt(f),
            Self::Range(range) => range.fmt(f),
        }
    }
}

impl TryFrom<String> for AclHost {
    type Error = HostError;

    fn try_from(text: String) -> Result<Self, HostError> {
        text.parse()
    }
}

impl From<AclHost> for String {
    fn from(host: AclHost) -> Self {
        host.to_string()
    }
}

/// An ACL or a filter for ACLs as Kafka's protocol transmits it.
#[derive(Clone, Copy, Debug)]
pub struct AclFields<'a> {
    /// Code of the resource type.
    pub resource_type: i8,
    /// Code of the pattern type.
    pub pattern_type: i8,
    /// Name of the resource; a filter may lack it.
    pub name: Option<&'a str>,
    /// The principal; a filter may lack it.
    pub principal: Option<&'a str>,
    /// The host; a filter may lack it.
    pub host: Option<&'a str>,
    /// Code of the operation.
    pub operation: i8,
    /// Code of the permission.
    pub permission: i8,
}

impl fmt::Display for AclFields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn named<T: ToString>(code: i8, from_code: fn(i8) -> Option<T>) -> String {
            from_code(code).map_or_else(|| format!("(code {code})"), |it| it.to_string())
        }
        let [name, principal, host] =
            [self.name, self.principal, self.host].map(Option::unwrap_or_default);
        write!(
            f,
            "{} {} on {} {} `{name}` for {principal} from {host}",
            named(self.permission, Permission::from_code),
            named(self.operation, Operation::from_code),
            named(self.pattern_type, PatternType::from_code),
            named(self.resource_type, ResourceType::from_code),
        )
    }
}

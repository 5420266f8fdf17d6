//! The checks of a new ACL. An ACL that can never match is refused, because it would neither grant nor protect anything.

use super::{
    ANY_NAME, Acl, AclFields, AclHost, AclPrincipal, CLUSTER_NAME, HostError, Operation,
    PatternType, Permission, ResourceType,
};
use crate::principal::PrincipalError;

/// The reason why an ACL or a filter is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// A field has a code without a meaning here. A new ACL has no field that is ANY or MATCH.
    #[error("the {field} has the unusable code {code}")]
    Code {
        /// Name of the field.
        field: &'static str,
        /// Its code in Kafka's protocol.
        code: i8,
    },
    /// A new ACL lacks a field.
    #[error("the {0} is missing")]
    Missing(&'static str),
    /// No request uses resources of this type.
    #[error("no ACL can match {0} resources: this server has no delegation tokens")]
    UnservedType(ResourceType),
    /// The ACL names a cluster that does not exist.
    #[error("no ACL can match the cluster `{0}`: its name is `{CLUSTER_NAME}`")]
    ClusterName(String),
    /// The ACL names a topic that cannot exist, such as `orders-*`.
    #[error(
        "no ACL can match the topic `{0}`: topic names consist of letters, digits, `.`, `_` and `-`; to match a prefix, use \
         the pattern type PREFIXED and the prefix without `*`"
    )]
    TopicName(String),
    /// The ACL names no user.
    #[error("no ACL can match this principal: {0}")]
    Principal(#[from] PrincipalError),
    /// The ACL names no address.
    #[error("no ACL can match this host: {0}")]
    Host(#[from] HostError),
}

/// The value for a code, or the error that names the field.
pub(super) fn known<T>(field: &'static str, code: i8, value: Option<T>) -> Result<T, AclError> {
    value.ok_or(AclError::Code { field, code })
}

impl Acl {
    /// Reads and checks a new ACL.
    ///
    /// # Errors
    /// When a field is invalid, or when the ACL can never match.
    pub fn from_fields(fields: &AclFields<'_>) -> Result<Self, AclError> {
        let resource_type = ResourceType::from_code(fields.resource_type);
        let pattern_type = PatternType::from_code(fields.pattern_type);
        let operation = Operation::from_code(fields.operation);
        let permission = Permission::from_code(fields.permission);
        let principal = fields.principal.ok_or(AclError::Missing("principal"))?;
        let host = fields.host.ok_or(AclError::Missing("host"))?;
        let acl = Self {
            resource_type: known("resource type", fields.resource_type, resource_type)?,
            pattern_type: known("pattern type", fields.pattern_type, pattern_type)?,
            name: fields.name.unwrap_or_default().into(),
            principal: principal.parse::<AclPrincipal>()?,
            host: host.parse::<AclHost>()?,
            operation: known("operation", fields.operation, operation)?,
            permission: known("permission", fields.permission, permission)?,
        };
        acl.check()?;
        Ok(acl)
    }

    /// Checks that the ACL can match a request.
    ///
    /// # Errors
    /// When it cannot.
    pub fn check(&self) -> Result<(), AclError> {
        if self.name.is_empty() {
            return Err(AclError::Missing("resource name"));
        }
        match self.resource_type {
            ResourceType::DelegationToken | ResourceType::User => {
                Err(AclError::UnservedType(self.resource_type))
            }
            ResourceType::Cluster if !self.matches_cluster() => {
                Err(AclError::ClusterName(self.name.to_string()))
            }
            ResourceType::Topic if !self.matches_topics() => {
                Err(AclError::TopicName(self.name.to_string()))
            }
            _ => Ok(()),
        }
    }

    fn matches_topics(&self) -> bool {
        let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        self.name.bytes().all(legal)
            || self.pattern_type == PatternType::Literal && *self.name == *ANY_NAME
    }

    fn matches_cluster(&self) -> bool {
        match self.pattern_type {
            PatternType::Literal => *self.name == *CLUSTER_NAME || *self.name == *ANY_NAME,
            PatternType::Prefixed => CLUSTER_NAME.starts_with(&*self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: AclFields<'static> = AclFields {
        resource_type: 2,
        pattern_type: 3,
        name: Some("orders"),
        principal: Some("User:billing"),
        host: Some("::ffff:10.0.0.5"),
        operation: 3,
        permission: 3,
    };

    #[test]
    fn an_acl_is_read_and_stored_as_text() {
        let acl = Acl::from_fields(&GOOD).unwrap();
        assert_eq!(
            acl.to_string(),
            "ALLOW READ on LITERAL TOPIC `orders` for User:billing from 10.0.0.5"
        );
        let json = serde_json::to_string(&acl).unwrap();
        assert_eq!(
            json,
            r#"{"resource_type":"topic","pattern_type":"literal","name":"orders","principal":"User:billing","host":"10.0.0.5","operation":"read","permission":"allow"}"#
        );
        assert_eq!(serde_json::from_str::<Acl>(&json).unwrap(), acl);
    }

    #[test]
    #[rustfmt::skip]
    fn acls_that_can_never_match_are_refused_with_their_reason() {
        let cases = [
            (AclFields { resource_type: 1, ..GOOD }, "the resource type has the unusable code 1"),
            (AclFields { resource_type: 0, ..GOOD }, "the resource type has the unusable code 0"),
            (AclFields { resource_type: 6, ..GOOD }, "no ACL can match DELEGATION_TOKEN resources"),
            (AclFields { resource_type: 7, ..GOOD }, "no ACL can match USER resources"),
            (AclFields { resource_type: 4, ..GOOD }, "no ACL can match the cluster `orders`"),
            (AclFields { pattern_type: 1, ..GOOD }, "the pattern type has the unusable code 1"),
            (AclFields { pattern_type: 2, ..GOOD }, "the pattern type has the unusable code 2"),
            (AclFields { operation: 1, ..GOOD }, "the operation has the unusable code 1"),
            (AclFields { permission: 1, ..GOOD }, "the permission has the unusable code 1"),
            (AclFields { name: Some(""), ..GOOD }, "the resource name is missing"),
            (AclFields { name: Some("orders-*"), ..GOOD }, "no ACL can match the topic `orders-*`"),
            (AclFields { name: Some("*"), pattern_type: 4, ..GOOD }, "no ACL can match the topic `*`"),
            (AclFields { name: None, ..GOOD }, "the resource name is missing"),
            (AclFields { principal: None, ..GOOD }, "the principal is missing"),
            (AclFields { principal: Some("Role:x"), ..GOOD }, "`Role:x` is not a user"),
            (AclFields { principal: Some("Group:*"), ..GOOD }, "a group name must be"),
            (AclFields { principal: Some("billing"), ..GOOD }, "`billing` is not a user"),
            (AclFields { principal: Some("User:"), ..GOOD }, "the user name is empty"),
            (AclFields { host: None, ..GOOD }, "the host is missing"),
            (AclFields { host: Some("db.example.com"), ..GOOD }, "`db.example.com` is not an IP address"),
            (AclFields { host: Some("10.0.0.0/33"), ..GOOD }, "`10.0.0.0/33` is not an IP address"),
        ];
        for (fields, reason) in cases {
            let error = Acl::from_fields(&fields).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn the_cluster_has_one_name() {
        let cluster = |pattern_type, name| {
            Acl::from_fields(&AclFields {
                resource_type: 4,
                pattern_type,
                name: Some(name),
                ..GOOD
            })
        };
        for (pattern_type, name) in [(3, "kafka-cluster"), (3, "*"), (4, "kafka"), (4, "k")] {
            assert!(cluster(pattern_type, name).is_ok(), "{name}");
        }
        for (pattern_type, name) in [(3, "kafka"), (4, "*"), (4, "kafka-cluster-2")] {
            assert!(cluster(pattern_type, name).is_err(), "{name}");
        }
    }
}

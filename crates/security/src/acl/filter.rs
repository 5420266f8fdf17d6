//! Filters of DescribeAcls and DeleteAcls.

use super::check::known;
use super::{
    ANY_NAME, Acl, AclError, AclFields, AclHost, AclPrincipal, Operation, PatternType, Permission,
    ResourceType,
};

/// The code ANY of all enums.
const ANY: i8 = 1;

/// The code MATCH of pattern types.
const MATCH: i8 = 2;

/// Selects ACLs. Each field selects one value, or all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclFilter {
    resource_type: Option<ResourceType>,
    pattern_type: PatternFilter,
    name: Option<String>,
    principal: Wanted<AclPrincipal>,
    host: Wanted<AclHost>,
    operation: Option<Operation>,
    permission: Option<Permission>,
}

/// How a filter selects patterns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatternFilter {
    /// Both types. A name must be equal.
    Any,
    /// The patterns that match a resource with the name.
    Match,
    /// One type. A name must be equal.
    Only(PatternType),
}

/// A value that a filter compares with.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Wanted<T> {
    Any,
    Only(T),
    /// No ACL has the value, because new ACLs with it are refused.
    Impossible,
}

impl<T: std::str::FromStr + PartialEq> Wanted<T> {
    fn new(text: Option<&str>) -> Self {
        match text.map(str::parse) {
            None => Self::Any,
            Some(Ok(value)) => Self::Only(value),
            Some(Err(_)) => Self::Impossible,
        }
    }

    fn accepts(&self, value: &T) -> bool {
        match self {
            Self::Any => true,
            Self::Only(wanted) => wanted == value,
            Self::Impossible => false,
        }
    }
}

impl AclFields<'_> {
    /// The fields of a filter that selects all ACLs.
    pub const ALL: Self = Self {
        resource_type: ANY,
        pattern_type: ANY,
        name: None,
        principal: None,
        host: None,
        operation: ANY,
        permission: ANY,
    };
}

impl AclFilter {
    /// A filter that selects all ACLs.
    pub const ALL: Self = Self {
        resource_type: None,
        pattern_type: PatternFilter::Any,
        name: None,
        principal: Wanted::Any,
        host: Wanted::Any,
        operation: None,
        permission: None,
    };

    /// Reads a filter. A missing text and the code ANY select all values.
    ///
    /// # Errors
    /// When a code is unknown. A principal or host that no ACL can have is no error: the filter selects nothing.
    pub fn from_fields(fields: &AclFields<'_>) -> Result<Self, AclError> {
        fn any_or<T>(
            field: &'static str,
            code: i8,
            value: Option<T>,
        ) -> Result<Option<T>, AclError> {
            match code {
                ANY => Ok(None),
                _ => known(field, code, value).map(Some),
            }
        }
        let resource_type = ResourceType::from_code(fields.resource_type);
        let operation = Operation::from_code(fields.operation);
        let permission = Permission::from_code(fields.permission);
        Ok(Self {
            resource_type: any_or("resource type", fields.resource_type, resource_type)?,
            pattern_type: PatternFilter::from_code(fields.pattern_type)?,
            name: fields.name.map(str::to_owned),
            principal: Wanted::new(fields.principal),
            host: Wanted::new(fields.host),
            operation: any_or("operation", fields.operation, operation)?,
            permission: any_or("permission", fields.permission, permission)?,
        })
    }

    /// Whether the filter selects this ACL.
    #[must_use]
    pub fn selects(&self, acl: &Acl) -> bool {
        self.resource_type
            .is_none_or(|wanted| wanted == acl.resource_type)
            && self.selects_pattern(acl)
            && self.principal.accepts(&acl.principal)
            && self.host.accepts(&acl.host)
            && self.operation.is_none_or(|wanted| wanted == acl.operation)
            && self
                .permission
                .is_none_or(|wanted| wanted == acl.permission)
    }

    fn selects_pattern(&self, acl: &Acl) -> bool {
        let equal = self.name.as_deref().is_none_or(|name| name == &*acl.name);
        match self.pattern_type {
            PatternFilter::Any => equal,
            PatternFilter::Only(wanted) => equal && wanted == acl.pattern_type,
            PatternFilter::Match => self
                .name
                .as_deref()
                .is_none_or(|name| acl.matches_name(name)),
        }
    }
}

impl PatternFilter {
    fn from_code(code: i8) -> Result<Self, AclError> {
        match code {
            ANY => Ok(Self::Any),
            MATCH => Ok(Self::Match),
            _ => known("pattern type", code, PatternType::from_code(code)).map(Self::Only),
        }
    }
}

impl Acl {
    /// Whether the pattern of the ACL matches a resource with this name.
    #[must_use]
    pub fn matches_name(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => *self.name == *name || *self.name == *ANY_NAME,
            PatternType::Prefixed => name.starts_with(&*self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four ACLs for topics: literal `orders`, literal `*`, prefixed `ord`, prefixed `orders`.
    fn acls() -> Vec<Acl> {
        let patterns = [(3, "orders"), (3, "*"), (4, "ord"), (4, "orders")];
        let acl = |(pattern_type, name)| AclFields {
            resource_type: 2,
            pattern_type,
            name: Some(name),
            principal: Some("User:billing"),
            host: Some("10.0.0.5"),
            operation: 3,
            permission: 3,
        };
        patterns
            .map(|pattern| Acl::from_fields(&acl(pattern)).unwrap())
            .into()
    }

    #[test]
    #[rustfmt::skip]
    fn a_filter_selects_by_each_field() {
        let cases: &[(AclFields<'_>, &[usize])] = &[
            (AclFields::ALL, &[0, 1, 2, 3]),
            (AclFields { name: Some("orders"), ..AclFields::ALL }, &[0, 3]),
            (AclFields { name: Some("orders"), pattern_type: 3, ..AclFields::ALL }, &[0]),
            (AclFields { name: Some("orders"), pattern_type: 4, ..AclFields::ALL }, &[3]),
            (AclFields { name: Some("orders"), pattern_type: MATCH, ..AclFields::ALL }, &[0, 1, 2, 3]),
            (AclFields { name: Some("order"), pattern_type: MATCH, ..AclFields::ALL }, &[1, 2]),
            (AclFields { name: Some("*"), ..AclFields::ALL }, &[1]),
            (AclFields { name: Some("*"), pattern_type: MATCH, ..AclFields::ALL }, &[1]),
            (AclFields { pattern_type: MATCH, ..AclFields::ALL }, &[0, 1, 2, 3]),
            (AclFields { pattern_type: 4, ..AclFields::ALL }, &[2, 3]),
            (AclFields { resource_type: 2, ..AclFields::ALL }, &[0, 1, 2, 3]),
            (AclFields { resource_type: 6, ..AclFields::ALL }, &[]),
            (AclFields { principal: Some("User:billing"), ..AclFields::ALL }, &[0, 1, 2, 3]),
            (AclFields { principal: Some("User:*"), ..AclFields::ALL }, &[]),
            (AclFields { principal: Some("Group:x"), ..AclFields::ALL }, &[]),
            (AclFields { host: Some("::ffff:10.0.0.5"), ..AclFields::ALL }, &[0, 1, 2, 3]),
            (AclFields { host: Some("*"), ..AclFields::ALL }, &[]),
            (AclFields { host: Some("db"), ..AclFields::ALL }, &[]),
            (AclFields { operation: 3, permission: 3, ..AclFields::ALL }, &[0, 1, 2, 3]),
            (AclFields { operation: 2, ..AclFields::ALL }, &[]),
            (AclFields { permission: 2, ..AclFields::ALL }, &[]),
        ];
        let acls = acls();
        for (fields, selected) in cases {
            let filter = AclFilter::from_fields(fields).unwrap();
            let found: Vec<usize> = (0..4).filter(|&i| filter.selects(&acls[i])).collect();
            assert_eq!(&found, selected, "{fields:?}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn unknown_codes_are_refused() {
        for code in [0, -1, 99] {
            for fields in [
                AclFields { resource_type: code, ..AclFields::ALL },
                AclFields { pattern_type: code, ..AclFields::ALL },
                AclFields { operation: code, ..AclFields::ALL },
                AclFields { permission: code, ..AclFields::ALL },
            ] {
                assert!(AclFilter::from_fields(&fields).is_err(), "{fields:?}");
            }
        }
    }
}

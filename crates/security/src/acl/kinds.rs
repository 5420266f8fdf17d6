//! The enums of Kafka's protocol for ACLs.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The reason why a text is no value of an enum of this module.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a valid {what}; valid values are {}", known.join(", "))]
pub struct UnknownName {
    text: String,
    what: &'static str,
    known: Vec<&'static str>,
}

/// Whether two names are equal without regard to case, `_` and `-`: tools write `TransactionalId`, `TRANSACTIONAL_ID`
/// and `transactional-id`.
fn same_name(a: &str, b: &str) -> bool {
    let letters = |text: &'_ str| {
        text.chars()
            .filter(|c| !matches!(c, '_' | '-'))
            .map(|c| c.to_ascii_uppercase())
            .collect::<String>()
    };
    letters(a) == letters(b)
}

/// Defines an enum with the codes and names of Kafka.
macro_rules! kafka_enum {
    ($(#[$about:meta])* $what:literal $type:ident { $($(#[$doc:meta])* $variant:ident = $code:literal $name:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum $type {
            $($(#[$doc])* $variant = $code,)*
        }

        impl $type {
            /// All values, in the order of their codes.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The code in Kafka's protocol.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// The value with this code in Kafka's protocol.
            #[must_use]
            pub const fn from_code(code: i8) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The name that Kafka prints.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }

        impl FromStr for $type {
            type Err = UnknownName;

            fn from_str(text: &str) -> Result<Self, UnknownName> {
                let found = Self::ALL.iter().find(|value| same_name(value.name(), text));
                found.copied().ok_or_else(|| UnknownName {
                    text: text.to_owned(),
                    what: $what,
                    known: Self::ALL.iter().map(|value| value.name()).collect(),
                })
            }
        }
    };
}

kafka_enum! {
    /// The type of a resource.
    "resource type" ResourceType {
        /// A topic.
        Topic = 2 "TOPIC",
        /// A group.
        Group = 3 "GROUP",
        /// The cluster. Its only resource has the name [`CLUSTER_NAME`](super::CLUSTER_NAME).
        Cluster = 4 "CLUSTER",
        /// A transactional id.
        TransactionalId = 5 "TRANSACTIONAL_ID",
        /// A delegation token. This server has none.
        DelegationToken = 6 "DELEGATION_TOKEN",
        /// An owner of delegation tokens. This server has none.
        User = 7 "USER",
    }
}

impl ResourceType {
    /// The operations that requests do on resources of this type.
    #[must_use]
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
            IdempotentWrite, Read, Write,
        };
        match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe],
            Self::DelegationToken | Self::User => &[],
        }
    }
}

kafka_enum! {
    /// How the name in an ACL is compared with the name of a resource.
    "pattern type" PatternType {
        /// The names are equal, or the name in the ACL is `*`.
        Literal = 3 "LITERAL",
        /// The name of the resource begins with the name in the ACL.
        Prefixed = 4 "PREFIXED",
    }
}

kafka_enum! {
    /// An operation on a resource.
    "operation" Operation {
        /// Every operation. Only ACLs use it.
        All = 2 "ALL",
        /// Reads records, or takes part in a group.
        Read = 3 "READ",
        /// Writes records, or uses a transactional id.
        Write = 4 "WRITE",
        /// Creates topics.
        Create = 5 "CREATE",
        /// Deletes.
        Delete = 6 "DELETE",
        /// Changes.
        Alter = 7 "ALTER",
        /// Lists and describes.
        Describe = 8 "DESCRIBE",
        /// Requests between nodes. ACLs for it grant nothing, because nodes need no ACL.
        ClusterAction = 9 "CLUSTER_ACTION",
        /// Reads settings.
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        /// Changes settings.
        AlterConfigs = 11 "ALTER_CONFIGS",
        /// Gets a producer id without a transactional id.
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        /// Creates delegation tokens. No request needs it.
        CreateTokens = 13 "CREATE_TOKENS",
        /// Describes delegation tokens. No request needs it.
        DescribeTokens = 14 "DESCRIBE_TOKENS",
    }
}

kafka_enum! {
    /// Whether an ACL allows or denies.
    "permission" Permission {
        /// The ACL denies.
        Deny = 2 "DENY",
        /// The ACL allows.
        Allow = 3 "ALLOW",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_names_lead_back_to_their_value() {
        for &value in Operation::ALL {
            assert_eq!(Operation::from_code(value.code()), Some(value));
            assert_eq!(value.name().parse(), Ok(value));
        }
        for &value in ResourceType::ALL {
            assert_eq!(ResourceType::from_code(value.code()), Some(value));
        }
        for code in [i8::MIN, -1, 0, 1, 15, i8::MAX] {
            assert_eq!(Operation::from_code(code), None);
        }
    }

    #[test]
    fn names_are_read_in_the_forms_of_all_tools() {
        for name in ["TransactionalId", "TRANSACTIONAL_ID", "transactional-id"] {
            assert_eq!(name.parse(), Ok(ResourceType::TransactionalId));
        }
        let error = "permit".parse::<Permission>().unwrap_err().to_string();
        assert_eq!(
            error,
            "`permit` is not a valid permission; valid values are DENY, ALLOW"
        );
    }
}

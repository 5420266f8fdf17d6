//! Principals: the identities of connections.

use std::borrow::Borrow;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::profile::{GROUP_PREFIX, GroupsError, Profile};

/// Most bytes in the name of a user.
pub const MAX_USER_NAME_BYTES: usize = 255;

/// The prefix of a user in ACLs and settings.
const USER_PREFIX: &str = "User:";

/// The name in the principal of a connection without a login.
pub(crate) const ANONYMOUS: &str = "ANONYMOUS";

/// The name that stands for all users in ACLs.
pub(crate) const EVERYONE: &str = "*";

/// The name of a user: 1 to 255 bytes of UTF-8 without control characters. `ANONYMOUS` and `*` are no names of users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UserName(Arc<str>);

impl UserName {
    /// Checks a name.
    ///
    /// # Errors
    /// When no user can have this name.
    pub fn new(name: &str) -> Result<Self, UserNameError> {
        if name.is_empty() {
            Err(UserNameError::Empty)
        } else if name.len() > MAX_USER_NAME_BYTES {
            Err(UserNameError::TooLong(name.len()))
        } else if name.chars().any(char::is_control) {
            Err(UserNameError::ControlCharacter)
        } else if name == ANONYMOUS || name == EVERYONE {
            Err(UserNameError::Reserved(name.to_owned()))
        } else {
            Ok(Self(name.into()))
        }
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Borrow<str> for UserName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for UserName {
    type Error = UserNameError;

    fn try_from(name: String) -> Result<Self, UserNameError> {
        Self::new(&name)
    }
}

impl From<UserName> for String {
    fn from(name: UserName) -> Self {
        name.as_str().to_owned()
    }
}

/// The reason why a text is not the name of a user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserNameError {
    /// The text is empty.
    #[error("the user name is empty")]
    Empty,
    /// The text has this many bytes.
    #[error("the user name has {0} bytes; at most {MAX_USER_NAME_BYTES} are allowed")]
    TooLong(usize),
    /// The text contains a control character.
    #[error("the user name contains a control character")]
    ControlCharacter,
    /// The text has a special meaning in ACLs.
    #[error("the user name `{0}` is reserved: in ACLs, it does not mean a single user")]
    Reserved(String),
}

/// The identity of a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Principal {
    /// A node of this cluster. No text parses as this principal, so a client cannot name it.
    Node,
    /// A connection without a login: `User:ANONYMOUS`.
    Anonymous,
    /// A user with a login: `User:NAME`.
    User(UserName),
}

impl Principal {
    /// The name after `User:`; `None` for a node.
    pub(crate) fn user_name(&self) -> Option<&str> {
        match self {
            Self::Node => None,
            Self::Anonymous => Some(ANONYMOUS),
            Self::User(name) => Some(name.as_str()),
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.user_name() {
            None => f.write_str("Node"),
            Some(name) => write!(f, "{USER_PREFIX}{name}"),
        }
    }
}

impl FromStr for Principal {
    type Err = PrincipalError;

    fn from_str(text: &str) -> Result<Self, PrincipalError> {
        match strip_user_prefix(text)? {
            ANONYMOUS => Ok(Self::Anonymous),
            name => Ok(Self::User(UserName::new(name)?)),
        }
    }
}

/// The name after `User:`.
pub(crate) fn strip_user_prefix(text: &str) -> Result<&str, PrincipalError> {
    text.strip_prefix(USER_PREFIX)
        .ok_or_else(|| PrincipalError::NotAUser(text.to_owned()))
}

fn group_hint(text: &str) -> String {
    if !text.to_ascii_lowercase().starts_with("group:") {
        return String::new();
    }
    format!(
        ". ACLs and super.users also accept `{GROUP_PREFIX}NAME`, where {}",
        GroupsError::Name
    )
}

/// The reason why a text is not a principal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrincipalError {
    /// The text does not begin with `User:`.
    #[error("`{name}` is not a user; users are written `User:NAME`{hint}", name = .0, hint = group_hint(.0))]
    NotAUser(String),
    /// The text after `User:` is not the name of a user.
    #[error(transparent)]
    Name(#[from] UserNameError),
}

/// The principal, the groups and the host of a connection. Every decision is about a caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Caller {
    principal: Principal,
    host: IpAddr,
    profile: Profile,
}

impl Caller {
    /// A caller with this principal and address. The address `::ffff:10.0.0.5` becomes 10.0.0.5.
    #[must_use]
    pub fn new(principal: Principal, host: IpAddr) -> Self {
        Self {
            principal,
            host: host.to_canonical(),
            profile: Profile::default(),
        }
    }

    /// The same caller with the profile of its token.
    #[must_use]
    pub fn with_profile(self, profile: Profile) -> Self {
        Self { profile, ..self }
    }

    /// The groups and the person.
    #[must_use]
    #[inline]
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// The identity of the connection.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The address of the client, never an IPv4 address in IPv6 form.
    #[must_use]
    pub fn host(&self) -> IpAddr {
        self.host
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {}", self.principal, self.host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_names_are_checked() {
        for good in ["billing", "a b", "CN=a,O=b", "=", "ж", &"x".repeat(255)] {
            assert_eq!(UserName::new(good).unwrap().as_str(), good);
        }
        let bad = [
            ("", UserNameError::Empty),
            (&"x".repeat(256), UserNameError::TooLong(256)),
            (&"ж".repeat(128), UserNameError::TooLong(256)),
            ("a\0", UserNameError::ControlCharacter),
            ("a\u{85}", UserNameError::ControlCharacter),
            ("*", UserNameError::Reserved("*".to_owned())),
            ("ANONYMOUS", UserNameError::Reserved("ANONYMOUS".to_owned())),
        ];
        for (name, error) in bad {
            assert_eq!(UserName::new(name), Err(error), "{name:?}");
        }
    }

    #[test]
    fn principals_are_read_back_except_for_nodes() {
        for text in ["User:billing", "User:ANONYMOUS", "User:a:b"] {
            assert_eq!(text.parse::<Principal>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "billing",
            "user:billing",
            "Group:x",
            "User:",
            "User:*",
            "Node",
        ] {
            assert!(text.parse::<Principal>().is_err(), "{text:?}");
        }
        assert_eq!(Principal::Node.to_string(), "Node");
    }

    #[test]
    fn a_caller_has_one_form_of_its_address() {
        let caller = Caller::new(Principal::Anonymous, "::ffff:10.0.0.5".parse().unwrap());
        assert_eq!(caller.to_string(), "User:ANONYMOUS from 10.0.0.5");
    }
}

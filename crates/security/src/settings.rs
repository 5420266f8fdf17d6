//! The settings of authorization.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::principal::{Caller, Principal, PrincipalError, UserName, UserNameError};
use crate::profile::{GROUP_PREFIX, GroupName};

/// What the settings say about permissions, next to the ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessSettings {
    /// The setting `super.users`.
    pub super_users: SuperUsers,
    /// The setting `allow.everyone.if.no.acl.found`.
    pub allow_everyone_if_no_acl_found: bool,
}

/// Whether the ACLs decide.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessMode {
    /// Each caller may do everything.
    #[default]
    Off,
    /// Denials are recorded, and the requests succeed. Changes of users and ACLs are the exception: they need the right.
    Watch,
    /// Denials are enforced.
    On,
}

impl AccessMode {
    /// The name in commands.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Watch => "watch",
            Self::On => "on",
        }
    }
}

impl fmt::Display for AccessMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A text that is no [`AccessMode`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a mode; valid modes are off, watch and on")]
pub struct UnknownMode(String);

impl FromStr for AccessMode {
    type Err = UnknownMode;

    fn from_str(name: &str) -> Result<Self, UnknownMode> {
        let mut all = [Self::Off, Self::Watch, Self::On].into_iter();
        let found = all.find(|mode| mode.name() == name);
        found.ok_or_else(|| UnknownMode(name.to_owned()))
    }
}

/// The users and groups with all rights.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SuperUsers {
    users: BTreeSet<UserName>,
    groups: BTreeSet<GroupName>,
    has_anonymous: bool,
}

impl SuperUsers {
    /// Whether this principal is a super user.
    #[must_use]
    pub fn contains(&self, principal: &Principal) -> bool {
        match principal {
            Principal::User(name) => self.users.contains(name),
            Principal::Anonymous => self.has_anonymous,
            Principal::Node => false,
        }
    }

    /// Gives all permissions to unauthenticated clients. Only development brokers do this; the setting rejects such an entry.
    #[doc(hidden)]
    pub fn add_anonymous(&mut self) {
        self.has_anonymous = true;
    }

    /// Whether the caller is a super user, by its name or by one of its groups.
    #[must_use]
    #[inline]
    pub fn includes(&self, caller: &Caller) -> bool {
        let has = |group| caller.profile().groups().binary_search(group).is_ok();
        self.contains(caller.principal()) || !self.groups.is_empty() && self.groups.iter().any(has)
    }

    /// Whether there is no super user.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.groups.is_empty() && !self.has_anonymous
    }

    /// The names of the single users, sorted.
    pub fn iter(&self) -> impl Iterator<Item = &UserName> {
        self.users.iter()
    }
}

/// Reads the value of `super.users`, such as `User:admin;User:CN=ops,O=Example;Group:platform`.
impl FromStr for SuperUsers {
    type Err = SuperUsersError;

    fn from_str(value: &str) -> Result<Self, SuperUsersError> {
        let entries = value
            .split(';')
            .map(str::trim)
            .filter(|entry| !entry.is_empty());
        let mut all = Self::default();
        for entry in entries {
            let is_principal = |part: &str| {
                ["User:", GROUP_PREFIX]
                    .iter()
                    .any(|it| part.trim_start().starts_with(it))
            };
            if entry.split(',').skip(1).any(is_principal) {
                return Err(SuperUsersError::Comma(entry.to_owned()));
            }
            match GroupName::of_principal(entry) {
                Some(group) => all.groups.insert(group),
                None => all.users.insert(super_user(entry)?),
            };
        }
        Ok(all)
    }
}

fn super_user(entry: &str) -> Result<UserName, SuperUsersError> {
    match entry.parse() {
        Ok(Principal::User(name)) => Ok(name),
        Ok(_) | Err(PrincipalError::Name(UserNameError::Reserved(_))) => {
            Err(SuperUsersError::Everyone(entry.to_owned()))
        }
        Err(error) => Err(SuperUsersError::Principal(error)),
    }
}

/// An error in the value of `super.users`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SuperUsersError {
    /// The entry gives all rights to clients without a login, or to all clients.
    #[error(
        "`{0}` cannot be a super user: every client would have all permissions; list individual users"
    )]
    Everyone(String),
    /// The entry contains several users.
    #[error("`{0}` contains several users: separate them by `;`, because names may contain commas")]
    Comma(String),
    /// The entry is not a user.
    #[error(transparent)]
    Principal(PrincipalError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_users_are_separated_by_semicolons() {
        let users: SuperUsers = " User:admin ;; User:CN=ops,O=Example;".parse().unwrap();
        let names: Vec<&str> = users.iter().map(UserName::as_str).collect();
        assert_eq!(names, ["CN=ops,O=Example", "admin"]);
        assert!(users.contains(&"User:admin".parse().unwrap()));
        assert!(!users.contains(&"User:adm".parse().unwrap()));
        assert!(!users.contains(&Principal::Anonymous));
        assert!("".parse::<SuperUsers>().unwrap().is_empty());
    }

    #[test]
    fn a_wrong_super_user_is_refused_with_the_solution() {
        let cases = [
            (
                "User:admin;User:ANONYMOUS",
                "`User:ANONYMOUS` cannot be a super user",
            ),
            ("User:*", "`User:*` cannot be a super user"),
            ("User:a,User:b", "separate them by `;`"),
            ("User:a, User:b", "separate them by `;`"),
            ("admin", "users are written `User:NAME`"),
            ("Role:ops", "users are written `User:NAME`"),
            ("Group:*", "a group name must be"),
            ("User:a, Group:b", "separate them by `;`"),
            ("User:", "the user name is empty"),
        ];
        for (value, reason) in cases {
            let error = value.parse::<SuperUsers>().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}

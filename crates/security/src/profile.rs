//! The facts that a token has about its user besides the name: groups, and a readable name of the person.
//!
//! *A profile lists all groups of its user, or marks them as unknown.* A token whose list may be incomplete is rejected, because its
//! user could escape a DENY. A token without the claim has unknown groups, so the DENY of every group applies to it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::principal::{EVERYONE, UserName};
use crate::users::Login;

/// Most groups of one user.
pub const MAX_GROUPS: usize = 1000;

/// Most bytes in the name of a group.
pub const MAX_GROUP_NAME_BYTES: usize = 512;

/// The prefix of a group in ACLs and settings.
pub const GROUP_PREFIX: &str = "Group:";

/// The claims that name a person, by precedence.
const PERSON_CLAIMS: [&str; 4] = ["preferred_username", "email", "upn", "name"];

/// The name of a group of users: 1 to 512 bytes of UTF-8 without control characters, and not `*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GroupName(Arc<str>);

impl GroupName {
    /// Checks a name.
    ///
    /// # Errors
    /// [`GroupsError::Name`].
    pub fn new(name: &str) -> Result<Self, GroupsError> {
        let is_valid = (1..=MAX_GROUP_NAME_BYTES).contains(&name.len())
            && name != EVERYONE
            && !name.chars().any(char::is_control);
        is_valid.then(|| Self(name.into())).ok_or(GroupsError::Name)
    }

    /// Reads `Group:NAME`.
    #[must_use]
    pub fn of_principal(text: &str) -> Option<Self> {
        Self::new(text.strip_prefix(GROUP_PREFIX)?).ok()
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for GroupName {
    type Error = GroupsError;

    fn try_from(name: String) -> Result<Self, GroupsError> {
        Self::new(&name)
    }
}

impl From<GroupName> for String {
    fn from(name: GroupName) -> Self {
        name.as_str().to_owned()
    }
}

/// The reason why the groups of a token cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GroupsError {
    /// No group can have this name.
    #[error(
        "a group name must be 1 to {MAX_GROUP_NAME_BYTES} bytes long, contain no control character, and not be `*`"
    )]
    Name,
    /// The claim has another type.
    #[error("its claim {0} is neither a list of strings nor a string")]
    Form(String),
    /// The provider has left the groups out.
    #[error(
        "the provider has cut off its groups, as Entra does beyond 200: let the provider send only the groups that are assigned to this application"
    )]
    CutOff,
    /// The user has this many groups.
    #[error(
        "it has {0} groups, and the limit is {MAX_GROUPS}: let the provider send only the groups that ACLs refer to"
    )]
    TooMany(usize),
}

/// The groups of a user, and the name of the person. Passwords and certificates have an empty profile. Copies are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Profile(Option<Arc<Facts>>);

#[derive(Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Facts {
    person: Option<UserName>,
    /// Sorted and distinct.
    groups: Vec<GroupName>,
    /// If set, `groups` is empty. Release 0.4.0 ignores this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_unknown_groups: bool,
}

/// A login with its profile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user, and its proof.
    pub login: Login,
    /// Its groups.
    pub profile: Profile,
}

impl From<Login> for Identity {
    fn from(login: Login) -> Self {
        let profile = Profile::default();
        Self { login, profile }
    }
}

impl Profile {
    /// A profile with only groups.
    pub fn of_groups(groups: impl IntoIterator<Item = GroupName>) -> Self {
        let mut names = BTreeSet::new();
        names.extend(groups);
        Self::new(None, Some(names))
    }

    /// A profile whose user may be in any group.
    #[must_use]
    pub fn of_unknown_groups() -> Self {
        Self::new(None, None)
    }

    fn new(person: Option<UserName>, groups: Option<BTreeSet<GroupName>>) -> Self {
        let facts = Facts {
            person,
            has_unknown_groups: groups.is_none(),
            groups: Vec::from_iter(groups.unwrap_or_default()),
        };
        let is_needed =
            facts.person.is_some() || facts.has_unknown_groups || !facts.groups.is_empty();
        Self(is_needed.then(|| Arc::new(facts)))
    }

    /// Reads the claims of a checked token. The groups are unknown without `groups_claim`, or if the token lacks that claim.
    ///
    /// # Errors
    /// [`GroupsError`].
    pub fn of_claims(
        claims: &Map<String, Value>,
        groups_claim: Option<&str>,
    ) -> Result<Self, GroupsError> {
        let named = |claim: &&str| UserName::new(claims.get(*claim)?.as_str()?).ok();
        let groups = groups_claim.map_or(Ok(None), |name| read_groups(claims, name))?;
        Ok(Self::new(PERSON_CLAIMS.iter().find_map(named), groups))
    }

    /// Whether the user may be in any group. No group's ALLOW applies to such a user, and every group's DENY does.
    #[must_use]
    #[inline]
    pub fn has_unknown_groups(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.has_unknown_groups)
    }

    /// Whether the same group ACLs apply to both profiles.
    #[must_use]
    pub fn has_same_groups(&self, other: &Self) -> bool {
        self.groups() == other.groups() && self.has_unknown_groups() == other.has_unknown_groups()
    }

    /// The groups, sorted.
    #[must_use]
    #[inline]
    pub fn groups(&self) -> &[GroupName] {
        self.0.as_ref().map_or(&[], |facts| &facts.groups)
    }

    /// A readable name, for logs and pages. *It grants nothing*: some providers let people choose it.
    #[must_use]
    pub fn person(&self) -> Option<&str> {
        Some(self.0.as_ref()?.person.as_ref()?.as_str())
    }

    /// Whether it is the profile of a password or a certificate.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// A text of 43 characters that differs for each profile.
    #[must_use]
    pub fn digest(&self) -> String {
        let groups = self.groups().iter().map(GroupName::as_str);
        // No group has this name.
        let unknown = self.has_unknown_groups().then_some(EVERYONE);
        digest_of(
            [self.person().unwrap_or_default()]
                .into_iter()
                .chain(groups)
                .chain(unknown),
        )
    }
}

/// The SHA-256 hash of a list of texts, in Base64 for URLs.
pub fn digest_of<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut hash = digest::Context::new(&digest::SHA256);
    for text in texts {
        hash.update(&(text.len() as u64).to_be_bytes());
        hash.update(text.as_bytes());
    }
    URL_SAFE_NO_PAD.encode(hash.finish())
}

/// Finds a claim. Dots separate the levels of a nested claim, but may also be a part of a name, such as a URL.
#[must_use]
pub fn find_claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    let nested =
        |(at, _): (usize, &str)| find_claim(claims.get(&name[..at])?.as_object()?, &name[at + 1..]);
    let whole = claims.get(name).filter(|value| !value.is_null());
    whole.or_else(|| name.rmatch_indices('.').find_map(nested))
}

/// Returns `None` if the token lacks the claim.
fn read_groups(
    claims: &Map<String, Value>,
    name: &str,
) -> Result<Option<BTreeSet<GroupName>>, GroupsError> {
    let found = find_claim(claims, name);
    if is_cut_off(claims, name, found.is_some()) {
        return Err(GroupsError::CutOff);
    }
    let listed = match found {
        None => return Ok(None),
        Some(Value::Array(all)) => all.as_slice(),
        Some(one) => std::slice::from_ref(one),
    };
    if listed.len() > MAX_GROUPS {
        return Err(GroupsError::TooMany(listed.len()));
    }
    let group = |value: &Value| match value.as_str() {
        None => Some(Err(GroupsError::Form(name.to_owned()))),
        // No ACL can name these.
        Some("" | EVERYONE) => None,
        Some(name) => Some(GroupName::new(name)),
    };
    let mut groups = BTreeSet::new();
    for name in listed.iter().filter_map(group) {
        groups.insert(name?);
    }
    Ok(Some(groups))
}

/// Whether the token refers to another place for its groups (OpenID Connect Core, 5.6.2). Entra's marks name `groups` also if it is
/// set to send the groups in another claim. That claim is missing then.
fn is_cut_off(claims: &Map<String, Value>, name: &str, is_present: bool) -> bool {
    let elsewhere = claims.get("_claim_names").and_then(Value::as_object);
    let mut moved = elsewhere.into_iter().flat_map(Map::keys);
    let has_mark = elsewhere.is_some_and(|it| it.contains_key("groups"))
        || claims.get("hasgroups").is_some_and(|it| *it != false);
    let covers = |outer: &String| {
        let rest = name.strip_prefix(outer.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    moved.any(covers) || has_mark && (name == "groups" || !is_present)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn groups(claims: &Value, name: &str) -> Result<Vec<String>, GroupsError> {
        let profile = Profile::of_claims(claims.as_object().unwrap(), Some(name))?;
        Ok(profile.groups().iter().map(ToString::to_string).collect())
    }

    #[test]
    fn the_claim_may_be_nested_or_a_url_and_has_a_list_or_one_text() {
        let claims = json!({
            "groups": ["b", "a", "b", "", "*"],
            "one": "CN=ops,O=Example Inc",
            "none": null,
            "realm_access": { "roles": ["r"] },
            "resource_access": { "my.app": { "roles": ["s"] } },
            "https://id.example/groups": ["u"],
            "https://id.example/claims": { "teams": "t" },
        });
        for (name, expected) in [
            ("groups", &["a", "b"][..]),
            ("one", &["CN=ops,O=Example Inc"]),
            ("none", &[]),
            ("missing.too", &[]),
            ("realm_access.roles", &["r"]),
            ("resource_access.my.app.roles", &["s"]),
            ("https://id.example/groups", &["u"]),
            ("https://id.example/claims.teams", &["t"]),
        ] {
            assert_eq!(groups(&claims, name).unwrap(), expected, "{name}");
        }
    }

    #[test]
    fn only_a_missing_claim_makes_the_groups_unknown() {
        let claims = json!({ "empty": [], "null": null });
        let read = |name| Profile::of_claims(claims.as_object().unwrap(), name).unwrap();
        assert_eq!(read(Some("empty")), Profile::default());
        for name in [Some("null"), Some("missing"), None] {
            let profile = read(name);
            assert!(profile.has_unknown_groups(), "{name:?}");
            assert_ne!(profile.digest(), Profile::default().digest());
            let sent = serde_json::to_string(&profile).unwrap();
            assert_eq!(serde_json::from_str::<Profile>(&sent).unwrap(), profile);
        }
    }

    #[test]
    fn groups_that_may_be_incomplete_are_refused() {
        let moved = json!({ "groups": "src1" });
        for (claims, name) in [
            (json!({ "_claim_names": moved }), "groups"),
            (json!({ "_claim_names": moved, "groups": ["a"] }), "groups"),
            (json!({ "_claim_names": moved }), "roles"),
            (json!({ "_claim_names": { "org": "src1" } }), "org.teams"),
            (json!({ "hasgroups": true }), "groups"),
            (json!({ "hasgroups": "true" }), "groups"),
        ] {
            assert_eq!(groups(&claims, name), Err(GroupsError::CutOff), "{claims}");
        }
        let with_roles = json!({ "_claim_names": moved, "roles": ["r"] });
        assert_eq!(groups(&with_roles, "roles").unwrap(), ["r"]);
        for wrong in [
            json!(7),
            json!(["a", 7]),
            json!({ "a": true }),
            json!(["a\n"]),
        ] {
            assert!(groups(&json!({ "g": wrong }), "g").is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_number_of_groups_is_limited() {
        let with = |count: usize| {
            groups(
                &json!({ "g": Vec::from_iter((0..count).map(|n| n.to_string())) }),
                "g",
            )
        };
        assert_eq!(with(MAX_GROUPS).unwrap().len(), MAX_GROUPS);
        assert_eq!(
            with(MAX_GROUPS + 1),
            Err(GroupsError::TooMany(MAX_GROUPS + 1))
        );
    }
}

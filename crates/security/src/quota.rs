//! Quotas: the bytes, the time, the partitions and the connections that clients may use in a second.
//!
//! Request time excludes waiting and the work of other threads, such as disk reads. Partition mutations include validations and
//! automatically created topics, but not dead-letter topics. A client without a debt may make one mutation of any size, and
//! clients older than Kafka 2.7 are throttled instead of rejected. A debt survives the removal of its quota.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::address_limits::parse_address;
use crate::principal::{ANONYMOUS, UserName, UserNameError};

/// The quotas for the bytes of produce requests, and for those of fetched records. All releases with quotas obey them.
pub const KEYS: [&str; 2] = ["producer_byte_rate", "consumer_byte_rate"];

/// The quota for the time of requests, in percent of one thread (KIP-124).
pub const REQUEST_PERCENTAGE: &str = "request_percentage";

/// The quota for created and deleted partitions per second (KIP-599).
pub const MUTATION_RATE: &str = "controller_mutation_rate";

/// The quota for new connections per second (KIP-612). It is the only quota of an address.
pub const CONNECTION_RATE: &str = "connection_creation_rate";

/// The types of the parts of an entity, as Kafka's protocol names them.
pub const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];

/// Most bytes of a client id. A request cannot have a longer one.
const MAX_CLIENT_ID_BYTES: usize = i16::MAX as usize;

/// The user, the client id or the address of a quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaName {
    /// Each one without a quota of its own.
    Any,
    /// The one with this name.
    Named(String),
}

impl QuotaName {
    /// The user with this name. Clients without a login have the name `ANONYMOUS`.
    ///
    /// # Errors
    /// When no client can have this name.
    pub fn user(name: &str) -> Result<Self, QuotaError> {
        if name != ANONYMOUS {
            UserName::new(name)?;
        }
        Ok(Self::Named(name.to_owned()))
    }

    /// The clients with this id.
    ///
    /// # Errors
    /// When no client can have this id.
    pub fn client_id(id: &str) -> Result<Self, QuotaError> {
        match id.len() {
            1..=MAX_CLIENT_ID_BYTES => Ok(Self::Named(id.to_owned())),
            len => Err(QuotaError::ClientId(len)),
        }
    }

    /// The clients with this IP address.
    ///
    /// # Errors
    /// When the text is no address.
    pub fn ip(text: &str) -> Result<Self, EntityError> {
        let address = parse_address(text).ok_or_else(|| EntityError::Address(text.to_owned()))?;
        Ok(Self::Named(address.to_string()))
    }
}

/// The clients that a quota applies to: a user, a client id, the clients of a user with an id, or an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QuotaEntity {
    /// The user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<QuotaName>,
    /// The client id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<QuotaName>,
    /// The IP address, in its shortest form. An entity with an address has no other part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<QuotaName>,
}

impl QuotaEntity {
    /// Reads the parts of an entity: each has one of the [`ENTITY_TYPES`], and a name or `None` for any.
    ///
    /// # Errors
    /// When no client can match the entity.
    pub fn of_parts<'a>(
        parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self, EntityError> {
        let mut entity = Self::default();
        for (kind, name) in parts {
            let (place, name) = match kind {
                "user" => (&mut entity.user, name.map(QuotaName::user).transpose()?),
                "client-id" => (
                    &mut entity.client_id,
                    name.map(QuotaName::client_id).transpose()?,
                ),
                "ip" => (&mut entity.ip, name.map(QuotaName::ip).transpose()?),
                _ => return Err(EntityError::Type(kind.to_owned())),
            };
            if place.replace(name.unwrap_or(QuotaName::Any)).is_some() {
                return Err(EntityError::Twice(kind.to_owned()));
            }
        }
        let has_client = entity.user.is_some() || entity.client_id.is_some();
        if has_client == entity.ip.is_some() {
            return Err(EntityError::Parts);
        }
        Ok(entity)
    }

    /// The parts that the entity has, with their types.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &QuotaName)> {
        let parts = ENTITY_TYPES
            .into_iter()
            .zip([&self.user, &self.client_id, &self.ip]);
        parts.filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
    }

    /// Checks a quota of this entity, and returns its value as text.
    ///
    /// # Errors
    /// When the entity cannot have this quota, or the value is outside of its range.
    pub fn check(&self, key: &str, value: f64) -> Result<String, EntityError> {
        let (is_valid, range) = match (key, self.ip.is_some()) {
            (CONNECTION_RATE, true) => (
                (1.0..=f64::from(i32::MAX)).contains(&value) && value.fract() == 0.0,
                "a whole number from 1 to 2147483647",
            ),
            (REQUEST_PERCENTAGE | MUTATION_RATE, false) => {
                (value > 0.0 && value.is_finite(), "a number above 0")
            }
            (_, false) if is_byte_rate(key) => return Ok(check(key, value)?),
            _ => return Err(EntityError::Key(key.to_owned())),
        };
        let wrong = || EntityError::Value(key.to_owned(), range, value);
        is_valid.then(|| value.to_string()).ok_or_else(wrong)
    }
}

/// The reason why an entity, or a quota for it, is refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum EntityError {
    /// No entity has a part of this type.
    #[error("there are no quotas for `{0}`")]
    Type(String),
    /// The entity has two parts of this type.
    #[error("the entity contains {0} twice")]
    Twice(String),
    /// The entity is empty, or has an address and another part.
    #[error("an entity has a user, a client-id or both, or else only an ip")]
    Parts,
    /// The name is no address.
    #[error("`{0}` is not an IP address; the server does not resolve host names")]
    Address(String),
    /// The entity cannot have this quota.
    #[error(
        "there is no quota `{0}` for this entity; users and client ids have producer_byte_rate, consumer_byte_rate, {REQUEST_PERCENTAGE} and {MUTATION_RATE}, and addresses have {CONNECTION_RATE}"
    )]
    Key(String),
    /// The quota, its range, and the value outside of it.
    #[error("{0} must be {1}, not {2}; to lift a limit, remove the quota")]
    Value(String, &'static str, f64),
    /// A name or a rate of bytes is refused.
    #[error(transparent)]
    Quota(#[from] QuotaError),
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (kind, name)) in self.parts().enumerate() {
            let kind = kind.replace('-', " ");
            if at > 0 {
                f.write_str(" with ")?;
            }
            match name {
                QuotaName::Any => write!(f, "any {kind}")?,
                QuotaName::Named(name) => write!(f, "{kind} `{name}`")?,
            }
        }
        Ok(())
    }
}

/// The reason why a quota is refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum QuotaError {
    /// There is no quota with this name.
    #[error("there is no quota `{0}`; valid quotas are {known}", known = KEYS.join(" and "))]
    Key(String),
    /// The value is not a number of bytes.
    #[error(
        "a quota is a whole number of bytes per second, at least 1, and not {0}; to lift a limit, remove the quota"
    )]
    Value(f64),
    /// No client can have the name of the user.
    #[error(transparent)]
    User(#[from] UserNameError),
    /// No client can have an id of this length.
    #[error("a client id must have 1 to {MAX_CLIENT_ID_BYTES} bytes, not {0}")]
    ClientId(usize),
}

/// Whether a quota is one of the [`KEYS`].
#[must_use]
pub fn is_byte_rate(key: &str) -> bool {
    KEYS.contains(&key)
}

/// Checks one of the [`KEYS`], and returns its value as text.
///
/// # Errors
/// When there is no quota with this name, or the value is not a number of bytes.
pub fn check(key: &str, bytes_per_second: f64) -> Result<String, QuotaError> {
    /// Kafka stores the value as a signed number with 64 bits.
    const MAX: f64 = i64::MAX as f64;
    if !is_byte_rate(key) {
        return Err(QuotaError::Key(key.to_owned()));
    }
    if !(1.0..=MAX).contains(&bytes_per_second) || bytes_per_second.fract() != 0.0 {
        return Err(QuotaError::Value(bytes_per_second));
    }
    Ok(format!("{bytes_per_second:.0}"))
}

/// How the entity of a quota names the user or the id of a client.
#[derive(Clone, Copy)]
enum Part {
    Own,
    Any,
    Absent,
}

impl Part {
    /// By precedence.
    const ALL: [Self; 3] = [Self::Own, Self::Any, Self::Absent];

    fn name(self, own: &str) -> Option<QuotaName> {
        match self {
            Self::Own => Some(QuotaName::Named(own.to_owned())),
            Self::Any => Some(QuotaName::Any),
            Self::Absent => None,
        }
    }
}

/// Finds the quota that applies to a client. `quota` returns the quota of an entity.
///
/// A quota that names the user precedes one for any user, and that one precedes those for client ids alone. Among these, the same
/// order applies to the client id.
///
/// Also returns the clients that share the quota. "Any" gives each user or client id a quota of its own, so this entity has only
/// names.
pub fn find<T>(
    user: &str,
    client_id: &str,
    quota: impl Fn(&QuotaEntity) -> Option<T>,
) -> Option<(QuotaEntity, T)> {
    let own = |name: Option<QuotaName>, own: &str| name.and_then(|_| Part::Own.name(own));
    for of_user in Part::ALL {
        for of_client in Part::ALL {
            let entity = QuotaEntity {
                user: of_user.name(user),
                client_id: of_client.name(client_id),
                ip: None,
            };
            if let Some(found) = quota(&entity) {
                let sharing = QuotaEntity {
                    user: own(entity.user, user),
                    client_id: own(entity.client_id, client_id),
                    ip: None,
                };
                return Some((sharing, found));
            }
        }
    }
    None
}

/// Selects quotas by their entities.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaFilter {
    /// The user that the entity must have.
    pub user: Option<Wanted>,
    /// The client id that the entity must have.
    pub client_id: Option<Wanted>,
    /// Whether the entity must not have any other part.
    pub is_strict: bool,
}

/// The user or client id that a filter selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// All: names and [`QuotaName::Any`].
    All,
    /// One.
    Only(QuotaName),
}

impl QuotaFilter {
    /// Whether the filter selects the quotas of this entity.
    #[must_use]
    pub fn selects(&self, entity: &QuotaEntity) -> bool {
        let selects = |wanted: &Option<Wanted>, name: &Option<QuotaName>| match (wanted, name) {
            (None, None) | (Some(Wanted::All), Some(_)) => true,
            (None, Some(_)) => !self.is_strict,
            (Some(_), None) => false,
            (Some(Wanted::Only(wanted)), Some(name)) => wanted == name,
        };
        selects(&self.user, &entity.user)
            && selects(&self.client_id, &entity.client_id)
            && selects(&None, &entity.ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Option<QuotaName> {
        match text {
            "" => None,
            "*" => Some(QuotaName::Any),
            name => Some(QuotaName::Named(name.to_owned())),
        }
    }

    fn entity(user: &str, client_id: &str) -> QuotaEntity {
        QuotaEntity {
            user: name(user),
            client_id: name(client_id),
            ip: None,
        }
    }

    #[test]
    fn the_most_precise_quota_applies() {
        // Each entity with the clients that share its quota.
        let by_precedence = [
            (entity("u", "c"), entity("u", "c")),
            (entity("u", "*"), entity("u", "c")),
            (entity("u", ""), entity("u", "")),
            (entity("*", "c"), entity("u", "c")),
            (entity("*", "*"), entity("u", "c")),
            (entity("*", ""), entity("u", "")),
            (entity("", "c"), entity("", "c")),
            (entity("", "*"), entity("", "c")),
        ];
        for first in 0..by_precedence.len() {
            let set = &by_precedence[first..];
            let quota = |asked: &QuotaEntity| set.iter().position(|(entity, _)| entity == asked);
            let (sharing, found) = find("u", "c", quota).unwrap();
            assert_eq!((sharing, found), (set[0].1.clone(), 0), "{}", set[0].0);
        }
        let of_others = [entity("v", ""), entity("", "d"), entity("u", "d")];
        let quota = |asked: &QuotaEntity| of_others.contains(asked).then_some(());
        assert_eq!(find("u", "c", quota), None);
    }

    #[test]
    fn a_filter_selects_by_each_part() {
        let entities = [
            entity("u", ""),
            entity("u", "c"),
            entity("*", ""),
            entity("", "c"),
        ];
        let only = |text: &str| name(text).map(Wanted::Only);
        for (user, client_id, loose, strict) in [
            (None, None, &[0, 1, 2, 3][..], &[][..]),
            (only("u"), None, &[0, 1], &[0]),
            (only("*"), None, &[2], &[2]),
            (Some(Wanted::All), None, &[0, 1, 2], &[0, 2]),
            (only("u"), only("c"), &[1], &[1]),
            (None, only("c"), &[1, 3], &[3]),
            (None, only("d"), &[], &[]),
        ] {
            for (is_strict, expected) in [(false, loose), (true, strict)] {
                let filter = QuotaFilter {
                    user: user.clone(),
                    client_id: client_id.clone(),
                    is_strict,
                };
                let selected: Vec<_> = (0..4).filter(|&i| filter.selects(&entities[i])).collect();
                assert_eq!(selected, expected, "{filter:?}");
            }
        }
    }

    #[test]
    fn quotas_are_positive_numbers_of_bytes() {
        let [key, _] = KEYS;
        assert_eq!(check(key, 1_048_576.0).unwrap(), "1048576");
        assert_eq!(check(key, 1e15).unwrap(), "1000000000000000");
        for value in [0.0, -1.0, 0.5, 1.5, 1e19, f64::INFINITY, f64::NAN] {
            assert!(
                matches!(check(key, value), Err(QuotaError::Value(_))),
                "{value}"
            );
        }
        let error = check("request_percentage", 50.0).unwrap_err().to_string();
        assert_eq!(
            error,
            "there is no quota `request_percentage`; valid quotas are producer_byte_rate and consumer_byte_rate"
        );
    }

    #[test]
    fn names_that_no_client_has_are_refused() {
        assert!(QuotaName::user("ANONYMOUS").is_ok() && QuotaName::user("a").is_ok());
        assert!(QuotaName::user("*").is_err() && QuotaName::user("").is_err());
        assert!(QuotaName::client_id("").is_err());
        assert!(QuotaName::client_id(&"x".repeat(MAX_CLIENT_ID_BYTES + 1)).is_err());
        assert_eq!(entity("a", "*").to_string(), "user `a` with any client id");
    }
}

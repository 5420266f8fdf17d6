//! The records of `_schemas`, in the format of Confluent's registry. `docs/STORAGE_FORMAT.md` has the tables.
//!
//! The records that only this registry needs have the type `NOOP`, which other registries ignore, and the field `dlog`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::content::{Content, or_default};
use crate::settings::{Config, Mode};
use crate::subject::{Name, described};

/// A subject and a version.
pub(crate) type VersionName = (Name, i32);

/// A context and an id.
pub(crate) type Id = (Name, i32);

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub id: i32,
    pub content: Arc<Content>,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
}

/// The meaning of one record. A value of `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Version(VersionName, Option<Version>),
    Config(Name, Option<Config>),
    Mode(Name, Option<Mode>),
    /// Soft-deletes the versions of a subject up to this one.
    DeleteSubject(VersionName),
    /// Removes the soft-deleted versions of a scope.
    ClearSubject(Name),
    /// Raises the highest id of a context.
    LastId(Id),
    /// Keeps the GUID of an id whose last version is removed.
    RetiredId(Id, Uuid),
    /// Fixes the content of an id that records of another registry gave to several texts.
    Winner(Id, Arc<Content>),
    /// Names the topic whose ACLs apply to a subject.
    Topic(Name, Option<Name>),
    /// Counts the recoveries for which the ids were raised.
    Recoveries(i64),
}

/// A record that cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Damage {
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    #[error("{0} is missing or invalid")]
    Field(&'static str),
}

/// The fields of all keys, in the order in which they are written.
#[derive(Default, Serialize, Deserialize)]
struct Key {
    keytype: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    dlog: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<i32>,
    #[serde(default)]
    magic: i32,
    /// The offset at which Redpanda expected the record.
    #[serde(skip_serializing)]
    seq: Option<i64>,
}

/// A version as records and exports have it.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredVersion {
    pub subject: Name,
    pub version: i32,
    pub id: i32,
    #[serde(flatten)]
    pub content: Arc<Content>,
    #[serde(default, deserialize_with = "or_default")]
    pub deleted: bool,
}

impl StoredVersion {
    pub fn new((subject, number): &VersionName, version: &Version) -> Self {
        Self {
            subject: subject.clone(),
            version: *number,
            id: version.id,
            content: version.content.clone(),
            deleted: version.is_deleted,
        }
    }
}

impl Change {
    /// Reads a record. Returns `None` for a record without an effect.
    pub fn decode(offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, Damage> {
        let key: Key = serde_json::from_slice(key)?;
        // Karapace and Redpanda read an empty value as a tombstone.
        let value = value.filter(|value| !value.is_empty());
        if value.is_some() && key.seq.is_some_and(|seq| seq != offset) {
            return Ok(None);
        }
        let scope = key.subject.clone().unwrap_or_default();
        Ok(Some(match (key.keytype.as_str(), value) {
            ("SCHEMA", _) => decode_version(key, value)?,
            ("CONFIG", _) => {
                let config = value.map(serde_json::from_slice::<Config>).transpose()?;
                Self::Config(scope, config.map(only_settings))
            }
            ("MODE", None) => Self::Mode(scope, None),
            ("MODE", Some(value)) => {
                // Confluent's other modes refuse changes too.
                let mode = Mode::parse(&field::<String>(value, "mode")?);
                Self::Mode(scope, Some(mode.unwrap_or(Mode::ReadOnly)))
            }
            ("DELETE_SUBJECT", Some(value)) => {
                Self::DeleteSubject((scope, field(value, "version")?))
            }
            ("CLEAR_SUBJECT", Some(_)) => Self::ClearSubject(scope),
            ("NOOP", _) => return decode_own(key, value),
            _ => return Ok(None),
        }))
    }

    /// Returns the key of the record.
    pub fn key(&self) -> Vec<u8> {
        let of = |keytype: &str, subject: &Name| Key {
            keytype: keytype.to_owned(),
            subject: (!subject.is_empty()).then(|| subject.clone()),
            ..Key::default()
        };
        let own = |kind: &str, subject: &Name| Key {
            dlog: Some(kind.to_owned()),
            ..of("NOOP", subject)
        };
        let of_id = |kind, context: &Name, id| Key {
            context: Some(context.clone()),
            id,
            ..own(kind, &Name::default())
        };
        to_json(&match self {
            Self::Version((subject, version), _) => Key {
                version: Some(*version),
                magic: 1,
                ..of("SCHEMA", subject)
            },
            Self::Config(scope, _) => of("CONFIG", scope),
            Self::Mode(scope, _) => of("MODE", scope),
            Self::DeleteSubject((subject, _)) => of("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => of("CLEAR_SUBJECT", scope),
            Self::LastId((context, _)) => of_id("last-id", context, None),
            Self::RetiredId((context, id), _) => of_id("retired-id", context, Some(*id)),
            Self::Winner((context, id), _) => of_id("winner", context, Some(*id)),
            Self::Topic(subject, _) => own("topic", subject),
            Self::Recoveries(_) => own("recoveries", &Name::default()),
        })
    }

    /// Returns the value of the record.
    pub fn value(&self) -> Option<Vec<u8>> {
        Some(match self {
            Self::Version(name, version) => to_json(&StoredVersion::new(name, version.as_ref()?)),
            Self::Config(_, config) => to_json(config.as_ref()?),
            Self::Mode(_, mode) => to_json(&json!({"mode": mode.as_ref()?.name()})),
            Self::DeleteSubject((subject, version)) => {
                to_json(&json!({"subject": subject, "version": version}))
            }
            Self::ClearSubject(scope) => to_json(&json!({"subject": scope})),
            Self::LastId((_, id)) => to_json(&json!({"id": id})),
            Self::RetiredId(_, guid) => to_json(&json!({"guid": guid})),
            Self::Winner(_, content) => to_json(content),
            Self::Topic(_, topic) => to_json(&json!({"topic": topic.as_ref()?})),
            Self::Recoveries(count) => to_json(&json!({"count": count})),
        })
    }
}

/// Returns a warning for a record of another registry whose type or mode this registry lacks.
pub(crate) fn unsupported(key: &[u8], value: Option<&[u8]>) -> Option<String> {
    let value = value.filter(|value| !value.is_empty())?;
    let key: Key = serde_json::from_slice(key).ok()?;
    match key.keytype.as_str() {
        "SCHEMA" | "CONFIG" | "DELETE_SUBJECT" | "CLEAR_SUBJECT" | "CONTEXT" | "NOOP" => None,
        "MODE" => {
            let mode = field::<String>(value, "mode")
                .ok()
                .filter(|it| Mode::parse(it).is_err())?;
            let scope = described(&key.subject.unwrap_or_default());
            Some(format!(
                "the mode {mode:.100} of {scope} counts as READONLY"
            ))
        }
        other => Some(format!("records of the type {other:.100} are ignored")),
    }
}

/// The key of a record that no registry reads.
pub(crate) const IGNORED_KEY: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;

/// Encodes a value whose maps have only texts as keys, which cannot fail.
pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}

fn decode_version(key: Key, value: Option<&[u8]>) -> Result<Change, Damage> {
    let subject = key.subject.ok_or(Damage::Field("the subject"))?;
    let number = key.version.filter(|number| *number > 0);
    let number = number.ok_or(Damage::Field("the version"))?;
    let stored = value
        .map(serde_json::from_slice::<StoredVersion>)
        .transpose()?;
    let version = stored.map(|stored| Version {
        id: stored.id,
        content: stored.content,
        is_deleted: stored.deleted,
    });
    Ok(Change::Version((subject, number), version))
}

fn decode_own(key: Key, value: Option<&[u8]>) -> Result<Option<Change>, Damage> {
    let context = || key.context.clone().ok_or(Damage::Field("the context"));
    let id = || Ok::<_, Damage>((context()?, key.id.ok_or(Damage::Field("the id"))?));
    Ok(Some(match (key.dlog.as_deref(), value) {
        (Some("last-id"), Some(value)) => Change::LastId((context()?, field(value, "id")?)),
        (Some("retired-id"), Some(value)) => Change::RetiredId(id()?, field(value, "guid")?),
        (Some("winner"), Some(value)) => Change::Winner(id()?, serde_json::from_slice(value)?),
        (Some("recoveries"), Some(value)) => Change::Recoveries(field(value, "count")?),
        (Some("topic"), _) => {
            let topic = value.map(|value| field(value, "topic")).transpose()?;
            Change::Topic(key.subject.ok_or(Damage::Field("the subject"))?, topic)
        }
        _ => return Ok(None),
    }))
}

fn field<T: serde::de::DeserializeOwned>(value: &[u8], name: &'static str) -> Result<T, Damage> {
    let object: Value = serde_json::from_slice(value)?;
    T::deserialize(&object[name]).map_err(|_| Damage::Field(name))
}

/// Removes the fields that other registries add to the settings.
fn only_settings(mut config: Config) -> Config {
    config.retain(|name, value| {
        !value.is_null() && !["subject", "offset", "ts"].contains(&name.as_str())
    });
    config
}

//! The settings of a scope, compatibility levels and modes.
//!
//! The policy `LENIENT` lets a JSON Schema add an optional property to an open object, remove one from a closed object, and
//! close an object. `compatibilityGroup` specifies a metadata property, and only versions with the same value are compared. An
//! alias uses the settings and permissions of its target, and rejects deletions and settings of its own.

use dlog_schemas::Policy;
use serde_json::{Map, Value};

use crate::contract::{self, METADATA_SETTINGS, RULE_SETTINGS};
use crate::error::{Code, Error, Result};
use crate::subject;

/// The stored settings of a scope. Those of another registry may have fields that [`checked`] refuses.
pub(crate) type Config = Map<String, Value>;

/// The field of a [`Config`] with the level.
pub(crate) const LEVEL: &str = "compatibilityLevel";

/// The field of a [`Config`] with the subject that its own subject stands for.
pub(crate) const ALIAS: &str = "alias";

const POLICY: &str = "compatibilityPolicy";

/// The level of a registry without settings.
pub(crate) const DEFAULT_LEVEL: &str = "BACKWARD";

const LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];

/// Returns the value of a setting as it is stored, or `None` for a value that unsets it. Refuses each setting that has no effect.
pub(crate) fn checked(scope: &str, name: &str, value: &Value) -> Result<Option<Value>> {
    let invalid = |code: Code, cause: &str| code.error(format!("Invalid {name}: {cause}."));
    match (name, value) {
        _ if value.is_null() || value == "" => return Ok(None),
        (LEVEL, _) => {
            return Ok(Some(
                Level::parse(value.as_str().unwrap_or_default())?
                    .name()
                    .into(),
            ));
        }
        (POLICY, Value::String(text)) if policy_named(text).is_some() => {
            return Ok(Some(text.to_ascii_uppercase().into()));
        }
        (POLICY, _) => {
            return Err(invalid(
                Code::InvalidLevel,
                "the policies are STRICT and LENIENT",
            ));
        }
        (ALIAS, _) if subject::is_wide(scope) => {
            return Err(invalid(
                Code::NotPermitted,
                "only a subject can be an alias",
            ));
        }
        (ALIAS, Value::String(target)) => {
            subject::check_subject(&subject::qualify(subject::split(scope).0, target))?;
        }
        ("normalize" | "validateNewSchemas", Value::Bool(_))
        | ("compatibilityGroup", Value::String(_)) => {}
        (ALIAS | "normalize" | "validateNewSchemas" | "compatibilityGroup", _) => {
            return Err(invalid(Code::BadRequest, "it has a wrong type"));
        }
        _ if METADATA_SETTINGS.contains(&name) => {
            contract::check_metadata(value).map_err(|cause| invalid(Code::BadRequest, &cause))?;
        }
        _ if RULE_SETTINGS.contains(&name) => {
            contract::check_rule_set(value)
                .map_err(|cause| invalid(Code::InvalidRuleSet, &cause))?;
        }
        // Clients also send the switches that they have not set.
        (_, Value::Bool(false)) => return Ok(None),
        _ => {
            return Err(
                Code::NotPermitted.error(format!("This registry has no setting '{name:.100}'."))
            );
        }
    }
    Ok(Some(value.clone()))
}

/// Returns the policy of comparisons.
pub(crate) fn policy(config: &Config) -> Policy {
    let name = config.get(POLICY).and_then(Value::as_str);
    name.and_then(policy_named).unwrap_or_default()
}

fn policy_named(name: &str) -> Option<Policy> {
    match name.to_ascii_uppercase().as_str() {
        "STRICT" => Some(Policy::Strict),
        "LENIENT" => Some(Policy::Lenient),
        _ => None,
    }
}

/// A compatibility level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Level(&'static str);

impl Level {
    /// Returns the level that has this name, in any case.
    pub fn parse(name: &str) -> Result<Self> {
        let found = LEVELS.iter().find(|it| it.eq_ignore_ascii_case(name));
        found.map(|name| Self(name)).ok_or_else(Self::invalid)
    }

    /// Returns the error of a missing or unknown level.
    pub fn invalid() -> Error {
        let levels = LEVELS.join(", ");
        Code::InvalidLevel.error(format!(
            "Invalid compatibility level. The levels are {levels}."
        ))
    }

    pub fn name(self) -> &'static str {
        self.0
    }

    /// Whether a new schema must read the data of earlier versions.
    pub fn is_backward(self) -> bool {
        self.0.starts_with("BACKWARD") || self.0.starts_with("FULL")
    }

    /// Whether earlier versions must read the data of a new schema.
    pub fn is_forward(self) -> bool {
        self.0.starts_with("FORWARD") || self.0.starts_with("FULL")
    }

    /// Whether all earlier versions count, and not only the latest.
    pub fn is_transitive(self) -> bool {
        self.0.ends_with("_TRANSITIVE")
    }
}

/// The changes that a scope accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// New versions bring their ids, and are not checked for compatibility.
    Import,
}

impl Mode {
    /// Returns the mode that has this name, in any case.
    pub fn parse(name: &str) -> Result<Self> {
        let all = [Self::ReadWrite, Self::ReadOnly, Self::Import];
        let found = all
            .into_iter()
            .find(|it| it.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            Code::InvalidMode.error("Invalid mode. The modes are READWRITE, READONLY and IMPORT.")
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::Import => "IMPORT",
        }
    }
}

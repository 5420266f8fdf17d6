//! Changes the settings and the mode of a subject, a context or the whole registry.

use dlog_security::acl::{Operation, Resource};
use serde_json::{Value, json};

use super::{Plan, check_writable, described};
use crate::error::{Code, Error, Result};
use crate::record::{Change, to_json};
use crate::rights::{self, Access, Action};
use crate::settings::{Config, LEVEL, Level, Mode};
use crate::subject::{self, Name};

/// The settings that are stored besides the level, with the test of their type.
#[allow(clippy::type_complexity)]
const OTHERS: [(&str, fn(&Value) -> bool); 7] = [
    ("normalize", Value::is_boolean),
    ("validateNewSchemas", Value::is_boolean),
    ("compatibilityGroup", Value::is_string),
    ("defaultMetadata", Value::is_object),
    ("overrideMetadata", Value::is_object),
    ("defaultRuleSet", Value::is_object),
    ("overrideRuleSet", Value::is_object),
];

/// The most bytes of the settings of one scope.
const MAX_CONFIG_BYTES: usize = 64 << 10;

/// Decides a change of some settings. The others stay.
pub(crate) fn set_config(access: &Access<'_>, scope: &Name, request: &Config) -> Result<Plan> {
    access.require(Action::Configure, scope)?;
    subject::check_scope(scope)?;
    check_writable(access.state, scope)?;
    let mut given = checked(request)?;
    let old = access.state.configs().get(scope);
    let mut config = old.cloned().unwrap_or_default();
    config.extend(given.clone());
    if to_json(&config).len() > MAX_CONFIG_BYTES {
        return Err(Code::BodyTooLarge.error(format!(
            "The settings have more than {MAX_CONFIG_BYTES} bytes."
        )));
    }
    let words = given.iter().map(|(name, value)| match value {
        Value::Object(_) => name.clone(),
        _ => format!(
            "{name}={}",
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        ),
    });
    let summary = format!(
        "set {} for {}",
        words.collect::<Vec<_>>().join(", "),
        described(scope)
    );
    if let Some(level) = given.remove(LEVEL) {
        given.insert("compatibility".to_owned(), level);
    }
    Ok(Plan {
        changes: Vec::from_iter(
            (old != Some(&config)).then(|| Change::Config(scope.clone(), Some(config))),
        ),
        summary,
        answer: given.into(),
    })
}

/// Returns the settings of a request as they are stored. Clients also send fields that they have not set.
fn checked(request: &Config) -> Result<Config> {
    let field = |name| {
        request
            .get(name)
            .filter(|value| !value.is_null() && *value != "")
    };
    if field("alias").is_some() {
        return Err(Code::NotPermitted.error("This registry has no aliases of subjects."));
    }
    let mut config = Config::new();
    for (name, has_type) in OTHERS {
        match field(name) {
            Some(value) if has_type(value) => drop(config.insert(name.to_owned(), value.clone())),
            Some(_) => {
                return Err(Code::BadRequest.error(format!("The field {name} has a wrong type.")));
            }
            None => {}
        }
    }
    let level = field("compatibility").or(field(LEVEL));
    if level.is_some() || config.is_empty() {
        let level = Level::parse(level.and_then(Value::as_str).unwrap_or_default())?;
        config.insert(LEVEL.to_owned(), level.name().into());
    }
    Ok(config)
}

/// Decides the removal of a scope's own settings. The answer has the old ones.
pub(crate) fn delete_config(access: &Access<'_>, scope: &Name) -> Result<Plan> {
    let state = access.state;
    access.require(Action::Configure, scope)?;
    check_writable(state, scope)?;
    let old = state.configs().get(scope);
    if old.is_none() && !subject::is_wide(scope) {
        return Err(Error::no_subject(scope));
    }
    Ok(Plan {
        changes: Vec::from_iter(old.map(|_| Change::Config(scope.clone(), None))),
        summary: format!("removed the settings of {}", described(scope)),
        answer: old
            .cloned()
            .unwrap_or_else(|| state.effective_config(scope))
            .into(),
    })
}

/// Decides a change of the mode. Without `force`, IMPORT needs a scope without versions.
pub(crate) fn set_mode(access: &Access<'_>, scope: &Name, mode: Mode, force: bool) -> Result<Plan> {
    let state = access.state;
    access.require(Action::Configure, scope)?;
    subject::check_scope(scope)?;
    if mode == Mode::Import {
        rights::require(access.caller, Operation::Alter, Resource::CLUSTER)?;
        let has_versions = state.versions_in(scope).any(|(_, it)| !it.is_deleted);
        if has_versions && !force && state.effective_mode(scope) != mode {
            let message = format!(
                "Cannot import, because {} has schemas. Set force=true to import beside them.",
                described(scope)
            );
            return Err(Code::NotPermitted.error(message));
        }
    }
    let is_new = state.modes().get(scope) != Some(&mode);
    Ok(Plan {
        changes: Vec::from_iter(is_new.then(|| Change::Mode(scope.clone(), Some(mode)))),
        summary: format!("set the mode {} for {}", mode.name(), described(scope)),
        answer: json!({"mode": mode.name()}),
    })
}

/// Decides the removal of a scope's own mode. The answer has the old one.
pub(crate) fn delete_mode(access: &Access<'_>, scope: &Name) -> Result<Plan> {
    access.require(Action::Configure, scope)?;
    let old = access.state.modes().get(scope);
    if old.is_none() && !subject::is_wide(scope) {
        return Err(Error::no_subject(scope));
    }
    Ok(Plan {
        changes: Vec::from_iter(old.map(|_| Change::Mode(scope.clone(), None))),
        summary: format!("removed the mode of {}", described(scope)),
        answer: json!({"mode": access.state.effective_mode(scope).name()}),
    })
}

//! Changes the settings and the mode of a subject, a context or the whole registry.

use dlog_security::acl::{Operation, Resource};
use serde_json::{Value, json};

use super::{Plan, check_writable, described};
use crate::error::{Code, Error, Result};
use crate::record::{Change, to_json};
use crate::rights::{self, Access, Action};
use crate::settings::{self, ALIAS, Config, LEVEL, Level, Mode};
use crate::subject::{self, Name};

/// The most bytes of the settings of one scope.
const MAX_CONFIG_BYTES: usize = 64 << 10;

/// Decides a change of some settings. `null` removes a setting, and the others stay.
pub(crate) fn set_config(access: &Access<'_>, scope: &Name, request: &Config) -> Result<Plan> {
    access.require(Action::Configure, scope)?;
    subject::check_scope(scope)?;
    check_writable(access.state, scope)?;
    let mut given = checked(scope, request)?;
    if let Some(Value::String(target)) = given.get(ALIAS) {
        check_alias(access, scope, target)?;
    }
    check_effect(access, scope, &given)?;
    let old = access.state.configs().get(scope);
    let mut config = old.cloned().unwrap_or_default();
    config.extend(given.clone());
    config.retain(|_, value| !value.is_null());
    check_size(&config)?;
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
    given.retain(|_, value| !value.is_null());
    let config = (!config.is_empty()).then_some(config);
    if let Some(level) = given.remove(LEVEL) {
        given.insert("compatibility".to_owned(), level);
    }
    Ok(Plan {
        changes: Vec::from_iter(
            (old != config.as_ref()).then(|| Change::Config(scope.clone(), config)),
        ),
        summary,
        answer: given.into(),
    })
}

/// Returns the settings of a request as they are stored, and `null` for those that it removes.
fn checked(scope: &str, request: &Config) -> Result<Config> {
    let mut request = request.clone();
    // The level has two names. Clients send an empty one that they have not set.
    let levels = ["compatibility", LEVEL].map(|name| request.remove(name));
    let level = levels
        .into_iter()
        .flatten()
        .filter(|it| it != "")
        .min_by_key(Value::is_null);
    request.extend(level.map(|level| (LEVEL.to_owned(), level)));
    request.remove("subject");
    if request.is_empty() {
        return Err(Level::invalid());
    }
    check_size(&request)?;
    for (name, value) in &mut request {
        *value = settings::checked(scope, name, value)?.unwrap_or_default();
    }
    Ok(request)
}

fn check_size(config: &Config) -> Result<()> {
    if to_json(config).len() > MAX_CONFIG_BYTES {
        return Err(Code::BodyTooLarge.error(format!(
            "The settings have more than {MAX_CONFIG_BYTES} bytes."
        )));
    }
    Ok(())
}

/// Refuses a target that the caller may not read, or that is an alias itself.
fn check_alias(access: &Access<'_>, alias: &Name, target: &str) -> Result<()> {
    let target = subject::qualify(subject::split(alias).0, target);
    access.require(Action::Read, &target)?;
    if target == *alias || access.state.alias(&target).is_some() {
        return Err(Code::NotPermitted.error(format!(
            "An alias cannot stand for the alias '{target}'. Name a subject."
        )));
    }
    Ok(())
}

/// Refuses other settings for an alias, because those of its target apply.
fn check_effect(access: &Access<'_>, scope: &Name, given: &Config) -> Result<()> {
    let target = match given.get(ALIAS) {
        Some(new) => new
            .as_str()
            .map(|it| subject::qualify(subject::split(scope).0, it)),
        None => access.state.alias(scope),
    };
    let Some(target) = target else {
        return Ok(());
    };
    // Beside the alias, clients send back the answer to a GET, and a switch that they have not set.
    let mut current = access.state.effective_config(scope);
    current.entry("normalize").or_insert(Value::Bool(false));
    for (name, value) in given {
        let is_repeated = given.contains_key(ALIAS) && current.get(name) == Some(value);
        if name != ALIAS && !value.is_null() && !is_repeated {
            return Err(Code::NotPermitted.error(format!(
                "As an alias, '{scope}' uses the settings of '{target}'. Set {name} for that subject."
            )));
        }
    }
    Ok(())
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

/// Decides the removal of a scope's own mode. The answer has the old one. `recursive` includes the subjects of a context.
pub(crate) fn delete_mode(access: &Access<'_>, scope: &Name, recursive: bool) -> Result<Plan> {
    access.require(Action::Configure, scope)?;
    let old = access.state.modes().get(scope);
    if old.is_none() && !subject::is_wide(scope) {
        return Err(Error::no_subject(scope));
    }
    let with_subjects = recursive && subject::is_wide(scope);
    let removed = access
        .state
        .modes()
        .keys()
        .filter(|it| *it == scope || with_subjects && subject::has_prefix(it, scope));
    let changes = removed.map(|it| {
        access
            .require(Action::Configure, it)
            .map(|()| Change::Mode(it.clone(), None))
    });
    Ok(Plan {
        changes: changes.collect::<Result<_>>()?,
        summary: format!("removed the mode of {}", described(scope)),
        answer: json!({"mode": access.state.effective_mode(scope).name()}),
    })
}

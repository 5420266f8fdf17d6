//! Compares a new schema with the versions of its subject.

use dlog_schemas::limits::MAX_INCOMPATIBILITIES;
use dlog_schemas::{Checks, Schema};

use crate::content::Content;
use crate::error::{Code, Result};
use crate::parse::parse;
use crate::record::{Version, VersionName};
use crate::settings::{self, LEVEL, Level};
use crate::state::{Deleted, State};
use crate::subject::Name;

/// Returns the level of a subject.
pub(crate) fn level(state: &State, subject: &str) -> Result<Level> {
    Level::parse(
        state.effective_config(subject)[LEVEL]
            .as_str()
            .unwrap_or_default(),
    )
}

/// Returns the reasons why the level of a subject refuses a schema as its next version.
pub(crate) fn against_subject(
    state: &State,
    subject: &Name,
    content: &Content,
    new: &Schema,
) -> Result<Vec<String>> {
    let level = level(state, subject)?;
    let config = state.effective_config(subject);
    let group = config
        .get("compatibilityGroup")
        .and_then(|name| name.as_str());
    let is_in_group = |old: &Version| {
        group.is_none_or(|name| {
            content
                .property(name)
                .is_none_or(|own| old.content.property(name) == Some(own))
        })
    };
    let versions = state
        .versions(subject, Deleted::Hidden)
        .rev()
        .filter(|(_, old)| is_in_group(old));
    let mut reasons = Vec::new();
    for (name, old) in versions.take(if level.is_transitive() { usize::MAX } else { 1 }) {
        reasons.extend(against_version(state, level, (name, old), new)?);
        if reasons.len() >= MAX_INCOMPATIBILITIES {
            break;
        }
    }
    Ok(reasons)
}

/// Returns the reasons why a level refuses a schema after one version.
pub(crate) fn against_version(
    state: &State,
    level: Level,
    ((subject, number), old): (&VersionName, &Version),
    new: &Schema,
) -> Result<Vec<String>> {
    let mut reasons = Vec::new();
    if !level.is_backward() && !level.is_forward() {
        return Ok(reasons);
    }
    let old = parse(state, subject, &old.content, Checks::Lenient).map_err(|error| {
        Code::InvalidSchema.error(format!(
            "Version {number} of '{subject}' cannot be compared; delete it, or set the level NONE. {error}"
        ))
    })?;
    let policy = settings::policy(&state.effective_config(subject));
    if level.is_backward() {
        let found = new.incompatibilities_under(policy, &old).into_iter();
        reasons.extend(found.map(|it| {
            format!("{it} (the new schema as the reader, version {number} as the writer)")
        }));
    }
    if level.is_forward() {
        let found = old.incompatibilities_under(policy, new).into_iter();
        reasons.extend(found.map(|it| {
            format!("{it} (version {number} as the reader, the new schema as the writer)")
        }));
    }
    Ok(reasons)
}

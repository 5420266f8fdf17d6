//! Finds the subject that a request means: follows its alias, and searches the contexts.
//!
//! A client without a context names its subject without one. So reads search the other contexts, in the order of their names.

use crate::error::{Code, Result};
use crate::record::{Id, Version, VersionName};
use crate::rights::{Access, Action};
use crate::state::{State, id_in};
use crate::subject::{self, DEFAULT_CONTEXT, Name};

/// Returns the target of an alias, or the subject itself. The caller still needs its rights on the result.
pub(crate) fn unaliased(access: &Access<'_>, subject: &Name) -> Result<Name> {
    match access.state.alias(subject) {
        Some(target) => access.require(Action::Read, subject).map(|()| target),
        None => Ok(subject.clone()),
    }
}

/// Whether a subject has an id. A subject without a context stands for its name in all contexts.
pub(crate) fn has_id(state: &State, subject: &str, id: &Id) -> bool {
    let name = subject::qualify(&id.0, subject);
    state.users_below(id, &name).next() == Some(&name)
}

/// Returns the id that a number means for the readers of a subject, if the subject has it.
pub(crate) fn id_of(state: &State, subject: &str, number: i32) -> Option<Id> {
    state
        .ids_numbered(number)
        .find(|id| has_id(state, subject, id))
}

/// Returns the version that `find` returns for a subject, or else for its name in another context.
pub(crate) fn version<'a>(
    access: &Access<'_>,
    subject: &Name,
    find: impl Fn(&Name) -> Result<(VersionName, &'a Version)>,
) -> Result<(VersionName, &'a Version)> {
    let (state, subject) = (access.state, &unaliased(access, subject)?);
    access.require(Action::Read, subject)?;
    let is_missing = |code| matches!(code, Code::NoSubject | Code::NoVersion | Code::NoSchema);
    let error = match find(subject) {
        Err(error) if is_missing(error.code) && subject::split(subject).0 == DEFAULT_CONTEXT => {
            error
        }
        result => return result,
    };
    // A serializer writes the id of the result, so the readers of the subject must get the same schema for it.
    let is_unambiguous = |(name, version): &(VersionName, &Version)| {
        id_of(state, subject, version.id)
            .is_some_and(|id| state.content(&id) == state.content(&id_in(&name.0, version.id)))
    };
    state
        .contexts()
        .map(|context| subject::qualify(context, subject))
        .filter(|other| other != subject && access.sees(other))
        .filter_map(|other| find(&other).ok())
        .find(is_unambiguous)
        .ok_or(error)
}

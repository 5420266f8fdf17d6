//! Finds the id that a record means. Its number does not say its context, and several contexts may have its GUID.

use dlog_schemas::{Part, SchemaName};

use crate::error::{Code, Result};
use crate::record::Id;
use crate::resolve;
use crate::rights::Access;
use crate::state::State;
use crate::subject::{self, DEFAULT_CONTEXT, Name, named_topic};

/// The id of a record's schema.
pub(crate) struct Located {
    pub id: Id,
    /// Whether a subject of the record's topic has it.
    pub is_own: bool,
}

/// Returns the id if a subject of the topic has it: `T-key` or `T-value`, or `T-RECORD`. Soft-deleted versions count.
///
/// Such a subject may be an alias. An alias of the default context comes first, as it does for deserializers.
pub(crate) fn own(state: &State, topic: &str, part: Part, name: SchemaName) -> Option<Id> {
    let describes = |subject: &Name| match named_topic(subject) {
        Some(named) => named == topic && subject.ends_with(part.name()),
        None => state.topic(subject).is_none_or(|stored| **stored == *topic),
    };
    let prefix = |context: &str| subject::qualify(context, &format!("{topic}-"));
    let has_alias = |context: &str, id: &Id| {
        state
            .aliases_below(prefix(context))
            .any(|(alias, target)| describes(alias) && resolve::has_id(state, &target, id))
    };
    let is_own =
        |id: &Id| state.users_below(id, &prefix(&id.0)).any(describes) || has_alias(&id.0, id);
    let find = |fits: &dyn Fn(&Id) -> bool| match name {
        SchemaName::Id(number) => state.ids_numbered(number).find(fits),
        SchemaName::Guid(guid) => state.ids_of(guid).find(|id| fits(id)).cloned(),
    };
    find(&|id| has_alias(DEFAULT_CONTEXT, id)).or_else(|| find(&is_own))
}

/// Returns an id that the caller may read. The subjects of the topic come first, and then the default context.
pub(crate) fn readable(
    access: &Access<'_>,
    topic: &str,
    part: Part,
    name: SchemaName,
) -> Result<Located> {
    let state = access.state;
    let ids: Vec<_> = match (
        access
            .sees_topic(topic)
            .then(|| own(state, topic, part, name))
            .flatten(),
        name,
    ) {
        (Some(id), _) => vec![(id, true)],
        (None, SchemaName::Id(number)) => vec![((DEFAULT_CONTEXT.into(), number), false)],
        (None, SchemaName::Guid(guid)) => {
            state.ids_of(guid).map(|id| (id.clone(), false)).collect()
        }
    };
    if !ids.iter().any(|(id, _)| state.content(id).is_some()) {
        return Err(Code::NoSchema.error(format!("the registry has no schema {name}")));
    }
    let found = ids
        .into_iter()
        .find(|(id, _)| access.readable_subject(id).is_some());
    let principal = &access.caller.principal;
    found
        .map(|(id, is_own)| Located { id, is_own })
        .ok_or_else(|| {
            Code::Forbidden.error(format!(
                "{principal} lacks the permission DESCRIBE on the topics of the schema {name}"
            ))
        })
}

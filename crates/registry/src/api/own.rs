//! The answers of the routes below `/dlog` that the console and the commands read.
//!
//! The GET routes are `/dlog/subjects`, `/dlog/subjects/{s}/topics`, `/dlog/subjects/{s}/versions/{n}`, `/dlog/topics/{t}/{key or
//! value}/{id}`, `/dlog/export` and `/dlog/adopt`. Changes use POST on `/dlog/import` and `/dlog/adopt`.

use std::collections::{BTreeMap, BTreeSet};

use dlog_schemas::{Part, SchemaName};
use serde::Serialize;
use serde_json::{Value, json};

use super::route::Query;
use crate::error::{Code, Result};
use crate::record::{Version, VersionName};
use crate::records::{Bundle, locate};
use crate::rights::{Access, Action};
use crate::settings::LEVEL;
use crate::state::{Deleted, Which, id_in};
use crate::subject::Name;
use crate::{contract, resolve};

/// The registry that writes `_schemas`.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Owner {
    None,
    This,
    Other,
}

/// Returns a page of the subjects, each with its latest version.
pub(super) fn overview(access: &Access<'_>, query: &Query, owner: Owner) -> Result<Value> {
    let (state, topic) = (access.state, query.text("topic"));
    let search = query.text("search").unwrap_or_default().to_lowercase();
    let live = state.versions_after(None).filter(|(_, it)| !it.is_deleted);
    let mut subjects: Vec<_> = live.map(|((subject, _), _)| subject).collect();
    subjects.dedup();
    subjects.retain(|subject| {
        (topic.is_none() || existing_topic(access, subject) == topic)
            && (search.is_empty() || subject.to_lowercase().contains(&search))
            && access.sees(subject)
    });
    let row = |subject: &Name| {
        let ((_, number), version) = state.find(subject, Which::Latest, Deleted::Hidden)?;
        Ok(json!({
            "subject": subject,
            "schemaType": version.content.schema_type.name(),
            "version": number,
            "id": version.id,
            "versions": state.versions(subject, Deleted::Hidden).count(),
            LEVEL: state.effective_config(subject)[LEVEL],
            "topic": existing_topic(access, subject),
        }))
    };
    let rows: Result<Vec<_>> = query
        .page(subjects.iter().copied())?
        .into_iter()
        .map(row)
        .collect();
    Ok(json!({"total": subjects.len(), "subjects": rows?, "owner": owner}))
}

/// Returns the topic of a subject, if it exists and the caller may know that.
fn existing_topic<'a>(access: &'a Access<'_>, subject: &'a Name) -> Option<&'a str> {
    // Only an adoption stores the topics of another registry's subjects.
    let topic = access
        .topic_of(subject)
        .or_else(|| access.topic_to_store(subject))?;
    ((access.has_topic)(topic) && access.sees_topic(topic)).then_some(topic)
}

/// Returns the topics that use a subject: its own, and those whose subjects share an id with it or refer to it.
pub(super) fn topics(access: &Access<'_>, subject: &Name) -> Result<Value> {
    let (state, subject) = (access.state, &resolve::unaliased(access, subject)?);
    access.require(Action::Read, subject)?;
    state.find(subject, Which::Latest, Deleted::Shown)?;
    let id_of = |((subject, _), version): (&VersionName, &Version)| id_in(subject, version.id);
    let mut open: Vec<_> = state
        .versions(subject, Deleted::Hidden)
        .map(id_of)
        .collect();
    let (mut seen, mut topics) = (BTreeSet::new(), BTreeMap::new());
    while let Some(id) = open.pop() {
        if !seen.insert(id.clone()) {
            continue;
        }
        for name in state
            .users(&id)
            .filter(|name| state.version(name).is_some_and(|it| !it.is_deleted))
        {
            open.extend(state.referrers(name, Deleted::Hidden).map(id_of));
            if let Some(topic) = existing_topic(access, &name.0) {
                topics.insert(name.0.clone(), json!({"topic": topic, "subject": name.0}));
            }
        }
    }
    Ok(topics.into_values().collect())
}

/// Returns the schema that a record names.
pub(super) fn for_record(
    access: &Access<'_>,
    topic: &str,
    part: Part,
    name: SchemaName,
) -> Result<Bundle> {
    let found = locate::readable(access, topic, part, name)?;
    Bundle::new(access.state, &found.id, found.is_own)
}

/// Returns a version that records can be encoded with. `place` is the topic and the part that they are written to.
pub(super) fn with_imports(
    access: &Access<'_>,
    subject: &Name,
    which: Which,
    place: Option<(&str, Part)>,
) -> Result<Bundle> {
    let ((subject, number), version) = resolve::version(access, subject, |it| {
        access.state.find(it, which, Deleted::Hidden)
    })?;
    if place.is_some()
        && let Some(rule) = contract::write_transform(&version.content)
    {
        return Err(Code::NotPermitted.error(format!(
            "Version {number} of '{subject}' has the rule {}, which changes records before they are written. Write them with a serializer that runs rules.", rule["name"]
        )));
    }
    let id = id_in(&subject, version.id);
    if access.state.content(&id) != Some(&version.content) {
        return Err(Code::NotPermitted.error(format!(
            "The id {} of this version belongs to another schema. Register the schema again.",
            version.id
        )));
    }
    let read = place.and_then(|(topic, part)| {
        locate::readable(access, topic, part, SchemaName::Id(version.id)).ok()
    });
    if let Some(other) = read.filter(|it| access.state.content(&it.id) != Some(&version.content)) {
        return Err(Code::NotPermitted.error(format!(
            "Consumers of this topic would resolve the id {} to a schema in the context {}. Register the schema there.", version.id, other.id.0
        )));
    }
    Bundle::new(access.state, &id, true)
}

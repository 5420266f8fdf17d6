//! Finds a schema among the versions of a subject, or adds it.

use std::sync::Arc;

use dlog_schemas::limits::{MAX_IMPORTS, MAX_SCHEMA_BYTES};
use dlog_schemas::{Checks, Format, Schema};
use dlog_security::acl::{Operation, Resource};
use serde::Deserialize;

use super::{check_writable, compatibility};
use crate::content::{Content, or_default};
use crate::error::{Code, Result};
use crate::parse::{imports, invalid, parse};
use crate::record::{Change, Version, VersionName, to_json};
use crate::rights::{self, Access, Action};
use crate::settings::Mode;
use crate::state::{Deleted, State, Which, id_in, target};
use crate::subject::{self, Name};

/// The most bytes of a text as it is stored. Full names can make it longer than the submitted text.
const MAX_STORED_BYTES: usize = 2 * MAX_SCHEMA_BYTES;

/// The most bytes of the metadata of a schema, and of its rules. Later versions inherit them.
const MAX_EXTRA_BYTES: usize = 64 << 10;

/// The body of a request with a schema.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Submission {
    /// Only an import has a positive one.
    #[serde(default, deserialize_with = "or_default")]
    pub id: i32,
    /// If it is positive, the new version must get this number.
    #[serde(default, deserialize_with = "or_default")]
    pub version: i32,
    #[serde(flatten)]
    pub content: Content,
}

/// A submitted schema that was parsed.
pub(crate) struct Candidate {
    /// The content as it would be stored.
    pub content: Content,
    pub schema: Schema,
    is_normalized: bool,
}

/// The version that a schema has after its registration, and the records that add it.
pub(crate) struct Registration {
    pub name: VersionName,
    pub version: Version,
    pub changes: Vec<Change>,
}

impl Candidate {
    /// Parses a submitted schema. The caller must be able to read each version that it refers to.
    pub fn new(
        access: &Access<'_>,
        subject: &Name,
        given: &Content,
        normalize: bool,
        checks: Checks,
    ) -> Result<Self> {
        let state = access.state;
        let mut content = with_checked_references(access, subject, given)?;
        let config = state.effective_config(subject);
        let checks = match config.get("validateNewSchemas") == Some(&false.into()) {
            true => Checks::Lenient,
            false => checks,
        };
        let schema = parse(state, subject, &content, checks)?;
        let is_normalized = normalize || config.get("normalize") == Some(&true.into());
        content.schema = if is_normalized {
            content
                .references
                .sort_by(|one, other| one.name.cmp(&other.name));
            content.references.dedup();
            schema.normalized_text()
        } else {
            schema.text()
        };
        if content.schema.len() > MAX_STORED_BYTES {
            return Err(Code::SchemaTooLarge.error(format!(
                "The schema has more than {MAX_STORED_BYTES} bytes with its full names."
            )));
        }
        Ok(Self {
            content,
            schema,
            is_normalized,
        })
    }

    /// Returns the newest version of a subject that has this schema. Metadata and rules count only if the candidate has some.
    pub fn find<'a>(
        &self,
        state: &'a State,
        subject: &Name,
        deleted: Deleted,
    ) -> Option<(&'a VersionName, &'a Version)> {
        let own = &self.content;
        let similar = || {
            state
                .versions(subject, deleted)
                .rev()
                .filter(|(_, Version { id, content, .. })| {
                    // Another registry may have given the id to an earlier text. New records must not get it.
                    state.content(&id_in(subject, *id)) == Some(content)
                        && content.schema_type == own.schema_type
                        && content.references.len() == own.references.len()
                        && own
                            .references
                            .iter()
                            .all(|it| content.references.contains(it))
                        && (own.metadata.is_none() || own.metadata == content.metadata)
                        && (own.rule_set.is_none() || own.rule_set == content.rule_set)
                })
        };
        similar()
            .find(|(_, version)| version.content.schema == own.schema)
            .or_else(|| {
                // Another registry may have stored the same schema with another text.
                let text = self.comparable_text(&self.schema);
                similar().find(|(_, version)| {
                    let stored = parse(state, subject, &version.content, Checks::Lenient);
                    stored.is_ok_and(|stored| self.comparable_text(&stored) == text)
                })
            })
    }

    /// The order of Protobuf's messages has a meaning: records name a message by its index.
    fn comparable_text(&self, schema: &Schema) -> String {
        match schema.format() == Format::Protobuf && !self.is_normalized {
            true => schema.text(),
            false => schema.normalized_text(),
        }
    }
}

/// Checks the size of a schema and the right to its references. Replaces the version -1 of a reference by the latest one.
fn with_checked_references(access: &Access<'_>, subject: &str, given: &Content) -> Result<Content> {
    if given.schema.len() > MAX_SCHEMA_BYTES {
        let bytes = given.schema.len();
        return Err(Code::SchemaTooLarge.error(format!(
            "The schema has {bytes} bytes; the limit is {MAX_SCHEMA_BYTES}."
        )));
    }
    if given.references.len() > MAX_IMPORTS {
        return Err(invalid(format!(
            "it has more than {MAX_IMPORTS} references"
        )));
    }
    check_extras(given)?;
    let mut content = given.clone();
    for reference in &mut content.references {
        let (name, _) = target(subject, reference);
        access.require(Action::Read, &name)?;
        if reference.version == -1 {
            let latest = access.state.find(&name, Which::Latest, Deleted::Hidden);
            reference.version = latest.map_err(invalid)?.0.1;
        }
    }
    Ok(content)
}

fn check_extras(content: &Content) -> Result<()> {
    let is_wrong =
        |extra: &serde_json::Value| !extra.is_object() || to_json(extra).len() > MAX_EXTRA_BYTES;
    if [&content.metadata, &content.rule_set]
        .into_iter()
        .flatten()
        .any(|extra| is_wrong(extra))
    {
        return Err(invalid(format!(
            "metadata and ruleSet must be objects of at most {MAX_EXTRA_BYTES} bytes"
        )));
    }
    Ok(())
}

/// Decides a registration.
pub(crate) fn register(
    access: &Access<'_>,
    subject: &Name,
    given: &Submission,
    normalize: bool,
) -> Result<Registration> {
    let state = access.state;
    subject::check_subject(subject)?;
    if given.id > 0 {
        rights::require(access.caller, Operation::Alter, Resource::CLUSTER)?;
        check_mode(state, subject, Mode::Import)?;
        parse(state, subject, &given.content, Checks::Lenient)?;
        return import(access, subject, given, false);
    }
    access.require(Action::Register, subject)?;
    // A known schema keeps its id, even if the checks of new schemas would refuse it. Those have the better errors.
    if let Ok(known) = Candidate::new(access, subject, &given.content, normalize, Checks::Lenient)
        && let Some((name, version)) = known.find(state, subject, Deleted::Hidden)
        && (given.version <= 0 || given.version == name.1)
    {
        return Ok(unchanged(name.clone(), version));
    }
    check_mode(state, subject, Mode::ReadWrite)?;
    let new = Candidate::new(access, subject, &given.content, normalize, Checks::Strict)?;
    let number = next_number(state, subject)?;
    if given.version > 0 && given.version != number {
        return Err(invalid(format!(
            "the next version of '{subject}' is {number}, not {}",
            given.version
        )));
    }
    let content = inherit(state, subject, new.content);
    check_live_references(state, subject, &content)?;
    check_compatible(state, subject, &content, &new.schema)?;
    let version = Version {
        id: id_for(state, subject, &content)?,
        content: Arc::new(content),
        is_deleted: false,
    };
    Ok(added(access, (subject.clone(), number), version))
}

/// Decides the import of a version with its id. The text stays unchanged, so that its GUID does.
pub(super) fn import(
    access: &Access<'_>,
    subject: &Name,
    given: &Submission,
    is_deleted: bool,
) -> Result<Registration> {
    let (state, id) = (access.state, given.id);
    check_extras(&given.content)?;
    let mut content = given.content.clone();
    // A text that only the old registry can parse keeps its id, too.
    imports(state, subject, &content)?;
    // Only some clients read a Protobuf descriptor in place of a text.
    if content.schema_type == Format::Protobuf && !content.schema.contains([' ', ';']) {
        content.schema = parse(state, subject, &content, Checks::Lenient)?.text();
    }
    let is_same = |old: &Version| old.id == id && *old.content == content;
    let number = match given.version {
        1.. => given.version,
        _ => match state
            .versions(subject, Deleted::Hidden)
            .find(|(_, old)| is_same(old))
        {
            Some(((_, number), _)) => *number,
            None => next_number(state, subject)?,
        },
    };
    let name = (subject.clone(), number);
    let refusal = match state.version(&name) {
        Some(old) if is_same(old) && old.is_deleted == is_deleted => {
            return Ok(unchanged(name, old));
        }
        Some(old) if !is_same(old) => {
            format!("Version {number} of '{subject}' exists with another schema or id.")
        }
        _ if state.is_taken(&id_in(subject, id), &content) => {
            format!("The id {id} belongs to another schema.")
        }
        _ => {
            let content = Arc::new(content);
            return Ok(added(
                access,
                name,
                Version {
                    id,
                    content,
                    is_deleted,
                },
            ));
        }
    };
    Err(Code::NotPermitted.error(refusal))
}

fn unchanged(name: VersionName, version: &Version) -> Registration {
    Registration {
        name,
        version: version.clone(),
        changes: Vec::new(),
    }
}

fn added(access: &Access<'_>, name: VersionName, version: Version) -> Registration {
    let subject = &name.0;
    let mut changes = vec![Change::Version(name.clone(), Some(version.clone()))];
    if !access.state.has_subject(subject, Deleted::Shown)
        && let Some(topic) = access.topic_to_store(subject)
    {
        changes.push(Change::Topic(subject.clone(), Some(topic.into())));
    }
    Registration {
        name,
        version,
        changes,
    }
}

fn check_mode(state: &State, subject: &str, needed: Mode) -> Result<()> {
    check_writable(state, subject)?;
    let refusal = match needed {
        _ if state.effective_mode(subject) == needed => return Ok(()),
        Mode::Import => {
            format!("A schema with an id needs the mode IMPORT, which '{subject}' does not have.")
        }
        _ => format!("The mode of '{subject}' is IMPORT, so a new schema needs an id."),
    };
    Err(Code::NotPermitted.error(refusal))
}

/// Refuses a new schema that refers to a deleted version.
pub(crate) fn check_live_references(state: &State, subject: &str, content: &Content) -> Result<()> {
    let mut targets = content.references.iter().map(|it| target(subject, it));
    match targets.find(|name| state.version(name).is_none_or(|it| it.is_deleted)) {
        Some((subject, number)) => Err(invalid(format!(
            "it refers to version {number} of the subject '{subject}', which is deleted"
        ))),
        None => Ok(()),
    }
}

fn check_compatible(
    state: &State,
    subject: &Name,
    content: &Content,
    schema: &Schema,
) -> Result<()> {
    let reasons = compatibility::against_subject(state, subject, content, schema)?;
    if reasons.is_empty() {
        return Ok(());
    }
    let level = compatibility::level(state, subject)?.name();
    Err(Code::Incompatible.error(format!(
        "The schema is incompatible with an earlier version of '{subject}' at the level {level}: {}",
        reasons.join("; ")
    )))
}

/// Gives a schema without metadata or rules those of the latest version. Serializers register only the text.
fn inherit(state: &State, subject: &Name, mut content: Content) -> Content {
    if let Ok((_, latest)) = state.find(subject, Which::Latest, Deleted::Hidden) {
        content.metadata = content.metadata.or_else(|| latest.content.metadata.clone());
        content.rule_set = content.rule_set.or_else(|| latest.content.rule_set.clone());
    }
    content
}

fn next_number(state: &State, subject: &Name) -> Result<i32> {
    let last = state.versions(subject, Deleted::Shown).next_back();
    let next = last.map_or(Some(1), |((_, number), _)| number.checked_add(1));
    next.ok_or_else(|| {
        Code::NotPermitted.error(format!("'{subject}' has used all version numbers."))
    })
}

/// Returns the id that the context has for this content, or its next id.
fn id_for(state: &State, subject: &str, content: &Content) -> Result<i32> {
    let context = subject::split(subject).0;
    let mut same_guid = state.ids_of(content.guid()).filter(|id| *id.0 == *context);
    if let Some((_, id)) =
        same_guid.find(|id| state.content(id).is_some_and(|known| **known == *content))
    {
        return Ok(*id);
    }
    let next = i32::try_from(state.last_id(context).saturating_add(1));
    next.map_err(|_| Code::NotPermitted.error("The context has used all ids."))
}

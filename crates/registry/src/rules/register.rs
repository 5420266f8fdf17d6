//! Finds a schema among the versions of a subject, or adds it.

use std::sync::Arc;

use dlog_schemas::limits::{MAX_IMPORTS, MAX_SCHEMA_BYTES};
use dlog_schemas::{Checks, Format, Schema};
use dlog_security::acl::{Operation, Resource};
use serde::Deserialize;
use serde_json::Value;

use super::{check_writable, compatibility};
use crate::content::{Content, or_default};
use crate::contract::{self, Contract};
use crate::error::{Code, Result};
use crate::parse::{imports, invalid, parse};
use crate::record::{Change, Version, VersionName, to_json};
use crate::rights::{self, Access, Action};
use crate::settings::{Config, Mode};
use crate::state::{Deleted, State, Which, id_in, target};
use crate::subject::{self, Name};

/// The most bytes of a text as it is stored. Full names can make it longer than the submitted text.
const MAX_STORED_BYTES: usize = 2 * MAX_SCHEMA_BYTES;

/// The most bytes of the metadata of a schema, and of its rules. Later versions inherit them.
const MAX_EXTRA_BYTES: usize = 64 << 10;

/// The body of a request with a schema.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Submission {
    /// Only an import has a positive one.
    #[serde(default, deserialize_with = "or_default")]
    pub id: i32,
    /// If it is positive, the new version must get this number.
    #[serde(default, deserialize_with = "or_default")]
    pub version: i32,
    #[serde(flatten)]
    pub content: Content,
    #[serde(default, deserialize_with = "or_default")]
    pub schema_tags_to_add: Vec<Value>,
    #[serde(default, deserialize_with = "or_default")]
    pub schema_tags_to_remove: Vec<Value>,
    #[serde(default, deserialize_with = "or_default")]
    pub propagate_schema_tags: bool,
}

impl Submission {
    /// Refuses changes of tags. Rules find their fields by tags, so an ignored change could leave a field unmasked.
    pub fn check_supported(&self) -> Result<()> {
        if self.schema_tags_to_add.is_empty()
            && self.schema_tags_to_remove.is_empty()
            && !self.propagate_schema_tags
        {
            return Ok(());
        }
        Err(Code::NotPermitted.error(
            "This registry does not support schemaTagsToAdd, schemaTagsToRemove and propagateSchemaTags. Write the tags into the schema or its metadata.",
        ))
    }
}

/// A submitted schema that was parsed.
pub(crate) struct Candidate {
    /// The content with the text that would be stored.
    pub content: Content,
    pub schema: Schema,
    is_normalized: bool,
    /// The settings of the subject.
    config: Config,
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
            config,
        })
    }

    /// Returns the version that a registration keeps: the newest one with this schema that the settings would not change.
    pub fn registered<'a>(
        &self,
        state: &'a State,
        subject: &Name,
    ) -> Option<(&'a VersionName, &'a Version)> {
        self.find(state, subject, Deleted::Hidden, &[&self.config])
    }

    /// Returns the newest version with this schema. It may be older than the defaults and overrides of the settings.
    pub fn look_up<'a>(
        &self,
        state: &'a State,
        subject: &Name,
        deleted: Deleted,
    ) -> Option<(&'a VersionName, &'a Version)> {
        self.find(state, subject, deleted, &[&self.config, &Config::new()])
    }

    /// Returns the content of the next version of a subject, with its whole contract.
    pub fn as_next_version(&self, state: &State, subject: &Name) -> Result<Content> {
        if let Some(rule_set) = &self.content.rule_set {
            contract::check_rule_set(rule_set).map_err(|cause| {
                Code::InvalidRuleSet.error(format!("Invalid ruleSet: {cause}."))
            })?;
        }
        let latest = state.versions(subject, Deleted::Hidden).next_back();
        let mut inherited = latest
            .map(|(_, it)| Content::clone(&it.content))
            .unwrap_or_default();
        contract::renumber(&mut inherited, next_number(state, subject)?);
        let contract = Contract::new(&self.config, &self.content, &inherited);
        let content = Content {
            metadata: contract.metadata,
            rule_set: contract.rule_set,
            ..self.content.clone()
        };
        check_extras(&content)?;
        check_live_references(state, subject, &content)?;
        Ok(content)
    }

    /// Returns the newest version that has this schema, and its contract under one of the settings.
    fn find<'a>(
        &self,
        state: &'a State,
        subject: &Name,
        deleted: Deleted,
        configs: &[&Config],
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
                })
        };
        let has_contract = |Version { content, .. }: &Version| {
            configs
                .iter()
                .any(|config| Contract::new(config, own, content).describes(content))
        };
        similar()
            .find(|(_, version)| version.content.schema == own.schema && has_contract(version))
            .or_else(|| {
                // Another registry may have stored the same schema with another text.
                let text = self.comparable_text(&self.schema);
                similar().find(|(_, version)| {
                    let stored = parse(state, subject, &version.content, Checks::Lenient);
                    stored.is_ok_and(|stored| self.comparable_text(&stored) == text)
                        && has_contract(version)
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
    let is_wrong = |extra: &Value| !extra.is_object() || to_json(extra).len() > MAX_EXTRA_BYTES;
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

/// Names the keywords of a submitted schema that `dlog.schema.check=payload` does not check.
pub(crate) fn warnings(access: &Access<'_>, subject: &Name, given: &Content) -> Vec<String> {
    if given.schema_type != Format::Json {
        return Vec::new();
    }
    let parsed = Candidate::new(access, subject, given, false, Checks::Lenient);
    parsed
        .iter()
        .flat_map(|it| it.schema.warnings())
        .map(ToString::to_string)
        .collect()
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
        && let Some((name, version)) = known.registered(state, subject)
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
    let content = new.as_next_version(state, subject)?;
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
fn check_live_references(state: &State, subject: &str, content: &Content) -> Result<()> {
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
        // Client test suites match the beginning of this message.
        "Schema being registered is incompatible with an earlier schema for subject '{subject}' at the level {level}: {}",
        reasons.join("; ")
    )))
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

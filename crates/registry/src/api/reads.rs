//! The answers of the routes that change nothing.

use std::collections::{BTreeMap, BTreeSet};

use dlog_schemas::{Checks, Format, Part};
use serde_json::{Value, json};
use uuid::Uuid;

use super::own::{self, Owner};
use super::request::Request;
use super::route::{IdPart, Read, VersionPart};
use crate::error::{Code, Error, Result};
use crate::record::{Id, Version, VersionName, to_json};
use crate::resolve;
use crate::rights::{Access, Action};
use crate::rules::register::{self, Candidate};
use crate::rules::{compatibility, transfer, with_warnings};
use crate::settings::LEVEL;
use crate::state::{Deleted, State, Which, id_in};
use crate::subject::{self, Name};

/// The most bytes of a list of schemas.
const MAX_LIST_BYTES: usize = 256 << 20;

/// Returns the body of the answer.
pub(super) fn answer(
    access: &Access<'_>,
    request: &Request,
    read: &Read,
    owner: Owner,
) -> Result<Vec<u8>> {
    let query = &request.query;
    let json = match read {
        Read::Id(number, part) => return by_id(access, request, *number, *part),
        Read::Version(subject, which, part) => {
            return version(access, request, subject, *which, *part);
        }
        Read::Root => json!({}),
        Read::Types => json!(Format::ALL.map(Format::name)),
        Read::Contexts => json!(query.page(access.state.contexts())?),
        Read::Subjects => subjects(access, request)?,
        Read::Schemas => return schemas(access, request),
        Read::Guid(guid) => by_guid(access, request, *guid)?,
        Read::Versions(subject) => versions(access, request, subject)?,
        Read::WithMetadata(subject) => with_metadata(access, request, subject)?,
        Read::Lookup(subject) => lookup(access, request, subject)?,
        Read::Compatibility(subject, which) => check(access, request, subject, *which)?,
        Read::Config(scope) => config(access, scope, query.flag("defaultToGlobal"))?,
        Read::Mode(scope) => mode(access, scope, query.flag("defaultToGlobal"))?,
        Read::Overview => own::overview(access, query, owner)?,
        Read::Topics(subject) => own::topics(access, subject)?,
        Read::ForRecord(topic, part, name) => json!(own::for_record(access, topic, *part, *name)?),
        Read::WithImports(subject, which) => {
            let part = if query.flag("key") {
                Part::Key
            } else {
                Part::Value
            };
            json!(own::with_imports(
                access,
                subject,
                *which,
                query.text("topic").zip(Some(part))
            )?)
        }
        Read::Adoption => transfer::preview_adoption(access)?,
        Read::Export => {
            let after = query
                .text("subject")
                .map(Name::from)
                .zip(query.number("version")?);
            transfer::export(access, after)?
        }
    };
    Ok(to_json(&json))
}

/// Returns the versions that a list may have.
fn listed<'a>(
    access: &'a Access<'_>,
    request: &Request,
) -> impl Iterator<Item = (&'a VersionName, &'a Version)> {
    let (prefix, deleted) = (request.query.subject_prefix(), request.query.deleted());
    access
        .state
        .versions_after(None)
        .filter(move |((subject, _), version)| {
            deleted.shows(version) && subject::has_prefix(subject, &prefix) && access.sees(subject)
        })
}

fn subjects(access: &Access<'_>, request: &Request) -> Result<Value> {
    let mut names: Vec<_> = listed(access, request)
        .map(|((subject, _), _)| subject)
        .collect();
    names.dedup();
    if request.query.flag("deletedOnly") {
        names.retain(|subject| !access.state.has_subject(subject, Deleted::Hidden));
    }
    Ok(json!(request.query.page(names.into_iter())?))
}

fn schemas(access: &Access<'_>, request: &Request) -> Result<Vec<u8>> {
    let (state, query) = (access.state, &request.query);
    let (only_latest, deleted) = (query.flag("latestOnly"), query.deleted());
    let is_latest = |name: &VersionName| {
        state
            .find(&name.0, Which::Latest, deleted)
            .is_ok_and(|(it, _)| it == *name)
    };
    let versions = listed(access, request).filter(|(name, _)| !only_latest || is_latest(name));
    let mut aliases = BTreeMap::<Name, Vec<&Name>>::new();
    if query.flag("aliases") {
        for (alias, target) in state
            .aliases_below(Name::default())
            .filter(|(it, _)| access.sees(it))
        {
            aliases.entry(target).or_default().push(alias);
        }
    }
    let mut list = vec![b'['];
    for (name, version) in query.page(versions)? {
        list.extend((list.len() > 1).then_some(b','));
        let mut json = request.version_json(state, name, version)?;
        if let Some(aliases) = aliases.get(&name.0) {
            json["aliases"] = json!(aliases);
        }
        list.extend(to_json(&json));
        if list.len() > MAX_LIST_BYTES {
            return Err(Code::BadRequest.error(format!(
                "The list has more than {MAX_LIST_BYTES} bytes. Use the parameters offset and limit."
            )));
        }
    }
    list.push(b']');
    Ok(list)
}

/// Returns the id of a request, and whether it is certain. A subject that lacks the number gives only its context, as a guess.
pub(super) fn requested_id(state: &State, request: &Request, number: i32) -> (Id, bool) {
    let query = &request.query;
    let named = query.qualify(query.text("subject").unwrap_or_default());
    if subject::is_wide(&named) {
        return (id_in(&named, number), true);
    }
    let target = state.alias(&named);
    // Records from before the alias have the ids of the named subject.
    match target
        .iter()
        .chain([&named])
        .find_map(|it| resolve::id_of(state, it, number))
    {
        Some(id) => (id, true),
        None => (id_in(target.as_ref().unwrap_or(&named), number), false),
    }
}

/// Returns a subject of an id that the caller may read.
fn subject_of(access: &Access<'_>, id: &Id) -> Result<Name> {
    let any = || {
        access
            .state
            .users(id)
            .next()
            .map(|(subject, _)| subject.clone())
    };
    let subject = access
        .readable_subject(id)
        .or_else(any)
        .ok_or_else(Error::no_schema)?;
    // This records a denial. Its message would reveal the topic.
    access.require(Action::Read, &subject).map_err(|_| {
        let principal = &access.caller.principal;
        Code::Forbidden.error(format!(
            "{principal} lacks the permission DESCRIBE on the topics of the schema {}",
            id.1
        ))
    })?;
    Ok(subject)
}

fn by_id(access: &Access<'_>, request: &Request, number: i32, part: IdPart) -> Result<Vec<u8>> {
    let (state, query) = (access.state, &request.query);
    let (id, _) = requested_id(state, request, number);
    let content = state.content(&id).ok_or_else(Error::no_schema)?;
    let subject = subject_of(access, &id)?;
    let is_shown = |name: &&VersionName| {
        state
            .version(name)
            .is_some_and(|it| query.deleted().shows(it))
    };
    let users = state
        .users(&id)
        .filter(is_shown)
        .filter(|name| access.sees(&name.0));
    Ok(to_json(&match part {
        IdPart::Text => return Ok(request.text(state, &subject, content)?.into_bytes()),
        IdPart::Whole => {
            let mut json = request.content_json(state, &subject, content)?;
            if query.flag("fetchMaxId") {
                json["maxId"] = json!(state.last_id(&id.0));
            }
            json
        }
        IdPart::Subjects => {
            let subjects: BTreeSet<_> = users.map(|(subject, _)| subject).collect();
            json!(query.page(subjects.into_iter())?)
        }
        IdPart::Versions => query
            .page(users.map(|(subject, version)| json!({"subject": subject, "version": version})))?
            .into(),
    }))
}

fn by_guid(access: &Access<'_>, request: &Request, guid: Uuid) -> Result<Value> {
    let state = access.state;
    let readable = state
        .ids_of(guid)
        .find(|id| access.readable_subject(id).is_some());
    let id = readable
        .or(state.ids_of(guid).next())
        .ok_or_else(Error::no_schema)?;
    let content = state.content(id).ok_or_else(Error::no_schema)?;
    request.content_json(state, &subject_of(access, id)?, content)
}

fn versions(access: &Access<'_>, request: &Request, subject: &Name) -> Result<Value> {
    let subject = &resolve::unaliased(access, subject)?;
    let query = &request.query;
    access.require(Action::Read, subject)?;
    access.state.find(subject, Which::Latest, query.deleted())?;
    let only_deleted = query.flag("deletedOnly");
    let all = access.state.versions(subject, query.deleted());
    let numbers = all
        .filter(|(_, it)| it.is_deleted || !only_deleted)
        .map(|((_, number), _)| number);
    Ok(json!(query.page(numbers)?))
}

fn version(
    access: &Access<'_>,
    request: &Request,
    subject: &Name,
    which: Which,
    part: VersionPart,
) -> Result<Vec<u8>> {
    let state = access.state;
    let (name, version) = resolve::version(access, subject, |it| {
        state.find(it, which, request.query.deleted())
    })?;
    Ok(match part {
        VersionPart::Whole => to_json(&request.version_json(state, &name, version)?),
        VersionPart::Text => request.text(state, &name.0, &version.content)?.into_bytes(),
        VersionPart::Referrers => {
            let referrers = state.referrers(&name, Deleted::Hidden);
            let seen = referrers.filter(|((subject, _), _)| access.sees(subject));
            let mut ids = BTreeSet::new();
            ids.extend(seen.map(|(_, version)| version.id));
            to_json(&request.query.page(ids.into_iter())?)
        }
    })
}

/// Returns the newest version whose metadata have the given properties.
fn with_metadata(access: &Access<'_>, request: &Request, subject: &Name) -> Result<Value> {
    let (state, query) = (access.state, &request.query);
    let subject = &resolve::unaliased(access, subject)?;
    access.require(Action::Read, subject)?;
    let has_all = |version: &Version| {
        let mut wanted = query.all("key").zip(query.all("value"));
        wanted.all(|(key, value)| version.content.property(key) == Some(value))
    };
    let found = state
        .versions(subject, query.deleted())
        .rfind(|(_, it)| has_all(it));
    let (name, version) = found.ok_or_else(Error::no_schema)?;
    request.version_json(state, name, version)
}

fn lookup(access: &Access<'_>, request: &Request, subject: &Name) -> Result<Value> {
    let (state, query) = (access.state, &request.query);
    let (name, version) = resolve::version(access, subject, |subject| {
        state.find(subject, Which::Latest, query.deleted())?;
        let given = request.submission()?.content;
        let candidate = Candidate::new(
            access,
            subject,
            &given,
            query.flag("normalize"),
            Checks::Lenient,
        )?;
        let found = candidate.look_up(state, subject, query.deleted());
        found
            .map(|(name, version)| (name.clone(), version))
            .ok_or_else(Error::no_schema)
    })?;
    request.version_json(state, &name, version)
}

fn check(
    access: &Access<'_>,
    request: &Request,
    subject: &Name,
    which: Option<Which>,
) -> Result<Value> {
    let subject = &resolve::unaliased(access, subject)?;
    access.require(Action::Read, subject)?;
    let reasons = incompatibilities(access, request, subject, which)?;
    let mut json = json!({"is_compatible": reasons.is_empty()});
    if request.query.flag("verbose") {
        json["messages"] = reasons.into();
        json = with_warnings(
            json,
            register::warnings(access, subject, &request.submission()?.content),
        );
    }
    Ok(json)
}

/// Compares a schema with one version. Without one, it takes the steps of a registration.
fn incompatibilities(
    access: &Access<'_>,
    request: &Request,
    subject: &Name,
    which: Option<Which>,
) -> Result<Vec<String>> {
    let (state, given) = (access.state, request.submission()?.content);
    let candidate = |checks| {
        Candidate::new(
            access,
            subject,
            &given,
            request.query.flag("normalize"),
            checks,
        )
    };
    let is_known = |it: Candidate| it.registered(state, subject).is_some();
    if which.is_none() && candidate(Checks::Lenient).is_ok_and(is_known) {
        return Ok(Vec::new());
    }
    let new = candidate(Checks::Strict)?;
    let content = new.as_next_version(state, subject)?;
    match which {
        None => compatibility::against_subject(state, subject, &content, &new.schema),
        // Build pipelines check the first schema of a subject too.
        Some(Which::Latest) if !state.has_subject(subject, Deleted::Hidden) => Ok(Vec::new()),
        Some(Which::Number(number)) if !state.has_subject(subject, Deleted::Hidden) => {
            Err(Error::no_version(number))
        }
        Some(which) => {
            let (name, old) = state.find(subject, which, Deleted::Hidden)?;
            let level = compatibility::level(state, subject)?;
            compatibility::against_version(state, level, (&name, old), &new.schema)
        }
    }
}

fn config(access: &Access<'_>, scope: &Name, inherits: bool) -> Result<Value> {
    access.require(Action::Read, scope)?;
    if inherits || subject::is_wide(scope) {
        return Ok(access.state.effective_config(scope).into());
    }
    let missing = || {
        Code::NoSubjectConfig.error(format!(
            "Subject '{scope}' has no compatibility level of its own."
        ))
    };
    let mut own = json!(access.state.configs().get(scope).ok_or_else(missing)?);
    // kafkajs fails on an answer without a level.
    own[LEVEL] = access.state.effective_config(scope)[LEVEL].clone();
    Ok(own)
}

fn mode(access: &Access<'_>, scope: &Name, inherits: bool) -> Result<Value> {
    access.require(Action::Read, scope)?;
    if !inherits && !subject::is_wide(scope) && !access.state.modes().contains_key(scope) {
        return Err(Code::NoSubjectMode.error(format!("Subject '{scope}' has no mode of its own.")));
    }
    Ok(json!({"mode": access.state.effective_mode(scope).name()}))
}

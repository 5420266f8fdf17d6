//! Moves schemas between registries: export, import, and the adoption of another registry's topic.

use std::collections::{BTreeMap, HashMap};

use dlog_metadata::schemas_topic::NAME as SCHEMAS_TOPIC;
use dlog_security::acl::{Operation, Resource};
use serde::Deserialize;
use serde_json::{Value, json};

use super::register::{self, Submission};
use super::{Plan, configure, described, unsupported, with_warnings};
use crate::content::Reference;
use crate::error::{Code, Error, Result};
use crate::record::{Change, StoredVersion, VersionName};
use crate::rights::{self, Access};
use crate::settings::{Config, Mode};
use crate::state::{ID_GAP, target};
use crate::subject::{self, DEFAULT_CONTEXT, Name};

/// A page of an export ends with the version that passes this size. It must arrive within the time limit of one request.
const PAGE_BYTES: usize = 512 << 10;

/// Returns the entries after a version, and the last version of the page if more follow. The last page has the settings.
pub(crate) fn export(access: &Access<'_>, after: Option<VersionName>) -> Result<Value> {
    let state = access.state;
    rights::require(
        access.caller,
        Operation::Read,
        Resource::topic(SCHEMAS_TOPIC),
    )?;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for (name, version) in state.versions_after(after) {
        let entry = json!(StoredVersion::new(name, version));
        bytes += entry.to_string().len();
        entries.push(entry);
        if bytes >= PAGE_BYTES {
            return Ok(json!({"entries": entries, "next": name}));
        }
    }
    let configs = state.configs().iter();
    entries.extend(configs.map(|(scope, config)| json!({"subject": scope, "config": config})));
    let topics = state.topics().iter();
    entries.extend(topics.map(|(subject, topic)| json!({"subject": subject, "topic": topic})));
    let modes = state.modes().iter();
    entries.extend(modes.map(|(scope, mode)| json!({"subject": scope, "mode": mode.name()})));
    entries.extend(
        state
            .last_ids()
            .map(|(context, id)| json!({"context": context, "lastId": id})),
    );
    Ok(json!({"entries": entries}))
}

/// Orders the entries of an import so that each version follows those that it refers to. New entries before them reserve
/// their ids, because clients may register schemas during the import.
pub fn in_import_order(entries: Vec<Value>) -> Vec<Value> {
    let subject_of = |entry: &Value| {
        subject::qualify(
            DEFAULT_CONTEXT,
            entry["subject"].as_str().unwrap_or_default(),
        )
    };
    let name_of =
        |entry: &Value| Some((subject_of(entry), i32::deserialize(&entry["version"]).ok()?));
    let places: HashMap<VersionName, usize> = entries
        .iter()
        .zip(0..)
        .filter_map(|(entry, at)| Some((name_of(entry)?, at)))
        .collect();
    let mut ordered = reservations(&entries);
    let mut is_visited = vec![false; entries.len()];
    let mut entries: Vec<_> = entries.into_iter().map(Some).collect();
    // An entry is on the stack twice: to visit its references, and to follow them.
    let mut stack: Vec<_> = (0..entries.len()).rev().map(|at| (at, false)).collect();

    while let Some((at, has_references)) = stack.pop() {
        if has_references {
            ordered.extend(entries[at].take());
        } else if let (false, Some(entry)) =
            (std::mem::replace(&mut is_visited[at], true), &entries[at])
        {
            let references =
                Vec::<Reference>::deserialize(&entry["references"]).unwrap_or_default();
            let targets = references
                .iter()
                .filter_map(|it| places.get(&target(&subject_of(entry), it)));
            stack.push((at, true));
            stack.extend(targets.map(|at| (*at, false)));
        }
    }
    ordered
}

/// Returns an entry with the highest id of each context. The list of another registry lacks the ids of removed versions, which
/// records may still use. So its ids are followed by a gap.
fn reservations(entries: &[Value]) -> Vec<Value> {
    let is_export = entries.iter().any(|entry| entry.get("lastId").is_some());
    let with_gap = |id: i64| id.saturating_add(if is_export { 0 } else { ID_GAP });
    let mut highest = BTreeMap::<&str, i64>::new();
    for entry in entries {
        let of_subject = subject::split(entry["subject"].as_str().unwrap_or_default()).0;
        if let Some(id) = entry["id"].as_i64().or(entry["lastId"].as_i64()) {
            let last = highest
                .entry(entry["context"].as_str().unwrap_or(of_subject))
                .or_default();
            *last = id.max(*last);
        }
    }
    highest
        .into_iter()
        .map(|(context, id)| json!({"context": context, "lastId": with_gap(id).min(i32::MAX.into())}))
        .collect()
}

/// Decides the import of entries, all or none. It needs no mode. An entry that the registry has already changes nothing.
pub(crate) fn import(access: &Access<'_>, entries: &[Value]) -> Result<Plan> {
    rights::require(access.caller, Operation::Alter, Resource::CLUSTER)?;
    let (mut state, mut changes) = (access.state.clone(), Vec::new());
    let (mut new_entries, mut known) = (0, 0);
    for entry in entries {
        let new = import_entry(
            &Access {
                state: &state,
                ..*access
            },
            entry,
        )
        .map_err(|error| {
            let scope = described(entry["subject"].as_str().unwrap_or_default());
            let version = entry["version"]
                .as_i64()
                .map_or_else(String::new, |it| format!("version {it} of "));
            error
                .code
                .error(format!("Cannot import {version}{scope}: {error}"))
        })?;
        if entry.get("lastId").is_none() {
            *(if new.is_empty() {
                &mut known
            } else {
                &mut new_entries
            }) += 1;
        }
        new.iter().for_each(|change| state.apply(change.clone()));
        changes.extend(new);
    }
    let warnings = unsupported::in_changes(&changes);
    Ok(Plan {
        changes,
        summary: format!("imported {new_entries} versions and settings"),
        answer: with_warnings(json!({"imported": new_entries, "known": known}), warnings),
    })
}

fn import_entry(access: &Access<'_>, entry: &Value) -> Result<Vec<Change>> {
    let scope = subject::qualify(
        DEFAULT_CONTEXT,
        entry["subject"].as_str().unwrap_or_default(),
    );
    if let Some(given) = entry.get("config") {
        subject::check_scope(&scope)?;
        // An imported level must not remove the rules that the scope has here.
        let old = access.state.configs().get(&scope);
        let mut config = old.cloned().unwrap_or_default();
        config.extend(read::<Config>(given)?);
        let is_new = old != Some(&config);
        return Ok(Vec::from_iter(
            is_new.then_some(Change::Config(scope, Some(config))),
        ));
    }
    if let Some(mode) = entry.get("mode") {
        let mode = Mode::parse(&read::<String>(mode)?)?;
        return Ok(configure::set_mode(access, &scope, mode, true)?.changes);
    }
    if let Some(last) = entry.get("lastId") {
        let (context, last): (Name, i32) = (read(&entry["context"])?, read(last)?);
        let is_new = access.state.last_id(&context) < last.into();
        return Ok(Vec::from_iter(
            is_new.then_some(Change::LastId((context, last))),
        ));
    }
    subject::check_subject(&scope)?;
    if let Some(topic) = entry.get("topic") {
        let topic: Name = read(topic)?;
        let is_new = access.state.topic(&scope) != Some(&topic);
        return Ok(Vec::from_iter(
            is_new.then_some(Change::Topic(scope, Some(topic))),
        ));
    }
    let given: Submission = read(entry)?;
    if given.id <= 0 || given.version <= 0 {
        return Err(Code::BadRequest.error("it needs an id and a version"));
    }
    Ok(register::import(access, &scope, &given, entry["deleted"] == true)?.changes)
}

fn read<'a, T: Deserialize<'a>>(value: &'a Value) -> Result<T, Error> {
    T::deserialize(value).map_err(|error| Code::BadRequest.error(error.to_string()))
}

/// Decides the records that protect the ids and rights of an adopted topic against compaction and later topics.
pub(crate) fn adopt(access: &Access<'_>) -> Plan {
    let state = access.state;
    let subjects = state.subjects();
    let unbound = subjects
        .iter()
        .filter(|subject| state.topic(subject).is_none());
    let topics = unbound.filter_map(|subject| {
        let topic = access.topic_to_store(subject)?;
        Some(Change::Topic((*subject).clone(), Some(topic.into())))
    });
    let winners = state
        .disputed()
        .map(|(id, content)| Change::Winner(id.clone(), content.clone()));
    let disputed: Vec<_> = state
        .disputed()
        .map(|((context, id), _)| json!({"context": context, "id": id}))
        .collect();
    Plan {
        changes: state
            .last_ids()
            .map(Change::LastId)
            .chain(winners)
            .chain(topics)
            .collect(),
        summary: format!("adopted the topic {SCHEMAS_TOPIC}"),
        answer: with_warnings(
            json!({
                "subjects": subjects.len(),
                "versions": state.version_count(),
                "ids": state.id_count(),
                "disputed": disputed,
            }),
            unsupported::in_state(state),
        ),
    }
}

/// Returns the answer that an adoption would have.
pub(crate) fn preview_adoption(access: &Access<'_>) -> Result<Value> {
    rights::require(access.caller, Operation::Alter, Resource::CLUSTER)?;
    Ok(adopt(access).answer)
}

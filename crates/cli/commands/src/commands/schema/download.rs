//! Reads the versions and settings of another registry, as entries of an import.
//!
//! The lists of each subject decide which versions exist and which are deleted. `GET /schemas` saves requests and names the
//! aliases, but some registries lack it, cut it, or mark no deleted versions in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dlog_cli_common::connection::note;
use dlog_cli_common::registry::encoded;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::source::{Refusal, Source};

/// The most subjects that are read at one time.
const PARALLEL_SUBJECTS: usize = 8;

/// The fields of a version that an import keeps.
const VERSION_FIELDS: [&str; 9] = [
    "subject",
    "version",
    "id",
    "schemaType",
    "references",
    "metadata",
    "ruleSet",
    "schema",
    "deleted",
];

/// The versions of a subject by their numbers.
type Versions = BTreeMap<i64, Value>;

/// Returns all versions and settings that the login may read.
pub async fn entries(source: Source) -> Result<Vec<Value>> {
    let mut subjects = BTreeMap::new();
    add_subjects(&source, "deleted=true", &mut subjects).await?;
    let defaults = config(&source, "/config?defaultToGlobal=true").await?;
    let mut entries = Vec::from_iter(config_entry("", &defaults));
    let contexts = if_served(source.list("/contexts?deleted=true").await)?.unwrap_or_default();
    for context in contexts
        .iter()
        .filter_map(Value::as_str)
        .filter(|it| *it != ".")
    {
        let scope = format!(":{}:", context.trim_matches(':'));
        add_subjects(
            &source,
            &format!("deleted=true&subjectPrefix={}", encoded(&scope)),
            &mut subjects,
        )
        .await?;
        let own = config(
            &source,
            &format!("/config/{}?defaultToGlobal=true", encoded(&scope)),
        )
        .await?;
        if own != defaults {
            entries.extend(config_entry(&scope, &own));
        }
    }
    if subjects.is_empty() {
        note(
            "warning: the registry lists no subject, so no schema is imported: it is empty, or this user may not \
             read its subjects",
        );
    }
    let (source, mut running) = (Arc::new(source), JoinSet::new());
    let mut waiting = subjects.into_iter();
    loop {
        for (subject, listed) in waiting.by_ref().take(PARALLEL_SUBJECTS - running.len()) {
            let source = source.clone();
            running.spawn(async move { subject_entries(&source, &subject, listed).await });
        }
        match running.join_next().await {
            Some(done) => entries.extend(done??),
            None => return Ok(entries),
        }
    }
}

/// Treats a route that the registry does not serve as missing.
fn if_served<T>(result: Result<Option<T>>) -> Result<Option<T>> {
    let is_unserved = |it: &Refusal| matches!(it.status.as_u16(), 400 | 405 | 422 | 501);
    match result {
        Err(error) if error.downcast_ref().is_some_and(is_unserved) => Ok(None),
        result => result,
    }
}

/// Adds the subjects and aliases that a query selects, each with its versions from `GET /schemas`.
async fn add_subjects(
    source: &Source,
    query: &str,
    subjects: &mut BTreeMap<String, Versions>,
) -> Result<()> {
    let names = source.list(&format!("/subjects?{query}")).await?;
    let mut names = names
        .context("the URL has no route /subjects; use the schema.registry.url of the clients")?;
    let listed = if_served(source.list(&format!("/schemas?{query}&aliases=true")).await)?;
    for version in listed.unwrap_or_default() {
        names.extend(version["aliases"].as_array().into_iter().flatten().cloned());
        if let (Some(subject), Some(number)) =
            (version["subject"].as_str(), version["version"].as_i64())
        {
            subjects
                .entry(subject.to_owned())
                .or_default()
                .insert(number, version);
        }
    }
    for name in names {
        let name = name
            .as_str()
            .context("a list of subjects has an entry that is not a name")?;
        subjects.entry(name.to_owned()).or_default();
    }
    Ok(())
}

/// Returns the settings of a scope without the unset ones, or `null`.
async fn config(source: &Source, target: &str) -> Result<Value> {
    let mut config = source.get(target).await?.unwrap_or_default();
    if let Value::Object(fields) = &mut config {
        fields.retain(|_, value| !value.is_null() && value != "");
    }
    Ok(config)
}

fn config_entry(scope: &str, config: &Value) -> Option<Value> {
    config
        .is_object()
        .then(|| json!({"subject": scope, "config": config}))
}

async fn subject_entries(
    source: &Source,
    subject: &str,
    mut versions: Versions,
) -> Result<Vec<Value>> {
    let config = config(source, &format!("/config/{}", encoded(subject))).await?;
    // The routes of an alias answer for its target.
    if config["alias"].is_null() {
        complete_versions(source, subject, &mut versions).await?;
    }
    let entry =
        |version: Value| Value::from_iter(VERSION_FIELDS.map(|name| (name, version[name].clone())));
    Ok(versions
        .into_values()
        .map(entry)
        .chain(config_entry(subject, &config))
        .collect())
}

/// Adds the missing versions of a subject, and marks the deleted ones.
async fn complete_versions(source: &Source, subject: &str, versions: &mut Versions) -> Result<()> {
    let path = format!("/subjects/{}/versions", encoded(subject));
    // In this order, a version that is registered in between does not count as deleted.
    let all = numbers(source, &format!("{path}?deleted=true")).await?;
    let live = numbers(source, &format!("{path}?deleted=false")).await?;
    ensure!(
        !all.is_empty(),
        "the registry lists the subject '{subject}', but GET {path} finds no version"
    );
    for number in all.union(&live) {
        if !versions.contains_key(number) {
            let found = source.get(&format!("{path}/{number}?deleted=true")).await?;
            let found = found.filter(|it| it["subject"] == subject && it["version"] == *number);
            let missing = || {
                format!(
                    "the registry lists version {number} of '{subject}', but does not return it"
                )
            };
            versions.insert(*number, found.with_context(missing)?);
        }
    }
    for (number, version) in versions {
        version["deleted"] = json!(!live.contains(number));
    }
    Ok(())
}

async fn numbers(source: &Source, target: &str) -> Result<BTreeSet<i64>> {
    let list = source.list(target).await?.unwrap_or_default();
    let numbers: Option<_> = list.iter().map(Value::as_i64).collect();
    numbers.with_context(|| format!("the response to GET {target} is not a list of versions"))
}

//! Deletes subjects and versions. A soft deletion hides a version and keeps its id readable. A hard one removes it.

use std::collections::BTreeSet;

use serde_json::json;

use super::{Plan, check_writable};
use crate::error::{Code, Error, Result};
use crate::record::{Change, Version, VersionName};
use crate::rights::{Access, Action};
use crate::state::{Deleted, State, Which, id_in};
use crate::subject::Name;

/// Decides the deletion of all versions of a subject.
pub(crate) fn subject(access: &Access<'_>, subject: &Name, is_hard: bool) -> Result<Plan> {
    let state = access.state;
    check_deletable(access, subject)?;
    let (highest, _) = state.find(subject, Which::Latest, Deleted::Shown)?;
    match (is_hard, state.has_subject(subject, Deleted::Hidden)) {
        (true, true) => {
            let message = format!(
                "Subject '{subject}' was not deleted first. Delete it without permanent=true."
            );
            return Err(Code::SubjectNotSoftDeleted.error(message));
        }
        (false, false) => {
            let message =
                format!("Subject '{subject}' was soft deleted. Set permanent=true to remove it.");
            return Err(Code::SubjectSoftDeleted.error(message));
        }
        _ => {}
    }
    let versions = state.versions(subject, counted(is_hard));
    let mut names = BTreeSet::new();
    names.extend(versions.map(|(name, _)| name.clone()));
    check_unreferenced(access, &names, is_hard)?;
    Ok(Plan {
        changes: match is_hard {
            true => removal(state, subject, &names),
            // Compaction removes earlier records of this kind, so this one covers their versions too.
            false => vec![Change::DeleteSubject(highest)],
        },
        summary: format!("{} the subject {subject}", verb(is_hard)),
        answer: names.iter().map(|(_, number)| *number).collect(),
    })
}

/// Decides the deletion of one version.
pub(crate) fn version(
    access: &Access<'_>,
    subject: &Name,
    which: Which,
    is_hard: bool,
) -> Result<Plan> {
    let state = access.state;
    check_deletable(access, subject)?;
    let among = if which == Which::Latest {
        counted(is_hard)
    } else {
        Deleted::Shown
    };
    let (name, version) = state.find(subject, which, among)?;
    let number = name.1;
    if version.is_deleted != is_hard {
        return Err(wrong_order(&name, is_hard));
    }
    let mut names = BTreeSet::new();
    names.insert(name.clone());
    check_unreferenced(access, &names, is_hard)?;
    let hidden = Version {
        is_deleted: true,
        ..version.clone()
    };
    Ok(Plan {
        changes: match is_hard {
            true => removal(state, subject, &names),
            false => vec![Change::Version(name, Some(hidden))],
        },
        summary: format!("{} version {number} of {subject}", verb(is_hard)),
        answer: json!(number),
    })
}

/// A deletion does not follow an alias, because the caller may mean only the alias.
fn check_deletable(access: &Access<'_>, subject: &Name) -> Result<()> {
    access.require(Action::Delete, subject)?;
    if let Some(target) = access.state.alias(subject) {
        return Err(Code::NotPermitted.error(format!(
            "'{subject}' is an alias of '{target}'. Delete that subject, or set the alias to null in /config/{subject}."
        )));
    }
    check_writable(access.state, subject)
}

fn wrong_order((subject, number): &VersionName, is_hard: bool) -> Error {
    let version = format!("Version {number} of '{subject}'");
    match is_hard {
        true => Code::VersionNotSoftDeleted.error(format!(
            "{version} was not deleted first. Delete it without permanent=true."
        )),
        false => Code::VersionSoftDeleted.error(format!(
            "{version} was soft deleted. Set permanent=true to remove it."
        )),
    }
}

fn verb(is_hard: bool) -> &'static str {
    if is_hard { "removed" } else { "soft-deleted" }
}

/// A hard deletion concerns soft-deleted versions too: their ids still need their references.
fn counted(is_hard: bool) -> Deleted {
    if is_hard {
        Deleted::Shown
    } else {
        Deleted::Hidden
    }
}

fn check_unreferenced(
    access: &Access<'_>,
    names: &BTreeSet<VersionName>,
    is_hard: bool,
) -> Result<()> {
    for name @ (subject, number) in names {
        let mut referrers = access.state.referrers(name, counted(is_hard));
        if let Some(((other, version), _)) = referrers.find(|(other, _)| !names.contains(other)) {
            let referrer = match access.sees(other) {
                true => format!("Version {version} of '{other}'"),
                false => "Another schema".to_owned(),
            };
            return Err(Code::Referenced.error(format!(
                "{referrer} refers to version {number} of '{subject}'. Delete it first."
            )));
        }
    }
    Ok(())
}

/// Returns the records that remove versions of a subject. The settings of the subject go with its last version.
fn removal(state: &State, subject: &Name, names: &BTreeSet<VersionName>) -> Vec<Change> {
    let mut ids = BTreeSet::new();
    ids.extend(
        names
            .iter()
            .filter_map(|name| Some(id_in(subject, state.version(name)?.id))),
    );
    let unused = ids
        .iter()
        .filter(|id| state.users(id).all(|user| names.contains(user)));
    let retired =
        unused.filter_map(|id| Some(Change::RetiredId(id.clone(), state.content(id)?.guid())));
    let tombstones = names
        .iter()
        .rev()
        .map(|name| Change::Version(name.clone(), None));
    let mut changes: Vec<_> = retired.chain(tombstones).collect();
    if state
        .versions(subject, Deleted::Shown)
        .all(|(name, _)| names.contains(name))
    {
        changes.extend(
            state
                .configs()
                .get(subject)
                .map(|_| Change::Config(subject.clone(), None)),
        );
        changes.extend(
            state
                .modes()
                .get(subject)
                .map(|_| Change::Mode(subject.clone(), None)),
        );
        changes.extend(
            state
                .topic(subject)
                .map(|_| Change::Topic(subject.clone(), None)),
        );
    }
    changes
}

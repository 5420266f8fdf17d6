//! Tries all operations of a store on one small object, and whether the store refuses what it must refuse.
//!
//! GCS and R2 take one write of a name in a second. The check of such a bucket pauses between its writes, and takes four seconds.

use std::ops::RangeInclusive;

use bytes::Bytes;
use dlog_disk::Clock;
use serde::{Deserialize, Serialize};

use crate::backend::Version;
use crate::error::{ErrorKind, StoreError};
use crate::store::Store;

/// Largest difference between the clocks of a node and its store with which the node deletes objects, in ms.
pub const MAX_CLOCK_ERROR_MS: i64 = 60_000;

/// The clock of the store is read from the second write if that was faster than the first by this time, in ms. It costs one request.
const MIN_PRECISION_GAIN_MS: i64 = 100;

/// The effect of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The step has succeeded.
    Ok,
    /// Copies are made, but they are less safe than they seem.
    Warning,
    /// Copies are made, but nothing is deleted.
    NoDeletion,
    /// The store cannot be used.
    Unusable,
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The step.
    pub step: String,
    /// The effect.
    pub severity: Severity,
    /// The cause and the way out; empty without a problem.
    pub problem: String,
}

/// The result of a check. It ends with the first step after which the store is unusable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// The steps, in their order.
    pub findings: Vec<Finding>,
    /// The time of the store less that of this machine, in ms.
    pub store_ahead_ms: i64,
    /// Whether the store has made a write that it had to refuse.
    pub ignores_conditions: bool,
}

impl Checked {
    /// The result of a check that could not begin.
    pub fn unusable(step: &str, problem: &impl ToString) -> Self {
        let mut checked = Self::default();
        checked.require(step, Err::<(), _>(problem.to_string()));
        checked
    }

    /// The first finding of the highest severity, if there is a problem.
    pub fn worst(&self) -> Option<&Finding> {
        let problems = self
            .findings
            .iter()
            .filter(|one| one.severity > Severity::Ok);
        problems.rev().max_by_key(|one| one.severity)
    }

    /// Adds whether the folder of the store is on the disk of the data folder.
    pub fn note_disk(&mut self, is_shared: bool) {
        let problem = "the object store is a directory on the same disk as the data, and would be lost with that disk: use another disk or a bucket";
        self.note(
            "another disk",
            Severity::Warning,
            if is_shared { Err(problem) } else { Ok(()) },
        );
    }

    /// Adds the result of a step, and returns its value.
    fn note<T>(
        &mut self,
        step: &str,
        severity: Severity,
        result: Result<T, impl ToString>,
    ) -> Option<T> {
        let problem = result.as_ref().err().map(ToString::to_string);
        self.findings.push(Finding {
            step: step.to_owned(),
            severity: problem.as_ref().map_or(Severity::Ok, |_| severity),
            problem: problem.unwrap_or_default(),
        });
        result.ok()
    }

    /// Adds the result of a step without which the store is unusable, and returns its value.
    pub fn require<T>(&mut self, step: &str, result: Result<T, impl ToString>) -> Option<T> {
        self.note(step, Severity::Unusable, result)
    }
}

/// Checks a store with an object of this name, which must be new and in a folder. The object is deleted afterwards.
pub async fn check(store: &Store, name: &str, clock: &Clock) -> Checked {
    let mut checked = Checked::default();
    let began_ms = clock();
    let Some(first) = checked.require("create", write(store, name, "first", None).await) else {
        return checked;
    };
    let created = began_ms..=clock();
    let ahead_ms = try_object(store, name, (first, created), clock, &mut checked).await;
    let deleted = rewrite(store, || store.delete(name)).await;
    // After a failure, the first problem is the one to report.
    if let Some(ahead_ms) = ahead_ms {
        checked.store_ahead_ms = ahead_ms;
        checked.note(
            "clock",
            Severity::NoDeletion,
            judge_clock(checked.store_ahead_ms),
        );
        checked.note("delete", Severity::NoDeletion, deleted);
    }
    checked
}

/// Changes an object that was just written. A store may show only now that it limits such writes, and then gets a second attempt.
async fn rewrite<T, F>(store: &Store, write: impl Fn() -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let has_paused = store.until_rewritable().await;
    let written = write().await;
    let is_limited = matches!(&written, Err(error) if error.kind == ErrorKind::SlowDown);
    if is_limited && !has_paused && store.until_rewritable().await {
        return write().await;
    }
    written
}

fn text(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

/// Makes a write that must succeed. If its answer is lost, its repetition meets a conflict with the write itself.
async fn write(
    store: &Store,
    name: &str,
    content: &'static str,
    replaces: Option<Version>,
) -> Result<Version, StoreError> {
    let written = match replaces {
        Some(version) => store.replace(name, text(content), version).await,
        None => store.create(name, text(content)).await,
    };
    match written {
        Err(error) if error.kind == ErrorKind::Conflict => {
            let own = (store.read(name).await?).filter(|found| found.bytes == content);
            own.map(|found| found.version).ok_or(error)
        }
        written => written,
    }
}

/// Returns the time of the store less that of `clock`. `created` is the start and end of the request that wrote the `first` version.
async fn try_object(
    store: &Store,
    name: &str,
    (first, created): (Version, RangeInclusive<i64>),
    clock: &Clock,
    checked: &mut Checked,
) -> Option<i64> {
    let read = store
        .read_range(name, 1..4)
        .await
        .map_err(|error| error.to_string());
    let read = read.and_then(|found| {
        found
            .filter(|object| object.bytes == "irs")
            .ok_or_else(|| inconsistent("read"))
    });
    let written_ms = checked.require("read a range", read)?.written_ms;

    let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
    let listed = store.list(folder).await.map_err(|error| error.to_string());
    let listed = listed.and_then(|all| {
        all.into_iter()
            .find(|one| one.name == name)
            .ok_or_else(|| inconsistent("list"))
    });
    checked.require("list", listed)?;

    let again = rewrite(store, || store.create(name, text("second"))).await;
    checked.ignores_conditions = again.is_ok();
    checked.require("refuse a second create", refused(again))?;
    let began_ms = clock();
    let replaced = rewrite(store, || write(store, name, "third", Some(first.clone()))).await;
    checked.require("replace", replaced)?;
    let replaced = began_ms..=clock();
    let stale = rewrite(store, || store.replace(name, text("fourth"), first.clone())).await;
    checked.ignores_conditions = stale.is_ok();
    checked.require("refuse a stale replace", refused(stale))?;

    let duration_ms = |request: &RangeInclusive<i64>| request.end() - request.start();
    if duration_ms(&created) - duration_ms(&replaced) >= MIN_PRECISION_GAIN_MS
        && let Ok(Some(object)) = store.read(name).await
    {
        return Some(store_ahead_ms(object.written_ms, &replaced));
    }
    Some(store_ahead_ms(written_ms, &created))
}

/// Estimates the clock difference from the time that the store gave to a write, and the local start and end of that request.
///
/// A time within the request confirms the local clock. Otherwise the lowest possible difference is used: with a time that is ahead
/// of the store, a backup would claim records that were committed after it.
fn store_ahead_ms(written_ms: i64, request: &RangeInclusive<i64>) -> i64 {
    if request.contains(&written_ms) {
        0
    } else {
        written_ms - request.end()
    }
}

fn inconsistent(operation: &str) -> String {
    format!(
        "a {operation} does not show an object that was just written: use a store with consistent reads and lists, without a cache in front of it"
    )
}

fn refused(result: Result<Version, StoreError>) -> Result<(), String> {
    match result {
        Err(error) if error.kind == ErrorKind::Conflict => Ok(()),
        Err(error) => Err(error.to_string()),
        Ok(_) => Err("the store ignores conditional writes, so a deposed leader could destroy uploaded data: use another store, or a newer version of this one".to_owned()),
    }
}

fn judge_clock(store_ahead_ms: i64) -> Result<(), String> {
    if store_ahead_ms.abs() <= MAX_CLOCK_ERROR_MS {
        return Ok(());
    }
    Err(format!(
        "the clock of this machine is {} s {} that of the store, so this node deletes nothing there: set the clock",
        store_ahead_ms.abs() / 1000,
        if store_ahead_ms > 0 {
            "behind"
        } else {
            "ahead of"
        }
    ))
}

//! `dlog.schema.check`: whether the records of a batch name schemas of their topic, and decode with them.
//!
//! A rejection reports the first 1,000 invalid records of the batch. For an unknown id, the leader first reads `_schemas`, which
//! may belong to another registry. If that takes more than 5 s, the producer receives `NOT_ENOUGH_REPLICAS` and retries.
//! Soft-deleted versions pass, and a permanent deletion takes effect in the background.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_env::task::BoxFuture;
use dlog_metadata::schemas_topic::{SchemaCheck, SchemaChecks};
use dlog_schemas::{Budget, Frame, Part, Schema, SchemaName};
use dlog_storage::record::{
    self, DEFAULT_MAX_UNCOMPRESSED_BYTES, RecordError, RecordReader, RecordRef,
};
use tokio::time::Instant;

use super::cache::Cache;
use super::locate;
use crate::api::Registry;
use crate::error::{Code, Result};
use crate::state::State;
use crate::store::View;

/// A check of an older state lets the registry catch up in the background, so that it learns of removed versions.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The most records of a batch that get a reason.
const MAX_REASONS: usize = 1_000;

/// The most characters of a reason.
const MAX_REASON_CHARS: usize = 500;

/// The ids of this many records take less time than the move to a blocking thread.
const MAX_QUICK_RECORDS: usize = 10_000;

/// So do this many different names. Each one may be looked up in all contexts.
const MAX_QUICK_NAMES: usize = 8;

/// The least time between two lines about refused batches, in the log of a node.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

impl Registry {
    /// Returns the refused records of a batch, each with its index and the reason.
    ///
    /// # Errors
    /// When a record names an unknown schema, and the registry cannot catch up before the deadline.
    pub fn check<'a>(
        self: &'a Arc<Self>,
        topic: &'a str,
        checks: SchemaChecks,
        records: record::Batch,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<(i32, String)>>> {
        Box::pin(async move {
            let (view, batch) = (
                self.reader.last_valid(),
                Arc::new(Batch {
                    topic: topic.into(),
                    checks,
                    records,
                }),
            );
            if view.read_at.is_some_and(|at| at.elapsed() > MAX_AGE) {
                self.reader.refresh();
            }
            let mut findings = self.check_in(view, &batch).await?;
            if findings.has_unknown_name {
                let view = self.reader.catch_up_until(deadline).await?;
                findings = self.check_in(view, &batch).await?;
            }
            if let Some((_, reason)) = findings.reasons.first() {
                self.metrics.refused_batches.inc();
                // librdkafka does not show the reason to its application.
                let mut logged_at = self.decoding.logged_at.lock();
                if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    *logged_at = Some(Instant::now());
                    tracing::info!(event = "schema_check_refused", topic, reason = %reason.escape_debug(), "a produced batch was refused");
                }
            }
            Ok(findings.reasons)
        })
    }

    async fn check_in(self: &Arc<Self>, view: Arc<View>, batch: &Arc<Batch>) -> Result<Findings> {
        if let Some(findings) = batch.check_quickly(&view.state, &self.decoding.cache) {
            return Ok(findings);
        }
        let permit = self.decoding.checks.clone().acquire_owned().await;
        let (registry, batch) = (self.clone(), batch.clone());
        let checking = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            batch.check(
                &mut batch.reader()?,
                &view.state,
                &registry.decoding.cache,
                usize::MAX,
            )
        });
        let checked = checking
            .await
            .map_err(|error| Code::Store.error(error.to_string()))?;
        checked.map_err(|error| Code::Store.error(error.to_string()))
    }
}

/// A batch that the broker has validated, with the checks of their topic.
struct Batch {
    topic: String,
    checks: SchemaChecks,
    records: record::Batch,
}

struct Findings {
    reasons: Vec<(i32, String)>,
    /// Whether a newer state could accept a record.
    has_unknown_name: bool,
    /// Whether the check has stayed within its limit of names.
    is_complete: bool,
}

impl Batch {
    fn reader(&self) -> Result<RecordReader<'_>, RecordError> {
        self.records.reader(DEFAULT_MAX_UNCOMPRESSED_BYTES)
    }

    /// Returns `None` if the check needs a blocking thread.
    fn check_quickly(&self, state: &State, cache: &Cache) -> Option<Findings> {
        let mut reader = self.reader().ok()?;
        let is_quick = ![self.checks.key, self.checks.value].contains(&SchemaCheck::Payload)
            && self.records.header().record_count as usize <= MAX_QUICK_RECORDS
            && reader.preload().ok()?;
        let findings = is_quick.then(|| self.check(&mut reader, state, cache, MAX_QUICK_NAMES))?;
        findings.ok().filter(|it| it.is_complete)
    }

    fn check(
        &self,
        reader: &mut RecordReader<'_>,
        state: &State,
        cache: &Cache,
        max_names: usize,
    ) -> Result<Findings, RecordError> {
        let mut checker = Checker {
            state,
            cache,
            topic: &self.topic,
            budget: Budget::for_batch(reader.validate()?),
            last: [None, None],
            known: HashMap::new(),
            max_names,
            parsed_bytes: 0,
            has_unknown_name: false,
        };
        let (mut reasons, mut index) = (Vec::new(), 0);
        while reasons.len() < MAX_REASONS
            && let Some(record) = reader.next_record()?
        {
            let checked = checker.check(Part::Key, self.checks.key, &record);
            let checked =
                checked.and_then(|()| checker.check(Part::Value, self.checks.value, &record));
            if let Err(reason) = checked {
                reasons.push((index, reason.chars().take(MAX_REASON_CHARS).collect()));
            }
            index += 1;
        }
        Ok(Findings {
            reasons,
            has_unknown_name: checker.has_unknown_name,
            is_complete: checker.known.len() < max_names,
        })
    }
}

/// The name that the last record had, with its schema if the check decodes.
type Accepted = (SchemaName, Option<Arc<Schema>>);

struct Checker<'a> {
    state: &'a State,
    cache: &'a Cache,
    topic: &'a str,
    budget: Budget,
    /// For keys, and for values.
    last: [Option<Accepted>; 2],
    known: HashMap<(Part, SchemaName), Result<Accepted, String>>,
    max_names: usize,
    parsed_bytes: usize,
    has_unknown_name: bool,
}

impl Checker<'_> {
    /// An error has the reason for the producer.
    fn check(
        &mut self,
        part: Part,
        check: SchemaCheck,
        record: &RecordRef<'_>,
    ) -> Result<(), String> {
        let (bytes, setting) = match part {
            Part::Key => (record.key, "dlog.schema.check.key"),
            Part::Value => (record.value, "dlog.schema.check"),
        };
        let Some(bytes) = bytes.filter(|_| check != SchemaCheck::Off) else {
            return Ok(());
        };
        let refuse = |cause: &str| format!("{setting} refuses the {}: {cause}", part.name());
        let frame = Frame::read(part, bytes, record.headers());
        let frame = frame.ok_or_else(|| {
            refuse("it contains no schema id; write it with a serializer of the schema registry")
        })?;
        if self.last[part as usize]
            .as_ref()
            .is_none_or(|(last, _)| *last != frame.name)
        {
            let accepted = self.accept_once(part, check, frame.name);
            self.last[part as usize] = Some(accepted.map_err(|cause| refuse(&cause))?);
        }
        let Some((name, Some(schema))) = &self.last[part as usize] else {
            return Ok(());
        };
        let decoded = schema.decode_within(&frame.payload(schema.format()), &mut self.budget);
        match decoded {
            Ok(_) => Ok(()),
            Err(_) if self.budget.has_run_out() => Err(refuse(
                "its batch needs too much work: send smaller batches",
            )),
            Err(cause) => Err(refuse(&format!(
                "it does not fit the schema {name}: {cause}"
            ))),
        }
    }

    fn accept_once(
        &mut self,
        part: Part,
        check: SchemaCheck,
        name: SchemaName,
    ) -> Result<Accepted, String> {
        if let Some(known) = self.known.get(&(part, name)) {
            return known.clone();
        }
        if self.known.len() >= self.max_names {
            return Err("its batch refers to too many schemas".to_owned());
        }
        let accepted = self.accept(part, check, name);
        self.known.insert((part, name), accepted.clone());
        accepted
    }

    fn accept(
        &mut self,
        part: Part,
        check: SchemaCheck,
        name: SchemaName,
    ) -> Result<Accepted, String> {
        let Some(id) = locate::own(self.state, self.topic, part, name) else {
            self.has_unknown_name = true;
            return Err(format!(
                "the subject {}-{} has no schema {name}",
                self.topic,
                part.name()
            ));
        };
        let parse = || self.cache.get(self.state, &id, &mut self.parsed_bytes);
        let schema = (check == SchemaCheck::Payload).then(parse).transpose();
        Ok((name, schema.map_err(|error| error.message)?))
    }
}

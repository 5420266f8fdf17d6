//! `dlog consume --decode`: keys and values as JSON, by the schemas that they name.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dlog_cli_common::connection::note;
use dlog_cli_common::registry::{Api, Unavailable, encoded};
use dlog_registry::{Decoded, Error, Found};
use dlog_schemas::{Budget, Frame, Part, SchemaName};
use dlog_storage::record::Record;
use dlog_view::internal::InternalTopic;

/// The most lookups that the command remembers. Binary keys can look like many different ids.
const MAX_KNOWN: usize = 10_000;

/// The longest time for which a lookup is repeated.
const MAX_OUTAGE: Duration = Duration::from_secs(120);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The most failures that get a note.
const MAX_NOTES: u64 = 10;

/// The decoded key and value of a record.
pub type Parts = [Option<Decoded>; 2];

pub(super) struct Decoder {
    api: Api,
    known: HashMap<(Arc<str>, Part, SchemaName), Result<Found, Error>>,
    failures: u64,
}

impl Decoder {
    pub(super) fn new(api: Api) -> Self {
        Self {
            api,
            known: HashMap::new(),
            failures: 0,
        }
    }

    /// Decodes a record. A part that has a schema and cannot be decoded is counted, and gets a note.
    pub(super) async fn decode(
        &mut self,
        topic: &Arc<str>,
        partition: i32,
        record: &Record,
    ) -> Result<Parts> {
        let mut parts = Parts::default();
        for (part, bytes) in [(Part::Key, &record.key), (Part::Value, &record.value)] {
            let Some(bytes) = bytes else { continue };
            let decoded = match InternalTopic::named(topic) {
                Some(internal) => Decoded::internal(internal, part, record.key.as_deref(), bytes),
                None => self.by_name(topic, part, bytes, record).await?,
            };
            match decoded.transpose() {
                Ok(decoded) => parts[part as usize] = decoded,
                Err(reason) => self.count_failure(|| {
                    let (part, offset) = (part.name(), record.offset);
                    format!("the {part} at offset {offset} of {topic}/{partition} is not decoded: {reason}")
                }),
            }
        }
        Ok(parts)
    }

    async fn by_name(
        &mut self,
        topic: &Arc<str>,
        part: Part,
        bytes: &[u8],
        record: &Record,
    ) -> Result<Option<Result<Decoded, String>>> {
        let headers = record.headers.iter();
        let headers = headers.map(|header| (&header.key[..], header.value.as_deref()));
        let Some(frame) = Frame::read(part, bytes, headers) else {
            return Ok(None);
        };
        let key = (topic.clone(), part, frame.name);
        if !self.known.contains_key(&key) {
            let target = format!(
                "/dlog/topics/{}/{}/{}",
                encoded(topic),
                part.name(),
                frame.name
            );
            let found = self.look_up(&target).await?;
            if self.known.len() >= MAX_KNOWN {
                self.known.clear();
            }
            self.known.insert(key.clone(), found);
        }
        Ok(Decoded::new(
            part,
            &frame,
            self.known[&key].as_ref(),
            &mut Budget::unlimited(),
        ))
    }

    /// A node or the leader of `_schemas` may be away for a while.
    async fn look_up(&self, target: &str) -> Result<Result<Found, Error>> {
        let began = Instant::now();
        loop {
            match self.api.schema(target).await {
                Err(error) if began.elapsed() < MAX_OUTAGE && error.is::<Unavailable>() => {
                    note(&format!("{error:#}; trying again"));
                }
                found => return found,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn count_failure(&mut self, text: impl FnOnce() -> String) {
        self.failures += 1;
        if self.failures <= MAX_NOTES {
            note(&text());
        }
    }

    /// Fails if a key or a value with a schema was not decoded.
    pub(super) fn finish(&self) -> Result<()> {
        let failures = self.failures;
        ensure!(
            failures == 0,
            "keys and values that were printed as bytes, because they cannot be decoded: {failures}"
        );
        Ok(())
    }
}

//! Selects dead letters. Pure.

use std::ops::Range;

use dlog_storage::record::Record;
use memchr::memmem;

use crate::source::Source;

/// Conditions that a dead letter must all meet. The default selects every dead letter.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// The share group that wrote the dead letter.
    pub group: Option<String>,
    /// The topic that the record came from.
    pub source: Option<String>,
    /// Headers of the dead letter: a name, and text that the value contains.
    pub headers: Vec<(String, String)>,
    /// The timestamps of the dead letter, in Unix ms.
    pub times_ms: Option<Range<i64>>,
    /// The key of the record.
    pub key: Option<String>,
    /// Text that the value of the record contains.
    pub value: Option<String>,
}

impl Filter {
    /// Checks the conditions that do not need the original record.
    pub(crate) fn matches_letter(&self, letter: &Record, source: Option<&Source>) -> bool {
        let group = source.and_then(|it| it.queue.as_ref()).map(|it| &it.group);
        let has_header = |(name, text): &(String, String)| {
            let mut named = letter.headers.iter().filter(|it| it.key == name.as_bytes());
            named.any(|it| contains(it.value.as_deref(), text))
        };
        (self.group.is_none() || self.group.as_ref() == group)
            && (self.source.is_none() || self.source.as_ref() == source.map(|it| &it.topic))
            && self.headers.iter().all(has_header)
            && (self.times_ms.as_ref()).is_none_or(|it| it.contains(&letter.timestamp_ms))
    }

    /// Checks the conditions on the key and the value.
    pub(crate) fn matches_content(&self, record: &Record) -> bool {
        let is_key = |key: &String| record.key.as_deref() == Some(key.as_bytes());
        let is_in_value = |text: &String| contains(record.value.as_deref(), text);
        self.key.as_ref().is_none_or(is_key) && self.value.as_ref().is_none_or(is_in_value)
    }

    pub(crate) fn needs_content(&self) -> bool {
        self.key.is_some() || self.value.is_some()
    }
}

fn contains(bytes: Option<&[u8]>, text: &str) -> bool {
    bytes.is_some_and(|bytes| memmem::find(bytes, text.as_bytes()).is_some())
}

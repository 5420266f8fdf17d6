//! The names of automatic dead-letter topics, which determine their permissions.
//!
//! Such a topic contains copies of the records of one source topic. *An operation on it requires the same permission on the source.*
//! The rule depends only on the name, so it also holds for a topic that a user has created, restored or mirrored.

use std::fmt::Display;

const PREFIX: &str = "dlq.";
const SUFFIX: &str = ".auto";
const ID_SUFFIX: &str = ".auto-id";

/// The length limit of topic names.
const MAX_NAME_BYTES: usize = 249;

/// The name of the redrive history, which is derived from that of the dead-letter topic, must also be valid.
const MAX_SOURCE_BYTES: usize =
    MAX_NAME_BYTES - PREFIX.len() - SUFFIX.len() - ".redrive-history".len();

/// The source topic of an automatic dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source<'a> {
    /// The topic with this name.
    Named(&'a str),
    /// A topic whose name is too long to be part of another name. Its ACLs are therefore unknown.
    Unnamed,
}

/// The name of the automatic dead-letter topic of the topic with this name and id.
#[must_use]
pub fn name_for(source: &str, id: impl Display) -> String {
    if source.len() <= MAX_SOURCE_BYTES {
        format!("{PREFIX}{source}{SUFFIX}")
    } else {
        format!("{PREFIX}{id}{ID_SUFFIX}")
    }
}

/// The source of a topic, if it has the name of an automatic dead-letter topic.
#[must_use]
pub fn source_of(topic: &str) -> Option<Source<'_>> {
    let rest = topic.strip_prefix(PREFIX)?;
    if topic.len() > MAX_NAME_BYTES {
        return None;
    }
    if rest.ends_with(ID_SUFFIX) {
        return Some(Source::Unnamed);
    }
    rest.strip_suffix(SUFFIX).map(Source::Named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_short_enough_and_identifies_its_source() {
        let (longest, too_long) = ("x".repeat(224), "x".repeat(225));
        for source in ["jobs", "dlq.jobs.auto", "a.auto-id", &longest] {
            let name = name_for(source, 7);
            assert_eq!(source_of(&name), Some(Source::Named(source)));
            assert!(format!("{name}.redrive-history").len() <= MAX_NAME_BYTES);
        }
        assert_eq!(name_for(&too_long, 7), "dlq.7.auto-id");
        assert_eq!(source_of("dlq.7.auto-id"), Some(Source::Unnamed));
        for other in ["dlq.jobs", "dlq.auto", "dlq.jobs.auto.redrive-history"] {
            assert_eq!(source_of(other), None, "{other}");
        }
    }
}

//! Collects the parts of a source that a mirror leaves out, and words them. Pure.

use std::collections::{BTreeMap, BTreeSet};

use dlog_metadata::mirror::Omission;
use dlog_security::acl::Resource;

use super::status::MaySee;

pub(super) const TOPIC: &str = "topic";
pub(super) const GROUP: &str = "group";

/// The most bytes of a list in the metadata, and of the names in one of its lines.
const MAX_LIST_BYTES: usize = 64 << 10;
const MAX_NAMES_BYTES: usize = 4 << 10;

/// Names by their noun and their reason.
#[derive(Default)]
pub(super) struct Omissions(BTreeMap<(&'static str, String), BTreeSet<String>>);

impl Omissions {
    /// Adds the sentence "the `noun` `name` `reason`".
    pub(super) fn add(&mut self, noun: &'static str, name: &str, reason: &str) {
        let names = self.0.entry((noun, reason.to_owned())).or_default();
        names.insert(name.to_owned());
    }

    /// Adds a whole sentence. Each caller sees it, so it names no topic and no group.
    pub(super) fn add_sentence(&mut self, sentence: impl Into<String>) {
        self.0.entry(("", sentence.into())).or_default();
    }

    pub(super) fn into_list(self) -> Vec<Omission> {
        let each = self.0.into_iter().map(|((noun, reason), names)| {
            let mut it = Omission::default();
            (it.noun, it.reason) = (noun.to_owned(), reason);
            (it.count, it.names) = (names.len(), Vec::from_iter(names));
            it
        });
        each.collect()
    }

    /// Returns the list for the metadata. It counts the names and the lines that exceed its limits.
    pub(super) fn into_short_list(self) -> Vec<Omission> {
        let (mut list, mut list_bytes) = (self.into_list(), 0);
        let count = list.len();
        list.retain_mut(|it| {
            let mut bytes = 0;
            it.names.retain(|name| {
                bytes += name.len();
                bytes <= MAX_NAMES_BYTES
            });
            list_bytes += it.reason.len() + bytes.min(MAX_NAMES_BYTES);
            list_bytes <= MAX_LIST_BYTES
        });
        if let more @ 1.. = count - list.len() {
            let mut last = Omission::default();
            last.reason = format!("a dry run with the source has {more} more notes");
            list.push(last);
        }
        list
    }
}

/// Returns a sentence for each omission, without the topics and groups that the caller may not see.
pub(super) fn lines(list: &[Omission], may_see: MaySee<'_>) -> Vec<String> {
    let line = |it: &Omission| {
        let Omission { noun, reason, .. } = it;
        let names = it
            .names
            .iter()
            .map(String::as_str)
            .filter(|name| match noun.as_str() {
                TOPIC => may_see(Resource::topic(name)),
                GROUP => may_see(Resource::group(name)),
                _ => true,
            });
        let names = Vec::from_iter(names);
        Some(
            match (&names[..], it.count.saturating_sub(it.names.len())) {
                _ if noun.is_empty() => reason.clone(),
                ([], _) => return None,
                ([name], 0) => format!("the {noun} {name} {reason}"),
                (_, 0) => format!("each of the {noun}s {} {reason}", names.join(", ")),
                (_, more) => format!(
                    "each of the {noun}s {} and {more} more {reason}",
                    names.join(", ")
                ),
            },
        )
    };
    list.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_only_the_names_that_the_caller_may_see() {
        let mut all = Omissions::default();
        for name in ["a", "b", "secret"] {
            all.add(TOPIC, name, "is missing");
        }
        all.add(GROUP, "secret", "is missing");
        let lines = lines(&all.into_list(), &|on| on.name != "secret");
        assert_eq!(lines, ["each of the topics a, b is missing"]);
    }

    #[test]
    fn a_short_list_counts_what_it_drops() {
        let mut all = Omissions::default();
        for number in 0..100 {
            all.add(
                GROUP,
                &format!("{number:01024}"),
                &format!("has reason {}", number / 5),
            );
        }
        let lines = lines(&all.into_short_list(), &|_| true);
        assert!(lines[0].ends_with("3 and 1 more has reason 0"));
        assert_eq!(lines[15..], ["a dry run with the source has 5 more notes"]);
    }
}

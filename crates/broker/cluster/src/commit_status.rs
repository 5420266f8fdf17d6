//! Describes the commit rules that are in effect. They can differ from `dlog.commit`, which is only the operator's choice.

use dlog_metadata::commit_rules::{self, TopicRule};
use dlog_metadata::{MetadataImage, TopicImage};

use crate::status::is_of_clients;

/// Maximum number of topics that a message lists.
const MAX_LISTED: usize = 10;

/// One message for each rule that any topic uses. It is empty for a single node, where the rules do not differ.
pub fn describe(image: &MetadataImage) -> Vec<String> {
    if image.brokers().count() < 2 {
        return Vec::new();
    }
    let (mut quorum, mut switching, mut all) = (Vec::new(), Vec::new(), Vec::new());
    for topic in image.topics().filter(|it| is_of_clients(it)) {
        match commit_rules::of_topic(image, topic.id) {
            Some(TopicRule::Quorum) => quorum.push(&**topic),
            Some(TopicRule::Switching(_)) => switching.push(&**topic),
            None => all.push(&**topic),
        }
    }
    let rules = [
        ("commit by quorum", quorum),
        ("are switching from quorum to all", switching),
        ("commit on all in-sync replicas", all),
    ];
    let used = rules.iter().filter(|(_, topics)| !topics.is_empty());
    used.map(|(rule, topics)| message(rule, topics)).collect()
}

fn message(rule: &str, topics: &[&TopicImage]) -> String {
    let names: Vec<&str> = topics.iter().take(MAX_LISTED).map(|it| &*it.name).collect();
    let more = if topics.len() > MAX_LISTED {
        ", …"
    } else {
        ""
    };
    format!(
        "{} topic(s) {rule}: {}{more}",
        topics.len(),
        names.join(", ")
    )
}

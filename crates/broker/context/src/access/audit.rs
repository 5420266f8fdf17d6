//! The audit log for changes outside the metadata: records, groups, offsets, transactions and loggers.
//!
//! The daily work of clients has no lines: producing, a producer's own transactions, membership in groups, and a member's commits.
//! A commit without membership may be a reset by an operator, or the daily work of a consumer that assigns its own partitions. The
//! requests are the same, so `commit_lines` bounds their lines, unless the client is a known tool.
//!
//! Each combination of user, host, client id and group is logged for ten commits, and then once in ten minutes with a count of
//! the omitted commits. Removing a single member by its member id looks like the member's own request, so it is logged only with
//! the default reason of Kafka's admin client.

use std::collections::BTreeMap;
use std::fmt::Display;

use dlog_broker_cluster::audit::{self, Effect, Subject};
use dlog_broker_cluster::text::listed;

use super::commit_lines::commit_text;
use crate::context::Context;

impl Context {
    /// Logs a change by the caller. `code` is its error code in the answer; a refused change has no line.
    pub fn audit(&self, subject: Subject, change: &str, code: i16) {
        if let Some(effect) = Effect::of_code(code) {
            audit::log(self.caller(), subject, change, effect);
        }
    }

    /// Logs a change of data in several parts, such as the partitions of a topic. Each part has its error code.
    pub fn audit_parts(&self, change: &str, parts: impl IntoIterator<Item = (impl Display, i16)>) {
        let parts: Vec<_> = parts.into_iter().collect();
        for effect in [Effect::Done, Effect::Unknown] {
            let with_effect = parts
                .iter()
                .filter(|(_, code)| Effect::of_code(*code) == Some(effect));
            let list = listed(with_effect.map(|(part, _)| part));
            if !list.is_empty() {
                audit::log(
                    self.caller(),
                    Subject::Data,
                    &format!("{change}: {list}"),
                    effect,
                );
            }
        }
    }

    /// Logs a commit without membership, with a line for each topic. Each offset has its topic, partition and error code.
    pub fn audit_commit<'a>(
        &self,
        group: &str,
        offsets: impl Iterator<Item = (&'a str, i32, i64, i16)> + Clone,
    ) {
        let is_refused = |(.., code): (&str, i32, i64, i16)| Effect::of_code(code).is_none();
        if offsets.clone().all(is_refused) || !self.is_commit_line_due(group) {
            return;
        }
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (topic, index, offset, code) in offsets {
            let part = (format!("{topic}-{index} to {offset}"), code);
            topics.entry(topic).or_default().push(part);
        }
        let change = commit_text(group);
        for parts in topics.into_values() {
            self.audit_parts(&change, parts);
        }
    }

    /// Whether a commit without membership gets lines. Logs the numbers of earlier commits that got none.
    fn is_commit_line_due(&self, group: &str) -> bool {
        let client_id = self.client_id.as_deref().unwrap_or_default();
        let software = self.connection.software.get();
        if is_tool(software.map(|(name, _)| name.as_str()), client_id) {
            return true;
        }
        let (lines, now_ms) = (&self.state.commit_lines, self.state.monotonic_ms());
        let (is_due, skipped) = lines.note(self.caller(), client_id, group, now_ms);
        for one in skipped {
            let change = format!("{} in {} commits without a line", one.change, one.commits);
            audit::log(&one.caller, Subject::Data, &change, Effect::Done);
        }
        is_due
    }
}

/// Whether each commit without membership by this client is a reset. That holds for Kafka's admin client, the commands and the console.
/// The gRPC port has the same software as these two, but commits for consumers.
fn is_tool(software: Option<&str>, client_id: &str) -> bool {
    client_id.starts_with("adminclient-") || (software == Some("dlog") && client_id != "grpc")
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_told_from_consumers() {
        for (software, client_id, expected) in [
            ("dlog", "dlog", true),
            ("dlog", "console", true),
            ("dlog", "from-a-file", true),
            ("dlog", "grpc", false),
            ("apache-kafka-java", "adminclient-1", true),
            ("apache-kafka-java", "consumer-g-1", false),
        ] {
            assert_eq!(is_tool(Some(software), client_id), expected, "{client_id}");
        }
    }
}

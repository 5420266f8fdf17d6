//! Finds the log events: the calls of `tracing` macros with a field `event`.
//!
//! An event is described by the first clause of its message. If its messages differ or contain placeholders, it needs an entry in
//! [`DESCRIPTIONS`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use anyhow::{Context, Result, bail, ensure};

use super::source::{List, Source, Token};

const LEVELS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];

/// Descriptions of the events that no single message describes.
#[rustfmt::skip]
pub const DESCRIPTIONS: &[(&str, &str)] = &[
    ("accept_failed", "a connection cannot be accepted"),
    ("advertised_locally", "the advertised address works only on this machine"),
    ("answer_lost", "a response could not be encoded"),
    ("batch_undecodable", "a stored batch has a correct checksum but malformed records"),
    ("clock_corrected", "a node's clock agrees with the cluster's time again"),
    ("clock_jumped", "the clock jumped; time-based retention ignores the jump for now"),
    ("clock_wrong", "a node's clock differs from the cluster's time"),
    ("compaction_failed", "a log cannot be compacted"),
    ("connections_refused", "a connection limit was reached"),
    ("controller_missing", "no controller can be reached or elected"),
    ("coordinator_record_skipped", "a coordinator skipped an unreadable record"),
    ("coordinator_unwritable", "the state of a coordinator cannot be written"),
    ("data_folder_empty", "the node started with an empty data directory"),
    ("denials_dropped", "too many kinds of request were denied to record them all"),
    ("disk_fills_up", "disk usage has crossed a threshold"),
    ("disk_reserve", "the reserve file was released, or cannot be created or removed"),
    ("disk_unknown", "the disk does not report its size"),
    ("drain_failed", "the disk is too full for buffered writes"),
    ("fetch_failed", "records or offsets cannot be read"),
    ("file_damaged", "an auxiliary file is damaged"),
    ("file_made_again", "the node's identity file was recreated"),
    ("files_short", "the open-file limit was reached"),
    ("first_user_missing", "the user of `dlog.admin.file` could not be created"),
    ("folder_moved_aside", "the directory of an unknown topic was renamed"),
    ("folder_opened", "startup has recovered all logs"),
    ("folder_stays", "a deleted partition's directory cannot be removed yet"),
    ("handshake_failed", "a TLS handshake failed"),
    ("internal_topic_settings", "an internal topic lacked required settings"),
    ("isr_shrunk", "a running node has left one or more ISRs"),
    ("journal_limited", "fewer partitions use the journal because of the open-file limit"),
    ("journal_not_prepared", "a journal file cannot be prepared or freed"),
    ("key_index_failed", "a key index cannot be built or removed"),
    ("leader_to_be_chosen", "partitions need an unclean election after data loss"),
    ("log_rebuilt", "an index or other derived state was rebuilt from the log"),
    ("log_tail_cut", "startup truncated an incomplete or damaged last batch"),
    ("log_tail_lost", "a copy of truncated data could not be kept"),
    ("log_upkeep_failed", "background maintenance of a log failed"),
    ("login_failed", "a client failed to authenticate"),
    ("member_left", "a stalled gRPC consumer left its group"),
    ("metadata_level_raised", "the metadata version was raised, which restricts downgrades"),
    ("metadata_log", "an operation on the metadata log failed; please report it"),
    ("node_back", "a node is serving again"),
    ("node_degraded", "a node was marked as degraded"),
    ("node_demoted", "an operator demoted a node"),
    ("node_disk_lost", "a node returned with an empty or restored disk"),
    ("node_down", "a node exited or was fenced unexpectedly"),
    ("node_recovered", "a node is no longer unhealthy or degraded"),
    ("node_recovering", "a degraded node is healthy again but does not lead yet"),
    ("node_sick", "a node shows a symptom but is not marked as degraded"),
    ("node_sign_changed", "a degraded node shows another symptom"),
    ("node_undemoted", "a node is no longer demoted"),
    ("output_failed", "writing the `ready` line or removing the PID file failed"),
    ("peer_refused", "a peer connection lacked a valid node certificate"),
    ("producer_forgotten", "a gRPC producer continues with a new id"),
    ("producer_ids_failed", "producer ids could not be allocated"),
    ("records_gone", "a gRPC consumer skipped deleted records"),
    ("records_may_be_missing", "acknowledged records may be lost"),
    ("remote_copy_damaged", "an uploaded object is missing or unreadable"),
    ("remote_failing", "object storage operations have begun to fail"),
    ("remote_partition_halted", "a tiered partition is halted until its manifest is repaired"),
    ("remote_working", "object storage is usable again"),
    ("replica_damaged", "a damaged replica is being replaced or awaits replacement"),
    ("schema_check_refused", "`dlog.schema.check` rejected a batch"),
    ("security_incomplete", "the security settings leave a gap"),
    ("server_failed", "the server is exiting because of an error"),
    ("settings_not_applied", "a setting is invalid, has no effect or needs a restart"),
    ("share_state_failed", "share group state cannot be read or written"),
    ("stop_cut_short", "the shutdown did not complete cleanly"),
    ("thread_panicked", "a background thread panicked, which is a bug"),
    ("threads_short", "a thread cannot be started"),
    ("timed_election", "leaders were elected after a crash without one node's vote"),
    ("token_keys_incomplete", "the token key set is empty or contains damaged keys"),
    ("topic_not_created", "automatic topic creation failed"),
    ("waiting_to_join", "a node with outdated or damaged metadata is waiting to rejoin"),
];

#[derive(Default)]
struct Event {
    /// Indexes into [`LEVELS`].
    levels: BTreeSet<usize>,
    /// The first clause of each message.
    clauses: BTreeSet<String>,
}

/// The table of all events, sorted by name. Fails if a warning or an error is logged without an event.
pub fn table(sources: &[Source], descriptions: &[(&str, &str)]) -> Result<String> {
    let mut events = BTreeMap::new();
    for source in sources {
        for list in source
            .lists
            .iter()
            .filter(|list| source.before(list, 1) == "!")
        {
            add_call(source, list, &mut events).with_context(|| source.location(list))?;
        }
    }
    for (name, description) in descriptions {
        let event = events
            .get_mut(*name)
            .with_context(|| format!("{name} is never logged: remove it from {}", file!()))?;
        event.clauses = BTreeSet::from([(*description).to_owned()]);
    }
    let mut table = "Event | Level | Meaning\n---|---|---\n".to_owned();
    for (name, event) in events {
        let levels: Vec<_> = event.levels.iter().map(|level| LEVELS[*level]).collect();
        match Vec::from_iter(event.clauses).as_slice() {
            [clause] if !clause.contains('{') => {
                writeln!(table, "`{name}` | {} | {clause}", levels.join("/"))?;
            }
            _ => bail!(
                "no single message describes {name}: add it to DESCRIPTIONS in {}",
                file!()
            ),
        }
    }
    Ok(table)
}

/// Records the event of a macro call, if it logs one.
fn add_call(source: &Source, call: &List, events: &mut BTreeMap<String, Event>) -> Result<()> {
    let macro_name = source.before(call, 2);
    ensure!(macro_name != "event", "use the macro of a log level");
    let Some(level) = LEVELS.iter().position(|level| *level == macro_name) else {
        return Ok(());
    };
    let arguments = source.items(call);
    let Some(field) = arguments
        .iter()
        .find(|argument| argument[0].text == "event")
    else {
        ensure!(
            !["warn", "error"].contains(&macro_name),
            "warnings and errors need an event"
        );
        return Ok(());
    };
    let name = field
        .get(2)
        .and_then(Token::string)
        .context("the event must be a string literal")?;
    let message = arguments
        .iter()
        .find_map(|argument| argument[0].string())
        .context("the event needs a message")?;
    let clause_end = [": ", "; ", ". "]
        .iter()
        .filter_map(|mark| message.find(mark))
        .min();
    let event = events.entry(name).or_default();
    event.levels.insert(level);
    event
        .clauses
        .insert(message[..clause_end.unwrap_or(message.len())].to_owned());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_described_by_a_message_or_an_entry() {
        let code = r#"tracing::error!(event = "b", "{reason}");
            tracing::warn!(event = "b", "another message");
            tracing::debug!("no event");
            tracing::info!(target: "audit", event = "a", names = all.join(","), "the first \
                clause: the remedy");"#;
        let table = table(&[Source::parse(code)], &[("b", "an entry")]).unwrap();
        assert!(
            table.ends_with("---\n`a` | info | the first clause\n`b` | warn/error | an entry\n"),
            "{table}"
        );
    }

    #[test]
    fn unreadable_forms_are_errors() {
        for (code, expected) in [
            (r#"warn!("text")"#, "a.rs:1: warnings and errors need"),
            (r#"info!(event = NAME, "text")"#, "string literal"),
            (r#"info!(event = "a", "{text}")"#, "DESCRIPTIONS"),
            (
                r#"info!(event = "a", "x"); info!(event = "a", "y")"#,
                "DESCRIPTIONS",
            ),
        ] {
            let error = format!("{:#}", table(&[Source::parse(code)], &[]).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
        assert!(table(&[], &[("a", "never logged")]).is_err());
    }
}

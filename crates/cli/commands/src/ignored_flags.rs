//! Rejects flags that a command would ignore, where clap's `conflicts_with` and `requires` cannot express the rule: it depends on
//! the value of another flag, the flag can also come from the environment, or several commands share its definition.
//!
//! Only flags on the command line count. A default or an environment variable is never an error.

use clap::ArgMatches;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use dlog_storage::record::Compression;

/// Flags that some commands ignore under a condition.
struct Rule {
    commands: &'static [&'static str],
    /// Ids of the flags: their long names, with underscores.
    flags: &'static [&'static str],
    applies: fn(&ArgMatches) -> bool,
    /// Completes "--FLAG has no effect …".
    reason: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        commands: &["produce"],
        flags: &["key_separator"],
        applies: |it| has_value(it, "input", "whole"),
        reason: "with --input whole; --key sets the key",
    },
    Rule {
        commands: &["produce"],
        flags: &["key_separator", "null_marker"],
        applies: |it| !has_value(it, "input", "text"),
        reason: "without --input text",
    },
    Rule {
        commands: &["produce"],
        flags: &["key"],
        applies: input_has_keys,
        reason: "with --input json or hex, which contain the keys",
    },
    Rule {
        commands: &["produce"],
        flags: &["partitioner", "key_schema"],
        applies: |it| !input_has_keys(it) && !is_given(it, "key") && !is_given(it, "key_separator"),
        reason: "on records without keys; add --key or --key-separator",
    },
    Rule {
        commands: &["produce"],
        flags: &["compression_level"],
        applies: |it| {
            let codec = it.get_one("compression");
            matches!(codec, Some(Compression::None | Compression::Snappy))
        },
        reason: "without --compression gzip, lz4 or zstd",
    },
    Rule {
        commands: &["consume", "get"],
        flags: &["format"],
        applies: |it| is_given(it, "json") && !has_value(it, "format", "json"),
        reason: "with --json",
    },
    Rule {
        commands: &["consume", "get"],
        flags: &["template", "null_marker"],
        applies: |it| is_given(it, "json") || !has_value(it, "format", "text"),
        reason: "with --json, or with a --format other than text",
    },
    // clap waives the requirement of --exec if a flag that conflicts with --exec is present.
    Rule {
        commands: &["consume"],
        flags: &["parallel"],
        applies: |it| !is_given(it, "exec"),
        reason: "without --exec",
    },
    Rule {
        commands: &["bench e2e", "bench transactions"],
        flags: &["keys"],
        applies: |_| true,
        reason: "on this benchmark; only dlog bench produce supports it",
    },
    Rule {
        commands: &["bench producers"],
        flags: &[
            "record_bytes",
            "value_file",
            "batch_records",
            "rate",
            "keys",
            "compression",
            "seconds",
            "warmup",
        ],
        applies: |_| true,
        reason: "on this benchmark, whose producers each write one small record",
    },
    Rule {
        commands: &["bench group"],
        flags: &["connections"],
        applies: |it| has_value(it, "protocol", "classic"),
        reason: "with --protocol classic, whose members cannot share connections",
    },
    Rule {
        commands: &["bench group"],
        flags: &["session_ms"],
        applies: |it| !has_value(it, "protocol", "classic"),
        reason: "without --protocol classic",
    },
    Rule {
        commands: &["remote check"],
        flags: &["cluster"],
        applies: |_| true,
        reason: "on this command, which tests the object store itself",
    },
    Rule {
        commands: &["remote check", "backup list", "backup delete"],
        flags: &["options"],
        applies: |it| !is_given(it, "url") && !is_given(it, "cluster"),
        reason: "without --url, because the nodes use their own options",
    },
    Rule {
        commands: &["schema import"],
        flags: &["from_user", "from_token"],
        applies: |it| !is_given(it, "from"),
        reason: "without --from",
    },
];

fn is_given(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Whether a flag has this value, which may be its default.
fn has_value(matches: &ArgMatches, id: &str, value: &str) -> bool {
    matches
        .get_raw(id)
        .into_iter()
        .flatten()
        .any(|it| it == value)
}

fn input_has_keys(matches: &ArgMatches) -> bool {
    has_value(matches, "input", "json") || has_value(matches, "input", "hex")
}

/// Returns a usage error for the first flag that would be ignored.
pub(crate) fn check(mut matches: &ArgMatches) -> Result<(), clap::Error> {
    let mut names = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        names.push(name);
        matches = inner;
    }
    let command = names.join(" ");
    for rule in RULES.iter().filter(|it| it.commands.contains(&&*command)) {
        if let Some(id) = rule.flags.iter().find(|id| is_given(matches, id))
            && (rule.applies)(matches)
        {
            let message = format!("--{} has no effect {}\n", id.replace('_', "-"), rule.reason);
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
    }
    Ok(())
}

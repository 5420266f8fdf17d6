//! Finds the metrics in the files that use `prometheus_client`.
//!
//! A metric is a literal name that is followed by its help text, or by the variable `help`. The pair is either in the call that exports
//! the metric, or in a tuple, which belongs to the next exporting call with the arguments `name, help`.
//!
//! `cargo xtask watch` compares the generated names, types and labels with those of a running cluster.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use super::source::{List, Source, Token};

/// The functions that export a metric.
const EXPORTERS: [&str; 7] = [
    "counter",
    "counters",
    "encode_descriptor",
    "gauge",
    "gauges",
    "one",
    "register",
];

/// Label sets and their metrics, because finding them in the source would need type inference. The first match applies, and a final `*`
/// matches any text.
const LABELS: &[(&str, &[&str])] = &[
    ("api", &["requests", "request_seconds"]),
    ("api,cause", &["request_wait_seconds"]),
    ("api,error", &["request_errors"]),
    ("cause", &["recent_disk_faults"]),
    ("end", &["compaction_runs"]),
    (
        "group",
        &[
            "group_epoch",
            "group_lag_*",
            "group_size",
            "queue_dead_lettered_records",
            "queue_discarded_records",
            "queue_expired_locks",
            "queue_failing_letters",
            "queue_full_windows",
            "queue_locked_records",
            "queue_lost_records",
            "queue_not_due_records",
            "queue_oldest_unfinished_seconds",
            "queue_ready_records",
            "queue_redeliveries",
            "queue_unfinished_records",
        ],
    ),
    ("group,topic,partition", &["group_partition_*"]),
    ("kind,result", &["registry_requests"]),
    ("mirror", &["mirror_*"]),
    ("node", &["node_demoted"]),
    (
        "node,sign",
        &[
            "node_degraded",
            "node_delay_seconds",
            "node_recovering",
            "node_sick",
        ],
    ),
    ("operation", &["remote_requests", "remote_failed_requests"]),
    ("port", &["certificate*"]),
    ("quota", &["quota_throttled_*"]),
    ("quota,user,client", &["quota_client_*"]),
    ("source", &["checksum_errors"]),
    ("state", &["brokers", "groups"]),
    (
        "topic,partition,reason",
        &["offline_partition_info", "partition_offline_info"],
    ),
    ("topic,partition", &["partition_*"]),
    (
        "topic,policy",
        &["relaxed_flush_info", "topic_relaxed_flush_info"],
    ),
    ("topic", &["topic_*"]),
    ("version,commit", &["build_info"]),
];

/// The table of all metrics, sorted by name.
pub fn table(sources: &[Source]) -> Result<String> {
    let mut rows = BTreeMap::new();
    for source in sources {
        let uses_metrics = source
            .tokens
            .iter()
            .any(|token| token.text == "prometheus_client");
        // That file defines the exporting functions.
        if uses_metrics && !source.path.ends_with("metrics/encode.rs") {
            add_rows(source, &mut rows)?;
        }
    }
    let rows: String = rows.into_values().collect();
    Ok(format!("Metric | Type | Description\n---|---|---\n{rows}"))
}

fn add_rows(source: &Source, rows: &mut BTreeMap<String, String>) -> Result<()> {
    let sub_registry = source
        .lists
        .iter()
        .find(|list| source.before(list, 1) == "sub_registry_with_prefix");
    let prefix = sub_registry
        .and_then(|list| source.tokens[list.start].string())
        .map_or_else(String::new, |name| name + "_");
    let mut has_tuples = false;
    for list in &source.lists {
        let location = source.location(list);
        let declared = declarations(source, list);
        let is_call = is_export(source, list);
        ensure!(
            !is_call || !declared.is_empty() || (has_tuples && exports_tuples(source, list)),
            "{location}: cannot read the name and help text of this metric"
        );
        for (name, help) in declared {
            let call = if is_call {
                list
            } else {
                has_tuples = true;
                let next = source
                    .lists
                    .iter()
                    .find(|call| call.start > list.start && exports_tuples(source, call));
                next.with_context(|| format!("{location}: no later call exports {name}"))?
            };
            let name = format!("{prefix}{name}{}", unit_suffix(&source.items(list)));
            let row =
                row(&name, &type_words(source, call), &help).with_context(|| location.clone())?;
            ensure!(
                rows.insert(full_name(&name), row).is_none(),
                "{location}: {name} is declared twice"
            );
        }
    }
    Ok(())
}

fn is_export(source: &Source, list: &List) -> bool {
    EXPORTERS.contains(&source.before(list, 1))
        && source.before(list, 2) != "fn"
        && list.items.len() >= 3
}

fn exports_tuples(source: &Source, list: &List) -> bool {
    let is_pair = |pair: &[&[Token]]| matches!(pair, [[name], [help]] if name.text == "name" && help.text == "help");
    is_export(source, list) && source.items(list).windows(2).any(is_pair)
}

/// The names in a list, each with its help text.
fn declarations(source: &Source, list: &List) -> Vec<(String, String)> {
    let is_name = |text: &String| {
        text.chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
    };
    let declaration = |pair: &[&[Token]]| {
        let [[name], [help]] = pair else { return None };
        let name = name.string().filter(is_name)?;
        let help = if help.text == "help" {
            let earlier = &source.tokens[..list.start];
            let binding = earlier
                .windows(2)
                .rposition(|pair| pair[0].text == "help" && pair[1].text == "=")?;
            earlier[binding..]
                .iter()
                .take_while(|token| token.text != ";")
                .find_map(Token::string)?
        } else {
            help.string().filter(|text| !is_name(text))?
        };
        Some((name, help))
    };
    source
        .items(list)
        .windows(2)
        .filter_map(declaration)
        .collect()
}

/// The suffix that an argument such as `Unit::Bytes` adds to the name.
fn unit_suffix(items: &[&[Token]]) -> String {
    let mut paths = items.iter().flat_map(|item| item.windows(4));
    let unit = paths.find(|path| path[0].text == "Unit");
    unit.map_or_else(String::new, |path| {
        format!("_{}", path[3].text.to_lowercase())
    })
}

/// The lower-case text that states a metric's type: the function's name, its last argument, or the line that declares that argument.
fn type_words(source: &Source, call: &List) -> String {
    let items = source.items(call);
    let argument = items[items.len() - 1];
    let variable = argument
        .iter()
        .rfind(|token| !["clone", "."].contains(&token.text.as_str()));
    let declares = |pair: &[Token]| {
        variable.is_some_and(|it| it.text == pair[0].text)
            && [":", "="].contains(&pair[1].text.as_str())
    };
    let lines = source.tokens.chunk_by(|one, next| one.line == next.line);
    let declarations = lines.filter(|line| line.windows(2).any(declares));
    let candidates = [&source.tokens[call.start - 1..call.start], argument]
        .into_iter()
        .chain(declarations);
    let mut texts = candidates.map(|tokens| {
        tokens
            .iter()
            .map(|token| token.text.to_lowercase())
            .collect::<String>()
    });
    texts
        .find(|text| metric_type(text).is_some())
        .unwrap_or_default()
}

fn metric_type(words: &str) -> Option<&'static str> {
    ["counter", "gauge", "histogram"]
        .into_iter()
        .find(|name| words.contains(name))
}

fn full_name(name: &str) -> String {
    let prefix = if name.starts_with("process_") {
        ""
    } else {
        "dlog_"
    };
    format!("{prefix}{name}")
}

fn row(name: &str, type_words: &str, help: &str) -> Result<String> {
    let kind =
        metric_type(type_words).with_context(|| format!("cannot determine the type of {name}"))?;
    let matches = |pattern: &&str| {
        pattern
            .strip_suffix('*')
            .map_or(*pattern == name, |start| name.starts_with(start))
    };
    let labels = LABELS
        .iter()
        .find(|(_, patterns)| patterns.iter().any(matches));
    let is_family = ["counters", "gauges", "family"]
        .iter()
        .any(|word| type_words.contains(word));
    ensure!(
        labels.is_some() || !is_family,
        "add {name} to LABELS in {}",
        file!()
    );
    let labels = labels.map_or_else(String::new, |(labels, _)| format!("{{{labels}}}"));
    let suffix = if kind == "counter" { "_total" } else { "" };
    Ok(format!(
        "`{}{suffix}{labels}` | {kind} | {help}\n",
        full_name(name)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generate(code: &str) -> Result<String> {
        table(&[Source::parse(&format!("use prometheus_client;\n{code}"))])
    }

    #[test]
    fn calls_and_tuples_are_read() {
        let code = r#"struct Metrics { latency: LatencyHistogram }
            registry.register("a", "First", self.latency.clone());
            let help = "Second";
            gauges(encoder, "brokers", help, values);
            for (name, help, unit) in [("process_c", "Third", Some(Unit::Bytes))] { counter(encoder, name, help, unit); }
            #[cfg(test)] mod tests { gauge(encoder, "d", "Fourth", 1); }"#;
        let rows = "`dlog_a` | histogram | First\n`dlog_brokers{state}` | gauge | Second\n`process_c_bytes_total` | counter | Third\n";
        assert_eq!(generate(code).unwrap().split_once("---\n").unwrap().1, rows);
    }

    #[test]
    fn unreadable_forms_are_errors() {
        for (code, expected) in [
            (r#"gauge(encoder, NAME, "Help", 1)"#, "a.rs:2: cannot read"),
            ("gauge(encoder, name, help, 1)", "cannot read"),
            (r#"gauges(encoder, "a", "Help", values)"#, "add a to LABELS"),
            (
                r#"registry.register("a", "Help", unknown)"#,
                "the type of a",
            ),
            (r#"[("a", "Help", 1)]"#, "no later call"),
        ] {
            let error = format!("{:#}", generate(code).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }
}

//! Prints the state of mirrors.

use std::io::{self, Write as _};

use anyhow::Result;
use dlog_cli_common::connection::{note, print_json};
use dlog_cli_common::render::count;
use dlog_cli_common::text::write_line;
use dlog_view::mirrors::{MirrorStatus, TopicStatus};
use serde_json::json;

use crate::commands::remote::access::print_table;

/// Each mirror comes with the notes on what it does not copy.
pub(super) fn print(all: &[(MirrorStatus, Vec<String>)], as_json: bool) -> Result<()> {
    if as_json {
        return all.iter().try_for_each(|(mirror, notes)| {
            let mut object = json!(mirror);
            object["notes"] = json!(notes);
            print_json(&object)
        });
    }
    if all.is_empty() {
        note("there is no mirror; create one with `dlog mirror create`");
    }
    for (mirror, notes) in all {
        print_mirror(mirror)?;
        for line in notes {
            write_line!(io::stdout(), "note: {line}")?;
        }
    }
    Ok(())
}

fn print_mirror(mirror: &MirrorStatus) -> io::Result<()> {
    let mut out = io::stdout();
    let paused = if mirror.is_paused { ", paused" } else { "" };
    write_line!(out, "{} from {}{paused}", mirror.name, mirror.source)?;
    let head = ["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"].map(str::to_owned);
    let rows: Vec<_> = [head]
        .into_iter()
        .chain(mirror.topics.iter().map(row))
        .collect();
    print_table(&rows)?;
    if let Some(age_ms) = mirror.offsets_age_ms {
        write_line!(
            out,
            "offsets of {}, copied {} ago",
            count(mirror.groups as u64, "group"),
            seconds(age_ms)
        )?;
    }
    for topic in &mirror.topics {
        for (is_stopped, reason, partitions) in topic.obstacles() {
            let word = if is_stopped { "stopped" } else { "waiting" };
            let partitions: Vec<_> = partitions.iter().map(i32::to_string).collect();
            write_line!(
                out,
                "{word}: {}, {} {}: {reason}",
                topic.name,
                if partitions.len() == 1 {
                    "partition"
                } else {
                    "partitions"
                },
                partitions.join(" ")
            )?;
        }
        if topic.late_records > 0 {
            write_line!(
                out,
                "late: {} has received {} at the source since its cut-over",
                topic.name,
                count(topic.late_records as u64, "offset")
            )?;
        }
    }
    mirror
        .problems
        .iter()
        .try_for_each(|it| write_line!(out, "problem: {it}"))?;
    mirror
        .failure
        .iter()
        .try_for_each(|it| write_line!(out, "the last cut-over has failed: {it}"))
}

fn row(topic: &TopicStatus) -> [String; 5] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    [
        topic.name.clone(),
        topic.state_name().to_owned(),
        topic.partitions.to_string(),
        or_dash(topic.lag_records.map(|lag| lag.to_string())),
        or_dash(topic.lag_ms.map(seconds)),
    ]
}

fn seconds(ms: i64) -> String {
    format!("{:.1} s", ms as f64 / 1000.0)
}

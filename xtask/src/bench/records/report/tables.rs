//! The tables of the results, in Markdown. A cell has the median and the spread of the rounds.

use std::collections::BTreeSet;

use crate::bench::records::catalog::Contender::{self, Dlog, DlogOs, Kafka, KafkaFsync};
use crate::bench::records::catalog::{GROUPS, Group, PRODUCTION, SHAPES, Work};
use crate::bench::records::figures::{Measure, Spread};
use crate::bench::records::results::{Results, Series, Setup};
use crate::bench::report::number;

/// The comparisons, ours first: the defaults, both with a sync, and both without.
const PAIRS: [(Contender, Contender); 3] = [(Dlog, Kafka), (Dlog, KafkaFsync), (DlogOs, Kafka)];

/// The cell of a figure that was not measured.
const MISSING: &str = "–";

/// The method names the loads in which Java's compilers took more than this share of Kafka's CPU time.
const NOTABLE_COMPILER_PERCENT: f64 = 10.0;

/// Formats a table. Without rows it is empty.
pub fn table(head: &[String], rows: &[Vec<String>]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let body: String = rows.iter().map(|row| line(row)).collect();
    format!("{}|{}\n{body}", line(head), "---|".repeat(head.len()))
}

fn list(lines: &[String]) -> String {
    lines.iter().map(|line| format!("- {line}\n")).collect()
}

fn cell(spread: Option<Spread>) -> String {
    spread.map_or(MISSING.to_owned(), |spread| spread.to_string())
}

/// The ratio of two medians; bold where ours is worse.
fn ratio(ours: Option<Spread>, theirs: Option<Spread>, measure: Measure) -> String {
    // Plain writes are a property of the disk, and not of a broker.
    let pair = ours
        .zip(theirs)
        .filter(|_| !matches!(measure, Measure::PlainP99Ms | Measure::PlainP999Ms));
    let ratio = pair.map(|(ours, theirs)| ours.median / theirs.median);
    let Some(ratio) = ratio.filter(|ratio| ratio.is_finite()) else {
        return MISSING.to_owned();
    };
    let is_worse = if measure.is_more_better() {
        ratio < 1.0
    } else {
        ratio > 1.0
    };
    if is_worse {
        format!("**{ratio:.2}**")
    } else {
        format!("{ratio:.2}")
    }
}

/// The cells of two figures and of their ratio.
pub fn ratio_cells(ours: Option<Spread>, theirs: Option<Spread>, measure: Measure) -> [String; 3] {
    [cell(ours), cell(theirs), ratio(ours, theirs, measure)]
}

/// The table of `production` on three nodes, and an empty line after it. It is empty without results.
pub fn production(results: &Results) -> String {
    let table = group_table(results, Setup::THREE_NODES, &PRODUCTION);
    if table.is_empty() {
        return table;
    }
    let series = PRODUCTION.loads.iter().flat_map(|load| {
        Contender::DEFAULTS.map(|one| results.get(Setup::THREE_NODES, load.name, one))
    });
    let method = list(&method(&Vec::from_iter(series.flatten())));
    format!(
        "The load `production`: three replicas, TLS for clients and between nodes, idempotent producers with keys, JSON records of\n\
         200 bytes with lz4, 100 partitions, two consumer groups. Latency is the time from producer to consumer.\n\n{table}\n{method}\n"
    )
}

/// The throughput of the shapes: default against default, and then at equal durability.
pub fn summary(results: &Results) -> String {
    let [defaults, with_syncs, without_syncs] = PAIRS;
    let parts = [
        (
            "Default against default, in MB/s. dlog syncs a record before it acknowledges it, and Kafka does not. With \"+ sync\" the time\n\
             includes a final sync. The disk's limit is that of plain writes with a sync after each MiB, divided by the number of replicas.",
            [
                (defaults, Measure::MbPerS),
                (defaults, Measure::SyncedMbPerS),
            ],
        ),
        (
            "At equal durability, in MB/s: first both with a sync, then both without.",
            [
                (with_syncs, Measure::MbPerS),
                (without_syncs, Measure::MbPerS),
            ],
        ),
    ];
    let parts = parts.iter().filter_map(|(sentence, comparisons)| {
        let table = summary_table(results, comparisons);
        (!table.is_empty()).then(|| format!("{sentence}\n\n{table}"))
    });
    parts.collect::<Vec<_>>().join("\n")
}

fn summary_table(results: &Results, comparisons: &[((Contender, Contender), Measure)]) -> String {
    let mut head = vec![
        "nodes".to_owned(),
        "partitions, and batches in a request".to_owned(),
    ];
    for &((ours, theirs), measure) in comparisons {
        let suffix = if measure == Measure::SyncedMbPerS {
            " + sync"
        } else {
            ""
        };
        head.extend([ours, theirs].map(|one| format!("{}{suffix}", one.title())));
        head.push("ratio".to_owned());
    }
    head.push("disk's limit".to_owned());
    let mut rows = Vec::new();
    for setup in [Setup::ONE_NODE, Setup::THREE_NODES] {
        for shape in SHAPES {
            let mut row = vec![setup.nodes.to_string(), shape.title.to_owned()];
            let mut has_pair = false;
            for &((ours, theirs), measure) in comparisons {
                let of = |contender| results.spread(setup, shape.name, contender, measure);
                has_pair |= of(ours).is_some() && of(theirs).is_some();
                row.extend(ratio_cells(of(ours), of(theirs), measure));
            }
            if has_pair {
                row.push(disk_limit(results, setup).map_or(MISSING.to_owned(), number));
                rows.push(row);
            }
        }
    }
    table(&head, &rows)
}

/// The MB/s of records that the disk can store. All nodes share it, and each has a replica.
fn disk_limit(results: &Results, setup: Setup) -> Option<f64> {
    let plain = Spread::of(&results.machine(setup)?.limits, Measure::SequentialMbPerS)?;
    Some(plain.median / f64::from(setup.nodes))
}

/// The conditions and all tables of a setup. It is empty if the setup has no results.
pub fn details(results: &Results, setup: Setup) -> String {
    let series: Vec<_> = results
        .series
        .iter()
        .filter(|series| series.setup == setup && Contender::PUBLISHED.contains(&series.contender))
        .collect();
    if series.is_empty() {
        return String::new();
    }
    let lines = [machine(results, setup), method(&series)].concat();
    let mut text = list(&lines);
    for group in &GROUPS {
        let table = group_table(results, setup, group);
        if !table.is_empty() {
            text += &format!("\n**{}**\n\n{table}", group.title);
        }
    }
    text
}

fn machine(results: &Results, setup: Setup) -> Vec<String> {
    let Some(machine) = results.machine(setup) else {
        return Vec::new();
    };
    let limits = [Measure::SequentialMbPerS, Measure::LoopbackMbPerS].map(|measure| {
        format!(
            "{} {}",
            cell(Spread::of(&machine.limits, measure)),
            measure.title()
        )
    });
    vec![
        machine.description.clone(),
        format!("without a broker: {}", limits.join("; ")),
    ]
}

/// Lines about the brokers, the rounds and the warm-up. They name each variant that the series have.
fn method(series: &[&Series]) -> Vec<String> {
    let distinct = |of: &dyn Fn(&Series) -> Option<String>| {
        let texts: BTreeSet<_> = series.iter().filter_map(|series| of(series)).collect();
        Vec::from_iter(texts)
    };
    let brokers = distinct(&|series| Some(series.broker.clone()));
    let rounds =
        distinct(&|series| Some(format!("{} × {} s", series.rounds.len(), series.seconds)));
    let mut lines = vec![brokers.join("; "), format!("rounds: {}", rounds.join(", "))];
    let warm_ups = series
        .iter()
        .filter_map(|series| Some(series.warm_up?.seconds));
    if let Some((shortest, longest)) = warm_ups.clone().min().zip(warm_ups.max()) {
        lines.push(format!(
            "Kafka's warm-up for a load: {shortest} to {longest} s"
        ));
    }
    let unsteady =
        distinct(&|series| (!series.warm_up?.is_steady).then(|| format!("`{}`", series.load)));
    if !unsteady.is_empty() {
        lines.push(format!(
            "the warm-up ended before Kafka was known to be steady: {}",
            unsteady.join(", ")
        ));
    }
    let compiling = distinct(&|series| {
        let percent = Spread::of(&series.rounds, Measure::CompilerPercent)?.median;
        (series.contender == Kafka && percent > NOTABLE_COMPILER_PERCENT)
            .then(|| format!("`{}` {percent:.0}%", series.load))
    });
    if !compiling.is_empty() {
        lines.push(format!(
            "Java's compilers still took a part of Kafka's CPU time: {}",
            compiling.join(", ")
        ));
    }
    lines
}

/// The title of a row. That of a throughput of uncompressed writes has the disk's limit.
fn row_title(work: Work, measure: Measure, limit: Option<f64>) -> String {
    match (work, measure, limit) {
        (Work::Produce(_) | Work::Keyed(_), Measure::MbPerS, Some(limit)) => {
            format!("{} (disk's limit: {})", measure.title(), number(limit))
        }
        _ => measure.title().to_owned(),
    }
}

/// The table of a group, with a column for each contender that has run one of its loads.
fn group_table(results: &Results, setup: Setup, group: &Group) -> String {
    let has_run = |contender| {
        group
            .loads
            .iter()
            .any(|load| results.get(setup, load.name, contender).is_some())
    };
    let contenders: Vec<_> = Contender::PUBLISHED
        .into_iter()
        .filter(|one| has_run(*one))
        .collect();
    let pairs = PAIRS
        .into_iter()
        .filter(|(ours, theirs)| has_run(*ours) && has_run(*theirs));
    let pairs: Vec<_> = pairs.collect();
    let mut head = vec!["load".to_owned(), "measure".to_owned()];
    head.extend(
        contenders
            .iter()
            .map(|contender| contender.title().to_owned()),
    );
    head.extend(
        pairs
            .iter()
            .map(|(ours, theirs)| format!("{} / {}", ours.title(), theirs.title())),
    );
    let mut rows = Vec::new();
    for load in group.loads {
        // Only the first row of a load has its title.
        let mut title = Some(load.title);
        for &measure in load.work.measures() {
            let of = |contender| results.spread(setup, load.name, contender, measure);
            if contenders.iter().all(|contender| of(*contender).is_none()) {
                continue;
            }
            let mut row = vec![
                title.take().unwrap_or_default().to_owned(),
                row_title(load.work, measure, disk_limit(results, setup)),
            ];
            row.extend(contenders.iter().map(|contender| cell(of(*contender))));
            row.extend(
                pairs
                    .iter()
                    .map(|(ours, theirs)| ratio(of(*ours), of(*theirs), measure)),
            );
            rows.push(row);
        }
    }
    table(&head, &rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_summary_has_spreads_and_keeps_the_rows_that_we_lose() {
        let results = Results::default()
            .with("6x1", Dlog, Measure::MbPerS, &[100.0, 400.0, 200.0])
            .with("6x1", Kafka, Measure::MbPerS, &[400.0])
            .with("6x1", KafkaFsync, Measure::MbPerS, &[50.0]);
        let text = summary(&results);
        let rows: Vec<_> = text
            .lines()
            .filter(|line| line.starts_with("| 1 |"))
            .collect();
        let expected = [
            "| 1 | 6 partitions, 1 × 64 kB | 200 (100–400) | 400 | **0.50** | – | – | – | – |",
            "| 1 | 6 partitions, 1 × 64 kB | 200 (100–400) | 50.0 | 4.00 | – | 400 | – | – |",
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn the_summary_has_the_final_sync_and_the_disks_limit_for_one_replica() {
        let setup = json!({"disk": "own", "nodes": 3});
        let series = |contender: &str, unsynced: u32, synced: u32| {
            let rounds = json!([{"mb_per_s": unsynced, "synced_mb_per_s": synced}]);
            json!({"setup": setup, "load": "6x1", "contender": contender, "broker": "", "seconds": 20, "rounds": rounds})
        };
        let saved = json!({
            "machines": [{"setup": setup, "description": "", "limits": [{"sequential_mb_per_s": 900}]}],
            "series": [series("dlog", 200, 200), series("kafka", 400, 100)],
        });
        let results = serde_json::from_value(saved).unwrap();
        assert!(
            details(&results, Setup::THREE_NODES)
                .contains("| MB/s (disk's limit: 300) | 200 | 400 |")
        );
        let text = summary(&results);
        assert!(
            text.ends_with("| 200 | 400 | **0.50** | 200 | 100 | 2.00 | 300 |\n"),
            "{text}"
        );
    }

    #[test]
    fn a_higher_latency_is_bold_and_absent_contenders_have_no_column() {
        let results = Results::default()
            .with("e2e", Dlog, Measure::P99Ms, &[3.0])
            .with("e2e", Kafka, Measure::P99Ms, &[2.0]);
        let text = details(&results, Setup::ONE_NODE);
        assert!(
            text.contains("| load | measure | dlog | Kafka | dlog / Kafka |\n"),
            "{text}"
        );
        assert!(
            text.ends_with("| p99 ms | 3.00 | 2.00 | **1.50** |\n"),
            "{text}"
        );
        assert_eq!(details(&results, Setup::THREE_NODES), "");
    }
}

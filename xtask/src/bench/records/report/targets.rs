//! Compares the results with the project's targets. Documents have no targets, so this table is only for the terminal.
//!
//! The bounds against the old build hold for commit a9d0fbaf, built with the same profile as this server.

use self::Reference::{Absolute, OneNode, Other};
use super::tables::table;
use crate::bench::records::catalog::Contender::{self, Dist, Dlog, Kafka, Old};
use crate::bench::records::figures::Measure::{
    self, ContextSwitchesPerRecord, CpuPerGib, CpuPercent, CpuUsPerRecord, DiskBurstMb,
    DiskMbPerMb, MbPerS, P99Ms, P999Ms, PlainP99Ms, PlainP999Ms, ReachedPercent,
};
use crate::bench::records::results::{Results, Setup};

const ONE: Setup = Setup::ONE_NODE;
const THREE: Setup = Setup::THREE_NODES;

/// The targets of single loads. A load without a target against the old build must be no worse than with that build.
#[rustfmt::skip]
const TARGETS: [Target<'static>; 20] = [
    target(ONE, "everyday-librdkafka", CpuUsPerRecord, Other(Old), 0.5),
    target(THREE, "everyday-librdkafka", CpuUsPerRecord, Other(Old), 0.6),
    target(THREE, "idle", CpuPercent, Other(Old), 0.5),
    target(ONE, "sequential", ContextSwitchesPerRecord, Absolute, 4.0),
    target(THREE, "sequential", ContextSwitchesPerRecord, Absolute, 18.0),
    target(ONE, "sequential", CpuUsPerRecord, Other(Old), 0.7),
    target(THREE, "sequential", CpuUsPerRecord, Other(Old), 0.7),
    target(ONE, "sessionless-1000", CpuUsPerRecord, OneNode("sessionless-1", CpuUsPerRecord), 2.0),
    target(THREE, "production-fixed", CpuPerGib, Other(Kafka), 0.4),
    target(THREE, "production-fixed", P99Ms, Other(Kafka), 1.0),
    target(ONE, "paced", DiskBurstMb, Absolute, 4.0),
    target(ONE, "paced", DiskMbPerMb, Absolute, 2.3),
    target(ONE, "paced", P99Ms, OneNode("paced", PlainP99Ms), 2.0),
    target(ONE, "paced", P999Ms, OneNode("paced", PlainP999Ms), 2.0),
    target(ONE, "catch-up", P99Ms, OneNode("catch-up", PlainP99Ms), 2.0),
    target(ONE, "catch-up", P999Ms, OneNode("catch-up", PlainP999Ms), 2.0),
    target(ONE, "1000x100", MbPerS, Other(Kafka), 1.5),
    target(ONE, "10000x100", MbPerS, Other(Kafka), 1.0),
    target(THREE, "6x1", CpuPerGib, OneNode("6x1", CpuPerGib), 4.0),
    target(ONE, "catch-up", P99Ms, Other(Kafka), 1.5),
];

/// The profile `release` may take this many times the CPU time of `dist`.
const MAX_RELEASE_CPU: f64 = 1.15;

/// A broker sustains a fixed rate if it reaches this part of it.
const MIN_REACHED_PERCENT: f64 = 95.0;

/// What the median of this server is divided by.
#[derive(Clone, Copy, PartialEq)]
enum Reference {
    /// The median of another contender under the same load.
    Other(Contender),
    /// A median of this server on one node, by load and measure.
    OneNode(&'static str, Measure),
    /// Nothing: the bound has the unit of the measure.
    Absolute,
}

/// A bound for a median of this server.
#[derive(Clone, Copy)]
struct Target<'a> {
    setup: Setup,
    load: &'a str,
    measure: Measure,
    reference: Reference,
    /// The lowest result if more is better, and otherwise the highest.
    bound: f64,
}

const fn target(
    setup: Setup,
    load: &str,
    measure: Measure,
    reference: Reference,
    bound: f64,
) -> Target<'_> {
    Target {
        setup,
        load,
        measure,
        reference,
        bound,
    }
}

/// The targets for which there are results, and whether each is met.
pub fn table_of(results: &Results) -> String {
    let mut targets = TARGETS.to_vec();
    for series in results.series.iter().filter(|one| one.contender == Dlog) {
        let (setup, load) = (series.setup, series.load.as_str());
        if !TARGETS
            .iter()
            .any(|one| (one.setup, one.load, one.reference) == (setup, load, Other(Old)))
        {
            let measures = [MbPerS, CpuPerGib, P99Ms];
            targets.extend(measures.map(|measure| target(setup, load, measure, Other(Old), 1.0)));
        }
        targets.push(target(setup, load, CpuPerGib, Other(Dist), MAX_RELEASE_CPU));
    }
    let rows = targets.iter().filter_map(|target| target.row(results));
    let head = ["load", "measure", "against", "result", "target", ""];
    table(&head.map(str::to_owned), &rows.collect::<Vec<_>>())
}

/// A line for each target that has no result.
pub fn unmeasured(results: &Results) -> String {
    let missing = TARGETS.iter().filter(|one| one.row(results).is_none());
    let name = |one: &Target<'_>| {
        format!(
            "{}, {}, {}",
            one.load,
            short_name(one.setup),
            one.measure.title()
        )
    };
    let mut names: Vec<_> = missing.map(name).collect();
    if results.series.iter().all(|one| one.contender != Dist) {
        names.push("release against dist, which needs --against-dist".to_owned());
    }
    names
        .iter()
        .map(|name| format!("NOT MEASURED: {name}\n"))
        .collect()
}

impl Target<'_> {
    /// Returns `None` unless this server and the reference have a result.
    fn row(&self, results: &Results) -> Option<Vec<String>> {
        let median = |(setup, load, contender), measure| {
            Some(results.spread(setup, load, contender, measure)?.median)
        };
        let ours = (self.setup, self.load, Dlog);
        let (theirs, divisor, against) = match self.reference {
            Other(other) => {
                let theirs = (self.setup, self.load, other);
                (
                    theirs,
                    median(theirs, self.measure)?,
                    other.title().to_owned(),
                )
            }
            OneNode(load, measure) => {
                let theirs = (ONE, load, Dlog);
                let against = if measure == self.measure {
                    format!("{load}, {}", short_name(ONE))
                } else {
                    measure.title().to_owned()
                };
                (theirs, median(theirs, measure)?, against)
            }
            Absolute => (ours, 1.0, String::new()),
        };
        let result = Some(median(ours, self.measure)? / divisor).filter(|it| it.is_finite())?;
        // The verdict is about the result as it is printed.
        let result = (result * 100.0).round() / 100.0;
        let (sign, is_met) = if self.measure.is_more_better() {
            ('≥', result >= self.bound)
        } else {
            ('≤', result <= self.bound)
        };
        let reached = [ours, theirs].map(|series| median(series, ReachedPercent));
        let verdict = if reached.iter().flatten().any(|it| *it < MIN_REACHED_PERCENT) {
            "RATE NOT SUSTAINED"
        } else if is_met {
            "met"
        } else {
            "MISSED"
        };
        Some(vec![
            format!("{}, {}", self.load, short_name(self.setup)),
            self.measure.title().to_owned(),
            against,
            format!("{result:.2}"),
            format!("{sign} {}", self.bound),
            verdict.to_owned(),
        ])
    }
}

fn short_name(setup: Setup) -> String {
    match setup {
        ONE => "1 node".to_owned(),
        THREE => "3 nodes".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::records::plan::tests::planned;

    #[test]
    fn measured_targets_are_judged_and_other_loads_must_be_no_worse() {
        let results = Results::default()
            .with("everyday-librdkafka", Dlog, CpuUsPerRecord, &[60.0])
            .with("everyday-librdkafka", Old, CpuUsPerRecord, &[200.0])
            .with("sequential", Dlog, ContextSwitchesPerRecord, &[6.0])
            .with("sessionless-1", Dlog, CpuUsPerRecord, &[300.0])
            .with("sessionless-1000", Dlog, CpuUsPerRecord, &[2400.0])
            .with("1000x100", Dlog, CpuPerGib, &[6.0])
            .with("1000x100", Dist, CpuPerGib, &[5.0])
            .with("6x6", Dlog, MbPerS, &[90.0])
            .with("6x6", Old, MbPerS, &[100.0]);
        let text = table_of(&results);
        let expected = [
            "| everyday-librdkafka, 1 node | broker CPU µs/record | old | 0.30 | ≤ 0.5 | met |",
            "| sequential, 1 node | context switches/record |  | 6.00 | ≤ 4 | MISSED |",
            "| sessionless-1000, 1 node | broker CPU µs/record | sessionless-1, 1 node | 8.00 | ≤ 2 | MISSED |",
            "| 1000x100, 1 node | broker CPU s/GiB | dist | 1.20 | ≤ 1.15 | MISSED |",
            "| 6x6, 1 node | MB/s | old | 0.90 | ≥ 1 | MISSED |",
        ];
        assert_eq!(text.lines().skip(2).collect::<Vec<_>>(), expected);
        let missing = unmeasured(&results);
        assert_eq!(missing.lines().count(), TARGETS.len() - 3);
        assert!(missing.contains("NOT MEASURED: 1000x100, 1 node, MB/s\n"));
    }

    #[test]
    fn no_target_is_met_at_a_rate_that_a_broker_does_not_sustain() {
        let mut results = Results::default()
            .with("catch-up", Dlog, P99Ms, &[1.0])
            .with("catch-up", Kafka, P99Ms, &[900.0]);
        for (series, percent) in results.series.iter_mut().zip([100.0, 60.0]) {
            series.rounds[0].insert(ReachedPercent, percent);
        }
        assert!(table_of(&results).ends_with("| RATE NOT SUSTAINED |\n"));
    }

    #[test]
    fn a_comparison_and_a_complete_run_have_the_loads_of_all_targets() {
        for plan in ["--against old", "--complete"].map(planned) {
            for target in TARGETS {
                let mut needed = vec![(target.setup, target.load)];
                if let OneNode(load, _) = target.reference {
                    needed.push((ONE, load));
                }
                for (setup, load) in needed {
                    assert!(plan.contains(&(setup, load)), "{load} with {setup}");
                }
            }
        }
    }
}

//! Compares the results with the project's targets. Documents have no targets, so this table is only for the terminal.
//!
//! The bounds against the old build hold for commit 1ab28e9f, built with the same profile as this server.

use super::tables::table;
use crate::bench::records::catalog::Contender::{self, Dist, Dlog, Kafka, Old};
use crate::bench::records::figures::Measure::{self, CpuPerGib, MbPerS, P99Ms, ReachedPercent};
use crate::bench::records::results::{Results, Setup};

const ONE: Setup = Setup::ONE_NODE;
const THREE: Setup = Setup::THREE_NODES;

/// The targets of single loads. All other loads must be no worse than with the old build.
#[rustfmt::skip]
const TARGETS: [Target<'static>; 12] = [
    target(THREE, "production-fixed", CpuPerGib, Kafka, 0.33),
    target(THREE, "production-fixed", P99Ms, Kafka, 1.0),
    target(ONE, "1000x100", CpuPerGib, Old, 0.4),
    target(ONE, "1000x100", MbPerS, Kafka, 1.5),
    target(ONE, "100x32", CpuPerGib, Old, 0.65),
    target(ONE, "connections-1000", CpuPerGib, Old, 0.65),
    target(ONE, "10000x100", MbPerS, Kafka, 1.0),
    target(THREE, "1000x100", CpuPerGib, Old, 0.4),
    Target { other_setup: ONE, ..target(THREE, "6x1", CpuPerGib, Dlog, 4.0) },
    target(ONE, "tls-produce", CpuPerGib, Old, 0.75),
    target(ONE, "tls-fetch", CpuPerGib, Old, 0.75),
    target(ONE, "catch-up", P99Ms, Kafka, 1.5),
];

/// The profile `release` may take this many times the CPU time of `dist`.
const MAX_RELEASE_CPU: f64 = 1.15;

/// A broker sustains a fixed rate if it reaches this part of it.
const MIN_REACHED_PERCENT: f64 = 95.0;

/// A bound for the ratio of this server's median to that of another series of the same load.
#[derive(Clone, Copy)]
struct Target<'a> {
    setup: Setup,
    load: &'a str,
    measure: Measure,
    other: Contender,
    other_setup: Setup,
    /// The lowest ratio if more is better, and otherwise the highest.
    bound: f64,
}

const fn target(
    setup: Setup,
    load: &str,
    measure: Measure,
    other: Contender,
    bound: f64,
) -> Target<'_> {
    Target {
        setup,
        load,
        measure,
        other,
        other_setup: setup,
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
            .any(|one| (one.setup, one.load) == (setup, load))
        {
            targets.extend([MbPerS, P99Ms].map(|measure| target(setup, load, measure, Old, 1.0)));
        }
        targets.push(target(setup, load, CpuPerGib, Dist, MAX_RELEASE_CPU));
    }
    let rows = targets.iter().filter_map(|target| target.row(results));
    let head = ["load", "measure", "against", "ratio", "target", ""];
    table(&head.map(str::to_owned), &rows.collect::<Vec<_>>())
}

/// A line for each target that has no ratio.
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
    /// Returns `None` unless both series have the measure.
    fn row(&self, results: &Results) -> Option<Vec<String>> {
        let medians = |measure| {
            let ours = results.spread(self.setup, self.load, Dlog, measure)?;
            let theirs = results.spread(self.other_setup, self.load, self.other, measure)?;
            Some((ours.median, theirs.median))
        };
        let (ours, theirs) = medians(self.measure).filter(|(_, theirs)| *theirs > 0.0)?;
        // The verdict is about the ratio as it is printed.
        let ratio = (ours / theirs * 100.0).round() / 100.0;
        let (sign, is_met) = if self.measure.is_more_better() {
            ('≥', ratio >= self.bound)
        } else {
            ('≤', ratio <= self.bound)
        };
        let verdict = match medians(ReachedPercent) {
            Some((ours, theirs)) if ours.min(theirs) < MIN_REACHED_PERCENT => "RATE NOT SUSTAINED",
            _ if is_met => "met",
            _ => "MISSED",
        };
        let against = if self.other_setup == self.setup {
            self.other.title().to_owned()
        } else {
            short_name(self.other_setup)
        };
        Some(vec![
            format!("{}, {}", self.load, short_name(self.setup)),
            self.measure.title().to_owned(),
            against,
            format!("{ratio:.2}"),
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
            .with("1000x100", Dlog, CpuPerGib, &[6.0])
            .with("1000x100", Old, CpuPerGib, &[20.0])
            .with("1000x100", Dist, CpuPerGib, &[5.0])
            .with("6x6", Dlog, MbPerS, &[90.0])
            .with("6x6", Old, MbPerS, &[100.0]);
        let text = table_of(&results);
        let expected = [
            "| 1000x100, 1 node | broker CPU s/GiB | old | 0.30 | ≤ 0.4 | met |",
            "| 1000x100, 1 node | broker CPU s/GiB | dist | 1.20 | ≤ 1.15 | MISSED |",
            "| 6x6, 1 node | MB/s | old | 0.90 | ≥ 1 | MISSED |",
        ];
        assert_eq!(text.lines().skip(2).collect::<Vec<_>>(), expected);
        let missing = unmeasured(&results);
        assert_eq!(missing.lines().count(), TARGETS.len() - 1);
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
                for setup in [target.setup, target.other_setup] {
                    assert!(
                        plan.contains(&(setup, target.load)),
                        "{} with {setup}",
                        target.load
                    );
                }
            }
        }
    }
}

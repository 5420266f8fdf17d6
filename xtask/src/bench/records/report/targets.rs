//! Compares the results with the project's targets. Documents have no targets, so this table is only for the terminal.

use super::tables::table;
use crate::bench::records::catalog::Contender::{self, Dlog, DlogOs, Kafka};
use crate::bench::records::catalog::SHAPES;
use crate::bench::records::figures::Measure::{
    self, CpuPerGib, CpuPercent, DiskRequestsPerMb, DiskRequestsPerS, IdleMemoryMib, MbPerS,
    MemoryMib, P99Ms, PlainP99Ms,
};
use crate::bench::records::results::{Results, Setup};
use crate::bench::report::number;
use Bound::{AtLeast, AtMost};

#[derive(Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A name, the measured figure if there is one, and the bound for it.
type Target = (String, Option<f64>, Bound);

/// The targets for which there are results, and whether each is met.
pub fn table_of(results: &Results) -> String {
    let targets = [throughput(results), costs(results), growth(results)].concat();
    let rows = targets.into_iter().filter_map(|(name, figure, bound)| {
        let figure = figure.filter(|figure| figure.is_finite())?;
        let (bound, is_met) = match bound {
            AtLeast(least) => (format!("≥ {least}"), figure >= least),
            AtMost(most) => (format!("≤ {most}"), figure <= most),
        };
        let verdict = if is_met { "met" } else { "MISSED" };
        Some(vec![name, number(figure), bound, verdict.to_owned()])
    });
    let head = ["target", "measured", "bound", ""].map(str::to_owned);
    table(&head, &rows.collect::<Vec<_>>())
}

/// A median of this server with its defaults, on one node.
fn ours(results: &Results, load: &str, measure: Measure) -> Option<f64> {
    Some(results.spread(Setup::ONE_NODE, load, Dlog, measure)?.median)
}

fn quotient(dividend: Option<f64>, divisor: Option<f64>) -> Option<f64> {
    Some(dividend? / divisor.filter(|divisor| *divisor > 0.0)?)
}

fn throughput(results: &Results) -> Vec<Target> {
    let ratio = |setup: Setup, load: &str, first: Contender, second: Contender, least| {
        let of = |contender| Some(results.spread(setup, load, contender, MbPerS)?.median);
        let name = format!(
            "{load}, nodes: {}, {} / {}",
            setup.nodes,
            first.title(),
            second.title()
        );
        (name, quotient(of(first), of(second)), AtLeast(least))
    };
    let defaults = SHAPES.iter().zip([1.1, 1.1, 1.1, 1.5]);
    let defaults =
        defaults.map(|(shape, least)| ratio(Setup::ONE_NODE, shape.name, Dlog, Kafka, least));
    let unsynced = SHAPES.map(|shape| ratio(Setup::ONE_NODE, shape.name, DlogOs, Kafka, 1.5));
    let replicated =
        ["100x32", "1000x100"].map(|load| ratio(Setup::THREE_NODES, load, Dlog, DlogOs, 0.8));
    defaults.chain(unsynced).chain(replicated).collect()
}

fn costs(results: &Results) -> Vec<Target> {
    let of = |load, measure| ours(results, load, measure);
    // The producer costs the same with and without a consumer.
    let consumer = |load| Some(of(load, CpuPercent)? - of("follow-none", CpuPercent)?);
    let targets = [
        (
            "1000x100: disk requests/MB",
            of("1000x100", DiskRequestsPerMb),
            60.0,
        ),
        (
            "paced: disk requests/s",
            of("paced", DiskRequestsPerS),
            600.0,
        ),
        (
            "paced: p99 / p99 of plain writes",
            quotient(of("paced", P99Ms), of("paced", PlainP99Ms)),
            3.0,
        ),
        (
            "CPU for a consumer of 1,000 partitions / of the busy one",
            quotient(consumer("follow-1-of-1000"), consumer("follow-1-of-1")),
            2.0,
        ),
    ];
    targets
        .map(|(name, figure, most)| (name.to_owned(), figure, AtMost(most)))
        .to_vec()
}

/// The costs with ten times the partitions or connections. The loads of a pair have the same requests.
fn growth(results: &Results) -> Vec<Target> {
    let cpu = |load| ours(results, load, CpuPerGib);
    let memory = |load| Some(ours(results, load, MemoryMib)? - ours(results, load, IdleMemoryMib)?);
    let pairs = [
        ("partitions", "1000x100", "10000x100"),
        ("connections", "connections-100", "connections-1000"),
    ];
    let targets = pairs.into_iter().flat_map(|(what, few, many)| {
        let memory_of_each = quotient(memory(many), memory(few)).map(|growth| growth / 10.0);
        [
            ("CPU for a byte", quotient(cpu(many), cpu(few))),
            ("memory for each", memory_of_each),
        ]
        .map(|(cost, growth)| {
            (
                format!("ten times the {what}: growth of {cost}"),
                growth,
                AtMost(1.5),
            )
        })
    });
    targets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_targets_are_judged_and_the_producer_does_not_count_for_a_consumer() {
        let results = Results::default()
            .with("6x1", Dlog, MbPerS, &[120.0])
            .with("6x1", Kafka, MbPerS, &[100.0])
            .with("follow-none", Dlog, CpuPercent, &[10.0])
            .with("follow-1-of-1", Dlog, CpuPercent, &[12.0])
            .with("follow-1-of-1000", Dlog, CpuPercent, &[16.0]);
        let text = table_of(&results);
        let expected = [
            "| 6x1, nodes: 1, dlog / Kafka | 1.20 | ≥ 1.1 | met |",
            "| CPU for a consumer of 1,000 partitions / of the busy one | 3.00 | ≤ 2 | MISSED |",
        ];
        assert_eq!(text.lines().skip(2).collect::<Vec<_>>(), expected);
    }
}

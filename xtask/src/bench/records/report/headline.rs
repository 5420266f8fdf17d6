//! The figures of the README.

use super::tables::disk_limit;
use crate::bench::records::catalog::Contender::{self, Dlog, Kafka, KafkaFsync};
use crate::bench::records::catalog::SHAPES;
use crate::bench::records::figures::Measure::{CpuPercent, MbPerS, MemoryMib, P99Ms, RecordsPerS};
use crate::bench::records::results::{Results, Setup};
use crate::bench::report::number;

/// Returns `None` unless both brokers have run `production`, and shapes on one node.
pub fn markdown(results: &Results) -> Option<String> {
    Some(production(results)? + &one_node(results)?)
}

fn production(results: &Results) -> Option<String> {
    let both = |load, measure| {
        let of = |contender| results.spread(Setup::THREE_NODES, load, contender, measure);
        Some([of(Dlog)?, of(Kafka)?].map(|spread| number(spread.median)))
    };
    let fixed = |measure| both("production-fixed", measure);
    let [rate, kafka_rate] = fixed(RecordsPerS)?;
    let [cpu, kafka_cpu] = fixed(CpuPercent)?;
    let [memory, kafka_memory] = fixed(MemoryMib)?;
    let [p99, kafka_p99] = fixed(P99Ms)?;
    let [highest, kafka_highest] = both("production-max", RecordsPerS)?;
    Some(format!(
        "- With three replicas, TLS and two consumer groups, {rate} records a second take {cpu}% of a core and {memory} MiB. Apache Kafka takes\n  \
         {kafka_cpu}% and {kafka_memory} MiB for {kafka_rate}. The p99 from producer to consumer is {p99} ms (Kafka: {kafka_p99}), and the highest rate is {highest}\n  \
         records a second (Kafka: {kafka_highest}).\n"
    ))
}

fn one_node(results: &Results) -> Option<String> {
    let rate = |load, contender| {
        Some(
            results
                .spread(Setup::ONE_NODE, load, contender, MbPerS)?
                .median,
        )
    };
    let ratios = |other: Contender| range(|load| Some(rate(load, Dlog)? / rate(load, other)?));
    let rates = range(|load| rate(load, Dlog))?;
    let (default, synced) = (ratios(Kafka)?, ratios(KafkaFsync)?);
    let limit = number(disk_limit(results, Setup::ONE_NODE)?);
    Some(format!(
        "- One node writes {rates} MB/s durably, on a disk that takes {limit} MB/s of plain writes with syncs. That is {default} times\n  \
         the rate of Kafka's default, which acknowledges from memory. When both sync, it is {synced} times Kafka's rate.\n"
    ))
}

/// The lowest and the highest value of the shapes.
fn range(of: impl Fn(&'static str) -> Option<f64>) -> Option<String> {
    let mut values: Vec<_> = SHAPES.iter().filter_map(|shape| of(shape.name)).collect();
    values.sort_by(f64::total_cmp);
    Some(format!(
        "{} to {}",
        number(*values.first()?),
        number(*values.last()?)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::records::figures::Measure::SequentialMbPerS;
    use crate::bench::records::results::Machine;

    #[test]
    fn the_range_includes_a_loss_and_a_partial_run_has_no_headline() {
        let mut results = Results::default();
        for (load, rates) in [
            ("6x1", [300.0, 600.0, 100.0]),
            ("1000x100", [200.0, 100.0, 4.0]),
        ] {
            for (contender, rate) in [Dlog, Kafka, KafkaFsync].into_iter().zip(rates) {
                results = results.with(load, contender, MbPerS, &[rate]);
            }
        }
        results.put_machine(Machine {
            setup: Setup::ONE_NODE,
            description: String::new(),
            limits: vec![[(SequentialMbPerS, 345.0)].into()],
        });
        let text = one_node(&results).unwrap();
        for part in [
            "200 to 300 MB/s",
            "345 MB/s",
            "0.50 to 2.00",
            "3.00 to 50.0",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(markdown(&results), None);
    }
}

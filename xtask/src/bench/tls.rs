//! `cargo xtask bench --tls`: produce and fetch over `SASL_SSL`, beside plaintext.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::BenchOptions;
use super::brokers::{Broker, Brokers, Durability, Kind, Programs};
use super::load::{self, Pace, Sample, Shape};
use super::machine::{self, Filler};
use super::report::{self, BrokerFigure, median};

/// Batches of 64 KiB.
const SHAPE: Shape = Shape {
    record_bytes: 1024,
    batch_records: 62,
};

/// The loads of a round.
const LOADS: [&str; 2] = ["produce", "fetch"];

/// Measures both brokers with both protocols, and prints the table.
pub fn run(root: &Path, folder: &Path, programs: &Programs, options: &BenchOptions) -> Result<()> {
    let filler = Filler::create(folder)?;
    let brokers = || {
        let brokers = Brokers::new(folder, programs.clone());
        brokers.map(|brokers| brokers.with(&[("log.segment.delete.delay.ms", "1000")]))
    };
    let mut figures = measure(&brokers()?, "plaintext", &filler, options)?;
    figures.extend(measure(&brokers()?.secured()?, "TLS", &filler, options)?);
    let about = [
        machine::describe(folder),
        format!(
            "dlog {} and Apache Kafka {} (1 GiB heap), both without fsync; records of 1 KiB in batches of 64 KiB; {} rounds of {} s, medians",
            env!("CARGO_PKG_VERSION"),
            programs.kafka()?.version,
            options.rounds,
            options.seconds
        ),
    ];
    let markdown = report::duties_markdown(&about, &figures)?;
    println!("\n{markdown}");
    if options.write {
        report::save(root, "tls.md", &markdown)?;
    }
    Ok(())
}

fn measure(
    brokers: &Brokers,
    protocol: &str,
    filler: &Filler,
    options: &BenchOptions,
) -> Result<Vec<BrokerFigure>> {
    let time = Duration::from_secs(options.seconds);
    let running = [brokers.start(Kind::Dlog)?, brokers.start(Kind::Kafka)?];
    // Java needs long to compile its cryptography.
    round(brokers, &running[1], time * 5)?;
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..options.rounds {
        for (broker, samples) in running.iter().zip(&mut samples) {
            machine::settle()?;
            filler.fill_page_cache()?;
            samples.push(round(brokers, broker, time)?);
        }
    }
    running.into_iter().try_for_each(Broker::stop)?;
    let figure = |at: usize, unit: &str, value: fn(&Sample) -> Option<f64>| {
        let [dlog, kafka] = samples.each_ref().map(|rounds| {
            median(rounds.iter().filter_map(|round| value(&round[at]))).unwrap_or(f64::NAN)
        });
        let name = format!("{}, {protocol}, {unit}", LOADS[at]);
        BrokerFigure { name, dlog, kafka }
    };
    let figures = (0..LOADS.len()).flat_map(|at| {
        [
            figure(at, "MB/s", |sample| sample.mb_per_s),
            figure(at, "broker CPU s/GiB", |sample| sample.cpu_s_per_gib),
        ]
    });
    Ok(figures.collect())
}

fn round(brokers: &Brokers, broker: &Broker, time: Duration) -> Result<[Sample; 2]> {
    brokers.create_topic(broker, "load", Durability::Os)?;
    let written = load::produce(brokers, broker, "load", SHAPE, Pace::Unlimited, time)?;
    machine::settle()?;
    // The first read only warms the page cache.
    load::fetch(brokers, broker, "load")?;
    let read = load::fetch(brokers, broker, "load")?;
    brokers.delete_topic(broker, "load")?;
    Ok([written, read])
}

//! Writes and reads of records: the main comparison with Kafka, or with other builds of this server.
//!
//! * [`catalog`] lists the loads, and [`plan`] chooses among them.
//! * [`session`] runs the loads of one setup on a [`disk`], after a [`warm_up`]. The [`launcher`] starts its brokers.
//!   [`topics`] last from round to round, and [`progress`] records failures.
//! * [`trial`] runs one load with [`client`], [`libraries`] or a [`client_program`], while [`meter`] and [`kernel_events`] measure its
//!   costs. [`restart`] is a load of its own.
//! * [`limits`] measures the machine without a broker.
//! * [`results`] saves the [`figures`], and [`report`] shows them.

mod catalog;
mod client;
mod client_program;
mod disk;
mod figures;
mod kernel_events;
mod launcher;
mod libraries;
mod limits;
mod meter;
mod plan;
mod progress;
mod report;
mod restart;
mod results;
mod session;
mod topics;
mod trial;
mod warm_up;

use std::path::Path;

use anyhow::{Result, ensure};

use super::BenchOptions;
use super::brokers::Kind;
use super::machine::Filler;
use disk::Disk;
use launcher::Launcher;
use libraries::{Java, Librdkafka};
pub use plan::RecordOptions;
use plan::Step;
use progress::Progress;
use results::{Results, Setup};
use session::Session;

/// Measures the chosen loads, and prints the tables of all saved results.
///
/// # Errors
/// When a disk cannot be made, or a broker or a client fails. All other loads are measured and reported first.
pub fn run(root: &Path, folder: &Path, options: &BenchOptions) -> Result<()> {
    ensure!(
        !(options.write && options.records.is_comparison()),
        "a short comparison of builds has no report to save: add --complete, or leave out --write"
    );
    let path = &root.join(options.records.results_file());
    let mut results = if options.records.reads_results() {
        Results::read(path)?
    } else {
        Results::default()
    };
    let progress = Progress::start(options.records.stop_after);
    if !options.records.report {
        measure(root, folder, options, &progress, &mut results)?;
    }
    ensure!(
        !results.series.is_empty(),
        "{} has no results",
        path.display()
    );
    if !options.records.is_comparison() {
        report::print(&results);
    }
    report::print_builds_and_targets(&results, options.records.complete);
    if options.write {
        report::write(root, &results)?;
    }
    progress.conclude()
}

fn measure(
    root: &Path,
    folder: &Path,
    options: &BenchOptions,
    progress: &Progress,
    results: &mut Results,
) -> Result<()> {
    let mut plan = options.records.plan();
    if options.records.resume {
        for (setup, steps) in &mut plan {
            steps.retain(|step| !is_complete(results, *setup, step, options));
        }
    }
    plan.retain(|(_, steps)| !steps.is_empty());
    plan.iter().try_for_each(|(setup, _)| setup.disk.check())?;
    let builds = catalog::Contender::OTHER_BUILDS.map(|build| options.records.program_of(build));
    for program in builds.into_iter().flatten() {
        super::find(program)?;
    }
    let steps = || plan.iter().flat_map(|(_, steps)| steps);
    let needs_java = steps().any(|step| step.load.work.has_java_client());
    let mut contenders = steps().flat_map(|step| &step.contenders);
    let programs = if needs_java || contenders.any(|one| one.kind() == Kind::Kafka) {
        options.programs(root)?
    } else {
        options.own_programs(root)?
    };
    let java = needs_java
        .then(|| Java::compile(root, programs.kafka()?))
        .transpose()?;
    let needs_python = steps().any(|step| step.load.work.has_python_client());
    let librdkafka = needs_python
        .then(|| Librdkafka::install(root))
        .transpose()?;
    let fills = !options.records.no_cache_fill;
    let filler = fills.then(|| Filler::create(folder)).transpose()?;
    let mut run_setup = |setup: Setup, steps: &[Step]| {
        progress.check_time()?;
        println!("\n{setup}");
        let disk = Disk::create(setup.disk, folder, options.records.disk_gib)?;
        let session = Session {
            options,
            results_file: root.join(options.records.results_file()),
            progress,
            setup,
            launcher: Launcher {
                options: &options.records,
                programs: &programs,
                disk: &disk,
                nodes: setup.nodes,
            },
            disk: &disk,
            java: java.as_ref(),
            librdkafka: librdkafka.as_ref(),
            filler: filler.as_ref(),
        };
        session.run(steps, results)
    };
    for (setup, steps) in plan {
        progress.record(setup, run_setup(setup, &steps));
    }
    Ok(())
}

/// Whether the results have all rounds of a step, with the wanted length.
fn is_complete(results: &Results, setup: Setup, step: &Step, options: &BenchOptions) -> bool {
    let seconds = options.records.round_seconds(step.load, options.seconds);
    step.contenders.iter().all(|contender| {
        let saved = results.get(setup, step.load.name, *contender);
        saved.is_some_and(|saved| {
            saved.seconds == seconds && saved.rounds.len() >= options.rounds as usize
        })
    })
}

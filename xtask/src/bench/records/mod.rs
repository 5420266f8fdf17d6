//! Writes and reads of records: the main comparison with Kafka.
//!
//! * [`catalog`] lists the loads, and [`plan`] chooses among them.
//! * [`session`] runs the loads of one setup on a [`disk`], after a [`warm_up`].
//! * [`trial`] runs one load with [`client`] or [`libraries`], while [`meter`] measures its costs. [`restart`] is a load of its own.
//! * [`limits`] measures the machine without a broker.
//! * [`results`] saves the [`figures`], and [`report`] shows them.

mod catalog;
mod client;
mod disk;
mod figures;
mod libraries;
mod limits;
mod meter;
mod plan;
mod report;
mod restart;
mod results;
mod session;
mod trial;
mod warm_up;

use std::path::Path;

use anyhow::{Result, ensure};

use super::BenchOptions;
use super::brokers::{Brokers, Programs};
use super::machine::Filler;
use disk::Disk;
use libraries::Java;
pub use plan::RecordOptions;
use plan::Step;
use results::{Results, Setup};
use session::Session;

/// Measures the chosen loads, and prints the tables of all saved results.
///
/// # Errors
/// When a disk cannot be made, or a broker or a client fails. The rounds before that are saved.
pub fn run(root: &Path, folder: &Path, options: &BenchOptions) -> Result<()> {
    let path = &root.join(&options.records.results);
    let mut results = Results::read(path)?;
    if !options.records.report {
        measure(root, folder, options, &mut results)?;
    }
    ensure!(
        !results.series.is_empty(),
        "{} has no results",
        path.display()
    );
    report::print(&results);
    if options.write {
        report::write(root, &results)?;
    }
    Ok(())
}

fn measure(
    root: &Path,
    folder: &Path,
    options: &BenchOptions,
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
    let programs = options.programs(root)?;
    let mut steps = plan.iter().flat_map(|(_, steps)| steps);
    let needs_java = steps.any(|step| step.load.work.has_java_client());
    let java = needs_java
        .then(|| Java::compile(root, &programs.distribution))
        .transpose()?;
    let fills = !options.records.no_cache_fill;
    let filler = fills.then(|| Filler::create(folder)).transpose()?;
    for (setup, steps) in plan {
        println!("\n{setup}");
        let disk = Disk::create(setup.disk, folder, options.records.disk_gib)?;
        let programs = Programs {
            server: disk.limited(&programs.server)?,
            java: disk.limited(&programs.java)?,
            ..programs.clone()
        };
        // Each round waits until the files of the one before are gone.
        let brokers = Brokers::new(&disk.folder, programs)?
            .of_nodes(setup.nodes as usize)
            .with(&[("log.segment.delete.delay.ms", "1000")]);
        let session = Session {
            options,
            results_file: root.join(&options.records.results),
            setup,
            brokers: &brokers,
            disk: &disk,
            java: java.as_ref(),
            filler: filler.as_ref(),
        };
        session.run(&steps, results)?;
    }
    Ok(())
}

/// Whether the results have all rounds of a step, with the wanted length.
fn is_complete(results: &Results, setup: Setup, step: &Step, options: &BenchOptions) -> bool {
    step.contenders.iter().all(|contender| {
        let saved = results.get(setup, step.load.name, *contender);
        saved.is_some_and(|saved| {
            saved.seconds == options.seconds && saved.rounds.len() >= options.rounds as usize
        })
    })
}

//! Shows the saved results: [`tables`] and a [`chart`] for the report, and [`builds`] and [`targets`] for the terminal.

mod builds;
mod chart;
mod tables;
mod targets;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use super::catalog::Contender;
use super::results::{Results, Setup};
use crate::bench::report::save;

/// The file of the chart. The manual contains a copy in `docs`.
const CHART: &str = "performance.svg";

/// Prints the tables of the report.
pub fn print(results: &Results) {
    println!("\n{}", markdown(results));
}

/// Prints the comparisons with other builds, and then the targets. A complete run also names the targets that it lacks.
pub fn print_builds_and_targets(results: &Results, is_complete: bool) {
    for other in Contender::OTHER_BUILDS {
        for setup in setups(results) {
            let table = builds::table_of(results, setup, other);
            if !table.is_empty() {
                print!("\n## {setup}, against {}\n\n{table}", other.title());
            }
        }
    }
    println!("\n{}", targets::table_of(results));
    if is_complete {
        print!("{}", targets::unmeasured(results));
    }
}

/// Saves the report, with the chart if both brokers have results for it.
pub fn write(root: &Path, results: &Results) -> Result<()> {
    let mut text = markdown(results);
    if let Some(chart) = chart::svg(results) {
        save(root, CHART, &chart)?;
        text = format!("![{}]({CHART})\n\n{text}", chart::TITLE);
    }
    save(root, "records.md", &text)
}

/// The summary, followed by a section for each setup.
fn markdown(results: &Results) -> String {
    let mut sections = vec![tables::production(results) + &tables::summary(results)];
    for setup in setups(results) {
        sections.push(format!("## {setup}\n\n{}", tables::details(results, setup)));
    }
    sections.join("\n")
}

fn setups(results: &Results) -> BTreeSet<Setup> {
    results.series.iter().map(|series| series.setup).collect()
}

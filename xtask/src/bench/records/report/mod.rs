//! Shows the saved results: [`tables`] and a [`chart`] for `docs/PERFORMANCE.md`, and [`builds`] and [`targets`] for the terminal.

mod builds;
mod chart;
mod tables;
mod targets;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::Result;

use super::catalog::Contender;
use super::disk::DiskKind;
use super::results::{Results, Setup};
use crate::bench::report::replace_in_docs;

/// The file of the chart, in `docs`.
const CHART: &str = "performance.svg";

/// Prints the tables of the document.
pub fn print(results: &Results) {
    print!(
        "\n{}{}",
        tables::production(results),
        tables::summary(results)
    );
    for setup in setups(results) {
        println!("\n## {setup}\n\n{}", tables::details(results, setup));
    }
}

/// Prints the comparisons with other builds, and then the targets.
pub fn print_builds_and_targets(results: &Results) {
    for other in Contender::OTHER_BUILDS {
        for setup in setups(results) {
            let table = builds::table_of(results, setup, other);
            if !table.is_empty() {
                print!("\n## {setup}, against {}\n\n{table}", other.title());
            }
        }
    }
    println!("\n{}", targets::table_of(results));
}

/// Replaces the chart and those parts of the document for which there are results.
pub fn write(root: &Path, results: &Results) -> Result<()> {
    let mut summary = tables::summary(results);
    if let Some(chart) = chart::svg(results) {
        fs::write(root.join("docs").join(CHART), chart)?;
        summary = format!("![{}]({CHART})\n\n{summary}", chart::TITLE);
    }
    let disks = setups(results)
        .into_iter()
        .filter(|setup| setup.disk != DiskKind::Own);
    let disks: Vec<_> = disks
        .map(|setup| format!("### {setup}\n\n{}", tables::details(results, setup)))
        .collect();
    let parts = [
        ("summary", tables::production(results) + &summary),
        ("bench", tables::details(results, Setup::ONE_NODE)),
        ("cluster", tables::details(results, Setup::THREE_NODES)),
        ("disks", disks.join("\n")),
    ];
    for (name, markdown) in parts.iter().filter(|(_, markdown)| !markdown.is_empty()) {
        replace_in_docs(root, name, markdown)?;
    }
    Ok(())
}

fn setups(results: &Results) -> BTreeSet<Setup> {
    results.series.iter().map(|series| series.setup).collect()
}

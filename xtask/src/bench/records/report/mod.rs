//! Shows the saved results: [`tables`] and a [`chart`] for `docs/PERFORMANCE.md`, a [`headline`] for the README, and
//! [`builds`] and [`targets`] for the terminal.

mod builds;
mod chart;
mod headline;
mod tables;
mod targets;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::Result;

use super::catalog::Contender;
use super::disk::DiskKind;
use super::results::{Results, Setup};
use crate::bench::report::{replace_in, replace_in_docs};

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

/// Replaces the chart and those parts of the documents for which there are results.
pub fn write(root: &Path, results: &Results) -> Result<()> {
    let mut summary = tables::summary(results);
    if let Some(chart) = chart::svg(results) {
        fs::write(root.join("docs").join(CHART), chart)?;
        summary = format!("![{}]({CHART})\n\n{summary}", chart::TITLE);
    }
    let on = |disk| {
        let setups = setups(results)
            .into_iter()
            .filter(|setup| setup.disk == disk);
        let sections =
            setups.map(|setup| format!("### {setup}\n\n{}", tables::details(results, setup)));
        Vec::from_iter(sections).join("\n")
    };
    let parts = [
        ("summary", tables::production(results) + &summary),
        ("bench", tables::details(results, Setup::ONE_NODE)),
        ("cluster", tables::details(results, Setup::THREE_NODES)),
        ("ext4", on(DiskKind::Ext4)),
        ("xfs", on(DiskKind::Xfs)),
        ("slow", on(DiskKind::Slow)),
    ];
    for (name, markdown) in parts.iter().filter(|(_, markdown)| !markdown.is_empty()) {
        replace_in_docs(root, name, markdown)?;
    }
    if let Some(headline) = headline::markdown(results) {
        replace_in(&root.join("README.md"), "figures", &headline)?;
    } else {
        println!("README.md is unchanged: it needs production, and shapes with all contenders");
    }
    Ok(())
}

fn setups(results: &Results) -> BTreeSet<Setup> {
    results.series.iter().map(|series| series.setup).collect()
}

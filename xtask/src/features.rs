//! Checks that xtask and the workspace enable the same features of dependencies, so that a test run compiles each crate once.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};
use dlog_test_clients::process::must;
use dlog_test_clients::steps::cargo_command;

/// Fails if the workspace enables more features of a crate than xtask does.
pub fn check(root: &Path) -> Result<()> {
    // Build scripts and macros have their own copies of crates, which could hide a difference. The first pass leaves them out.
    for edges in ["normal,no-proc-macro", "normal,build"] {
        let own = crates(root, "--package=xtask", edges)?;
        let all = crates(root, "--workspace", &format!("{edges},dev"))?;
        let differing: Vec<&String> = own.difference(&all).map(|(name, _)| name).collect();
        let wanted: Vec<_> = all
            .iter()
            .filter(|(name, _)| differing.contains(&name))
            .collect();
        ensure!(
            differing.is_empty(),
            "crates are compiled twice: enable these features in xtask/Cargo.toml: {wanted:?}"
        );
    }
    Ok(())
}

/// The crates that the selected packages need, each with its features.
fn crates(root: &Path, selection: &str, edges: &str) -> Result<BTreeSet<(String, String)>> {
    let mut cargo = cargo_command(root, &["tree", "--locked", selection, "--edges", edges]);
    cargo.args([
        "--target=x86_64-unknown-linux-gnu",
        "--prefix=none",
        "--format={p}|{f}|",
    ]);
    let tree = must(&mut cargo)?;
    let crates = tree.lines().filter_map(|line| {
        let mut fields = line.split('|').map(str::to_owned);
        Some((fields.next()?, fields.next()?))
    });
    Ok(crates.collect())
}

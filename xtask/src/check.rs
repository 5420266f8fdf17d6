//! `cargo xtask check`: lints and tests the packages that a change touches, and their dependants.
//!
//! Cargo always gets the whole workspace, and compiles only what has changed. Selecting packages would change the features of their
//! dependencies, and so compile those again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use cargo_metadata::{DependencyKind, MetadataCommand};
use clap::Args;
use dlog_test_clients::process::must;
use dlog_test_clients::steps::Steps;

use crate::{docs, lint, test};

/// A change of one of these paths affects all packages.
const WORKSPACE_FILES: [&str; 5] = [
    ".cargo",
    "Cargo.lock",
    "Cargo.toml",
    "clippy.toml",
    "rustfmt.toml",
];

/// Inputs that no manifest declares: the tests of a package, by directory, start another package's binary or read these files.
const TEST_INPUTS: &[(&str, &str)] = &[
    ("tests", "crates/cli"),
    ("tests", "README.md"),
    ("tests", "docs"),
    ("tests/clients", "docs/MIGRATION.md"),
    ("crates/broker", "docs/LIBRARY.md"),
    ("crates/broker", "docs/TESTING.md"),
    ("crates/cli/commands", "deploy/helm/dlog/files"),
    ("crates/cli/commands", "docs/SETTINGS.md"),
    ("crates/client", "tests/compat/murmur2.json"),
    ("crates/grpc", "crates/broker/tests/common"),
    ("crates/grpc", "proto"),
    ("crates/storage", "tests/released"),
];

/// Options of `cargo xtask check`.
#[derive(Clone, Debug, Args)]
pub struct CheckOptions {
    /// Check all changes since this commit. The default checks the uncommitted ones.
    #[arg(long, value_name = "COMMIT", default_value = "HEAD")]
    since: String,
    /// Also run the slow Rust tests of the affected packages.
    #[arg(long)]
    slow: bool,
}

/// A member of the workspace. All paths are relative to its root.
#[derive(Default)]
struct Package {
    directory: PathBuf,
    dependencies: Vec<PathBuf>,
    /// A change of these affects the package's tests, but not its dependants.
    test_inputs: Vec<PathBuf>,
}

/// Runs `cargo xtask check`.
pub fn run(steps: &mut Steps, options: &CheckOptions) {
    let mut directories = BTreeSet::new();
    steps.step("affected packages", |root| {
        directories = affected(&packages(root)?, &changed_files(root, &options.since)?);
        directories
            .iter()
            .for_each(|it| println!("  {}", it.display()));
        Ok(())
    });
    steps.step("documents", docs::check);
    if directories.is_empty() {
        steps.set_hint("No package was checked. `--since COMMIT` includes committed changes.");
        return;
    }
    lint::format_and_clippy(steps);
    test::run_packages(steps, &directories, options.slow);
    steps.step("tests in documentation", test::part::doc_tests);
}

/// The files that were changed, added or removed since a commit, including untracked ones.
fn changed_files(root: &Path, since: &str) -> Result<Vec<PathBuf>> {
    let git = |arguments: &[&str]| must(Command::new("git").args(arguments).current_dir(root));
    let tracked = git(&[
        "diff",
        "-z",
        "--name-only",
        "--no-renames",
        "--end-of-options",
        since,
        "--",
    ])?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    Ok((tracked + &untracked)
        .split_terminator('\0')
        .map(PathBuf::from)
        .collect())
}

fn packages(root: &Path) -> Result<Vec<Package>> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let mut packages = Vec::new();
    for member in metadata.packages {
        let directory = member.manifest_path.strip_prefix(root)?.parent();
        let directory = directory.context("a manifest has no directory")?;
        let mut package = Package {
            directory: directory.into(),
            ..Package::default()
        };
        for dependency in &member.dependencies {
            let list = match dependency.kind {
                DependencyKind::Development => &mut package.test_inputs,
                _ => &mut package.dependencies,
            };
            if let Some(path) = &dependency.path {
                list.push(path.strip_prefix(root)?.into());
            }
        }
        let undeclared = TEST_INPUTS.iter().filter(|(of, _)| directory == *of);
        package
            .test_inputs
            .extend(undeclared.map(|(_, input)| input.into()));
        packages.push(package);
    }
    Ok(packages)
}

/// The directories of the packages whose tests these files can affect.
fn affected(packages: &[Package], files: &[PathBuf]) -> BTreeSet<PathBuf> {
    let directories = || packages.iter().map(|it| &it.directory);
    let is_changed = |path: &Path| files.iter().any(|file| file.starts_with(path));
    if WORKSPACE_FILES.map(Path::new).into_iter().any(is_changed) {
        return directories().cloned().collect();
    }
    let (mut tested, mut rebuilt, mut pending) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for file in files {
        // Packages can be nested, and the innermost one sorts last.
        match directories().filter(|it| file.starts_with(it)).max() {
            Some(owner) if file.starts_with(owner.join("tests")) => tested.extend([owner]),
            owner => pending.extend(owner),
        }
    }
    while let Some(directory) = pending.pop() {
        if rebuilt.insert(directory) {
            let dependants = packages
                .iter()
                .filter(|it| it.dependencies.contains(directory));
            pending.extend(dependants.map(|it| &it.directory));
        }
    }
    let is_new = |input: &PathBuf| {
        if directories().any(|it| it == input) {
            rebuilt.contains(input)
        } else {
            is_changed(input)
        }
    };
    let users = packages
        .iter()
        .filter(|it| it.test_inputs.iter().any(is_new));
    tested.extend(users.map(|it| &it.directory));
    tested.into_iter().chain(rebuilt).cloned().collect()
}

#[cfg(test)]
mod tests {
    use dlog_test_clients::steps::workspace_root;

    use super::*;

    #[test]
    fn a_change_affects_its_package_and_the_dependants() {
        let packages = packages(&workspace_root().unwrap()).unwrap();
        let of = |file: &str| Vec::from_iter(affected(&packages, &[file.into()]));
        for (file, expected) in [
            ("crates/cli/src/main.rs", &["crates/cli", "tests"][..]),
            ("crates/storage/tests/log.rs", &["crates/storage"]),
            ("proto/new.proto", &["crates/grpc"]),
            ("LICENSE-MIT", &[]),
        ] {
            assert_eq!(
                of(file),
                Vec::from_iter(expected.iter().map(Path::new)),
                "{file}"
            );
        }
        let of_groups = of("crates/groups/src/lib.rs");
        assert!(
            of_groups.contains(&"crates/sim".into())
                && !of_groups.contains(&"crates/storage".into())
        );
        assert!(of("tests/clients/src/lib.rs").contains(&"xtask".into()));
        assert_eq!(of("Cargo.lock").len(), packages.len());
    }
}

//! Collects the licences of all crates that are compiled into the program. They must be distributed
//! with it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package, PackageId};
use dlog_test_clients::process::must;

use crate::docs::read;
use crate::systems::MACOS;
use crate::web::WEB;

/// Prefixes of the names of licence files.
const FILE_PREFIXES: [&str; 5] = ["license", "licence", "copying", "notice", "copyright"];

/// One text with the licences of all crates in the program, each licence once.
///
/// # Errors
/// When cargo cannot list the crates.
pub fn text(root: &Path) -> Result<String> {
    let mut command = MetadataCommand::new();
    command.manifest_path(root.join("Cargo.toml"));
    // Without the dependencies that only other systems need. The archive for macOS gets this file too.
    let rustc = must(Command::new("rustc").arg("-vV"))?;
    let host = rustc.lines().find_map(|line| line.strip_prefix("host: "));
    let host = host.context("rustc does not say what it compiles for")?;
    let options = [
        "--locked",
        "--filter-platform",
        host,
        "--filter-platform",
        MACOS,
    ];
    command.other_options(options.map(str::to_owned));
    let metadata = command.exec()?;
    let mut text = "dlog has code of these crates in it. Their licences follow.\n\n".to_owned();
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in compiled_in(&metadata)? {
        let name = format!("{} {}", package.name, package.version);
        let licence = package.license.as_deref().unwrap_or("see below");
        writeln!(text, "{name}: {licence}")?;
        for file in files(package)? {
            users.entry(file).or_default().push(name.clone());
        }
    }
    for (licence, names) in users {
        write!(
            text,
            "\n{}\n{}\n\n{licence}\n",
            "=".repeat(80),
            names.join(", ")
        )?;
    }
    let page = read(&root.join(WEB).join("dist/licences.md"))?;
    write!(
        text,
        "\n{}\nThe page of the console\n\n{page}",
        "=".repeat(80)
    )?;
    Ok(text)
}

/// The third-party crates that `dlog` needs to run, by name.
fn compiled_in(metadata: &Metadata) -> Result<Vec<&Package>> {
    let resolve = metadata.resolve.as_ref().context("no dependencies")?;
    let nodes: BTreeMap<&PackageId, _> = resolve.nodes.iter().map(|n| (&n.id, n)).collect();
    let is_dlog = |package: &&Package| package.name.as_str() == "dlog";
    let dlog = metadata.workspace_packages().into_iter().find(is_dlog);
    let mut next = VecDeque::from([&dlog.context("there is no package dlog")?.id]);
    let mut seen = BTreeSet::new();
    while let Some(id) = next.pop_front() {
        if seen.insert(id) {
            let needs = nodes[id].deps.iter().filter(|dependency| {
                let mut kinds = dependency.dep_kinds.iter();
                kinds.any(|one| one.kind == DependencyKind::Normal)
            });
            next.extend(needs.map(|dependency| &dependency.pkg));
        }
    }
    // A package without a registry is part of this repository.
    let others = metadata.packages.iter();
    let mut found: Vec<_> = others
        .filter(|package| seen.contains(&package.id) && package.source.is_some())
        .collect();
    found.sort_by_key(|package| (package.name.as_str(), &package.version));
    Ok(found)
}

/// The licences of a package, with line ends and the end of the file normalised, so that equal
/// texts compare as equal.
fn files(package: &Package) -> Result<Vec<String>> {
    let folder = package
        .manifest_path
        .parent()
        .context("a file has a folder")?;
    let mut texts = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let is_licence = FILE_PREFIXES.iter().any(|begin| name.starts_with(begin));
        if entry.file_type()?.is_file() && is_licence {
            let bytes = fs::read(entry.path())?;
            let text = String::from_utf8_lossy(&bytes).replace("\r\n", "\n");
            texts.push(text.trim_end().to_owned());
        }
    }
    texts.sort();
    Ok(texts)
}

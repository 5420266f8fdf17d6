//! `cargo xtask api`: compares the public APIs of the libraries with those of the last release.
//!
//! `tests/released/RELEASE/api` contains the [`listing`] of the libraries, with the types and [`dependencies`] that they expose.
//! *A later version has each of its lines*, unless `exempt.txt` names the item. So the check compiles no old code, and needs no
//! history of the repository.
//!
//! A released item may be hidden from rustdoc, but must remain. A new hidden item is no promise, and is never recorded. *The API of
//! `dlog-broker` grows only by the items in `added.txt`*, because its internal crates must make many items public for each other.

mod dependencies;
mod index;
mod listing;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use cargo_metadata::MetadataCommand;
use clap::Args;
use dlog_test_clients::steps::cargo;
use dlog_test_clients::upgrade::LAST_RELEASE;

use crate::docs::read;
use crate::features;
use dependencies::crate_name;
use index::Index;

const LIBRARIES: [&str; 3] = ["dlog-storage", "dlog-client", "dlog-broker"];
const EXEMPT: &str = "xtask/src/api/exempt.txt";
const ADDED: &str = "xtask/src/api/added.txt";
const FACADE: &str = "dlog_broker::";

/// Options of `cargo xtask api`.
#[derive(Clone, Debug, Args)]
pub struct ApiOptions {
    /// Store today's APIs as those of this release, in tests/released.
    #[arg(long, value_name = "COMMIT")]
    record: Option<String>,
}

/// Runs `cargo xtask api`.
pub fn run(root: &Path, options: &ApiOptions) -> Result<()> {
    let Some(release) = &options.record else {
        return check(root);
    };
    let folder = folder_of(root, release);
    ensure!(
        !folder.exists(),
        "{} exists, and a release never changes",
        folder.display()
    );
    let now = current_api(root, &read(&root.join(EXEMPT))?)?;
    let lines = &now.documented | &(&released_api(root)? & &now.all);
    let mut files = BTreeMap::<&str, String>::new();
    for line in &lines {
        let krate = line.split([':', ' ']).next().unwrap_or(line);
        files.entry(krate).or_default().extend([line, "\n"]);
    }
    fs::create_dir_all(&folder)?;
    for (krate, text) in files {
        fs::write(folder.join(format!("{krate}.txt")), text)?;
    }
    Ok(())
}

/// Fails if a library breaks programs that were written for the last release, or if rustdoc warns about any crate.
pub fn check(root: &Path) -> Result<()> {
    let (exempt, released) = (read(&root.join(EXEMPT))?, released_api(root)?);
    let current = current_api(root, &exempt)?;
    let now = &current.all;
    let broken = broken_items(&released, now, &exempt);
    for item in &broken {
        println!("  {item}");
        for (word, lines) in [
            ("was", released.difference(now)),
            ("now", now.difference(&released)),
        ] {
            for (_, promise) in lines
                .map(|line| parts(line))
                .filter(|(path, _)| path == item)
            {
                println!("    {word}: {promise}");
            }
        }
    }
    let count = broken.len();
    ensure!(
        count == 0,
        "{count} item(s) break programs for release {LAST_RELEASE}: keep them, and add new ones. {EXEMPT} lists the exceptions"
    );
    let added = added_items(&released, &current, FACADE, &read(&root.join(ADDED))?);
    ensure!(
        added.is_empty(),
        "dlog-broker has new public items: make them private, or list them in {ADDED} if users need them: {added:#?}"
    );
    Ok(())
}

fn released_api(root: &Path) -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for file in fs::read_dir(folder_of(root, LAST_RELEASE))? {
        lines.extend(read(&file?.path())?.lines().map(str::to_owned));
    }
    Ok(lines)
}

fn folder_of(root: &Path, release: &str) -> PathBuf {
    root.join("tests/released").join(release).join("api")
}

/// The path and the promise of a line.
fn parts(line: &str) -> (&str, &str) {
    line.split_once(' ').unwrap_or((line, ""))
}

/// A line of `exempt` covers an item and all items below it.
fn is_exempt(exempt: &str, path: &str) -> bool {
    let mut rests = exempt.lines().filter_map(|line| path.strip_prefix(line));
    rests.any(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// The paths of the items that have lost a line.
fn broken_items<'a>(
    released: &'a BTreeSet<String>,
    now: &'a BTreeSet<String>,
    exempt: &str,
) -> BTreeSet<&'a str> {
    let paths = released.difference(now).map(|line| parts(line).0);
    paths.filter(|path| !is_exempt(exempt, path)).collect()
}

/// The new paths below `prefix` that `accepted` does not cover: those that are documented, and hidden ones directly in a module.
///
/// Methods and fields that rustdoc does not show may be added, because they must be public for another internal crate to use them.
fn added_items<'a>(
    released: &'a BTreeSet<String>,
    now: &'a Listings,
    prefix: &str,
    accepted: &str,
) -> BTreeSet<&'a str> {
    let old: BTreeSet<_> = released.iter().map(|line| parts(line).0).collect();
    let is_in_module = |line: &&String| {
        let parent = parts(line).0.rsplit_once("::");
        parent.is_some_and(|(parent, _)| now.all.contains(&format!("{parent} is a module")))
    };
    let lines = now.all.iter().filter(is_in_module).chain(&now.documented);
    let items = lines
        .map(|line| parts(line).0)
        .filter(|path| !old.contains(path));
    // A trait implementation is listed under the path of its type.
    let new_lines = now.documented.difference(released).map(|line| parts(line));
    let implementers =
        new_lines.filter_map(|(path, promise)| is_trait_impl(promise).then_some(path));
    items
        .chain(implementers)
        .filter(|path| path.starts_with(prefix) && !is_exempt(accepted, path))
        .collect()
}

fn is_trait_impl(promise: &str) -> bool {
    promise.starts_with("impl") && promise.contains(" for ")
}

/// The lines of an API.
struct Listings {
    /// Includes the items that are hidden from rustdoc.
    all: BTreeSet<String>,
    documented: BTreeSet<String>,
}

/// Lists today's API of the libraries.
fn current_api(root: &Path, exempt: &str) -> Result<Listings> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let mut trees = Vec::new();
    for library in LIBRARIES {
        trees.push(features::crates(
            root,
            &format!("--package={library}"),
            "normal,no-proc-macro",
        )?);
    }
    let used: BTreeSet<_> = trees
        .iter()
        .flatten()
        .map(|(package, _)| parts(package).0)
        .collect();
    let own = metadata
        .packages
        .iter()
        .filter(|it| used.contains(it.name.as_str()));
    let own: BTreeMap<_, _> = own.map(|it| (crate_name(&it.name), it)).collect();
    let json = |name| {
        metadata
            .target_directory
            .join(format!("doc/{name}.json"))
            .into()
    };
    let mut index = document(root, &Vec::from_iter(own.keys().map(json)))?;

    let list = |index: &Index| -> Result<BTreeSet<String>> {
        let mut lines = BTreeSet::new();
        for (library, tree) in LIBRARIES.map(crate_name).iter().zip(&trees) {
            let api = listing::of_library(index, library, exempt);
            for (user, name) in api.dependencies {
                let direct = own[user]
                    .dependencies
                    .iter()
                    .find(|it| crate_name(&it.name) == name);
                lines.extend(dependencies::promises(
                    library,
                    name,
                    direct.map(|it| &it.req),
                    tree,
                )?);
            }
            lines.extend(api.lines);
        }
        Ok(lines)
    };
    let all = list(&index)?;
    index.remove_hidden();
    let documented = list(&index)?;
    Ok(Listings { all, documented })
}

/// Runs rustdoc on the workspace with warnings denied, and loads these files of its output.
fn document(root: &Path, files: &[PathBuf]) -> Result<Index> {
    let rustdoc = root.join("xtask/src/api/rustdoc.sh").display().to_string();
    let flags = "-D warnings -Z unstable-options --output-format json --document-hidden-items";
    // With `--workspace`, the dependencies have the features of the lint's other steps, and are not checked again.
    cargo(
        root,
        &["doc", "--workspace", "--no-deps", "--locked"],
        &[("RUSTDOC", &rustdoc), ("RUSTDOCFLAGS", flags)],
    )?;
    Index::load(files)
}

#[cfg(test)]
mod tests;

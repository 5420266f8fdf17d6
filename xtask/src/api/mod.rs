//! `cargo xtask api`: compares the public APIs of the libraries with those of the last release.
//!
//! `tests/released/RELEASE/api` has a [`listing`] of each library. *A later version has each of its lines*, unless `exempt.txt` names
//! the item. So the check compiles no old code, and needs no history of the repository.

mod listing;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use cargo_metadata::MetadataCommand;
use clap::Args;
use dlog_test_clients::steps::cargo;
use dlog_test_clients::upgrade::LAST_RELEASE;

use crate::docs::read;

const LIBRARIES: [&str; 3] = ["dlog_storage", "dlog_client", "dlog_broker"];
const EXEMPT: &str = "xtask/src/api/exempt.txt";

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
    let (listings, folder) = (listings(root)?, folder_of(root, release));
    ensure!(
        !folder.exists(),
        "{} exists, and a release never changes",
        folder.display()
    );
    fs::create_dir_all(&folder)?;
    for (library, lines) in listings {
        let text: String = lines.into_iter().map(|line| line + "\n").collect();
        fs::write(folder.join(format!("{library}.txt")), text)?;
    }
    Ok(())
}

/// Fails if a library breaks programs that were written for the last release.
pub fn check(root: &Path) -> Result<()> {
    let (exempt, mut count) = (read(&root.join(EXEMPT))?, 0);
    for (library, now) in listings(root)? {
        let released = read(&folder_of(root, LAST_RELEASE).join(format!("{library}.txt")))?;
        let released: BTreeSet<_> = released.lines().map(str::to_owned).collect();
        for item in broken_items(&released, &now, &exempt) {
            count += 1;
            println!("  {item}");
            for (word, lines) in [
                ("was", released.difference(&now)),
                ("now", now.difference(&released)),
            ] {
                for (_, promise) in lines
                    .map(|line| parts(line))
                    .filter(|(path, _)| *path == item)
                {
                    println!("    {word}: {promise}");
                }
            }
        }
    }
    ensure!(
        count == 0,
        "{count} item(s) break programs for release {LAST_RELEASE}: keep them, and add new ones. {EXEMPT} lists the exceptions"
    );
    Ok(())
}

fn folder_of(root: &Path, release: &str) -> PathBuf {
    root.join("tests/released").join(release).join("api")
}

/// The path and the promise of a line.
fn parts(line: &str) -> (&str, &str) {
    line.split_once(' ').unwrap_or((line, ""))
}

/// The paths of the items that have lost a line. A line of `exempt` covers an item and all items below it.
fn broken_items<'a>(
    released: &'a BTreeSet<String>,
    now: &'a BTreeSet<String>,
    exempt: &str,
) -> BTreeSet<&'a str> {
    let is_exempt = |path: &str| {
        let mut rests = exempt.lines().filter_map(|line| path.strip_prefix(line));
        rests.any(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    let paths = released.difference(now).map(|line| parts(line).0);
    paths.filter(|path| !is_exempt(path)).collect()
}

/// Lists today's API of each library.
fn listings(root: &Path) -> Result<Vec<(&'static str, BTreeSet<String>)>> {
    let rustdoc = root.join("xtask/src/api/rustdoc.sh").display().to_string();
    let environment = [
        ("RUSTDOC", &*rustdoc),
        ("RUSTDOCFLAGS", "-Z unstable-options --output-format json"),
        ("ONLY_CRATES", &LIBRARIES.join(" ")),
    ];
    // With `--workspace`, the dependencies have the features of the lint's other steps, and are not checked again.
    cargo(
        root,
        &["doc", "--workspace", "--no-deps", "--locked"],
        &environment,
    )?;
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let list = |library| {
        let json = metadata
            .target_directory
            .join(format!("doc/{library}.json"));
        let lines =
            listing::of_json(json.as_std_path()).with_context(|| format!("cannot list {json}"))?;
        // A later run must never find a stale file.
        fs::remove_file(json)?;
        Ok((library, lines))
    };
    LIBRARIES.into_iter().map(list).collect()
}

#[cfg(test)]
mod tests;

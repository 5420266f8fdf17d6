//! Lists the versions and features of the third-party crates that a library exposes.
//!
//! Two incompatible versions of a crate have different types, and a feature that is no longer enabled removes items.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use cargo_metadata::semver::{Version, VersionReq};

const STANDARD_LIBRARY: [&str; 3] = ["core", "alloc", "std"];

/// Returns the promises of `library` about the crate `name`.
///
/// `tree` contains the packages that a program gets with this library alone, as `NAME vVERSION` with their features. A direct
/// dependency has a `requirement`, which selects among several versions.
pub fn promises(
    library: &str,
    name: &str,
    requirement: Option<&VersionReq>,
    tree: &BTreeSet<(String, String)>,
) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for (package, features) in tree {
        let Some((package, rest)) = package.split_once(" v") else {
            continue;
        };
        if crate_name(package) != name {
            continue;
        }
        let version = Version::parse(rest.split(' ').next().unwrap_or(rest))
            .with_context(|| format!("the version of {package}"))?;
        if requirement.is_none_or(|it| it.matches(&version)) {
            let path = format!("dependencies::{library}::{name}");
            lines.push(format!("{path} version {}", compatible_range(&version)));
            lines.extend(
                features
                    .split_terminator(',')
                    .map(|it| format!("{path} feature {it}")),
            );
        }
    }
    ensure!(
        !lines.is_empty() || STANDARD_LIBRARY.contains(&name),
        "{library} exposes {name}, but `cargo tree` lists no such package"
    );
    Ok(lines)
}

/// The name by which Rust code refers to a package.
pub fn crate_name(package: &str) -> String {
    package.replace('-', "_")
}

/// The part of a version that all compatible versions share.
fn compatible_range(version: &Version) -> String {
    match (version.major, version.minor) {
        _ if !version.pre.is_empty() => version.to_string(),
        (0, 0) => version.to_string(),
        (0, minor) => format!("0.{minor}"),
        (major, _) => major.to_string(),
    }
}

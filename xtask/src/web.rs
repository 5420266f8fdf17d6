//! `cargo xtask web`: checks, tests and builds the page of the console.
//!
//! The built files are checked in, so that `cargo build` needs no npm. A checksum of the sources shows whether they are up to date.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dlog_test_clients::process::must;
use dlog_test_clients::steps::Steps;
use sha2::{Digest, Sha256};

use crate::docs::{collect, read};

/// The folder of the page.
pub const WEB: &str = "crates/console/web";
const CHECKSUM: &str = "dist/sources.sha256";

/// The sources outside `src`.
const OTHER_SOURCES: [&str; 5] = [
    "../openapi.json",
    "index.html",
    "package-lock.json",
    "public/icon.svg",
    "vite.config.js",
];

/// Size limit of the built files, compressed.
const MAX_GZIP_BYTES: usize = 100 << 10;

pub fn run(steps: &mut Steps) {
    steps.step("page: types of the API", write_types);
    steps.step("page: checks", check);
    steps.step("page: build", build);
}

/// Runs npm in the folder of the page, after installing its packages if the lock file has changed. Its output stays visible.
///
/// # Errors
/// When npm is missing or fails.
pub fn npm(root: &Path, arguments: &[&str], environment: &[(&str, PathBuf)]) -> Result<()> {
    let web = root.join(WEB);
    let run = |arguments: &[&str]| {
        let mut npm = Command::new("npm");
        let npm = npm
            .args(arguments)
            .envs(environment.iter().cloned())
            .current_dir(&web);
        let status = npm
            .status()
            .context("cannot run npm; the page needs Node.js 26 or newer")?;
        ensure!(status.success(), "npm {} failed", arguments.join(" "));
        Ok(())
    };
    let (lock, installed) = (
        read(&web.join("package-lock.json"))?,
        web.join("node_modules/.installed"),
    );
    if fs::read_to_string(&installed).ok().as_ref() != Some(&lock) {
        run(&["ci", "--ignore-scripts"])?;
        fs::write(installed, lock)?;
    }
    run(arguments)
}

/// Writes the TypeScript types of the API from `openapi.json`.
///
/// # Errors
/// As [`npm`].
pub fn write_types(root: &Path) -> Result<()> {
    npm(root, &["run", "types"], &[])
}

/// Runs the formatter's check, the linter, the type checker and the unit tests.
///
/// # Errors
/// When one of them fails.
pub fn check(root: &Path) -> Result<()> {
    npm(root, &["run", "check"], &[])
}

fn build(root: &Path) -> Result<()> {
    npm(root, &["run", "build"], &[])?;
    let web = root.join(WEB);
    let mut gzip = Command::new("sh");
    let size = must(
        gzip.args(["-c", "cat dist/console.* dist/index.html | gzip | wc -c"])
            .current_dir(&web),
    )?;
    let size: usize = size.trim().parse()?;
    ensure!(
        size <= MAX_GZIP_BYTES,
        "the page has {size} bytes compressed, and the limit is {MAX_GZIP_BYTES}"
    );
    Ok(fs::write(web.join(CHECKSUM), checksum(&web)?)?)
}

/// Checks that the built files are those of the current sources.
///
/// # Errors
/// When they are not.
pub fn is_built(root: &Path) -> Result<()> {
    let web = root.join(WEB);
    ensure!(
        read(&web.join(CHECKSUM))? == checksum(&web)?,
        "{WEB}/dist is not up to date: run cargo xtask web"
    );
    Ok(())
}

fn checksum(web: &Path) -> Result<String> {
    let mut files = Vec::from(OTHER_SOURCES.map(|name| web.join(name)));
    for extension in ["ts", "tsx", "css"] {
        collect(&web.join("src"), extension, &mut files)?;
    }
    files.retain(|file| !file.to_string_lossy().ends_with(".test.ts"));
    files.sort();
    let mut digest = Sha256::new();
    for file in files {
        digest.update(format!(
            "{}\0{}\0",
            file.strip_prefix(web)?.display(),
            read(&file)?
        ));
    }
    let digits = digest
        .finalize()
        .into_iter()
        .map(|byte| format!("{byte:02x}"));
    Ok(digits.chain(["\n".to_owned()]).collect())
}

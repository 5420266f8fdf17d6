//! `cargo xtask ui`: the console in Chromium, against real nodes. The tests are in `crates/console/web/ui`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::Args;
use dlog_test_clients::process::{install_package, is_installed};
use dlog_test_clients::server;
use dlog_test_clients::steps::{Outcome, Steps};

use crate::web;

const NO_BROWSER: &str = "Chromium is not installed; CHROMIUM names another path";

/// Chromium without its user interface, as a program and as a package. `--quick` prefers it.
const HEADLESS_SHELL: &str = "chromium-headless-shell";

/// The pictures of `docs/CONSOLE.md`.
const PICTURES: [&str; 3] = ["overview-light", "records-light", "why-light"];

/// Options of `cargo xtask ui`.
#[derive(Clone, Debug, Args)]
pub struct UiOptions {
    /// Leave out the large cluster, the dark colours, Java's clients and the tests that wait for minutes.
    #[arg(long)]
    pub quick: bool,
    /// Fail when Node.js or Chromium is missing.
    #[arg(long)]
    pub all: bool,
    /// Replace the pictures in docs/console. All pictures are in target/ui.
    #[arg(long)]
    pub pictures: bool,
    /// The program of a release without the console, for a test of a mixed cluster.
    #[arg(long)]
    pub old: Option<PathBuf>,
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Only the test files whose names contain these words.
    pub only: Vec<String>,
}

impl UiOptions {
    /// The options of `cargo xtask test --rest`.
    pub fn quick(dlog: PathBuf, all: bool) -> Self {
        Self {
            quick: true,
            all,
            pictures: false,
            old: None,
            dlog: Some(dlog),
            only: Vec::new(),
        }
    }
}

pub fn run(steps: &mut Steps, options: &UiOptions) {
    steps.record("console", |root| {
        let missing = match is_installed("npm", "--version") {
            true => (!has_browser()).then_some(NO_BROWSER),
            false => Some("Node.js is not installed"),
        };
        Ok(match missing {
            Some(missing) if options.all => Outcome::Failed(missing.to_owned()),
            Some(missing) => Outcome::Skipped(missing.to_owned()),
            None => test(root, options).map(|()| Outcome::Passed)?,
        })
    });
}

/// Installs the browser ahead of a run.
pub fn install() -> Result<()> {
    ensure!(has_browser(), "{NO_BROWSER}");
    if !is_installed(HEADLESS_SHELL, "--version") && !install_package(HEADLESS_SHELL) {
        println!("  the console's tests take longer, since {HEADLESS_SHELL} is not installed");
    }
    Ok(())
}

fn has_browser() -> bool {
    let is_there = || {
        ["chromium", "chromium-browser", "google-chrome"]
            .iter()
            .any(|it| is_installed(it, "--version"))
    };
    std::env::var_os("CHROMIUM").is_some()
        || is_there()
        || (install_package("chromium") && is_there())
}

fn test(root: &Path, options: &UiOptions) -> Result<()> {
    web::check(root)?;
    let dlog = options
        .dlog
        .clone()
        .map_or_else(|| server::build(root), Ok)?;
    if !options.quick && !is_installed("faketime", "--version") && !install_package("faketime") {
        println!("  no node gets a wrong clock, since faketime is not installed");
    }
    let pictures = root.join("target/ui");
    let mut environment = vec![("DLOG_BIN", dlog.canonicalize()?)];
    environment.extend((!options.quick).then(|| ("UI_FULL", "1".into())));
    environment.extend(options.pictures.then(|| ("UI_PICTURES", pictures.clone())));
    if let Some(old) = &options.old {
        environment.push(("UI_OLD_DLOG", old.canonicalize()?));
    }
    let only = options.only.iter().map(String::as_str);
    web::npm(
        root,
        &Vec::from_iter(["run", "ui", "--"].into_iter().chain(only)),
        &environment,
    )?;
    for name in PICTURES.iter().filter(|_| options.pictures) {
        let file = format!("{name}.png");
        fs::copy(pictures.join(&file), root.join("docs/console").join(&file))?;
    }
    Ok(())
}

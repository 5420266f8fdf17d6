//! `cargo xtask lint`: format, clippy and rustdoc with warnings denied, the fuzz targets, documents, Python, workflows, the
//! chart, dependencies.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use dlog_test_clients::kubernetes;
use dlog_test_clients::steps::{Steps, cargo};

use crate::{checkers, deny, docs, doctests, features, restricted_names, web};

/// Runs rustfmt and clippy.
pub fn format_and_clippy(steps: &mut Steps) {
    steps.step("format", |root| {
        cargo(root, &["fmt", "--all", "--", "--check"], &[])
    });
    steps.step("clippy", |root| {
        let arguments = [
            "clippy",
            "--workspace",
            "--all-targets",
            "--locked",
            "--",
            "-D",
            "warnings",
        ];
        cargo(root, &arguments, &[])
    });
}

/// Runs all checks that need no test run.
pub fn run(steps: &mut Steps) {
    format_and_clippy(steps);
    steps.step("fuzz targets", check_fuzz_targets);
    steps.step("rustdoc", check_rustdoc);
    steps.step("documents", docs::check);
    steps.step("built page", web::is_built);
    steps.step("restricted names in the broker", restricted_names::check);
    steps.step("test files", no_test_is_forgotten);
    steps.step("examples in documentation", doctests::check);
    steps.step("features of xtask", features::check);
    steps.step("python", checkers::python);
    steps.step("go and c", checkers::go_and_c);
    steps.step("workflows", checkers::workflows);
    steps.record("chart", kubernetes::check_chart);
    deny::run(steps);
}

fn check_rustdoc(root: &Path) -> Result<()> {
    // With `--workspace`, the dependencies have the features of the other steps, and are not checked again.
    cargo(
        root,
        &["doc", "--workspace", "--no-deps", "--locked"],
        &[("RUSTDOCFLAGS", "-D warnings")],
    )
}

/// Checks that the fuzz targets compile. They are a workspace of their own, which shares the target folder here.
fn check_fuzz_targets(root: &Path) -> Result<()> {
    let arguments = [
        "check",
        "--manifest-path",
        "fuzz/Cargo.toml",
        "--bins",
        "--features=lint",
        // As in the main workspace. With another level, kafka-protocol would be checked again.
        "--config=profile.dev.package.crc32c.opt-level=3",
        "--config=profile.dev.package.tokio.opt-level=1",
        "--locked",
    ];
    let target = std::env::var("CARGO_TARGET_DIR").unwrap_or_else(|_| "target".to_owned());
    // A check links nothing. With an empty archive, the build script does not compile libFuzzer.
    let archive = root.join(&target).join("libempty.a");
    if !archive.exists() {
        fs::create_dir_all(root.join(&target))?;
        fs::write(&archive, "!<arch>\n")?;
    }
    let archive = archive.display().to_string();
    // With the profile of the main workspace, most dependencies are checked only once.
    let environment = [
        ("CARGO_TARGET_DIR", target.as_str()),
        ("CARGO_PROFILE_DEV_DEBUG", "false"),
        ("CARGO_PROFILE_DEV_LTO", "off"),
        ("CUSTOM_LIBFUZZER_PATH", archive.as_str()),
    ];
    cargo(root, &arguments, &environment)
}

/// Checks that `tests/all.rs` names each test file, in crates whose tests are one program. A file that it does not name would
/// never run.
fn no_test_is_forgotten(root: &Path) -> Result<()> {
    let mut crates = vec![root.join("tests")];
    for krate in fs::read_dir(root.join("crates"))? {
        crates.push(krate?.path());
    }
    for krate in crates {
        let Ok(all) = fs::read_to_string(krate.join("tests/all.rs")) else {
            continue;
        };
        let manifest = fs::read_to_string(krate.join("Cargo.toml"))?;
        for file in fs::read_dir(krate.join("tests"))? {
            let path = file?.path();
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            let is_test =
                path.extension().is_some_and(|it| it == "rs") || path.join("main.rs").exists();
            let is_named = all.contains(&format!("mod {name};"))
                || manifest.contains(&format!("\"tests/{name}.rs\""))
                || manifest.contains(&format!("\"tests/{name}/main.rs\""));
            if is_test && !is_named {
                bail!(
                    "{} is never run: name it in tests/all.rs beside it",
                    path.display()
                );
            }
        }
    }
    Ok(())
}

//! Builds the image for development on a real engine, and starts it with Compose and with Testcontainers.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::{compose, testcontainers};
use crate::containers::engine::Engine;
use crate::containers::{self, images};
use crate::process::must;
use crate::steps::Outcome;

/// Testcontainers for Node.js and Python need a version as the tag.
pub const IMAGE: &str = concat!("distributedlog-dev:", env!("CARGO_PKG_VERSION"));

pub fn run(root: &Path, dlog: &Path) -> Result<Outcome> {
    if let Some(missing) = containers::missing(root)? {
        return Ok(Outcome::Skipped(missing));
    }
    // The host of the containers reaches no registry.
    let clients = testcontainers::install(root)?;
    let folder = root.join("target/containers");
    let engine = Engine::start(&folder)?;
    images::debian(&engine, &folder)?;
    build(&engine, root, dlog)?;
    let trials = || {
        engine.enter()?;
        compose::run(&engine, root)?;
        testcontainers::run(&engine, clients)
    };
    // A thread of its own, because it moves to the host of the containers for good.
    let ended = std::thread::scope(|threads| threads.spawn(trials).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    drop(engine);
    fs::remove_dir_all(folder.join("engine"))?;
    Ok(Outcome::Passed)
}

/// Builds both images from the files that a release archive has, and checks that the default one is that for production.
fn build(engine: &Engine, root: &Path, dlog: &Path) -> Result<()> {
    let context = tempfile::tempdir()?;
    let context = context.path();
    fs::create_dir(context.join("bin"))?;
    must(
        Command::new("strip")
            .arg(dlog)
            .arg("-o")
            .arg(context.join("bin/dlog")),
    )?;
    must(
        Command::new("cp")
            .arg("-r")
            .arg(root.join("deploy"))
            .arg(context),
    )?;
    for flags in [
        &["--target", "dev", "--tag", IMAGE][..],
        &["--tag", "production"],
    ] {
        let mut docker = engine.docker();
        docker.args([
            "build",
            "--file",
            "deploy/Dockerfile",
            "--build-arg",
            "PROGRAM=archive",
        ]);
        must(docker.args(flags).arg(".").current_dir(context))?;
    }
    let format = "--format={{.Config.Cmd}} {{.Config.Env}}";
    let defaults = must(
        engine
            .docker()
            .args(["image", "inspect", format, "production"]),
    )?;
    let is_unchanged = defaults.starts_with("[serve]") && !defaults.contains("DLOG_CONFIG");
    ensure!(is_unchanged, "the default image has {defaults}");
    Ok(())
}

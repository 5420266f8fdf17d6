//! Runs the programs of `tests/dev/testcontainers`. Each starts the image with the Kafka module of its language.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::image::IMAGE;
use crate::compat::clients::install_node_program;
use crate::containers::engine::Engine;
use crate::kafka::{Distribution, SHORT_RUN_FLAGS};
use crate::process::must;
use crate::python;

/// Installs the programs. Returns the command of each.
pub fn install(root: &Path) -> Result<Vec<(&'static str, Command)>> {
    let (source, folder) = (
        root.join("tests/dev/testcontainers"),
        root.join("target/dev"),
    );
    let mut java = Distribution::fetch_testcontainers(root)?.java(None);
    java.args(SHORT_RUN_FLAGS)
        .arg(source.join("RoundTrip.java"));

    let mut build = Command::new("go");
    build
        .args(["build", "-buildvcs=false", "-o"])
        .arg(folder.join("go"));
    must(build.current_dir(&source))?;
    let go = Command::new(folder.join("go"));

    let requirements = [source.join("requirements.txt")];
    let mut python = Command::new(python::environment(&folder.join("python"), &requirements)?);
    python.arg(source.join("round_trip.py"));

    install_node_program(&source, &folder.join("node"))?;
    let mut node = Command::new("node");
    node.arg(folder.join("node/round_trip.cjs"));
    Ok(vec![
        ("Java", java),
        ("Go", go),
        ("Python", python),
        ("Node.js", node),
    ])
}

pub fn run(engine: &Engine, programs: Vec<(&str, Command)>) -> Result<()> {
    for (language, mut command) in programs {
        engine.name_in(&mut command);
        // The helpers of Testcontainers are images, and the engine can pull none.
        command.env("TESTCONTAINERS_RYUK_DISABLED", "true");
        command.env("TESTCONTAINERS_CHECKS_DISABLE", "true");
        command.env("TESTCONTAINERS_HOST_OVERRIDE", "localhost");
        let said = must(command.arg(IMAGE)).with_context(|| language.to_owned())?;
        ensure!(said.ends_with("received placed"), "{language}: {said}");
        println!("  Testcontainers for {language}: a record went through");
    }
    Ok(())
}

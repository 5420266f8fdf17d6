//! Runs a private Docker engine.
//!
//! It has its own network, processes and mounts, and all of its containers are within them: published ports are not visible on
//! this machine, containers cannot reach other networks, and everything ends with the engine's process.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::Deserialize;

use crate::process::{Guarded, must};
use crate::wait_for;

/// The newest versions that year-old toolchains can compile.
const PLUGINS: [(&str, &str, &str, &str); 2] = [
    (
        "docker-compose",
        "github.com/docker/compose/v5",
        "cmd",
        "v5.6.1",
    ),
    (
        "docker-buildx",
        "github.com/docker/buildx",
        "cmd/buildx",
        "v0.33.0",
    ),
];

/// The fields of the output of `go mod download` that are needed here.
#[derive(Deserialize)]
struct Downloaded {
    #[serde(rename = "Dir")]
    dir: PathBuf,
}

/// A running engine. Dropping it kills it with all its containers.
pub struct Engine {
    process: Guarded,
    folder: PathBuf,
}

impl Engine {
    /// Starts an engine without images, whose data is below `folder`; the plugins are compiled only once.
    ///
    /// # Errors
    /// When this user may not, or it does not start; with its log.
    pub fn start(folder: &Path) -> Result<Self> {
        plugins(folder)?;
        let data = folder.join("engine");
        if data.exists() {
            fs::remove_dir_all(&data)?;
        }
        fs::create_dir_all(&data)?;
        let log = data.join("log");
        let mut command = Command::new("unshare");
        command
            .args([
                "--net",
                "--pid",
                "--mount",
                "--mount-proc",
                "--fork",
                "--kill-child",
            ])
            .args(["sh", "-c", "ip link set lo up && exec dockerd \"$@\"", "sh"])
            .arg("--data-root")
            .arg(data.join("data"))
            .arg("--exec-root")
            .arg(data.join("exec"))
            .arg("--pidfile")
            .arg(data.join("pid"))
            .arg("--host")
            .arg(format!("unix://{}", data.join("sock").display()))
            .stdout(File::create(&log)?)
            .stderr(File::options().append(true).open(&log)?);
        let process = Guarded(command.spawn().context("cannot start unshare")?);
        let mut engine = Self {
            process,
            folder: folder.to_owned(),
        };
        let answers = wait_for("the engine to answer", || {
            let ended = engine.process.try_wait().ok().flatten().is_some();
            let answered = must(engine.docker().arg("version")).is_ok();
            (ended || answered).then_some(answered)
        });
        match answers {
            Ok(true) => Ok(engine),
            _ => bail!(
                "the engine does not run: {}",
                fs::read_to_string(&log).unwrap_or_default()
            ),
        }
    }

    /// The command line of this engine.
    pub fn docker(&self) -> Command {
        let mut command = Command::new("docker");
        self.name_in(&mut command);
        command
    }

    /// Lets a client of Docker find this engine.
    pub fn name_in(&self, command: &mut Command) {
        let socket = self.folder.join("engine/sock");
        command
            .env("DOCKER_HOST", format!("unix://{}", socket.display()))
            .env("DOCKER_CONFIG", self.folder.join("docker"));
    }

    /// Moves this thread to the host of the containers, together with everything that it starts
    /// later.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn enter(&self) -> Result<()> {
        let pid = must(
            Command::new("pgrep")
                .arg("--parent")
                .arg(self.process.id().to_string()),
        )?;
        let network = File::open(format!("/proc/{pid}/ns/net"))?;
        Ok(move_into_link_name_space(
            network.as_fd(),
            Some(LinkNameSpaceType::Network),
        )?)
    }
}

/// Compiles the plugins of the command line, unless they exist.
fn plugins(folder: &Path) -> Result<()> {
    let places = folder.join("docker/cli-plugins");
    fs::create_dir_all(&places)?;
    for (name, module, package, version) in PLUGINS {
        let place = places.join(name);
        let built = folder.join(format!("{name}-{version}"));
        if !built.exists() {
            println!("  compiling {name} {version}, once");
            // In its own folder: `go install` refuses modules that exclude versions of others.
            let mut go = Command::new("go");
            let told = must(go.args(["mod", "download", "-json", &format!("{module}@{version}")]))?;
            let source = serde_json::from_str::<Downloaded>(&told)?.dir;
            let flags = format!(
                "-ldflags=-s -w -X {module}/version.Version={version} -X {module}/internal.Version={version}"
            );
            let mut go = Command::new("go");
            go.current_dir(source).args([
                "build",
                "-mod=readonly",
                "-buildvcs=false",
                &flags,
                "-o",
            ]);
            must(go.arg(&built).arg(format!("./{package}")))?;
        }
        if fs::read_link(&place).ok().as_ref() != Some(&built) {
            let _ = fs::remove_file(&place);
            std::os::unix::fs::symlink(&built, &place)?;
        }
    }
    Ok(())
}

//! `cargo xtask kubernetes`, and the check of the chart. This module installs the programs; the tests are in `tests/kubernetes`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::process::is_installed;
use crate::steps::{Outcome, Steps};
use crate::{conda, python, server};

const HELM: &str = "kubernetes-helm=4.2.0";

const CLUSTER: [&str; 6] = [
    HELM,
    "kubernetes-server=1.34.3",
    "kubernetes-node=1.34.3",
    "kubernetes-client=1.34.3",
    "etcd=3.4.16",
    "coredns=1.8.4",
];

/// Programs of the machine, with their packages in Debian and an argument that only prints something.
const OF_DEBIAN: [(&str, &str, &str); 7] = [
    ("containerd", "containerd", "--version"),
    ("runc", "runc", "--version"),
    (
        "/usr/lib/cni/bridge",
        "containernetworking-plugins",
        "--version",
    ),
    ("iptables", "iptables", "--version"),
    ("conntrack", "conntrack", "--version"),
    ("busybox", "busybox-static", "true"),
    ("ip", "iproute2", "-V"),
];

/// Options of `cargo xtask kubernetes`.
#[derive(Clone, Debug, Args)]
pub struct KubernetesOptions {
    /// The server's program instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
    /// Run only this story of tests/kubernetes/stories.py; may be repeated.
    #[arg(long, value_name = "NAME")]
    pub only: Vec<String>,
}

/// Runs the stories as one step.
pub fn run(steps: &mut Steps, options: &KubernetesOptions) {
    steps.record("kubernetes", |root| {
        if let Some(missing) = missing() {
            return Ok(Outcome::Skipped(missing));
        }
        let dlog = options.dlog.clone();
        let dlog = dlog.map_or_else(|| server::build_for_load(root), Ok)?;
        let folder = root.join("target/kubernetes");
        let programs = conda::programs(&folder.join("programs"), &CLUSTER)?;
        let requirements = [root.join("tests/kubernetes/requirements.txt")];
        let python = python::environment(&folder.join("python"), &requirements)?;
        let mut command = Command::new(python);
        command.arg(root.join("tests/kubernetes/run.py"));
        command.args([programs, std::path::absolute(dlog)?, folder.join("run")]);
        passes(command.args(&options.only))
    });
}

/// Lints the chart, and renders the examples of the manual and wrong values. It needs no cluster.
///
/// # Errors
/// When a check fails.
pub fn check_chart(root: &Path) -> Result<Outcome> {
    if let Some(missing) = conda::missing() {
        return Ok(Outcome::Skipped(missing.to_owned()));
    }
    let programs = conda::programs(&root.join("target/tools/helm"), &[HELM])?;
    let mut command = Command::new("python3");
    command.arg(root.join("tests/kubernetes/rendered.py"));
    passes(command.arg(programs.join("helm")))
}

/// Runs the chart's hook against real nodes and a mock of the API server.
///
/// # Errors
/// When a check fails.
pub fn check_hook(root: &Path, dlog: &Path) -> Result<Outcome> {
    if !rustix::process::geteuid().is_root() || !is_installed("ip", "-V") {
        return Ok(Outcome::Skipped("it needs root and iproute2".to_owned()));
    }
    let mut command = Command::new("unshare");
    command.args([
        "--net",
        "--mount",
        "--pid",
        "--mount-proc",
        "--kill-child",
        "python3",
    ]);
    passes(command.arg(root.join("tests/kubernetes/hook.py")).arg(dlog))
}

fn missing() -> Option<String> {
    let mut needed = OF_DEBIAN.iter();
    if let Some((program, package, _)) = needed.find(|(name, _, flag)| !is_installed(name, flag)) {
        return Some(format!("there is no {program}: install {package}"));
    }
    if !rustix::process::geteuid().is_root() {
        return Some("only root may map all user ids into a namespace".to_owned());
    }
    conda::missing().map(str::to_owned)
}

/// Runs a script, with its output on the terminal.
fn passes(script: &mut Command) -> Result<Outcome> {
    let status = script.env("PYTHONDONTWRITEBYTECODE", "1").status();
    let status = status.with_context(|| format!("cannot start {script:?}"))?;
    ensure!(status.success(), "it has failed ({status})");
    Ok(Outcome::Passed)
}

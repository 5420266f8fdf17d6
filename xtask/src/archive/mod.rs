//! `cargo xtask archive`: packs a release into one file, with everything that belongs to the program, and tries it.
//!
//! `bin`, `lib` and `share` have the same layout as in `/usr/local`: to install a release, copy them there. *The same program and
//! commit make the same file.*

mod licences;
mod trial;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use dlog_test_clients::process::must;
use dlog_test_clients::server;
use dlog_test_clients::steps::Steps;

/// Files and folders of the repository that the archive has unchanged.
const UNCHANGED_FILES: [&str; 9] = [
    "README.md",
    "CHANGELOG.md",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "docs",
    "examples",
    "proto",
    "deploy",
    // These are below MOVED_FILES.
    ":!deploy/systemd",
];

/// Files that have another path in the archive: where systemd searches below a prefix, and settings for `/etc`.
const MOVED_FILES: [(&str, &str); 3] = [
    (
        "deploy/systemd/dlog.service",
        "lib/systemd/system/dlog.service",
    ),
    ("deploy/systemd/sysusers.conf", "lib/sysusers.d/dlog.conf"),
    ("deploy/systemd/dlog.toml", "etc/dlog.toml"),
];

/// Where each shell looks for completions below a prefix.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/dlog"),
    ("zsh", "share/zsh/site-functions/_dlog"),
    ("fish", "share/fish/vendor_completions.d/dlog.fish"),
];

/// Options of `cargo xtask archive`.
#[derive(Clone, Debug, Args)]
pub struct ArchiveOptions {
    /// The program that goes into it, instead of the one that cargo builds.
    #[arg(long, env = "DLOG_BIN")]
    pub dlog: Option<PathBuf>,
}

/// Makes the archive, installs it into an empty folder, and runs the installed program.
pub fn run(steps: &mut Steps, options: &ArchiveOptions) {
    let mut made = None;
    steps.step("archive", |root| {
        let program = options.dlog.clone();
        let program = program.map_or_else(|| server::build_for_distribution(root), Ok)?;
        let archive = make(root, &program)?;
        println!("{}", archive.display());
        made = Some(archive);
        Ok(())
    });
    if let Some(archive) = made {
        steps.step("archive, installed", |_| trial::run(&archive));
    }
}

/// Makes the archive of a program in the target folder.
///
/// # Errors
/// When a file for it is missing.
pub fn make(root: &Path, program: &Path) -> Result<PathBuf> {
    let said = must(Command::new(program).arg("--version"))?;
    let version = said.split_whitespace().last().context("no version")?;
    let version = version
        .split_once('+')
        .map_or(version, |(version, _commit)| version);
    let (machine, system) = (std::env::consts::ARCH, std::env::consts::OS);
    let name = format!("dlog-{version}-{machine}-{system}");
    let target = root.join("target/archive");
    let folder = target.join(&name);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fill(root, program, &folder)?;
    let archive = target.join(format!("{name}.tar.gz"));
    pack(root, &folder, &archive)?;
    Ok(archive)
}

fn fill(root: &Path, program: &Path, folder: &Path) -> Result<()> {
    let place = |name: &str| -> Result<PathBuf> {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().context("it is below the folder")?)?;
        Ok(path)
    };
    // A program from another profile than `dist` may have debug information.
    let mut strip = Command::new("strip");
    strip.args(["--strip-debug", "-o"]).arg(place("bin/dlog")?);
    must(strip.arg(program))?;
    for (shell, name) in COMPLETIONS {
        let script = must(Command::new(program).args(["completions", shell]))?;
        fs::write(place(name)?, script + "\n")?;
    }
    must(
        Command::new(program)
            .args(["man", "--dir"])
            .arg(place("share/man/man1")?),
    )?;
    let tracked = must(
        Command::new("git")
            .current_dir(root)
            .arg("ls-files")
            .args(UNCHANGED_FILES),
    )?;
    let tracked = tracked.lines().map(|name| (name, name));
    for (from, to) in tracked.chain(MOVED_FILES) {
        fs::copy(root.join(from), place(to)?).with_context(|| from.to_owned())?;
    }
    // `docker compose` reads it: the image gets the program of the archive, there is nothing to compile.
    fs::write(place("deploy/.env")?, "BROKER_PROGRAM=archive\n")?;
    fs::write(
        place("LICENSES-OF-DEPENDENCIES.txt")?,
        licences::text(root)?,
    )?;
    Ok(())
}

/// Packs a folder so that the result does not depend on the run or the machine.
fn pack(root: &Path, folder: &Path, archive: &Path) -> Result<()> {
    let time = must(
        Command::new("git")
            .current_dir(root)
            .args(["log", "-1", "--format=%ct"]),
    )?;
    let mut tar = Command::new("tar");
    tar.args([
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "--mode=go=rX,u+rw",
    ]);
    tar.args([
        &format!("--mtime=@{time}"),
        "--use-compress-program=gzip -n",
    ]);
    tar.arg("--create").arg("--file").arg(archive);
    tar.arg("--directory")
        .arg(folder.parent().context("it has a parent")?);
    must(tar.arg(folder.file_name().context("it has a name")?))?;
    Ok(())
}

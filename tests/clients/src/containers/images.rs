//! Builds the images from Debian's packages, under the names that the files use, because no
//! registry can be reached.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::engine::Engine;
use crate::process::must;

/// Name of the image of a machine with systemd.
pub const SYSTEMD: &str = "systemd";

/// Like the official image of Prometheus: its program is the entry point.
const PROMETHEUS: &str = "FROM debian:bookworm-slim
COPY package/usr/bin/ /usr/bin/
RUN install --directory --owner=65534 --group=65534 /prometheus
USER 65534:65534
VOLUME /prometheus
ENTRYPOINT [\"/usr/bin/prometheus\"]
";

/// Builds the base image of dlog's images. It has the package that the image for development would download.
///
/// # Errors
/// When packages cannot be downloaded.
pub fn debian(engine: &Engine, folder: &Path) -> Result<()> {
    root(
        engine,
        folder,
        "debian:bookworm-slim",
        &["--include=netcat-openbsd"],
    )
}

/// Builds the image [`SYSTEMD`].
///
/// # Errors
/// When packages cannot be downloaded.
pub fn systemd(engine: &Engine, folder: &Path) -> Result<()> {
    root(engine, folder, SYSTEMD, &["--include=systemd-sysv"])
}

/// An image of Debian's smallest system. Its files are kept, because creating them takes minutes.
fn root(engine: &Engine, folder: &Path, image: &str, options: &[&str]) -> Result<()> {
    let file = folder.join(format!("{}.tar", image.replace(':', "-")));
    if !file.exists() {
        println!("  making {image}, once");
        let root = folder.join("root");
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }
        let mut debootstrap = Command::new("debootstrap");
        debootstrap.arg("--variant=minbase").args(options);
        must(debootstrap.arg("bookworm").arg(&root))?;
        let unfinished = folder.join("unfinished.tar");
        let mut tar = Command::new("tar");
        tar.args(["--create", "--exclude=./var/cache/apt/*", "--file"]);
        must(tar.arg(&unfinished).arg("--directory").arg(&root).arg("."))?;
        fs::remove_dir_all(&root)?;
        fs::rename(unfinished, &file)?;
    }
    must(engine.docker().arg("import").arg(&file).arg(image))?;
    Ok(())
}

/// Downloads the packages for the image of Prometheus. The host of the containers cannot do that, because it has no route to
/// other networks.
///
/// # Errors
/// When the package cannot be downloaded.
pub fn download_prometheus(folder: &Path) -> Result<()> {
    let context = folder.join("prometheus");
    if !context.join("package").exists() {
        fs::create_dir_all(&context)?;
        let mut download = Command::new("apt-get");
        must(
            download
                .args(["download", "prometheus"])
                .current_dir(&context),
        )?;
        let mut files = fs::read_dir(&context)?
            .filter_map(Result::ok)
            .map(|entry| entry.path());
        let package = files.find(|path| path.extension().is_some_and(|end| end == "deb"));
        let package = package.context("apt-get downloaded no package")?;
        let mut extract = Command::new("dpkg-deb");
        must(
            extract
                .arg("--extract")
                .arg(&package)
                .arg(context.join("package")),
        )?;
        fs::remove_file(package)?;
    }
    Ok(())
}

/// Builds the image of Prometheus under the name `image`.
///
/// # Errors
/// When the image cannot be built.
pub fn prometheus(engine: &Engine, folder: &Path, image: &str) -> Result<()> {
    let context = folder.join("prometheus");
    fs::write(context.join("Dockerfile"), PROMETHEUS)?;
    must(
        engine
            .docker()
            .args(["build", "--tag", image])
            .arg(&context),
    )?;
    Ok(())
}

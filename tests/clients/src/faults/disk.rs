//! A file system for one node, which can be filled or frozen.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use super::holder::Holder;
use crate::process::must;

/// Size of the sparse file behind a loop device.
const IMAGE_BYTES: u64 = 4 << 30;

/// The kind of a node's own file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// A tmpfs of 512 MiB. Other tests cannot slow its syncs. It cannot be frozen.
    Memory,
    /// An ext4 of 4 GiB on a loop device. Its image stays beside the folder, as `FOLDER.img`.
    Loop,
}

/// A mounted file system. Dropping it unmounts it, which also frees its loop device.
#[derive(Debug)]
pub(crate) struct Disk {
    path: PathBuf,
    medium: Medium,
    _mount: Holder,
}

impl Disk {
    /// Creates the folder `path`, and mounts an empty file system on it.
    pub(crate) fn mount(path: &Path, medium: Medium) -> Result<Self> {
        fs::create_dir_all(path)?;
        let image = path.with_extension("img");
        let mount = match medium {
            Medium::Memory => r#"mount -t tmpfs -o size=512m tmpfs "$1""#,
            Medium::Loop => {
                File::create_new(&image)?.set_len(IMAGE_BYTES)?;
                // A journal would add syncs of the image to each sync of the node.
                let options = ["-q", "-m", "0", "-O", "^has_journal"];
                must(Command::new("mkfs.ext4").args(options).arg(&image))?;
                r#"mount -o loop,noinit_itable "$2" "$1""#
            }
        };
        let arguments = [path.as_os_str(), image.as_os_str()];
        let mount = Holder::shell(Command::new("sh"), mount, r#"umount -l "$1""#, &arguments)?;
        if medium == Medium::Loop {
            // Kafka refuses unknown folders.
            fs::remove_dir(path.join("lost+found"))?;
        }
        Ok(Self {
            path: path.to_owned(),
            medium,
            _mount: mount,
        })
    }

    /// Blocks all writes. Even SIGKILL does not end a process that waits for one.
    pub(super) fn freeze(&self) -> Result<Holder> {
        ensure!(self.medium == Medium::Loop, "a tmpfs cannot be frozen");
        // The check protects the machine's own file system. `.` still names this one after a lazy unmount.
        let freeze = r#"cd "$1" && mountpoint -q . && fsfreeze --freeze ."#;
        let (thaw, path) = ("fsfreeze --unfreeze .", self.path.as_os_str());
        Holder::shell(Command::new("sh"), freeze, thaw, &[path])
    }

    /// Takes all space except `free_percent` of the disk, until the returned file is closed.
    pub(super) fn fill(&self, free_percent: u64) -> Result<File> {
        let filler = tempfile::tempfile_in(&self.path)?;
        let stat = statvfs(&self.path)?;
        let blocks = stat
            .f_bavail
            .saturating_sub(stat.f_blocks * free_percent / 100);
        match fallocate(&filler, FallocateFlags::empty(), 0, blocks * stat.f_frsize) {
            Ok(()) => Ok(filler),
            // The node has taken some of the last blocks.
            Err(Errno::NOSPC) if free_percent == 0 => Ok(filler),
            Err(error) => Err(error.into()),
        }
    }
}

//! Power losses on a loop device: its file system shuts down without writing its cache or its own journal.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::buffered::crash_and_read;
use crate::faults::Holder;
use crate::process::{install_package, is_installed, must};

/// Size of the sparse file behind the loop device.
const IMAGE_BYTES: u64 = 4 << 30;
const ROUNDS: usize = 5;

/// The check protects the machine's own file system. The command also works on ext4.
const SHUT_DOWN: &str = "mountpoint -q . && xfs_io -x -c shutdown .";

pub(super) fn run(program: &Path, folder: &Path, file_system: &str) -> Result<()> {
    ensure!(
        is_installed("xfs_io", "-V") || install_package("xfsprogs"),
        "xfsprogs is not installed"
    );
    let (disk, image) = (folder.join("disk"), folder.join("disk.img"));
    fs::create_dir(&disk)?;
    File::create_new(&image)?.set_len(IMAGE_BYTES)?;
    must(
        Command::new(format!("mkfs.{file_system}"))
            .arg("-q")
            .arg(&image),
    )?;
    let mount = || {
        let (mount, unmount) = (r#"mount -o loop "$2" "$1""#, r#"umount -l "$1""#);
        Holder::shell(
            Command::new("sh"),
            mount,
            unmount,
            &[disk.as_os_str(), image.as_os_str()],
        )
    };
    let mut mounted = Some(mount()?);
    for round in 0..ROUNDS {
        let data = disk.join(format!("data-{round}"));
        crash_and_read(program, program, &data, folder, |server| {
            must(
                Command::new("sh")
                    .args(["-c", SHUT_DOWN])
                    .current_dir(&disk),
            )?;
            ensure!(
                File::create(disk.join("probe")).is_err(),
                "the file system still works"
            );
            server.kill()?;
            drop(mounted.take());
            mounted = Some(mount()?);
            Ok(())
        })?;
    }
    Ok(())
}

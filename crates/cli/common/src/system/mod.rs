//! All that depends on the operating system. The feature `portable` selects the portable form on Linux too.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[allow(dead_code, reason = "Linux compiles it too")]
mod portable;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod startup_pages;

use std::io;
use std::path::{Path, PathBuf};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::{LIMITS_MAPPINGS, anonymous_file, end_with_parent, is_clock_synchronized};
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::{
    LIMITS_MAPPINGS, anonymous_file, end_with_parent, is_clock_synchronized, release_startup_pages,
};
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use startup_pages::release_startup_pages;

/// The name of this machine.
pub fn host_name() -> String {
    let names = rustix::system::uname();
    names.nodename().to_string_lossy().into_owned()
}

/// The list of this process's control groups, and the folder at which they are mounted. The list is empty on a system without them.
pub fn control_groups() -> (String, PathBuf) {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    (groups, PathBuf::from("/sys/fs/cgroup"))
}

/// The name of the file system that has this folder.
#[cfg(target_os = "linux")]
pub fn file_system(folder: &Path) -> io::Result<String> {
    // The type of this field differs between processors.
    #[allow(clippy::unnecessary_cast)]
    let number = rustix::fs::statfs(folder)?.f_type as u64 & 0xffff_ffff;
    let name = match number {
        0xef53 => "ext4",
        0x5846_5342 => "XFS",
        0x9123_683e => "Btrfs",
        0x2fc1_2fc1 => "ZFS",
        0xf2f5_2010 => "F2FS",
        0x0102_1994 => "tmpfs",
        0x8584_58f6 => "ramfs",
        0x794c_7630 => "overlayfs",
        0x6969 => "NFS",
        0xff53_4d42 => "CIFS",
        0xfe53_4d42 => "SMB",
        0x6573_5546 => "FUSE",
        _ => return Ok(format!("an unknown file system ({number:#x})")),
    };
    Ok(name.to_owned())
}

/// The name of the file system that has this folder.
#[cfg(not(target_os = "linux"))]
pub fn file_system(folder: &Path) -> io::Result<String> {
    let letters = rustix::fs::statfs(folder)?.f_fstypename.into_iter();
    let letters = letters.take_while(|letter| *letter != 0);
    Ok(letters.map(|letter| char::from(letter as u8)).collect())
}

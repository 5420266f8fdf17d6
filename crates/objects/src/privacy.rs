//! The modes of the folders of a `file://` store.
//!
//! All nodes write to the same folders, perhaps under different accounts. So a folder is closed only to accounts that cannot write
//! to it: no node runs under those.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Closes a folder to all accounts that may only read it.
pub(crate) fn close(dir: &Path) -> io::Result<()> {
    let mode = fs::metadata(dir)?.permissions().mode();
    if closed(mode) == mode {
        return Ok(());
    }
    fs::set_permissions(dir, Permissions::from_mode(closed(mode)))
}

fn closed(mode: u32) -> u32 {
    const GROUP: u32 = 0o070;
    const OTHERS: u32 = 0o007;
    const WRITE: u32 = 0o222;
    let readers = [GROUP, OTHERS].into_iter();
    readers
        .filter(|class| mode & class & WRITE == 0)
        .fold(mode, |mode, class| mode & !class)
}

//! The operating system's limits for open files and memory mappings, and error messages that say how to
//! raise them.

use std::io;

use crate::system;

/// Linux's default for `vm.max_map_count`, for systems that name no limit.
const USUAL_MAPPINGS: u64 = 65_530;

/// How many files, connections included, this process may have open.
pub fn max_open_files() -> u64 {
    use rustix::process::{Resource, getrlimit};
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// How many memory mappings a process may have (`vm.max_map_count`).
pub fn max_mappings() -> u64 {
    system::max_mappings().unwrap_or(USUAL_MAPPINGS)
}

/// Whether something could not be opened or mapped because a limit was reached. It can be tried again when
/// something else is closed.
pub fn is_shortage(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)
    )
}

/// Which limit was reached, its value, and how to raise it; `None` for other errors.
pub fn explain_shortage(error: &io::Error) -> Option<String> {
    match error.raw_os_error()? {
        libc::EMFILE => Some(format!(
            "out of open files: limit {}; raise `ulimit -n`, or LimitNOFILE= of the service",
            max_open_files()
        )),
        libc::ENFILE => Some(format!(
            "the whole system is out of open files: {}",
            system::MORE_SYSTEM_FILES
        )),
        libc::ENOMEM => system::MORE_MAPPINGS.map(|advice| {
            let limit = max_mappings();
            format!("out of memory, or of memory mappings: limit {limit}; {advice}")
        }),
        _ => None,
    }
}

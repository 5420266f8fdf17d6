//! The version and the commit of the running program.
//!
//! The program states its commit at its start. If a library were compiled with it, each commit would rebuild that library and all
//! that depend on it.

use std::sync::OnceLock;

/// The version of all crates.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static NAME: OnceLock<&'static str> = OnceLock::new();

/// States the name of this build: [`VERSION`], and `+COMMIT` if that is known. Only the first call counts.
pub fn set_name(name: &'static str) {
    NAME.get_or_init(|| name);
}

/// The name of this build, such as `0.2.0+84e6af41`.
pub fn name() -> &'static str {
    NAME.get().unwrap_or(&VERSION)
}

/// The commit of this build, or `unknown`.
pub fn commit() -> &'static str {
    name()
        .split_once('+')
        .map_or("unknown", |(_, commit)| commit)
}

//! The `dlog` binary. It is the only crate that contains the commit id, so a new commit recompiles nothing else.

use std::process::ExitCode;

/// The version and the commit, from `build.rs`.
const BUILD_NAME: &str = include_str!(concat!(env!("OUT_DIR"), "/build-name"));

fn main() -> ExitCode {
    dlog_env::release::set_name(BUILD_NAME);
    dlog::main()
}

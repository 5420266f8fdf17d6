//! Starts `dlog` as a process, for tests and measurements.
//!
//! * [`server`]: starts a server, reads its ready line, and stops it.
//! * [`addresses`]: ports and loopback addresses that no other test uses.
//! * [`process`]: signals and ends child processes.
//!
//! This crate depends on no crate of the product, so `xtask` and the tests of each crate can use it.
//! `crates/broker/tests/common/launch.rs` starts brokers in a test's own process.

pub mod addresses;
pub mod process;
pub mod server;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Timeout for a single condition. It is long, so that a loaded machine does not fail a test.
pub const CONDITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `condition` returns a value.
///
/// # Errors
/// When it has returned none for [`CONDITION_TIMEOUT`].
pub fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> Result<T> {
    let begin = Instant::now();
    loop {
        if let Some(value) = condition() {
            return Ok(value);
        }
        if begin.elapsed() > CONDITION_TIMEOUT {
            bail!("waited {CONDITION_TIMEOUT:?} for {what}");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

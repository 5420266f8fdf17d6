//! The wall clock, which tests and simulations replace.

use std::sync::Arc;

/// Returns the time of day, in Unix ms.
pub type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// The system clock, Unix ms.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn system_time_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as i64)
}

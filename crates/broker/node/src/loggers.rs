//! Levels of loggers that can be changed while the server runs, as Kafka's tools do it (KIP-412).
//!
//! The program that sets up logging implements [`Loggers`] and sets `BrokerState::loggers`.
//! Without that, no loggers are listed. Changes end with the process, as in Kafka.

use std::fmt::Debug;

/// Kafka's `ConfigResource.Type` for the loggers of a broker.
pub const BROKER_LOGGER: i8 = 8;

/// Name of the logger that is the parent of all others.
pub const ROOT: &str = "root";

/// Kafka's names of levels, which a change may use.
pub const LEVELS: [&str; 7] = ["DEBUG", "ERROR", "FATAL", "INFO", "OFF", "TRACE", "WARN"];

/// The loggers of the process.
pub trait Loggers: Debug + Send + Sync {
    /// Name and level of each; the level is one of [`LEVELS`].
    fn levels(&self) -> Vec<(String, String)>;
    /// Gives a logger a level of its own, one of [`LEVELS`], or takes it away.
    ///
    /// # Errors
    /// Why it cannot be done.
    fn set(&self, logger: &str, level: Option<&str>) -> Result<(), String>;
}

//! The parts of consumer lag that request handlers share with the monitoring crate, which measures it periodically.

pub mod ahead;
pub mod snapshot;

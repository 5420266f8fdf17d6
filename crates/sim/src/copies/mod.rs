//! Object storage in a simulation, and the checks of the copies in it.
//!
//! * `bucket`: the store that all machines share, with its settings and faults.
//! * `ledger`: all records that a cluster has committed, with their times.
//! * `state`: a state to recover, as the store has it or as a new cluster has restored it.
//! * `judge`: compares such a state with the ledger.

mod bucket;
pub mod judge;
mod ledger;
mod state;

pub use bucket::Bucket;
pub use ledger::Ledger;
pub use state::{Contents, Plan, Recover};

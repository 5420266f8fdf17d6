//! Object storage in a simulation, and the checks of the copies in it.
//!
//! * `bucket`: the store that all machines share, with its settings and faults.
//! * `state`: a state to recover, as the store has it or as a new cluster has restored it.
//! * `judge`: compares such a state with the ledger.
//! * `offloaded`: checks that the store has the records that have left the disks.

mod bucket;
pub mod judge;
mod offloaded;
mod state;

pub use bucket::Bucket;
pub use offloaded::{Offloaded, manifest_in};
pub use state::{Contents, Plan, Recover};

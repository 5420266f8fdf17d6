//! Simulates whole servers and their clients in one thread, with simulated time, network and disk. One seed determines the run.
//!
//! Job: find errors in the interaction of the parts when machines and networks fail, and repeat them exactly. The server is the
//! real [`dlog_broker::Broker`], and the clients use [`dlog_client`]; only the machine is simulated (see [`dlog_env::Env`]).
//!
//! * [`simulate`]: one run, from a seed to an [`Outcome`].
//! * [`Features`]: the parts of the product that a run uses; [`Pairs`] counts those that have met.
//! * `ledger`: all committed records, and what each read may return.
//! * `process`: a runtime whose clock stands still between steps; `machine`: a server's disk, power and process.
//! * `entropy`: derives the random numbers of the standard library from the seed.
//! * `panics`: records panics, because a panic in a task would only end that task.
//! * `faults`: injects faults; `disks`: damaged files and failing disk calls.
//! * `watch`: checks the servers from inside.
//! * [`search`]: many seeds in parallel.
//! * [`planted`]: the seeds that find each fault that can be put into the server.
//! * `copies`: object storage, and the checks of the copies in it.
//! * `clients`: the work of the clients, and its history; [`dlog_history`] checks the history.
//!
//! Invariant: the same seed gives the same run, down to every byte on the network.

mod clients;
mod copies;
mod disks;
mod entropy;
mod faults;
mod features;
mod ledger;
mod machine;
mod pairs;
mod panics;
pub mod planted;
mod process;
mod provider;
mod run;
pub mod search;
mod watch;

pub use features::{Feature, Features};
pub use pairs::Pairs;
pub use run::{Options, Outcome, shown_ms, simulate};

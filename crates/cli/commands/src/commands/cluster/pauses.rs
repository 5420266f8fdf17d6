//! Tells a waiting operator why moves do not advance.

use std::collections::BTreeSet;

use dlog_broker_cluster::status::Status;
use dlog_cli_common::connection::note;

/// The pauses of the last status, without their figures, which change all the time.
#[derive(Default)]
pub(super) struct KnownPauses(BTreeSet<String>);

impl KnownPauses {
    /// Prints the pauses that have begun since the last status.
    pub(super) fn print_new(&mut self, status: &Status) {
        let known = std::mem::take(&mut self.0);
        for reason in &status.offline.paused_moves {
            let fact = reason.split(':').next().unwrap_or_default();
            if self.0.insert(fact.to_owned()) && !known.contains(fact) {
                note(reason);
            }
        }
    }
}

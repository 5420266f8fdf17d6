//! Renews the run id of this node while it runs.
//!
//! A renewal is due when there is a new controller, since this node may have voted for it, and every ten minutes if
//! anything was written since the last one. *The new id is on the disk before it is sent.* When a copy of the data
//! folder from before the last renewal is restored, this is noticed. A later copy may go unnoticed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{Cluster, Command, PeerAnswer};
use dlog_broker_node::error::Result;
use dlog_controller::MetadataState;
use dlog_env::Env;
use dlog_storage::LogEnv;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::peer_port::PeerPort;
use crate::startup;

/// Interval of renewals under the same controller.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);

/// Delay of the renewal after an election. The new controller has to elect leaders of partitions first.
const ELECTION_DELAY: Duration = Duration::from_secs(1);

/// Pause before the first retry. Each further pause is twice as long.
const FIRST_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Longest pause between two attempts. Controllers of earlier releases do not know renewals, and are asked at this
/// interval.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The amount that a node has written. *A renewal does not change it*, or idle nodes would keep each other busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Written {
    /// The term of the controller.
    term: u64,
    /// Number of changes of the metadata.
    changes: u64,
    /// Bytes of records.
    appended_bytes: u64,
}

/// Renews the run id of a node that is registered.
pub(crate) struct Renewal {
    pub(crate) process: Env,
    pub(crate) logs: LogEnv,
    pub(crate) data_dir: PathBuf,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) port: Arc<PeerPort>,
    /// The epoch of the registration.
    pub(crate) epoch: i64,
}

fn term(state: &MetadataState) -> u64 {
    state.last_applied.map_or(0, |last| last.leader_id.term)
}

/// Waits until a renewal is due. Returns the amount that was written by then; `None` when Raft has ended. `last` is the
/// amount before the last renewal.
async fn until_due(
    states: &mut watch::Receiver<Arc<MetadataState>>,
    last: Written,
    written: impl Fn() -> Written,
) -> Option<Written> {
    loop {
        let is_elected = |state: &Arc<MetadataState>| term(state) > last.term;
        let elected = timeout(RENEWAL_INTERVAL, states.wait_for(is_elected)).await;
        match elected.map(|state| state.is_ok()) {
            Ok(true) => sleep(ELECTION_DELAY).await,
            Ok(false) => return None,
            Err(_) => {}
        }
        let now = written();
        if now != last {
            return Some(now);
        }
    }
}

impl Renewal {
    /// Renews the id whenever that is due, until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.renew_when_due() => {}
        }
    }

    async fn renew_when_due(&self) {
        let mut states = self.cluster.controller.watch();
        let mut last = self.written();
        while let Some(now) = until_due(&mut states, last, || self.written()).await {
            self.renew().await;
            last = now;
        }
    }

    fn written(&self) -> Written {
        let controller = &self.cluster.controller;
        let topics = self.port.state().map(|state| state.partitions.topics());
        let topics = topics.unwrap_or_default();
        let partitions = topics.iter().flat_map(|topic| topic.partitions());
        let logs = partitions.filter_map(|partition| partition.log().ok());
        Written {
            term: term(&controller.state()),
            changes: controller.changes(),
            appended_bytes: logs.map(|log| log.appended_bytes()).sum(),
        }
    }

    async fn renew(&self) {
        let mut pause = FIRST_RETRY_PAUSE;
        loop {
            match self.try_to_renew().await {
                Ok(PeerAnswer::Done { .. }) => return,
                Ok(answer) => tracing::debug!(?answer, "the run id is not renewed yet"),
                Err(error) => tracing::debug!(%error, "the run id is not renewed yet"),
            }
            sleep(pause).await;
            pause = (pause * 2).min(MAX_RETRY_PAUSE);
        }
    }

    async fn try_to_renew(&self) -> Result<PeerAnswer> {
        let (mut runs, disk) = (self.port.runs(), self.logs.disk.clone());
        let data_dir = self.data_dir.clone();
        let renewed = startup::blocking(&self.process, move || {
            runs.renew(&*disk, &data_dir)?;
            Ok(runs)
        });
        let runs = renewed.await?;
        self.port.note_runs(&runs);
        let Some(run) = runs.current() else {
            return Ok(PeerAnswer::Unavailable(
                "this node has no run id".to_owned(),
            ));
        };
        let command = Command::RenewRun {
            node: self.cluster.identity.node_id,
            epoch: self.epoch,
            run,
        };
        Ok(self.cluster.try_submit(&command).await)
    }
}

#[cfg(test)]
mod tests {
    use dlog_controller::types::LogId;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_renewal_is_due_after_an_election_and_when_something_was_written() {
        let elected = |term| {
            let last_applied = Some(LogId::new_term_index(term, 7));
            Arc::new(MetadataState {
                last_applied,
                ..MetadataState::default()
            })
        };
        let (sender, mut states) = watch::channel(elected(1));
        let idle = Written {
            term: 1,
            changes: 5,
            appended_bytes: 0,
        };
        let day = Duration::from_secs(86_400);
        let due = timeout(day, until_due(&mut states, idle, || idle)).await;
        assert!(due.is_err(), "an idle node renews nothing");
        let busy = Written {
            appended_bytes: 1,
            ..idle
        };
        let begun = Instant::now();
        assert_eq!(until_due(&mut states, idle, || busy).await, Some(busy));
        assert_eq!(begun.elapsed(), RENEWAL_INTERVAL);
        let next = Written { term: 2, ..busy };
        sender.send_replace(elected(2));
        let begun = Instant::now();
        assert_eq!(until_due(&mut states, busy, || next).await, Some(next));
        assert_eq!(begun.elapsed(), ELECTION_DELAY);
        drop(sender);
        assert_eq!(until_due(&mut states, next, || next).await, None);
    }
}

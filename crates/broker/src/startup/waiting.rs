//! Log lines while a node cannot start because its cluster has no controller, or one of an earlier release.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use dlog_broker_cluster::bootstrap::WAY_OUT;
use dlog_broker_cluster::locate::Absent;
use dlog_broker_cluster::outdated::warn_of_old_controller;
use dlog_broker_cluster::{Cluster, Command};
use dlog_controller::VoterId;

/// Time until the first log line. An election takes less.
const FIRST_REPORT: Duration = Duration::from_secs(3);

/// Interval at which the node checks which voters answer. Only a change is logged.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Advice for the operator while a node waits for its registration.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Advice {
    /// The controller, at this address, runs an earlier release, which does not know the command.
    UpgradeController(String),
    /// The controller has admitted the node, and sends the metadata.
    WaitForMetadata,
    /// A majority of the voters answers: an election follows by itself.
    Wait,
    /// Most voters do not answer, or do so with another data folder.
    StartVoters,
}

fn advice(voters: &BTreeSet<VoterId>, absent: &Absent, old_controller: Option<String>) -> Advice {
    let present = voters.len() - absent.silent.len() - absent.without_folder.len();
    match (present > voters.len() / 2, old_controller) {
        _ if voters.is_empty() => Advice::WaitForMetadata,
        (true, Some(controller)) => Advice::UpgradeController(controller),
        (true, None) => Advice::Wait,
        (false, _) => Advice::StartVoters,
    }
}

/// Logs why no controller carries out a command, until the caller stops waiting.
pub(super) async fn report_wait(cluster: &Cluster, command: &Command) -> Infallible {
    tokio::time::sleep(FIRST_REPORT).await;
    let mut reported = None;
    loop {
        let voters = cluster.controller.voters();
        let absent = cluster.locate(&voters).await;
        let old_controller = match command.needs_this_release() {
            true => cluster.find_old_controller().await,
            false => None,
        };
        let found = (advice(&voters, &absent, old_controller), absent);
        if reported.as_ref() != Some(&found) {
            report(cluster, &found.0, &found.1);
            reported = Some(found);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn report(cluster: &Cluster, advice: &Advice, absent: &Absent) {
    let (nodes, missing) = (cluster.voter_nodes(), cluster.named(&absent.silent));
    let without_folder = cluster.named(&absent.without_folder);
    match advice {
        Advice::UpgradeController(controller) => warn_of_old_controller(controller),
        Advice::WaitForMetadata => tracing::info!(
            "this node has joined the cluster, and waits for the metadata from the controller"
        ),
        Advice::Wait => tracing::warn!(
            event = "controller_missing",
            nodes,
            missing,
            without_folder,
            "waiting for these nodes to elect a controller: a majority of them responds"
        ),
        Advice::StartVoters => tracing::warn!(
            event = "controller_missing",
            nodes,
            missing,
            without_folder,
            "waiting for a controller: a majority of these nodes must be running with their data directories. {WAY_OUT}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn nodes(ids: &[i32]) -> BTreeSet<VoterId> {
        let directory = Uuid::from_u128(9);
        ids.iter()
            .map(|node| VoterId {
                node: *node,
                directory,
            })
            .collect()
    }

    fn absent(silent: &[i32], without_folder: &[i32]) -> Absent {
        Absent {
            silent: nodes(silent),
            without_folder: nodes(without_folder),
        }
    }

    #[test]
    fn an_old_controller_is_named_as_the_reason() {
        let old = Some("10.0.0.1:9093".to_owned());
        let advice = |missing| advice(&nodes(&[1, 2, 3]), &absent(missing, &[]), old.clone());
        let upgrade = Advice::UpgradeController("10.0.0.1:9093".to_owned());
        assert_eq!(advice(&[]), upgrade);
        assert_eq!(advice(&[3]), upgrade);
        assert_eq!(advice(&[2, 3]), Advice::StartVoters);
    }

    #[test]
    fn a_new_quorum_is_suggested_only_when_most_voters_are_missing() {
        let advice = |voters, missing| advice(&nodes(voters), &absent(missing, &[]), None);
        assert_eq!(advice(&[1, 2, 3], &[]), Advice::Wait);
        assert_eq!(advice(&[1, 2, 3], &[3]), Advice::Wait);
        assert_eq!(advice(&[1, 2, 3], &[2, 3]), Advice::StartVoters);
        assert_eq!(advice(&[1], &[1]), Advice::StartVoters);
        assert_eq!(advice(&[1, 2], &[1]), Advice::StartVoters);
        assert_eq!(advice(&[], &[]), Advice::WaitForMetadata);
        let outdated = super::advice(&nodes(&[1, 2, 3]), &absent(&[1], &[2]), None);
        assert_eq!(outdated, Advice::StartVoters);
    }
}

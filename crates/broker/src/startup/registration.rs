//! The commands with which a starting node registers and reports that it serves.

use dlog_broker_cluster::{Answer, Cluster, Command, Registration};
use dlog_broker_node::error::{BrokerError, Result};
use dlog_controller::elections::LostData;
use dlog_metadata::record::ENCODING_VERSION;
use dlog_metadata::{Endpoint, MetadataImage};
use kafka_protocol::ResponseError;

use super::waiting;

/// The registration of this node, without the history of its data directory.
pub(super) fn describe(
    cluster: &Cluster,
    endpoints: Vec<Endpoint>,
    lost: LostData,
) -> Registration {
    let identity = &cluster.identity;
    let known = cluster.image();
    Registration {
        cluster_id: identity.cluster_id.clone(),
        node_id: identity.node_id,
        directory_id: identity.directory_id,
        endpoints,
        rack: cluster.settings.now().server.broker_rack.clone(),
        reads: ENCODING_VERSION,
        after: known.broker(identity.node_id).map_or(-1, |own| own.epoch),
        lost,
        runs: None,
        replaces: None,
        stopped_cleanly: false,
        lost_besides_metadata: None,
    }
}

/// Registers this node. Waits for a controller without a time limit.
pub(super) async fn register(cluster: &Cluster, mut registration: Registration) -> Result<i64> {
    let (epoch, lossy) = loop {
        match submit_and_report(cluster, Command::Register(registration.clone())).await? {
            Answer::Registered { epoch, lossy } => break (epoch, lossy),
            // An earlier process has registered, or an earlier attempt whose answer was lost.
            Answer::RegisteredSince { epoch } => registration.after = epoch,
            _ => {
                return Err(BrokerError::Refused {
                    reason:
                        "the controller sent an unexpected response: it may run another release"
                            .to_owned(),
                });
            }
        }
    };
    warn_of_loss(&cluster.image(), &lossy);
    Ok(epoch)
}

/// Logs which partitions may lack acknowledged records, and what to do about those without a leader.
fn warn_of_loss(image: &MetadataImage, lossy: &[String]) {
    /// Number of partitions that are named; the others are only counted.
    const EXAMPLES: usize = 10;
    let in_sync_replica = |name: &&String| {
        let (topic, index) = name.rsplit_once('-')?;
        let partition = image.topic(topic)?.partition(index.parse().ok()?)?;
        partition.isr.first()
    };
    let (led, waiting): (Vec<_>, Vec<_>) = lossy
        .iter()
        .partition(|name| in_sync_replica(name).is_some());
    let examples = |names: &[&String]| {
        let names = names.iter().take(EXAMPLES).map(|name| name.as_str());
        names.collect::<Vec<_>>().join(",")
    };
    if !led.is_empty() {
        tracing::warn!(
            event = "records_may_be_missing",
            partitions = led.len(),
            examples = examples(&led),
            "acknowledged records may be missing: this machine lost power, or its disk was lost or restored from a backup, and no other node had them"
        );
    }
    if !waiting.is_empty() {
        tracing::warn!(
            event = "leader_to_be_chosen",
            partitions = waiting.len(),
            examples = examples(&waiting),
            "these partitions have no leader, because their only complete replica, on this node, has lost records. To accept the loss, \
             run dlog cluster elect --unclean TOPIC; see docs/RUNBOOKS.md#restoring-a-node-from-its-backup"
        );
    }
}

/// Has the controller carry out a command that the start depends on. Waits for a controller without a time limit.
pub(super) async fn submit_and_report(cluster: &Cluster, command: Command) -> Result<Answer> {
    tokio::select! {
        biased;
        done = submit_until_decided(cluster, &command) => done,
        never = waiting::report_wait(cluster, &command) => match never {},
    }
}

async fn submit_until_decided(cluster: &Cluster, command: &Command) -> Result<Answer> {
    loop {
        match cluster.submit(command.clone()).await {
            Err(error) if error.code == ResponseError::RequestTimedOut => {
                tracing::debug!(reason = %error, "this node cannot register with the cluster yet, and will retry");
            }
            Err(error) => {
                return Err(BrokerError::Refused {
                    reason: error.message,
                });
            }
            Ok(answer) => return Ok(answer),
        }
    }
}

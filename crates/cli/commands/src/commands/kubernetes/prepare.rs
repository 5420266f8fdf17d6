//! `dlog kubernetes prepare`: runs before Helm changes the StatefulSet. The id of a node is the ordinal of its pod.
//!
//! *A refusal comes before the first change, or cancels the removals of this run.* [`Claims`] decides which claims are deleted.
//! An interrupted run can be repeated, also with another number of replicas.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use dlog_broker_cluster::status::Status;
use dlog_broker_context::compat::FurtherQuestion;
use dlog_broker_context::operator_messages::Question;
use dlog_cli_common::connection::{RemoteArgs, key_value, note};
use dlog_cli_common::operator::ask;
use dlog_client::{Client, ClientError};
use dlog_metadata::BrokerLife;
use serde_json::Value;

use super::api::{Api, PODS, STATEFUL_SETS};
use super::claims::{Claims, pod_name};
use crate::commands::cluster::{reasons_to_keep, status, until_gone};

/// The annotation of the pod template with the checksum of that template.
const CHECKSUM: &str = "checksum/pod";

/// With fewer nodes each restart is an outage, so no moment is safer than another.
const MIN_NODES_TO_CHECK: usize = 3;

/// Time for which a check of the cluster is repeated. A node may just be catching up.
const CHECK_TIME: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const HOW_TO_FORCE: &str = "to restart the pods all the same, repeat your command with all its values and flags: add --set rollout.force=true to an upgrade, or --no-hooks to a rollback that keeps replicaCount";

/// Options of `dlog kubernetes prepare`.
#[derive(Args, Debug)]
pub struct PrepareArgs {
    /// Name of the StatefulSet.
    #[arg(value_name = "STATEFUL_SET")]
    name: String,
    /// The number of pods after the change.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    replicas: i32,
    /// The checksum of the pod template after the change. A changed checksum restarts the pods.
    #[arg(long)]
    checksum: String,
    /// Accept a restart of the pods although some nodes must not be stopped.
    #[arg(long)]
    force: bool,
    /// Accept the removal of the nodes beyond --replicas, and the deletion of their claims.
    #[arg(long)]
    scale_down: bool,
    /// A value that must equal the annotation dlog/NAME of the StatefulSet; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = key_value)]
    fixed: Vec<(String, String)>,
    #[command(flatten)]
    remote: RemoteArgs,
}

/// Runs `dlog kubernetes prepare`.
pub async fn run(api: &Api, arguments: &PrepareArgs) -> Result<()> {
    let Some(set) = api.get(STATEFUL_SETS, &arguments.name).await? else {
        println!("there is no StatefulSet yet");
        return Ok(());
    };
    check_fixed(&set, &arguments.fixed)?;
    let pods = set["spec"]["replicas"].as_i64().unwrap_or(1);
    let pods = i32::try_from(pods).context("the StatefulSet has too many replicas")?;
    let mut are_ready = Vec::new();
    for ordinal in 0..pods {
        let pod = api.get(PODS, &pod_name(&arguments.name, ordinal)).await?;
        are_ready.push(pod.as_ref().is_some_and(is_ready));
    }
    let shrinks = arguments.replicas < pods;
    if !are_ready.contains(&true) {
        ensure!(
            !shrinks,
            "nothing was changed, because no pod is ready, and the highest pods may have the only data: keep replicaCount at {pods} until the cluster serves"
        );
        println!("no pod is ready, so the cluster is not asked");
        return Ok(());
    }
    let staying = &are_ready[..pods.min(arguments.replicas) as usize];
    let restarts =
        set["spec"]["template"]["metadata"]["annotations"][CHECKSUM] != *arguments.checksum;
    let must_check = restarts && !arguments.force && can_stop_a_needed_node(staying);
    match connect(&arguments.remote).await {
        Ok((client, status)) => {
            change(api, arguments, (&client, &status), &are_ready, must_check).await
        }
        Err(error) if is_wrong_login(&error) && !arguments.force => bail!(
            "{error:#}; the cluster keeps its password when the secret or auth.password changes: put the old one back, and run dlog user passwd first"
        ),
        Err(error) if shrinks => Err(error.context("no node was removed")),
        Err(error) if must_check => bail!("{error:#}; {HOW_TO_FORCE}"),
        Err(error) => {
            note(&format!("{error:#}; this change does not need the cluster"));
            Ok(())
        }
    }
}

/// Checks the change against the cluster, and removes the surplus nodes. `are_ready` has each pod of today's StatefulSet.
async fn change(
    api: &Api,
    arguments: &PrepareArgs,
    (client, before): (&Client, &Status),
    are_ready: &[bool],
    must_check: bool,
) -> Result<()> {
    let nodes = before.nodes.iter().map(|node| node.id);
    let (staying, surplus): (Vec<_>, Vec<_>) = nodes.partition(|id| *id < arguments.replicas);
    let pods = are_ready.len() as i32;
    let ordinals = (0..pods.max(arguments.replicas)).chain(surplus.iter().copied());
    let mut claims =
        Claims::read(api, &arguments.name, &before.cluster_id, ordinals.collect()).await?;
    if arguments.replicas < pods || !surplus.is_empty() {
        check_one_cluster(&arguments.name, before, are_ready, &claims)?;
    }
    ensure!(
        surplus.is_empty() || arguments.scale_down,
        "nothing was changed, because replicaCount={replicas} would remove {} node(s) and delete their volumes: upgrade with your values file, and if you mean to scale down, add --set confirm.scaleDownTo={replicas}",
        surplus.len(),
        replicas = arguments.replicas
    );
    if must_check {
        check_rollout(client, &staying).await?;
    }
    if !surplus.is_empty() {
        check_replicas(client, staying.len()).await?;
    }
    keep_nodes(client, before, arguments.replicas, &claims).await?;
    for &node in &surplus {
        claims.mark(node).await;
    }
    if let Err(refusal) = begin_removals(client, &surplus).await {
        if let Err(error) = unmark_staying(client, &claims, &before.cluster_id).await {
            note(&format!(
                "{error:#}; the next run clears the marks of the claims"
            ));
        }
        return Err(refusal);
    }
    for &node in &surplus {
        until_gone(client, node).await?;
        println!("node {node} is removed");
    }
    let members = confirmed_members(client, &before.cluster_id, &surplus).await?;
    claims.settle(&members, arguments.replicas).await
}

/// Fails if a ready pod does not serve this cluster. The pods then form two clusters, and `status` may be that of either.
fn check_one_cluster(
    set: &str,
    status: &Status,
    are_ready: &[bool],
    claims: &Claims<'_>,
) -> Result<()> {
    for (ordinal, is_ready) in (0..).zip(are_ready) {
        let mut nodes = status.nodes.iter();
        let serves = nodes.any(|node| node.id == ordinal && node.life != BrokerLife::Fenced);
        // A pod stays ready for some seconds after the removal of its node.
        ensure!(
            !is_ready || serves || claims.is_marked(ordinal),
            "nothing was changed, because {} is ready, but does not serve the cluster {}: compare dlog cluster status --bootstrap localhost:9092 in the pods",
            pod_name(set, ordinal),
            status.cluster_id
        );
    }
    Ok(())
}

/// Returns the members, once a majority of this cluster confirms that they include none of `removed`. A request can also reach a
/// removed node, or a pod of another cluster.
async fn confirmed_members(client: &Client, cluster_id: &str, removed: &[i32]) -> Result<Vec<i32>> {
    let deadline = Instant::now() + CHECK_TIME;
    loop {
        if let Ok(status) = status(client).await
            && status.cluster_id == cluster_id
            && status.has_majority
            && !status.nodes.iter().any(|node| removed.contains(&node.id))
        {
            return Ok(status.nodes.iter().map(|node| node.id).collect());
        }
        ensure!(
            Instant::now() < deadline,
            "no claim was deleted, because the cluster {cluster_id} does not confirm its members: check dlog cluster status, and repeat your command"
        );
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Fails if a value differs from that of the installation. Kubernetes would refuse some of them only after this hook.
fn check_fixed(set: &Value, fixed: &[(String, String)]) -> Result<()> {
    for (name, value) in fixed {
        if let Some(old) = set["metadata"]["annotations"][format!("dlog/{name}")].as_str() {
            ensure!(
                old == value,
                "nothing was changed, because {name} cannot change after the installation: set it to {old:?} again"
            );
        }
    }
    Ok(())
}

fn is_wrong_login(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ClientError::Login { .. }))
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Whether a rollout could stop a node that the cluster needs, given the readiness of the pods by ordinal.
///
/// Kubernetes replaces pods from the highest ordinal down, and waits for each, whatever state the lower ones have. If just the
/// highest pods are unready, it replaces them before it stops a ready one. That is how a stuck rollout is repaired.
fn can_stop_a_needed_node(are_ready: &[bool]) -> bool {
    let first_unready = are_ready.iter().position(|is_ready| !is_ready);
    let repairs_first = first_unready.is_some_and(|first| !are_ready[first..].contains(&true));
    are_ready.len() >= MIN_NODES_TO_CHECK && !repairs_first
}

/// Connects, and returns the current state of the cluster.
async fn connect(remote: &RemoteArgs) -> Result<(Client, Status)> {
    let client = remote.connect().await?;
    let status = status(&client).await?;
    ensure!(
        status.has_majority,
        "the cluster has no majority of its voters"
    );
    Ok((client, status))
}

async fn check_rollout(client: &Client, nodes: &[i32]) -> Result<()> {
    let deadline = Instant::now() + CHECK_TIME;
    for &node in nodes.iter().rev() {
        loop {
            let reasons = reasons_to_keep(client, node).await?.join("; ");
            if reasons.is_empty() {
                break;
            }
            ensure!(
                Instant::now() < deadline,
                "nothing was changed, because node {node} must not be stopped now: {reasons}; {HOW_TO_FORCE}"
            );
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
    println!("each node can be stopped");
    Ok(())
}

/// Fails if a topic has more replicas than there will be nodes.
async fn check_replicas(client: &Client, nodes: usize) -> Result<()> {
    const NAMED: usize = 10;
    let factors = client.replication_factors().await?;
    let too_large = factors.iter().filter(|(_, factor)| **factor > nodes);
    let too_large: Vec<_> = too_large.map(|(topic, _)| topic.as_str()).collect();
    ensure!(
        too_large.is_empty(),
        "nothing was changed, because {} topic(s) have more replicas than the {nodes} node(s) that would remain, such as {}: raise replicaCount, or run dlog topic alter TOPIC --replicas {nodes}",
        too_large.len(),
        too_large[..too_large.len().min(NAMED)].join(", ")
    );
    Ok(())
}

/// Cancels the removals that an interrupted run has begun, for nodes that are to stay now. Such nodes are marked, or are the highest
/// ones. Other removals are those of an operator.
async fn keep_nodes(
    client: &Client,
    status: &Status,
    replicas: i32,
    claims: &Claims<'_>,
) -> Result<()> {
    let highest_staying = status
        .nodes
        .iter()
        .rfind(|node| !node.is_leaving)
        .map(|node| node.id);
    let is_of_a_run = |id| claims.is_marked(id) || Some(id) > highest_staying;
    let leaving = status
        .nodes
        .iter()
        .filter(|node| node.is_leaving)
        .map(|node| node.id);
    for node in leaving.filter(|&id| id < replicas && is_of_a_run(id)) {
        match roll_back(client, node).await {
            Ok(()) => println!("node {node} stays"),
            Err(refusal) => {
                // The last step of a removal cannot be cancelled.
                let gone = confirmed_members(client, &status.cluster_id, &[node]).await;
                gone.map_err(|_| refusal)?;
            }
        }
    }
    Ok(())
}

/// Cancels a removal and its moves. Nodes of 0.2.0 can cancel only the removal.
async fn roll_back(client: &Client, node: i32) -> Result<()> {
    if let Err(error) = ask(client, &FurtherQuestion::RollBackRemoval { node }).await {
        ask(client, &Question::Remove { node, cancel: true }).await?;
        note(&format!(
            "running moves from node {node} may continue: {error:#}"
        ));
    }
    Ok(())
}

/// Begins to remove these nodes together, so that no replica moves from one of them to another.
async fn begin_removals(client: &Client, nodes: &[i32]) -> Result<()> {
    for (at, &node) in nodes.iter().enumerate() {
        let cancel = false;
        if let Err(refusal) = ask(client, &Question::Remove { node, cancel }).await {
            for &node in &nodes[..at] {
                // The refusal is the error to report.
                let _ = roll_back(client, node).await;
            }
            return Err(refusal.context(format!("node {node} cannot be removed")));
        }
    }
    Ok(())
}

/// Clears the marks of the members that are not leaving. A later run would otherwise delete the claim of a node that an operator removes.
async fn unmark_staying(client: &Client, claims: &Claims<'_>, cluster_id: &str) -> Result<()> {
    let status = status(client).await?;
    ensure!(
        status.cluster_id == cluster_id && status.has_majority,
        "the cluster does not confirm its members"
    );
    for node in status.nodes.iter().filter(|node| !node.is_leaving) {
        claims.unmark(node.id).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_is_checked_unless_it_begins_with_all_unready_pods() {
        for (pods, is_checked) in [
            ("+++", true),
            ("-++", true),
            ("+-+", true),
            ("-+-", true),
            ("++-", false),
            ("+++--", false),
            ("++", false),
        ] {
            let are_ready: Vec<_> = pods.chars().map(|pod| pod == '+').collect();
            assert_eq!(can_stop_a_needed_node(&are_ready), is_checked, "{pods}");
        }
    }
}

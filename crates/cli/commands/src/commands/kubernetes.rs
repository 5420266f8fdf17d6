//! `dlog kubernetes`: the steps of the Helm chart that need the API of Kubernetes. They run in pods, with the pod's service account.
//! So the chart needs no image besides that of the server.

mod api;
mod claims;
mod prepare;
mod secrets;

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use dlog_cli_common::connection;

use api::Api;

/// Options of `dlog kubernetes`.
#[derive(Args, Debug)]
pub struct KubernetesArgs {
    #[command(subcommand)]
    command: KubernetesCommand,
}

#[derive(Debug, Subcommand)]
enum KubernetesCommand {
    /// Create the secrets with the CA, the certificate and the passwords, if they are missing.
    Secrets(secrets::SecretsArgs),
    /// Prepare a change of the StatefulSet: refuse an unsafe rollout, and remove surplus nodes from the cluster.
    Prepare(prepare::PrepareArgs),
    /// Print the zone of a node of Kubernetes.
    Zone {
        /// Name of the node.
        node: String,
        /// The label that has the zone.
        #[arg(long, default_value = "topology.kubernetes.io/zone")]
        label: String,
    },
}

/// Runs `dlog kubernetes`.
pub fn run(arguments: KubernetesArgs) -> Result<ExitCode> {
    connection::run(async move {
        let api = Api::of_pod()?;
        match arguments.command {
            KubernetesCommand::Secrets(arguments) => secrets::run(&api, &arguments).await?,
            KubernetesCommand::Prepare(arguments) => prepare::run(&api, &arguments).await?,
            KubernetesCommand::Zone { node, label } => {
                println!("{}", zone(&api, &node, &label).await?);
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn zone(api: &Api, node: &str, label: &str) -> Result<String> {
    let found = api.get(api::NODES, node).await?;
    let found = found.with_context(|| format!("Kubernetes has no node {node}"))?;
    let zone = found["metadata"]["labels"][label].as_str();
    let zone = zone.filter(|zone| !zone.is_empty());
    zone.map(str::to_owned).with_context(|| {
        format!("the node {node} has no label {label}: add it, or turn rackAwareness off")
    })
}

//! `dlog cluster demote` and `undemote`.

use anyhow::Result;
use dlog_broker::observe::admin::FurtherQuestion;
use dlog_client::Client;

use super::{ask, status};
use crate::commands::connection::{self, RemoteArgs};

/// Begins or ends the demotion of a node, and prints the result.
pub(super) async fn run(
    remote: &RemoteArgs,
    client: &Client,
    node: i32,
    is_demoted: bool,
) -> Result<()> {
    ask(client, &FurtherQuestion::Demote { node, is_demoted }).await?;
    let nodes = status(client).await?.nodes;
    let leads = nodes
        .iter()
        .find(|it| it.id == node)
        .map_or(0, |it| it.leads);
    if remote.json {
        let answer = serde_json::json!({ "node": node, "demoted": is_demoted, "leads": leads });
        connection::print_json(&answer)?;
    } else if !is_demoted {
        println!(
            "node {node} may lead again: its partitions return within seconds, once it is in sync"
        );
    } else if leads == 0 {
        println!("node {node} is demoted, and leads no partitions");
    } else {
        println!(
            "node {node} is demoted, and still leads {leads} partition(s) that have no better in-sync replica"
        );
    }
    Ok(())
}

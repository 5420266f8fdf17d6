//! `dlog cluster demote` and `undemote`.

use anyhow::Result;
use dlog_broker_context::compat::FurtherQuestion;
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::operator::ask;
use dlog_client::Client;

use super::status;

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
    } else {
        println!("{}", describe(node, is_demoted, leads));
    }
    Ok(())
}

fn describe(node: i32, is_demoted: bool, leads: usize) -> String {
    if !is_demoted {
        format!("node {node} may lead again: its partitions return once it is healthy and in sync")
    } else if leads == 0 {
        format!("node {node} is demoted, and leads no partitions")
    } else {
        format!(
            "node {node} is demoted, and still leads {leads} partition(s) that have no better in-sync replica"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::describe;

    #[test]
    fn the_answer_says_what_the_node_leads_and_when() {
        assert!(describe(3, false, 0).ends_with("once it is healthy and in sync"));
        assert!(describe(3, true, 0).ends_with("leads no partitions"));
        assert!(describe(3, true, 6).contains("still leads 6 partition(s)"));
    }
}

//! `dlog remote status`.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Result;
use dlog_broker_backup_tasks::{CopiesStatus, RestoringTopic};
use dlog_broker_cluster::message::uploads::NodeCopies;
use dlog_cli_common::connection::{self, RemoteArgs};
use dlog_cli_common::text::write_line;
use dlog_cli_common::times;
use dlog_cli_common::units::shown_bytes;
use dlog_objects::Operation;
use serde_json::{Value, json};

use super::access::{self, print_table};

pub(super) async fn run(remote: &RemoteArgs) -> Result<ExitCode> {
    let status = access::status(&remote.connect().await?).await?;
    let problems = problems(&status);
    if remote.json {
        let nodes: Vec<_> = answered(&status)
            .map(|(node, copies)| node_json(node, copies))
            .collect();
        let CopiesStatus {
            cluster_id,
            is_read_only,
            restoring,
            paused_retention,
            ..
        } = &status;
        connection::print_json(&json!({
            "cluster_id": cluster_id, "is_read_only": is_read_only, "nodes": nodes, "restoring": restoring, "problems": problems,
            "paused_retention": paused_retention,
        }))?;
    } else {
        print(&status, &problems)?;
    }
    Ok(ExitCode::from(u8::from(!problems.is_empty())))
}

fn answered(status: &CopiesStatus) -> impl Iterator<Item = (i32, &NodeCopies)> {
    status
        .nodes
        .iter()
        .filter_map(|(node, copies)| Some((*node, copies.as_ref()?)))
}

fn urls(status: &CopiesStatus) -> BTreeSet<&str> {
    answered(status)
        .filter_map(|(_, copies)| copies.url.as_deref())
        .collect()
}

/// One sentence for each thing that keeps records from being copied or restored.
fn problems(status: &CopiesStatus) -> Vec<String> {
    let (urls, mut problems) = (urls(status), Vec::new());
    for (node, copies) in &status.nodes {
        let Some(copies) = copies else {
            problems.push(format!("node {node} did not respond"));
            continue;
        };
        problems.extend(
            copies
                .problems
                .iter()
                .map(|problem| format!("node {node}: {problem}")),
        );
        match &copies.url {
            None if !urls.is_empty() => problems.push(format!(
                "node {node} uploads nothing: give it the dlog.remote.url of the others"
            )),
            Some(url) if urls.len() > 1 => problems.push(format!(
                "node {node} uploads to {url}: give all nodes the same dlog.remote.url"
            )),
            _ => {}
        }
    }
    if urls.is_empty() && !status.is_read_only {
        problems.push("nothing is uploaded: set dlog.remote.url on all nodes".to_owned());
    }
    problems
}

fn node_json(node: i32, copies: &NodeCopies) -> Value {
    let requests =
        Operation::ALL.map(|kind| (kind.name().to_owned(), json!(copies.counts.of(kind))));
    json!({
        "node": node,
        "url": copies.url,
        "partitions": copies.partitions,
        "lag_ms": copies.lag_ms,
        "size_bytes": copies.size_bytes,
        "garbage_bytes": copies.garbage_bytes,
        "uploaded_bytes": copies.counts.uploaded_bytes,
        "restored_bytes": copies.restored_bytes,
        "tiered": copies.tiered,
        "requests": Value::Object(requests.into_iter().collect()),
    })
}

fn row(node: i32, copies: &NodeCopies) -> [String; 12] {
    let [create, replace, read, list, delete] =
        Operation::ALL.map(|kind| copies.counts.of(kind).requests.to_string());
    let failed: u64 = Operation::ALL
        .iter()
        .map(|kind| copies.counts.of(*kind).failed)
        .sum();
    let [size, garbage, uploaded] = [
        copies.size_bytes,
        copies.garbage_bytes,
        copies.counts.uploaded_bytes,
    ]
    .map(shown_bytes);
    let (partitions, lag) = (
        copies.partitions.to_string(),
        format!("{} s", copies.lag_ms / 1000),
    );
    [
        node.to_string(),
        partitions,
        lag,
        size,
        garbage,
        uploaded,
        create,
        replace,
        read,
        list,
        delete,
        failed.to_string(),
    ]
}

fn print(status: &CopiesStatus, problems: &[String]) -> io::Result<()> {
    let (mut out, id) = (io::stdout(), &status.cluster_id);
    if status.is_read_only {
        writeln!(out, "cluster {id} is read-only, and uploads nothing")?;
    }
    if let Some(url) = urls(status).first() {
        writeln!(out, "cluster {id} uploads to {url}/{id}")?;
        let titles = [
            "node",
            "partitions",
            "lag",
            "segments",
            "garbage",
            "uploaded",
            "create",
            "replace",
            "read",
            "list",
            "delete",
            "failed",
        ];
        let rows = answered(status).map(|(node, copies)| row(node, copies));
        print_table(
            &[titles.map(str::to_owned)]
                .into_iter()
                .chain(rows)
                .collect::<Vec<_>>(),
        )?;
    }
    print_tiered(status)?;
    for RestoringTopic {
        name,
        partitions,
        waiting,
        needs_nodes,
        ..
    } in &status.restoring
    {
        match needs_nodes {
            Some(nodes) => writeln!(out, "restoring {name}: waits until {nodes} nodes serve")?,
            None => writeln!(
                out,
                "restoring {name}: {} of {partitions} partitions are done",
                partitions - waiting
            )?,
        }
    }
    let paused = &status.paused_retention;
    if let Some(first) = paused.iter().min_by_key(|it| it.resumes_ms) {
        let (name, until) = (&first.name, times::shown(first.resumes_ms));
        let others = match paused.len() - 1 {
            0 => String::new(),
            count => format!(", and at least as long for {count} other restored topics"),
        };
        writeln!(
            out,
            "retention by age is suspended for {name} until {until}{others}"
        )?;
    }
    problems
        .iter()
        .try_for_each(|problem| write_line!(out, "problem: {problem}"))
}

/// Prints the figures of tiered storage, if the cluster has used it.
fn print_tiered(status: &CopiesStatus) -> io::Result<()> {
    let titles = [
        "node",
        "offloaded",
        "borrowed",
        "overdue",
        "halted",
        "lost",
        "held",
    ];
    let mut rows = vec![titles.map(str::to_owned)];
    for (node, it) in answered(status).filter_map(|(node, copies)| Some((node, copies.tiered?))) {
        let [offloaded, borrowed, overdue] =
            [it.offloaded_bytes, it.borrowed_bytes, it.overdue_bytes].map(shown_bytes);
        let [halted, lost, held] = [it.halted_partitions, it.lost_segments, it.held_segments]
            .map(|count| count.to_string());
        rows.push([
            node.to_string(),
            offloaded,
            borrowed,
            overdue,
            halted,
            lost,
            held,
        ]);
    }
    if rows.len() > 1 {
        writeln!(io::stdout(), "tiered storage:")?;
        print_table(&rows)?;
    }
    Ok(())
}

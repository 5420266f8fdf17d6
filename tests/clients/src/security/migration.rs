//! Three open nodes are secured by the runbook while all libraries write and read.
//!
//! No application sees an error. Each acknowledged record is stored once, and reaches the group. User, topic and group of a
//! library have its name.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::programs::{Library, Programs, SCRAM, login};
use super::steady::{Load, Progress, Steady};
use crate::operator::Operator;
use crate::securing::{LONG_SESSION, NODES, Securing, Stage};

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    let mut cluster = Securing::start(&programs.dlog, folder, LONG_SESSION)?;
    let names = Library::CURRENT.map(Library::name);
    let mut open = Vec::new();
    for library in Library::CURRENT {
        let (name, bootstrap) = (library.name(), &cluster.anonymous.bootstrap);
        cluster.anonymous.create_topic(name, NODES)?;
        let program = programs.command(library, &Vec::new());
        open.push(Steady::start(
            program,
            bootstrap,
            name,
            Load::LIGHT,
            folder,
        )?);
    }
    check_step(1, &open)?;

    (0..NODES).try_for_each(|node| cluster.restart(node, Stage::Migrate))?;
    cluster.until_peers_use_tls()?;
    check_step(2, &open)?;

    cluster.require_tls()?;
    check_step(3, &open)?;

    cluster.watch(&names)?;
    let (mut earlier, mut moved, mut needless) = (Vec::new(), Vec::new(), Vec::new());
    for (library, client) in Library::CURRENT.into_iter().zip(open) {
        let (name, bootstrap) = (library.name(), &cluster.admin.bootstrap);
        let before = client.stop()?;
        let load = Load {
            first: before.acked.len(),
            ..Load::LIGHT
        };
        let program = programs.command(library, &login(&cluster.secured, name, SCRAM));
        moved.push(Steady::start(program, bootstrap, name, load, folder)?);
        earlier.push(before);
        needless.extend(grant(&cluster, name)?);
    }
    check_step(4, &moved)?;

    cluster.enforce()?;
    check_step(5, &moved)?;
    for (client, before) in moved.into_iter().zip(&earlier) {
        judge(&cluster.admin, before, client)?;
    }
    ensure!(
        needless.is_empty(),
        "dlog acl denied grants too much: {needless:?}"
    );
    Ok(())
}

fn check_step(step: usize, clients: &[Steady]) -> Result<()> {
    clients
        .iter()
        .try_for_each(Steady::until_round_trip)
        .with_context(|| format!("step {step}"))?;
    println!("step {step}: all clients write and read");
    Ok(())
}

/// Runs the commands of `dlog acl denied` for a user. Returns the granted rights that the load does not need.
fn grant(cluster: &Securing, user: &str) -> Result<Vec<String>> {
    let own = |right| format!("{right} {user}");
    let needed = ["write topic", "read topic", "read group"].map(own);
    let implied = ["describe topic", "describe group"].map(own);
    let granted = cluster.grant_denied(user, &needed)?;
    let needless = granted
        .iter()
        .filter(|right| !needed.contains(right) && !implied.contains(right));
    Ok(needless.map(|right| format!("{user}: {right}")).collect())
}

/// Stops a client. `before` is its progress on the open listener.
fn judge(admin: &Operator, before: &Progress, client: Steady) -> Result<()> {
    let name = client.topic.clone();
    let unread = &before.acked - &before.read;
    client.until("the records from before the move", |now| {
        now.read.is_superset(&unread)
    })?;
    let after = client.stop()?;
    let acked = &before.acked | &after.acked;
    let stored = admin.numbers(&name)?;
    ensure!(
        stored.iter().eq(&acked),
        "{name}: {} records are stored, {} were acknowledged",
        stored.len(),
        acked.len()
    );
    // All nodes have restarted since the mode `watch`, so these denials were enforced.
    let denials = admin.denials(&name)?;
    ensure!(denials.is_empty(), "{denials:?}");
    println!(
        "{name}: {} records, each once; slowest write {} ms; {} assignments for two members",
        stored.len(),
        before.max_latency_ms().max(after.max_latency_ms()),
        before.assignments + after.assignments,
    );
    Ok(())
}

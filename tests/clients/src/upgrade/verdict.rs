//! A verdict in a mixed cluster. The release must apply it, start with it, and work on after it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{commit_rule, roll};
use crate::chaos::run::Run;
use crate::eos::clients::now;
use crate::faults::{self, Fault, Medium};
use crate::{retry, skip};

const TOPIC: &str = "verdict";
const FAULT: Fault = Fault::SlowSyncs(Duration::from_millis(700));

/// Takes one of three current nodes back to the release `old`, and slows another until it is degraded. That node then goes back
/// with its verdict, and must rejoin all ISRs. The controller keeps the current version.
pub fn store_and_go_back(run: &mut Run<'_>, old: &Path, lacks_quorum: bool) -> Result<()> {
    if let Err(error) = faults::prepare(Medium::Memory) {
        skip("a verdict in a mixed cluster", &format!("{error:#}"));
        return Ok(());
    }
    let size = run.cluster().size();
    let controller = run
        .cluster()
        .controller()?
        .context("there is no controller")?;
    let (released, sick) = ((controller + 1) % size, (controller + 2) % size);
    let id = run.cluster().id(sick)?;
    let current = run
        .cluster()
        .operator()
        .at(&run.cluster().address(controller).to_string());
    current.create_topic(TOPIC, size)?;
    roll::one(run, released, old)?;
    if lacks_quorum {
        commit_rule::check_refused(&current).context("quorum commit in a mixed cluster")?;
    }

    let fault = run.cluster().inject(sick, FAULT)?;
    retry("the verdict", || {
        run.attend()?;
        let status = current.run("cluster status")?;
        ensure!(
            status.contains(&format!("Node {id} has a slow disk")),
            "{status}"
        );
        let partitions = run.cluster().partitions(TOPIC)?;
        ensure!(
            partitions.iter().all(|it| it.leader != id),
            "node {id} still leads"
        );
        Ok(())
    })?;
    run.until_at_work(now())?;
    println!("  node {sick} is degraded beside a node of the release, and all clients are at work");
    drop(fault);
    roll::one(run, sick, old)
}

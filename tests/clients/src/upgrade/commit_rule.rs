//! Quorum commit in an upgraded cluster. It begins only when the operator asks for it, and excludes nodes of the release.

use anyhow::{Context, Result, ensure};

use super::roll::{self, Versions};
use crate::chaos::run::Run;
use crate::eos::clients::now;
use crate::operator::Operator;

const SET_QUORUM: &str = "config set dlog.commit=quorum";

/// Checks that quorum commit is refused while the cluster has a node of the release.
pub fn check_refused(current: &Operator) -> Result<()> {
    let error = current.run(SET_QUORUM).err().context("it was accepted")?;
    ensure!(
        format!("{error:#}").contains("need a newer release"),
        "{error:#}"
    );
    Ok(())
}

/// Switches a cluster of current nodes to quorum commit, restarts all nodes, and switches it back as docs/UPGRADING.md says.
pub fn switch_and_return(run: &mut Run<'_>, versions: &Versions) -> Result<()> {
    let operator = run.cluster().operator();
    let id = run.cluster().id(0)?;
    let settings = operator.run(&format!("config show --all --broker {id}"))?;
    let line = settings.lines().find(|it| it.contains("dlog.commit"));
    ensure!(line.is_some_and(|it| it.contains("all")), "{line:?}");
    operator.run(SET_QUORUM)?;
    roll::all(run, versions, &versions.new, |_| Ok(()))?;

    let cluster = run.cluster_mut();
    cluster.terminate(0)?;
    cluster.install(0, &versions.old);
    let log = cluster.refused(0)?;
    ensure!(log.contains("commits by quorum"), "{log}");
    cluster.install(0, &versions.new);
    cluster.launch(0)?;
    cluster.until_ready()?;
    cluster.until_whole()?;

    operator.run("config set dlog.commit=all")?;
    run.until_at_work(now())?;
    println!(
        "  the cluster has committed by quorum, refused a node of the release, and switched back"
    );
    Ok(())
}

//! Replaces the program of all nodes, one after the other, as in docs/UPGRADING.md.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail};

use crate::chaos::run::Run;
use crate::cluster::Cluster;
use crate::eos::clients::{CHECK_INTERVAL, CLIENT_TIMEOUT, now};
use crate::operator::Operator;
use crate::process::must;

/// The two programs.
#[derive(Clone, Debug)]
pub struct Versions {
    /// The release's.
    pub old: PathBuf,
    /// The current one.
    pub new: PathBuf,
}

impl Versions {
    fn name(&self, program: &Path) -> &'static str {
        match program == self.old {
            true => "the release",
            false => "the current version",
        }
    }
}

/// Replaces the program of all nodes, the controller last, while the clients work. `after_each` checks the cluster after each node.
pub fn all(
    run: &mut Run<'_>,
    versions: &Versions,
    program: &Path,
    mut after_each: impl FnMut(&Cluster) -> Result<()>,
) -> Result<()> {
    let name = versions.name(program);
    let controller = run.cluster().controller()?;
    let mut places: Vec<_> = (0..run.cluster().size()).collect();
    places.sort_by_key(|place| Some(*place) == controller);
    for place in places {
        one(run, place, program).with_context(|| format!("node {place} goes to {name}"))?;
        after_each(run.cluster()).with_context(|| format!("after node {place} went to {name}"))?;
    }
    must(&mut run.cluster().command(&["cluster", "elect"]))?;
    run.cluster_mut().until_whole()?;
    // In releases up to 7db9643 this command does not end while clients write.
    let current = Operator {
        program: versions.new.clone(),
        ..run.cluster().operator()
    };
    current
        .run("cluster verify")
        .with_context(|| format!("after all nodes went to {name}"))?;
    println!("  all nodes run {name}, and their replicas are the same");
    Ok(())
}

/// Replaces the program of one node, and waits until the cluster is whole.
pub fn one(run: &mut Run<'_>, place: usize, program: &Path) -> Result<()> {
    let begun = Instant::now();
    until_safe_to_stop(run, place)?;
    let cluster = run.cluster_mut();
    cluster.terminate(place)?;
    cluster.install(place, program);
    cluster.launch(place)?;
    cluster.until_ready()?;
    cluster.until_whole()?;
    let whole = begun.elapsed().as_secs_f64();
    let at_work = run.until_at_work(now())?.as_secs_f64();
    println!(
        "  node {place} has the other program: all in sync after {whole:.1} s, all clients at work after {at_work:.1} s more"
    );
    Ok(())
}

/// Waits until `dlog cluster safe-to-stop` agrees.
fn until_safe_to_stop(run: &mut Run<'_>, place: usize) -> Result<()> {
    let id = run.cluster().id(place)?.to_string();
    let begun = Instant::now();
    loop {
        run.attend()?;
        let asked = must(&mut run.cluster().command(&["cluster", "safe-to-stop", &id]));
        match asked {
            Ok(_) => return Ok(()),
            Err(reasons) if begun.elapsed() > CLIENT_TIMEOUT => {
                bail!("node {id} cannot be stopped for {CLIENT_TIMEOUT:?}: {reasons:#}")
            }
            Err(_) => thread::sleep(CHECK_INTERVAL * 10),
        }
    }
}

//! The queue workers of `examples/`: each rejects one job, outlasts the lock duration with another, and finishes it after SIGTERM.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::{PROGRAM_TIMEOUT, lines_of, python};
use crate::cluster::Cluster;
use crate::compat::clients::install_node_program;
use crate::process::{Guarded, ended, must};
use crate::retry;

/// Copies the Node.js example into the target directory, installs its packages, and returns its directory.
pub(super) fn install_node_example(root: &Path, manual: &Path) -> Result<PathBuf> {
    let copy = root.join("target/compat/grpc-node");
    let directory = copy.join("examples/node");
    install_node_program(&manual.join("examples/node"), &directory)?;
    let mut link = Command::new("ln");
    must(link.arg("-sfn").arg(manual.join("proto")).arg(&copy))?;
    Ok(directory)
}

/// The commands of the workers in Python and in Node.js.
pub(super) fn commands(root: &Path, manual: &Path) -> Result<[Command; 2]> {
    let mut python = Command::new(python(root)?);
    python.arg(manual.join("examples/python/worker.py"));
    let mut node = Command::new("node");
    node.arg(install_node_example(root, manual)?.join("worker.mjs"));
    Ok([python, node])
}

pub(super) fn run(root: &Path, manual: &Path, cluster: &Cluster) -> Result<()> {
    let directory = install_node_example(root, manual)?;
    must(
        Command::new("npm")
            .args(["run", "check"])
            .current_dir(&directory),
    )?;
    let names = ["python-jobs", "node-jobs"];
    for (name, command) in names.into_iter().zip(commands(root, manual)?) {
        check(cluster, name, command).with_context(|| format!("the worker of {name}"))?;
    }
    Ok(())
}

/// `name` is that of the topic and of the group.
fn check(cluster: &Cluster, name: &str, mut command: Command) -> Result<()> {
    let operator = cluster.operator();
    operator.create_topic(name, 1)?;
    operator.run(&format!(
        "topic create dlq.{name} --config errors.deadletterqueue.group.enable=true"
    ))?;
    operator.run(&format!(
        "group config {name} --set share.auto.offset.reset=earliest --set share.record.lock.duration.ms=3000 \
         --set errors.deadletterqueue.topic.name=dlq.{name}"
    ))?;
    operator.produce(name, "5\nsoon\n0")?;
    let closed_port = TcpListener::bind(("127.0.0.1", 0))?.local_addr()?;
    let nodes = format!("{closed_port},{}:9640", cluster.network().address(0));
    command.args([name, "--group", name, "--nodes", &nodes, "--parallel", "2"]);
    let mut worker = Guarded(command.stdout(Stdio::piped()).spawn()?);
    let lines = lines_of(&mut worker)?;
    let mut finished = vec![lines.recv_timeout(PROGRAM_TIMEOUT)?];
    kill_process(Pid::from_child(&worker), Signal::TERM)?;
    ensure!(ended(&mut worker)?.success(), "it failed after SIGTERM");
    finished.extend(lines);
    finished.sort();
    ensure!(
        finished == ["finished 0/0 in attempt 1", "finished 0/2 in attempt 1"],
        "{finished:?}"
    );
    retry(
        "a dead letter with the reason, and no unfinished job",
        || {
            let headers = operator.run(&format!(
                "consume dlq.{name} --from beginning --template %h"
            ))?;
            ensure!(
                headers.ends_with("reason=the value is not a number"),
                "{headers}"
            );
            let lag = operator.group_lag(name)?;
            ensure!(lag == 0, "the lag is {lag}");
            Ok(())
        },
    )
}

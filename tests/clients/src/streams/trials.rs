//! The trials with a running application.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::application::{Application, GROUP, QUICK_SESSIONS};
use crate::eos::broker::Broker;
use crate::eos::plan::{Counts, Failure, plan};
use crate::eos::programs::Programs;
use crate::kafka::KafkaCluster;
use crate::mirror::pair::small_kafka;
use crate::retry;

fn nodes(programs: &Programs, folder: &Path, count: u8) -> Result<Broker> {
    Broker::start_dlog(&programs.dlog, count, &folder.join("data"), &QUICK_SESSIONS)
}

fn shows(output: &str, texts: &[&str]) -> Result<()> {
    ensure!(
        texts.iter().all(|it| output.contains(it)),
        "one of {texts:?} is missing in:\n{output}"
    );
    Ok(())
}

pub(super) fn kills(programs: &Programs, folder: &Path, seed: u64, seconds: u64) -> Result<()> {
    let mut app = Application::prepare(programs, nodes(programs, folder, 3)?, folder, seed)?;
    app.start("streams", 3)?;
    println!("{}", app.until_standby_tasks(4)?);
    let counts = Counts {
        broker: 3,
        clients: 4,
        zombies: 0,
    };
    // The instances take turns, as the nodes do.
    let (begun, mut instance) = (Instant::now(), 0);
    for (time, failure) in plan(seed, Duration::from_secs(seconds), counts, &[0], &[]) {
        app.run.wait(begun + time)?;
        app.loader.must_run()?;
        match failure {
            Failure::Broker => app.run.kill_broker()?,
            Failure::Client(_) | Failure::Zombie(_) => {
                app.run.clients.kill(instance)?;
                instance = (instance + 1) % 3;
            }
        }
    }
    app.until_standby_tasks(4)?;
    app.judge()?;
    app.run.broker.stop(&programs.dlog)
}

pub(super) fn switch(programs: &Programs, folder: &Path, seed: u64) -> Result<()> {
    let mut app = Application::prepare(programs, nodes(programs, folder, 1)?, folder, seed)?;
    for protocol in ["classic", "streams", "classic"] {
        app.start(protocol, 1)?;
        shows(&app.dlog("group list")?, &[protocol])?;
        app.stop()?;
    }
    app.start("streams", 2)?;
    app.until_standby_tasks(3)?;
    shows(&app.groups_tool("--list --state")?, &[GROUP, "Stable"])?;
    shows(
        &app.groups_tool("--describe --state --verbose")?,
        &["Stable"],
    )?;
    shows(
        &app.groups_tool("--describe --offsets")?,
        &["eos-lines", "words-repartition"],
    )?;
    app.judge()?;
    app.groups_tool("--reset-offsets --input-topic eos-lines --to-offset 1 --execute")?;
    shows(
        &app.groups_tool("--delete-offsets --input-topic eos-left")?,
        &["Successful"],
    )?;
    shows(
        &app.groups_tool("--delete --delete-all-internal-topics")?,
        &["successful"],
    )?;
    let left = app.dlog("topic list")? + &app.dlog("group list")?;
    ensure!(
        !left.contains(GROUP),
        "the group or one of its topics is left:\n{left}"
    );
    app.run.broker.stop(&programs.dlog)
}

pub(super) fn mirror(programs: &Programs, folder: &Path, seed: u64) -> Result<()> {
    let options = QUICK_SESSIONS
        .iter()
        .fold(small_kafka(folder), |all, (name, value)| {
            all.with(name, value)
        });
    let kafka = KafkaCluster::start(&programs.distribution, &options, 1, None)?;
    let mut app = Application::prepare(programs, Broker::KafkaCluster(kafka, 0), folder, seed)?;
    let target = nodes(programs, folder, 1)?;
    let operator = app.run.clients.setting().operator().at(&target.bootstrap());
    app.start("streams", 2)?;
    app.until_standby_tasks(3)?;
    operator.run(&format!(
        "mirror create old --from {}",
        app.run.broker.bootstrap()
    ))?;
    app.stop()?;
    // The loader ends last, so that the group has inputs left.
    app.loader.stop(folder)?;
    app.run.until_transactions_ended()?;
    let report = retry("the cut-over", || operator.run("mirror cutover old"))?;
    ensure!(
        !report.contains("streams group") && !report.contains("streams.version"),
        "{report}"
    );
    // Dropped, Kafka is killed.
    app.run.broker = target;
    app.run.clients.move_to(operator.bootstrap, None);
    app.loader = app.run.loader(!seed)?;
    app.start("streams", 2)?;
    // The mirror has copied the number of standby replicas.
    app.until_standby_tasks(3)?;
    app.judge()
}

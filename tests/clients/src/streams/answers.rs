//! Apache Kafka and this server get the requests of `tests/compat/java/streams/Questions.java`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::eos::programs::Programs;
use crate::kafka::{KafkaBroker, SHORT_RUN_FLAGS};
use crate::mirror::pair::small_kafka;
use crate::process::must;
use crate::server::ServerOptions;

/// The questions with another answer here. `docs/KAFKA_COMPATIBILITY.md` explains them.
const DIFFERENCES: [&str; 5] = [
    "two subtopologies with one id",
    "copartition group with a wrong index",
    "topic that is read twice",
    "heartbeat after a lost assignment",
    "commit of another member's task",
];

const NO_DELAYS: [&str; 2] = [
    "group.streams.initial.rebalance.delay.ms",
    "group.streams.assignment.interval.ms",
];

pub(super) fn run(root: &Path, programs: &Programs, folder: &Path) -> Result<()> {
    let (sources, classes) = (
        root.join("tests/compat/java/streams"),
        root.join("target/compat/java/streams"),
    );
    let java =
        programs
            .distribution
            .compile(&[sources], &classes, &SHORT_RUN_FLAGS, "Questions")?;
    let ask = |name: &str, address: String| -> Result<String> {
        let answers = must(Command::new(&java[0]).args(&java[1..]).arg(address))?;
        fs::write(folder.join(name), &answers)?;
        Ok(answers)
    };
    let options = NO_DELAYS
        .iter()
        .fold(small_kafka(folder), |all, name| all.with(name, "0"));
    let kafka = KafkaBroker::start(&programs.distribution, &options)?;
    let theirs = ask("kafka.txt", kafka.address.to_string())?;
    drop(kafka);
    let options = ServerOptions::of(&programs.dlog, folder.join("node"));
    let node = NO_DELAYS
        .iter()
        .fold(options, |all, name| all.set(name, 0))
        .start()?;
    let ours = ask("dlog.txt", node.kafka.to_string())?;
    ensure!(
        theirs.lines().count() == ours.lines().count(),
        "answers are missing"
    );
    let mut faults = Vec::new();
    for (theirs, ours) in theirs.lines().zip(ours.lines()) {
        let is_listed = DIFFERENCES.iter().any(|it| ours.starts_with(it));
        if (theirs != ours) != is_listed {
            faults.push(format!("Kafka: {theirs}\nhere:  {ours}"));
        }
    }
    ensure!(
        faults.is_empty(),
        "the list of differences is wrong:\n{}",
        faults.join("\n")
    );
    println!(
        "  {} answers, {} of them differ as documented",
        ours.lines().count(),
        DIFFERENCES.len()
    );
    Ok(())
}

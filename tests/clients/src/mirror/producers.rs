//! New producers get the ids that the source has given, and lose no record. A forgotten producer at the source is reported.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::pair::Pair;
use super::until_status;
use crate::eos::programs::Programs;
use crate::operator::{Operator, input};
use crate::process::must;
use crate::retry;

const TOPIC: &str = "orders";

/// The producers on each side.
const PRODUCERS: usize = 3;

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    let pair = Pair::start(programs, folder)?;
    let (source, target) = (&pair.source, &pair.target);
    pair.create_topic(TOPIC, "--partitions 1")?;
    // Each writes one batch with the sequence number 0. So a new batch looks like a retry of an old one.
    (0..PRODUCERS).try_for_each(|number| produce(programs, source, number))?;
    pair.mirror()?;
    let refusal = target.produce(TOPIC, "early").err();
    let refusal = refusal.map(|error| error.to_string()).unwrap_or_default();
    ensure!(refusal.contains("mirror old"), "not refused: {refusal}");
    target.run("mirror cutover old")?;

    (PRODUCERS..2 * PRODUCERS).try_for_each(|number| produce(programs, target, number))?;
    let (old, new) = (producer_ids(source)?, producer_ids(target)?);
    ensure!(
        !old.is_disjoint(&new),
        "no id was given twice: {old:?} and {new:?}"
    );

    produce(programs, source, usize::MAX)?;
    until_status(target, &format!("late: {TOPIC} has received 1 offset"))?;
    retry("the event", || {
        let log = pair.node.log()?;
        ensure!(log.contains("mirror_late_records"), "{log}");
        Ok(())
    })?;
    let numbers = target.numbers(TOPIC)?;
    ensure!(
        numbers.iter().copied().eq(0..2 * PRODUCERS),
        "the topic has {numbers:?}"
    );
    Ok(())
}

/// Writes a number with `kafka-console-producer`, which is a new idempotent producer.
fn produce(programs: &Programs, side: &Operator, number: usize) -> Result<()> {
    let mut java = programs.distribution.java(None);
    java.args(["org.apache.kafka.tools.ConsoleProducer", "--sync"]);
    java.args(["--bootstrap-server", &side.bootstrap, "--topic", TOPIC]);
    must(java.stdin(input(&number.to_string())?)).map(drop)
}

fn producer_ids(side: &Operator) -> Result<BTreeSet<String>> {
    let lines = side.run(&format!(
        "transaction producers {TOPIC} --partition 0 --json"
    ))?;
    let id = |line: &str| Ok(line.parse::<Value>()?["producer_id"].to_string());
    lines.lines().map(id).collect()
}

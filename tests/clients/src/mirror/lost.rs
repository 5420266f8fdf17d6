//! Kafka is killed with an open transaction. Readers of committed records continue after `--source-is-lost`, without a restart.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::pair::Pair;
use super::records;
use crate::compat::clients::{self, Client};
use crate::compat::follower::{self, Follower};
use crate::eos::programs::{JAVA_FLAGS, Programs};
use crate::operator::input;
use crate::process::must;
use crate::retry;

const TOPIC: &str = "orders";
const PARTITIONS: [usize; 2] = [0, 1];

/// The values of each partition at the source. `OpenTransaction.java` writes them.
const VALUES: [&str; 3] = ["committed", "open", "behind"];

pub(super) fn run(root: &Path, programs: &Programs, folder: &Path) -> Result<()> {
    let pair = Pair::start(programs, folder)?;
    pair.create_topic(TOPIC, "--partitions 2")?;
    leave_transaction_open(root, programs, &pair.source.bootstrap)?;
    pair.mirror()?;
    retry("the copy", || {
        let count = records::read(&pair.target, TOPIC)?.len();
        ensure!(count == PARTITIONS.len() * VALUES.len(), "{count} records");
        Ok(())
    })?;
    let readers = readers(root, folder, &pair.target.bootstrap)?;
    for (name, reader) in &readers {
        let values = values_until(reader, "committed")?;
        ensure!(values == [["committed"]; 2], "{name} has read {values:?}");
    }

    // Dropped, it is killed.
    drop(pair.kafka);
    let target = &pair.target;
    let mut cutover = target.command("mirror cutover old --source-is-lost --yes");
    let output = cutover.output().context("cannot start dlog")?;
    let notes = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{notes}");
    ensure!(notes.contains("open transaction"), "{notes}");
    for partition in PARTITIONS {
        let mut command = target.command(&format!("produce {TOPIC} --partition {partition}"));
        must(command.stdin(input("new")?))?;
    }
    for (name, reader) in &readers {
        let mut values = values_until(reader, "new")?;
        if *name == "kafka-go" {
            // It waits for open transactions, but it does not drop the records of aborted ones.
            values
                .iter_mut()
                .for_each(|all| all.retain(|it| it != "open"));
        }
        ensure!(
            values == [["committed", "behind", "new"]; 2],
            "{name} has read {values:?}"
        );
    }
    Ok(())
}

fn leave_transaction_open(root: &Path, programs: &Programs, bootstrap: &str) -> Result<()> {
    let (jars, main) = (&programs.distribution, "OpenTransaction");
    let classes = root.join(format!("target/compat/java/mirror-{}", jars.version));
    let sources = [root.join("tests/compat/java/mirror")];
    let words = jars.compile(&sources, &classes, &JAVA_FLAGS, main)?;
    let mut java = std::process::Command::new(&words[0]);
    must(java.args(&words[1..]).args([bootstrap, TOPIC])).map(drop)
}

/// Starts Java's consumer and kafka-go.
fn readers(root: &Path, folder: &Path, bootstrap: &str) -> Result<Vec<(&'static str, Follower)>> {
    let prepare = |client| Ok((client, clients::prepare(root, client)?));
    let prepared = [Client::Java4, Client::Franz].map(prepare);
    let programs = follower::programs(&prepared.into_iter().collect::<Result<Vec<_>>>()?);
    // This reader of franz-go does not wait for transactions.
    let committed = programs.iter().filter(|it| it.0 != Client::Franz.name());
    committed
        .map(|(name, command)| {
            Ok((
                *name,
                Follower::start(folder, name, command, bootstrap, TOPIC)?,
            ))
        })
        .collect()
}

/// Waits until a reader has a value in both partitions. Returns all values of each.
fn values_until(reader: &Follower, last: &str) -> Result<Vec<Vec<String>>> {
    let of_partition = |partition| {
        let prefix = format!("record {partition} ");
        let lines = reader.until_printed_line(&format!("{prefix}{last}"))?;
        let values = lines.iter().filter_map(|line| line.strip_prefix(&prefix));
        // kafka-go also returns the markers of transactions.
        let values = values.filter(|value| !value.starts_with('\0'));
        Ok(values.map(str::to_owned).collect())
    };
    PARTITIONS.into_iter().map(of_partition).collect()
}

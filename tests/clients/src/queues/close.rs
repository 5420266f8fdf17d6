//! librdkafka sends its last acknowledgements together with its leaving heartbeat. The accepted jobs must not run again.

use std::process::Command;

use anyhow::{Result, ensure};

use super::Bench;
use crate::compat::clients::environment;
use crate::process::must;
use crate::server::create_topic;

const GROUP: &str = "closing";

pub(super) fn run(bench: &Bench) -> Result<()> {
    let server = bench.start_node()?;
    let bootstrap = server.kafka.to_string();
    create_topic(&bench.program, &bootstrap, GROUP, 1)?;
    bench.configure(&bootstrap, &[GROUP], &[])?;
    let mut python = Command::new(environment(&bench.root)?);
    python.arg(bench.root.join("tests/queues/python/close.py"));
    let output = must(python.args([&bootstrap, GROUP]))?;
    let jobs = Vec::from_iter(output.lines()).join(" ");
    ensure!(jobs == "0 1 2 3 4 5 6 7", "the workers ran the jobs {jobs}");
    Ok(())
}

//! The step `tiered-tools`: the tools of the newest Kafka make a topic tiered, describe it and read it.

use anyhow::{Result, ensure};

use super::Bench;
use super::site::{Nodes, Site};
use super::stores::Store;
use super::tiered::QUICK;
use crate::process::must;

pub fn run(bench: &Bench<'_>) -> Result<()> {
    let store = Store::moto(bench)?;
    let site = Site::start(bench, Nodes::Three, store.url(), &store.options(), &QUICK)?;
    let tool = |class: &str, arguments: &str| {
        let mut java = bench.programs.distribution.java(None);
        java.arg(format!("org.apache.kafka.tools.{class}"));
        must(
            java.args(["--bootstrap-server", &site.cluster.bootstrap()])
                .args(arguments.split(' ')),
        )
    };
    let prints = |class, arguments: &str, expected: &str| {
        let printed = tool(class, arguments)? + "\n";
        ensure!(
            printed.contains(expected),
            "{class} {arguments} prints {printed:?}, without {expected:?}"
        );
        Ok(())
    };
    tool(
        "TopicCommand",
        "--create --topic t --partitions 1 --config remote.storage.enable=true --config local.retention.ms=1000",
    )?;
    let operator = site.cluster.operator();
    operator.produce("t", "a\nb\nc")?;
    site.until_offloaded(["t"])?;
    let alter = |settings| format!("--alter --topic t --add-config {settings}");
    tool(
        "ConfigCommand",
        &alter("local.retention.ms=-2,remote.log.copy.disable=true"),
    )?;
    operator.produce("t", "d")?;

    prints(
        "TopicCommand",
        "--describe --topic t",
        "remote.storage.enable=true",
    )?;
    for (time, offset) in [
        ("earliest", 0),
        ("1", 0),
        ("earliest-local", 3),
        ("latest-tiered", 2),
        ("earliest-pending-upload", 3),
        ("max-timestamp", 3),
    ] {
        prints(
            "GetOffsetShell",
            &format!("--topic t --time {time}"),
            &format!("t:0:{offset}\n"),
        )?;
    }
    prints(
        "consumer.ConsoleConsumer",
        "--topic t --from-beginning --max-messages 4",
        "a\nb\nc\nd\n",
    )?;
    ensure!(
        tool("ConfigCommand", &alter("remote.storage.enable=false")).is_err(),
        "tiering was switched off without consent"
    );
    site.finish()
}

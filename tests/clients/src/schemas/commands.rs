//! `dlog consume --decode` reads the records of the step `exchange`, and Python reads those of `dlog produce --schema`.

use anyhow::{Context, Result};
use serde_json::Value;

use super::exchange;
use super::job::{Kind, Mode};
use super::programs::Library;
use super::shop::{READER, Shop, WRITER};
use crate::operator::input;
use crate::process::must;

const PRODUCED_KINDS: [Kind; 4] = [Kind::Avro, Kind::Json, Kind::Protobuf, Kind::ProtobufSecond];

pub(super) fn run(shop: &Shop) -> Result<()> {
    produce(shop).context("dlog produce")?;
    consume(shop).context("dlog consume")
}

fn consume(shop: &Shop) -> Result<()> {
    let reader = shop.operator(READER)?;
    for topic in exchange::standard_topics(shop)? {
        let lines = reader.run(&format!("consume {} --from beginning --decode", topic.name))?;
        let values = lines.lines().map(serde_json::from_str);
        let values = values.collect::<Result<Vec<Value>, _>>();
        topic.expect_values("dlog", &values.with_context(|| lines.clone())?)?;
    }
    Ok(())
}

fn produce(shop: &Shop) -> Result<()> {
    let topics = shop.topics("dlog", &PRODUCED_KINDS)?;
    shop.create(&topics, "payload")?;
    // A write without values only registers the schemas.
    let mut empty = topics.clone();
    empty.iter_mut().for_each(|topic| topic.values.clear());
    shop.run(Library::Franz, WRITER, Mode::Write, &empty)?;
    let writer = shop.operator(WRITER)?;
    for topic in &topics {
        let mut command = writer.command(&format!(
            "produce {} --schema {}",
            topic.name,
            topic.subject()
        ));
        if topic.kind == Kind::ProtobufSecond {
            command.args(["--message", topic.message]);
        }
        let lines: Vec<_> = topic.values.iter().map(Value::to_string).collect();
        must(command.stdin(input(&lines.join("\n"))?))?;
    }
    shop.read(Library::Python, &topics)
}

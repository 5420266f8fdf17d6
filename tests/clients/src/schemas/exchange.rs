//! Each library writes a topic of each kind that it has. Then each library reads the topics of all writers.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::job::{Answer, Kind, Mode, Topic};
use super::programs::Library;
use super::shop::{READER, Shop, WRITER};

/// The length of the byte 0 and the id.
const PREFIX_BYTES: usize = 5;

pub(super) fn run(shop: &Shop) -> Result<()> {
    let (standard, irregular) = (standard_topics(shop)?, kafkajs_protobuf(shop)?);
    // The records of all serializers must also pass the broker's strictest check.
    shop.create(&standard, "payload")?;
    shop.create(&irregular, "id")?;
    let mut prefixes = BTreeMap::new();
    for writer in Library::ALL {
        let topics = shop.topics(writer.name(), writer.kinds())?;
        let answers = shop.run(writer, WRITER, Mode::Write, &topics)?;
        for (topic, answer) in topics.iter().zip(&answers) {
            expect_same_id(&mut prefixes, topic, answer)?;
        }
    }
    for reader in Library::ALL {
        let mut topics = standard.clone();
        topics.retain(|topic| reader.kinds().contains(&topic.kind));
        if reader == Library::Kafkajs {
            topics.extend_from_slice(&irregular);
        }
        shop.read(reader, &topics)?;
        println!("{} has read {} topics", reader.name(), topics.len());
    }
    let by_python = shop.attempt(Library::Python, READER, Mode::Read, &irregular)?;
    let error = by_python[0].error.as_ref();
    let error = error.context("kafkajs now writes Confluent's layout: remove its exception")?;
    println!("python cannot read the Protobuf of kafkajs: {error}");
    for user in [WRITER, READER] {
        let denials = shop.admin.denials(user)?;
        ensure!(denials.is_empty(), "a library has hidden {denials:?}");
    }
    Ok(())
}

/// The topics whose records have Confluent's layout.
pub(super) fn standard_topics(shop: &Shop) -> Result<Vec<Topic>> {
    let mut topics = Vec::new();
    for writer in Library::ALL {
        let mut kinds = writer.kinds().to_vec();
        kinds.retain(|kind| (writer, *kind) != (Library::Kafkajs, Kind::Protobuf));
        topics.extend(shop.topics(writer.name(), &kinds)?);
    }
    Ok(topics)
}

/// kafkajs writes no message index after the id, so other libraries cannot read its Protobuf records.
fn kafkajs_protobuf(shop: &Shop) -> Result<Vec<Topic>> {
    shop.topics(Library::Kafkajs.name(), &[Kind::Protobuf])
}

/// Each library sends a schema in its own form, for example as text or as a descriptor. All forms must get one id.
/// `prefixes` has the first prefix of each kind.
fn expect_same_id(
    prefixes: &mut BTreeMap<&str, Vec<u8>>,
    topic: &Topic,
    written: &Answer,
) -> Result<()> {
    let record = BASE64_STANDARD.decode(written.records.first().context("no record")?)?;
    let prefix = record.get(..PREFIX_BYTES).context("a short record")?;
    if topic.kind == Kind::AvroGuid {
        ensure!(
            prefix[0] != 0,
            "{} has a prefix instead of a header",
            topic.name
        );
        return Ok(());
    }
    let first = prefixes
        .entry(topic.kind.name())
        .or_insert_with(|| prefix.to_vec());
    ensure!(
        prefix == first,
        "{} has the prefix {prefix:?}, but the first writer has {first:?}",
        topic.name
    );
    Ok(())
}

//! `dlog.schema.check`: the batches that a broker refuses, and the errors that Java and librdkafka give to the application.

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::job::{Kind, Mode, Topic};
use super::programs::Library;
use super::shop::{Shop, WRITER};

/// The formats have different ids, so a record of one topic is foreign in the next one.
const KINDS: [Kind; 3] = [Kind::Avro, Kind::Json, Kind::Protobuf];
const SETTING: &str = "dlog.schema.check";

/// A producer, with the beginnings of its errors.
struct Producer {
    library: Library,
    /// The error of a bad record. The broker's reason follows it.
    bad: &'static str,
    /// The error of a good record in the same batch.
    neighbour: &'static str,
}

const PRODUCERS: [Producer; 2] = [
    Producer {
        library: Library::Java,
        bad: "InvalidRecordException: ",
        neighbour: "KafkaException: Failed to append record because it was part of a batch",
    },
    Producer {
        library: Library::Python,
        bad: "INVALID_RECORD: ",
        neighbour: "_INVALID_DIFFERENT_RECORD: ",
    },
];

/// The value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sample {
    Good,
    Null,
    WithoutPrefix,
    /// A good record of a topic with another schema.
    Foreign,
    /// A good record without its last byte.
    Cut,
}

/// One producer sends these batches to each topic. The last one shows that it continues after refusals.
const BATCHES: [&[Sample]; 6] = {
    use Sample::{Cut, Foreign, Good, Null, WithoutPrefix};
    [
        &[Good, Null],
        &[WithoutPrefix],
        &[Good, Foreign, Null],
        &[Good, Cut],
        &[Foreign, Good, WithoutPrefix],
        &[Null, Good],
    ]
};

impl Sample {
    fn is_bad(self, check: &str) -> bool {
        match self {
            Self::Good | Self::Null => false,
            Self::WithoutPrefix | Self::Foreign => true,
            Self::Cut => check == "payload",
        }
    }

    fn base64(self, good: &[u8], foreign: &[u8]) -> Option<String> {
        let bytes = match self {
            Self::Good => good,
            Self::Null => return None,
            Self::WithoutPrefix => br#"{"item": "tea"}"#,
            Self::Foreign => foreign,
            Self::Cut => &good[..good.len() - 1],
        };
        Some(BASE64_STANDARD.encode(bytes))
    }
}

pub(super) fn run(shop: &Shop) -> Result<()> {
    ["id", "payload"]
        .into_iter()
        .try_for_each(|check| run_with(shop, check).with_context(|| format!("{SETTING}={check}")))
}

fn run_with(shop: &Shop, check: &str) -> Result<()> {
    let topics = shop.topics(check, &KINDS)?;
    shop.create(&topics, check)?;
    let written = shop.run(Library::Python, WRITER, Mode::Write, &topics)?;
    let good = written
        .iter()
        .map(|answer| BASE64_STANDARD.decode(&answer.records[0]));
    let good = good.collect::<Result<Vec<_>, _>>()?;
    let mut sends = Vec::new();
    for (place, topic) in topics.iter().enumerate() {
        let record = |sample: &Sample| sample.base64(&good[place], &good[(place + 1) % good.len()]);
        sends.extend(BATCHES.map(|batch| topic.with_records(batch.iter().map(record).collect())));
    }
    for producer in &PRODUCERS {
        let answers = shop.run(producer.library, WRITER, Mode::Send, &sends)?;
        for ((topic, batch), answer) in sends.iter().zip(BATCHES.iter().cycle()).zip(answers) {
            let judged = producer.judge(check, batch, &answer.deliveries);
            judged.with_context(|| {
                format!(
                    "{} sent {batch:?} to {}",
                    producer.library.name(),
                    topic.name
                )
            })?;
        }
    }
    topics
        .iter()
        .try_for_each(|topic| expect_only_accepted(shop, check, topic))
}

impl Producer {
    fn judge(&self, check: &str, batch: &[Sample], deliveries: &[Option<String>]) -> Result<()> {
        let is_refused = is_refused(batch, check);
        let is_right = |(sample, delivery): (&Sample, &Option<String>)| match delivery {
            None => !is_refused,
            Some(error) if sample.is_bad(check) => {
                error.starts_with(self.bad) && error.contains(SETTING)
            }
            Some(error) => is_refused && error.starts_with(self.neighbour),
        };
        ensure!(
            deliveries.len() == batch.len() && batch.iter().zip(deliveries).all(is_right),
            "the application got {deliveries:#?}"
        );
        Ok(())
    }
}

fn is_refused(batch: &[Sample], check: &str) -> bool {
    batch.iter().any(|sample| sample.is_bad(check))
}

/// The log must have no record of a refused batch.
fn expect_only_accepted(shop: &Shop, check: &str, topic: &Topic) -> Result<()> {
    let accepted = BATCHES.iter().filter(|batch| !is_refused(batch, check));
    let accepted: usize = accepted.map(|batch| batch.len()).sum();
    let expected = i64::try_from(topic.values.len() + PRODUCERS.len() * accepted)?;
    let end = shop.cluster.partitions(&topic.name)?[0].next_offset;
    ensure!(
        end == Some(expected),
        "{} ends at {end:?}, expected {expected}",
        topic.name
    );
    Ok(())
}

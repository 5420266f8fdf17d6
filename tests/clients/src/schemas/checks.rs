//! `dlog.schema.check`: the batches that a broker refuses, and the errors that Java and librdkafka give to the application.

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::job::{Kind, Mode, Topic};
use super::programs::Library;
use super::shop::{Shop, WRITER};

/// The formats have different ids, so a record of one topic is foreign in the next one.
const KINDS: [Kind; 3] = [Kind::Avro, Kind::Json, Kind::Protobuf];
const PRODUCERS: [Library; 2] = [Library::Java, Library::Python];

const JAVA_BAD: &str = "InvalidRecordException: dlog.schema.check refuses the value: ";
const JAVA_NEIGHBOUR: &str =
    "KafkaException: Failed to append record because it was part of a batch";
/// The Python client shows only the text of the error code, without the broker's reason.
const LIBRDKAFKA_BAD: &str = "INVALID_RECORD: Broker: Broker failed to validate record";
const LIBRDKAFKA_NEIGHBOUR: &str = "_INVALID_DIFFERENT_RECORD: ";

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

    /// Words of the broker's reason, if the record is bad.
    fn reason(self) -> &'static str {
        match self {
            Self::Good | Self::Null => "",
            Self::WithoutPrefix => "contains no schema id",
            Self::Foreign => "has no schema",
            Self::Cut => "does not fit the schema",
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
    ["id", "payload"].into_iter().try_for_each(|check| {
        run_with(shop, check).with_context(|| format!("dlog.schema.check={check}"))
    })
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
    for producer in PRODUCERS {
        let answers = shop.run(producer, WRITER, Mode::Send, &sends)?;
        for ((topic, batch), answer) in sends.iter().zip(BATCHES.iter().cycle()).zip(answers) {
            let judged = judge(producer, check, batch, &answer.deliveries);
            judged
                .with_context(|| format!("{} sent {batch:?} to {}", producer.name(), topic.name))?;
        }
    }
    topics
        .iter()
        .try_for_each(|topic| expect_only_accepted(shop, check, topic))
}

/// The beginning of the error that the application gets for a record. `None` means that the broker accepts the batch.
fn expected_error(
    producer: Library,
    check: &str,
    batch: &[Sample],
    sample: Sample,
) -> Option<&'static str> {
    let bad_records = batch.iter().filter(|sample| sample.is_bad(check)).count();
    match (producer, sample.is_bad(check), bad_records) {
        (_, _, 0) => None,
        (Library::Java, true, _) => Some(JAVA_BAD),
        (Library::Java, false, _) => Some(JAVA_NEIGHBOUR),
        // With one bad record, librdkafka gives its error to the whole batch (`rd_kafka_dr_msgq0`).
        (_, true, _) | (_, false, 1) => Some(LIBRDKAFKA_BAD),
        (_, false, _) => Some(LIBRDKAFKA_NEIGHBOUR),
    }
}

fn judge(
    producer: Library,
    check: &str,
    batch: &[Sample],
    deliveries: &[Option<String>],
) -> Result<()> {
    ensure!(
        deliveries.len() == batch.len(),
        "the application got {deliveries:?}"
    );
    for (&sample, delivery) in batch.iter().zip(deliveries) {
        let expected = expected_error(producer, check, batch, sample);
        let is_right = match (delivery, expected) {
            (Some(error), Some(JAVA_BAD)) => {
                error.starts_with(JAVA_BAD) && error.contains(sample.reason())
            }
            (Some(error), Some(beginning)) => error.starts_with(beginning),
            _ => delivery.as_deref() == expected,
        };
        ensure!(
            is_right,
            "{sample:?} got {delivery:?}, expected {expected:?}"
        );
    }
    Ok(())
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

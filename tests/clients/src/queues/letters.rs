//! Asks Apache Kafka and this server the same questions about dead letters (KIP-1191), and compares the answers.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use super::{Bench, QUICK_JOINS, Settings};
use crate::dataset::server::Server;
use crate::kafka::{BrokerOptions, KafkaBroker, SHORT_RUN_FLAGS};
use crate::process::must;
use crate::share::KAFKA_DEFAULTS;

/// Answers by the names of their questions.
type Answers = BTreeMap<String, String>;

const COMMON_SETTINGS: Settings = &[
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("auto.create.topics.enable", "false"),
];

/// The sets of `Questions.java`, each with the settings of its broker.
const SETS: [(&str, Settings); 2] = [
    ("defaults", &[]),
    (
        "creation",
        &[
            ("errors.deadletterqueue.auto.create.topics.enable", "true"),
            ("errors.deadletterqueue.topic.name.prefix", "dead-"),
            ("log.message.timestamp.type", "LogAppendTime"),
            ("num.partitions", "2"),
        ],
    ),
];

/// The intended differences: the question, Kafka's answer, and this server's.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    ("headers-with-copy", "dropped", "kept"),
    ("name-too-long", "accepted", REFUSED),
    ("name-with-space", "accepted", REFUSED),
    ("target-with-wrong-prefix", GIVEN_UP, REFUSED),
    ("target-as-source", "1 letters", "0 letters"),
    // A letter without a copy has no key, so a compacted topic refuses it.
    ("target-compacted", GIVEN_UP, "0 letters, unfinished"),
    (
        "target-missing",
        "0 letters, finished; after its creation 0 letters, finished",
        "0 letters, unfinished; after its creation 1 letters, finished",
    ),
    (
        "target-not-enabled",
        "0 letters, finished; after enabling 0 letters, finished",
        "0 letters, unfinished; after enabling 1 letters, finished",
    ),
];

const REFUSED: &str = "refused: InvalidConfigurationException";
const GIVEN_UP: &str = "0 letters, finished";

pub(super) fn run(bench: &Bench) -> Result<()> {
    let kafka = ask_each_set(bench, ask_kafka)?;
    for (question, answer) in &kafka {
        println!("{question}: {answer}");
    }
    let dlog = ask_each_set(bench, ask_dlog)?;
    let surprises = surprises(&kafka, &dlog, DIFFERENCES);
    ensure!(surprises.is_empty(), "\n{}", surprises.join("\n"));
    println!(
        "{} questions to Kafka {}: equal answers, except for {} listed differences",
        kafka.len(),
        bench.kafka.version,
        DIFFERENCES.len()
    );
    Ok(())
}

fn ask_each_set(
    bench: &Bench,
    ask: impl Fn(&Bench, &str, &[(&str, &str)]) -> Result<String>,
) -> Result<Answers> {
    let mut answers = Answers::new();
    for (set, settings) in SETS {
        let text = ask(
            bench,
            set,
            &[QUICK_JOINS, COMMON_SETTINGS, settings].concat(),
        )?;
        ensure!(!text.is_empty(), "the set {set} has no questions");
        for line in text.lines() {
            let (question, answer) = line.split_once('\t').context("a line without a tab")?;
            answers.insert(question.to_owned(), answer.to_owned());
        }
    }
    Ok(answers)
}

fn ask_kafka(bench: &Bench, set: &str, settings: &[(&str, &str)]) -> Result<String> {
    let mut options = BrokerOptions::new(bench.folder.join(format!("kafka-{set}")));
    options.heap_mib = 512;
    options.jvm_arguments = vec![SHORT_RUN_FLAGS[0].to_owned()];
    for (name, value) in settings {
        options = options.with(name, value);
    }
    let broker = KafkaBroker::start(&bench.kafka, &options)?;
    must(
        bench
            .java("questions", &broker.address.to_string())
            .arg(set),
    )
}

fn ask_dlog(bench: &Bench, set: &str, settings: &[(&str, &str)]) -> Result<String> {
    let data = bench.folder.join(format!("dlog-{set}"));
    let settings = [settings, KAFKA_DEFAULTS].concat();
    let server = Server::start(&bench.program, &data, &settings)?;
    let answers = must(bench.java("questions", &server.bootstrap()).arg(set))?;
    server.stop()?;
    Ok(answers)
}

/// Describes each pair of answers that is neither equal nor listed, and each listed difference that did not occur.
fn surprises(kafka: &Answers, dlog: &Answers, differences: &[(&str, &str, &str)]) -> Vec<String> {
    let listed = |question: &str| differences.iter().find(|entry| entry.0 == question);
    let mut surprises = Vec::new();
    for (question, theirs) in kafka {
        let ours = dlog.get(question).map_or("no answer", String::as_str);
        let is_expected = match listed(question) {
            Some(entry) => (entry.1, entry.2) == (theirs, ours),
            None => theirs == ours,
        };
        if !is_expected {
            surprises.push(format!("{question}\n  Kafka: {theirs}\n  dlog:  {ours}"));
        }
    }
    let unasked = differences
        .iter()
        .filter(|entry| !kafka.contains_key(entry.0));
    surprises.extend(unasked.map(|entry| format!("{} is listed, but was not asked", entry.0)));
    surprises
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_answers_may_differ() {
        let count = |kafka: &str, dlog: &str, differences| {
            let answers = |answer: &str| Answers::from([("copy".to_owned(), answer.to_owned())]);
            surprises(&answers(kafka), &answers(dlog), differences).len()
        };
        assert_eq!(count("yes", "yes", &[]), 0);
        assert_eq!(count("yes", "no", &[]), 1);
        assert_eq!(count("yes", "no", &[("copy", "yes", "no")]), 0);
        assert_eq!(count("yes", "yes", &[("copy", "yes", "no")]), 1);
        assert_eq!(count("yes", "yes", &[("other", "yes", "no")]), 1);
    }
}

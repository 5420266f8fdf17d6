//! Compares the crate with Confluent's client for Java.
//!
//! ```sh
//! for artifact in org.apache.flink:flink-sql-avro-confluent-registry:1.20.0 org.slf4j:slf4j-api:1.7.36; do
//!   mvn dependency:copy -Dartifact=$artifact -DoutputDirectory=/tmp/jars
//! done
//! DLOG_AVRO_JAR='/tmp/jars/*' cargo test -p dlog-schemas --test all avro:: -- --ignored --nocapture
//! ```

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};

use dlog_schemas::{Checks, Schema, TextError};

use crate::avro::generated::{self, Texts};
use crate::avro::{parse_with, reasons};

const SEEDS: u64 = 12_000;
const CASE: &str = "\u{1d}";
const COLUMN: &str = "\u{1e}";
const ITEM: &str = "\u{1f}";

struct Case {
    reader: Texts,
    writer: Texts,
    records: Vec<Vec<u8>>,
    moves_a_type: bool,
}

fn parsed(texts: &Texts) -> Result<Schema, TextError> {
    parse_with(&texts.main, &texts.imports, Checks::Strict)
}

impl Case {
    fn new(seed: u64) -> Self {
        let (reads, writes, mut rng) = generated::pair(seed);
        let (reader, writer) = (reads.texts(&mut rng), writes.texts(&mut rng));
        let mut records = Vec::new();
        if let Ok(schema) = parsed(&writer) {
            for datum in (0..4).filter_map(|_| writes.datum(&mut rng)) {
                records.extend([schema.encode(&datum.json, None).unwrap(), datum.bytes]);
            }
        }
        Self {
            reader,
            writer,
            records,
            moves_a_type: reads.moves_a_type_of(&writes),
        }
    }

    fn question(&self) -> String {
        let texts = |texts: &Texts| {
            [&texts.imports[..], std::slice::from_ref(&texts.main)]
                .concat()
                .join(ITEM)
        };
        let hex = |bytes: &Vec<u8>| {
            bytes
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        let records: Vec<_> = self.records.iter().map(hex).collect();
        [texts(&self.reader), texts(&self.writer), records.join(ITEM)].join(COLUMN)
    }

    /// Returns the findings. Those that begin with `DIFFERENT` fail the test.
    fn compare(&self, answer: &str) -> Vec<(&'static str, String)> {
        let columns: Vec<_> = answer.split(COLUMN).collect();
        let schemas = parsed(&self.reader).and_then(|reader| Ok((reader, parsed(&self.writer)?)));
        let ((reader, writer), [reader_texts, writer_texts, verdict, own_failure, failure]) =
            match (schemas, <[&str; 5]>::try_from(columns)) {
                (Ok(schemas), Ok(columns)) => (schemas, columns),
                (Err(_), Err(_)) => return vec![("invalid for both", String::new())],
                (ours, _) => {
                    return vec![("DIFFERENT validity", format!("{:?}\n{answer}", ours.err()))];
                }
            };
        let mut findings = compare_texts(&reader, reader_texts);
        findings.extend(compare_texts(&writer, writer_texts));
        let reasons = reasons(&reader, &writer);
        let finding = match (reasons.is_empty(), verdict.is_empty()) {
            (false, false) => "incompatible for both",
            (true, true) if failure.is_empty() => "compatible for both",
            (true, true) => self.undecodable(failure),
            _ => "DIFFERENT compatibility",
        };
        let details = format!(
            "{}\n{}\n{reasons:?}\n{verdict}\n{failure}",
            reader.text(),
            writer.text()
        );
        findings.push((finding, details));
        if !own_failure.is_empty() {
            findings.push((
                "DIFFERENT encoding",
                format!("{}\n{own_failure}", writer.text()),
            ));
        }
        findings
    }

    /// Explains why Java cannot decode the records of a pair that it calls compatible.
    fn undecodable(&self, failure: &str) -> &'static str {
        if failure.contains("Invalid default") {
            "compatible, but Java cannot decode: an alias renames a field in a default of the writer"
        } else if failure.contains("StackOverflowError") || failure.contains("NullPointerException")
        {
            "compatible, but Java's decoder crashes"
        } else if self.moves_a_type {
            "compatible, but Java cannot decode: a namespace differs"
        } else {
            "compatible, but Java cannot decode"
        }
    }
}

/// Removes the dot from references to the two names that generated types can share.
fn without_dots(text: &str) -> String {
    text.replace(r#"".Value""#, r#""Value""#)
        .replace(r#"".map""#, r#""map""#)
}

fn compare_texts(schema: &Schema, java: &str) -> Vec<(&'static str, String)> {
    let resolved = schema.formatted_text("resolved").unwrap();
    // Java's normalization moves a type without a namespace into the enclosing one.
    let text = schema.text();
    let normalization = if text.contains(r#""namespace":"""#) || without_dots(&text) != text {
        "known difference: the normalized text keeps an empty namespace"
    } else {
        "DIFFERENT normalized text"
    };
    let ours = [
        ("DIFFERENT text", text),
        ("DIFFERENT resolved text", resolved),
        (normalization, schema.normalized_text()),
    ];
    let different = ours
        .into_iter()
        .zip(java.split(ITEM))
        .filter(|((_, ours), java)| ours != java);
    let findings = different.map(|((finding, ours), java)| {
        // Java prints the name of another type in this case.
        let is_dot = without_dots(&ours) == java;
        let finding = if is_dot {
            "known difference: a dot before a hidden name"
        } else {
            finding
        };
        (finding, format!("{ours}\n{java}"))
    });
    findings.collect()
}

fn ask_java(questions: &str) -> String {
    let class_path = std::env::var("DLOG_AVRO_JAR").expect("DLOG_AVRO_JAR must be the class path");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/avro/Counterpart.java");
    let mut command = Command::new("java");
    command.args(["-cp", &class_path, source]);
    let mut java = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    java.stdin
        .take()
        .unwrap()
        .write_all(questions.as_bytes())
        .unwrap();
    let output = java.wait_with_output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs Java, and Confluent's client in DLOG_AVRO_JAR"]
fn texts_and_compatibility_agree_with_java() {
    let cases: Vec<_> = (0..SEEDS).map(Case::new).collect();
    let answers = ask_java(
        &cases
            .iter()
            .map(Case::question)
            .collect::<Vec<_>>()
            .join(CASE),
    );
    assert_eq!(answers.split(CASE).count(), cases.len());
    let mut findings: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut agreeing = 0;
    for (case, answer) in cases.iter().zip(answers.split(CASE)) {
        let found = case.compare(answer);
        let has = |word| found.iter().any(|(finding, _)| finding.contains(word));
        agreeing += usize::from(!has("invalid") && !has("DIFFERENT") && !has("a dot"));
        for (finding, details) in found {
            findings.entry(finding).or_default().push(details);
        }
    }
    for (finding, examples) in &mut findings {
        println!("{} × {finding}", examples.len());
        if !finding.ends_with("for both") {
            examples.sort_by_key(String::len);
            examples
                .iter()
                .take(3)
                .for_each(|example| println!("{example}\n"));
        }
    }
    println!("{agreeing} valid pairs have the stored texts and the compatibility of Java");
    assert!(agreeing >= 10_000);
    assert!(
        !findings
            .keys()
            .any(|finding| finding.starts_with("DIFFERENT"))
    );
}

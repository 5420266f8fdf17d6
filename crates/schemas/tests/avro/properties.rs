//! Properties of generated schemas and records.

use dlog_schemas::{Checks, Schema};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::avro::generated::{self, Model, Texts};
use crate::avro::{parse, parse_with, reasons};

fn parsed(model: &Model, rng: &mut StdRng) -> Option<(Schema, Texts)> {
    let texts = model.texts(rng);
    let schema = parse_with(&texts.main, &texts.imports, Checks::Strict).ok()?;
    Some((schema, texts))
}

/// Returns the valid schemas of some seeds.
fn schemas(seeds: u64) -> impl Iterator<Item = (Model, Schema, Texts, StdRng)> {
    (0..seeds).filter_map(|seed| {
        let (model, _, mut rng) = generated::pair(seed);
        let (schema, texts) = parsed(&model, &mut rng)?;
        Some((model, schema, texts, rng))
    })
}

fn mutated(bytes: &[u8], alphabet: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let start = rng.random_range(0..=bytes.len());
    let end = bytes.len().min(start + rng.random_range(0..3));
    let new = alphabet[rng.random_range(0..alphabet.len())];
    bytes.splice(start..end, vec![new; rng.random_range(0..3)]);
    bytes
}

fn mutated_text(text: &str, rng: &mut StdRng) -> String {
    String::from_utf8_lossy(&mutated(text.as_bytes(), b"\"{}[],:.-\\ 019eaT", rng)).into()
}

#[test]
fn each_text_is_a_fixed_point() {
    for (_, schema, texts, _) in schemas(300) {
        let again = |text: &str| parse_with(text, &texts.imports, Checks::Strict).expect(text);
        assert_eq!(again(&schema.text()).text(), schema.text());
        let normalized = again(&schema.normalized_text());
        assert_eq!(normalized.text(), schema.normalized_text());
        assert_eq!(
            again(&normalized.normalized_text()).normalized_text(),
            normalized.normalized_text()
        );
        let resolved = schema.formatted_text("resolved").unwrap();
        assert_eq!(
            parse(&resolved, Checks::Strict).expect(&resolved).text(),
            resolved
        );
    }
}

#[test]
fn records_decode_and_encode_without_a_change() {
    for (model, schema, texts, mut rng) in schemas(600) {
        for datum in (0..3).filter_map(|_| model.datum(&mut rng)) {
            assert_eq!(
                schema.decode(&datum.bytes).as_ref(),
                Ok(&datum.json),
                "{}",
                texts.main
            );
            let encoded = schema.encode(&datum.json, None).expect(&texts.main);
            assert_eq!(schema.decode(&encoded), Ok(datum.json), "{}", texts.main);
        }
    }
}

#[test]
fn a_compatible_reader_reads_the_data_of_the_writer() {
    let (mut compatible, mut unreadable) = (0, 0);
    for seed in 0..1_200 {
        let (reads, writes, mut rng) = generated::pair(seed);
        let (Some((reader, _)), Some((writer, _))) =
            (parsed(&reads, &mut rng), parsed(&writes, &mut rng))
        else {
            continue;
        };
        let reads_all = (0..6)
            .filter_map(|_| writes.datum(&mut rng))
            .all(|datum| reads.reads(&writes, &datum));
        if reasons(&reader, &writer).is_empty() {
            assert!(
                reads_all,
                "seed {seed}\n{}\n{}",
                reader.text(),
                writer.text()
            );
            compatible += 1;
        }
        unreadable += usize::from(!reads_all);
    }
    assert!(
        compatible > 400 && unreadable > 250,
        "{compatible} {unreadable}"
    );
}

#[test]
fn mutated_schemas_do_not_panic() {
    for (model, original, texts, mut rng) in schemas(150) {
        for checks in [Checks::Strict, Checks::Lenient].repeat(4) {
            let Ok(schema) =
                parse_with(&mutated_text(&texts.main, &mut rng), &texts.imports, checks)
            else {
                continue;
            };
            let stored = parse_with(&schema.text(), &texts.imports, Checks::Lenient);
            assert_eq!(stored.unwrap().text(), schema.text());
            let _ = (
                schema.normalized_text(),
                reasons(&schema, &original),
                schema.encode("{}", None),
            );
            let _ = model
                .datum(&mut rng)
                .map(|datum| schema.decode(&datum.bytes));
        }
    }
}

#[test]
fn mutated_records_do_not_panic() {
    for (model, schema, _, mut rng) in schemas(500) {
        let Some(datum) = model.datum(&mut rng) else {
            continue;
        };
        for _ in 0..10 {
            let _ = schema.decode(&mutated(
                &datum.bytes,
                &[0, 1, 2, 3, 9, 0x7f, 0x80, 0xff],
                &mut rng,
            ));
            if let Ok(bytes) = schema.encode(&mutated_text(&datum.json, &mut rng), None) {
                schema.decode(&bytes).unwrap();
            }
        }
    }
}

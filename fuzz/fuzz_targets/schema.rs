//! No schema and no record makes a parser or a decoder panic, and a stored text can be read again.
//!
//! The input is the text of a schema, a NUL, and a record. It is tried in each format, and as a pasted schema.
#![no_main]

use dlog_schemas::{Budget, Checks, Format, Pasted, Schema};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let mut parts = data.splitn(2, |byte| *byte == 0);
    let text = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let record = parts.next().unwrap_or_default();
    let budget = || Budget::for_batch(record.len());
    if let Ok(pasted) = Pasted::parse(&text, None) {
        drop(pasted.decode(record, &mut budget()));
    }
    for format in Format::ALL {
        let is_new = Schema::parse(format, &text, &[], Checks::Strict).is_ok();
        let Ok(schema) = Schema::parse(format, &text, &[], Checks::Lenient) else {
            assert!(!is_new, "the strict checks accept more");
            continue;
        };
        schema.incompatibilities(&schema);
        if let Ok(json) = schema.decode_within(record, &mut budget()) {
            drop(schema.encode(&json, None));
        }
        for stored in [schema.text(), schema.normalized_text()] {
            let again = Schema::parse(format, &stored, &[], Checks::Lenient);
            assert!(again.is_ok() || !is_new, "{stored}: {again:?}");
        }
    }
});

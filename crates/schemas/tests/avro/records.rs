//! Records as JSON.

use dlog_schemas::Checks;

use crate::avro::{assert_refused, field, long, parse, record, schema, with_length};

const UUID: &str = r#""00000000-0000-0000-0000-0000000000ff""#;

fn logical(keyword: &str, name: &str) -> String {
    format!(r#"{{"type":"{keyword}","logicalType":"{name}"}}"#)
}

fn decimal(precision: usize, scale: usize) -> String {
    format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#)
}

#[track_caller]
fn assert_both_ways(text: &str, bytes: &[u8], json: &str) {
    assert_eq!(schema(text).decode(bytes).unwrap(), json);
    assert_eq!(schema(text).encode(json, None).unwrap(), bytes);
}

#[track_caller]
fn assert_becomes(text: &str, written: &str, decoded: &str) {
    let schema = schema(text);
    assert_eq!(
        schema
            .decode(&schema.encode(written, None).unwrap())
            .unwrap(),
        decoded
    );
}

#[test]
fn primitives_stay_exact() {
    assert_both_ways(r#""long""#, &long(i64::MIN), "-9223372036854775808");
    assert_both_ways(r#""long""#, &long(i64::MAX), "9223372036854775807");
    assert_both_ways(r#""int""#, &[0x81, 1], "-65");
    assert_both_ways(r#""float""#, &0.1_f32.to_le_bytes(), "0.1");
    assert_both_ways(
        r#""float""#,
        &f32::NEG_INFINITY.to_le_bytes(),
        r#""-Infinity""#,
    );
    assert_both_ways(r#""double""#, &1e300_f64.to_le_bytes(), "1e300");
    assert_both_ways(r#""bytes""#, &[4, 0, 0xff], r#""AP8=""#);
    assert_both_ways(
        r#""string""#,
        &with_length("ü\0\\".as_bytes()),
        r#""ü\u0000\\""#,
    );
    assert_becomes(r#""double""#, r#""NaN""#, r#""NaN""#);
    assert_becomes(r#""long""#, r#""9007199254740993""#, "9007199254740993");
    assert_becomes(r#""int""#, "1.5e3", "1500");
}

#[test]
fn decimals_are_exact_strings() {
    assert_both_ways(&decimal(4, 2), &[2, 0xff], r#""-0.01""#);
    assert_both_ways(&decimal(4, 2), &[4, 0, 0x80], r#""1.28""#);
    assert_both_ways(&decimal(4, 0), &[2, 0], r#""0""#);
    let fixed =
        r#"{"type":"fixed","name":"F","size":3,"logicalType":"decimal","precision":6,"scale":1}"#;
    assert_both_ways(fixed, &[0xff, 0xff, 0x80], r#""-12.8""#);
    let nines = "9".repeat(990);
    assert_becomes(
        &decimal(1_000, 10),
        &format!("-{nines}.5"),
        &format!(r#""-{nines}.5000000000""#),
    );
    assert_becomes(&decimal(4, 2), "1.2300e1", r#""12.30""#);
    for refused in ["0.001", "100", "1e2000000000", r#""1,5""#, r#""""#] {
        let cause = "expected a decimal with at most 4 digits, 2 of them after the point";
        assert_refused(schema(&decimal(4, 2)).encode(refused, None), cause);
    }
    // Avro ignores an invalid logical type.
    assert_both_ways(&decimal(1, 2), &[2, 0], r#""AA==""#);
}

#[test]
fn times_are_iso_8601() {
    for (keyword, name, number, text) in [
        ("int", "date", 11_016, "2000-02-29"),
        ("int", "date", -719_162, "0001-01-01"),
        ("int", "time-millis", 86_399_999, "23:59:59.999"),
        ("long", "time-micros", 0, "00:00:00.000000"),
        ("long", "timestamp-millis", -1, "1969-12-31T23:59:59.999Z"),
        (
            "long",
            "timestamp-micros",
            253_402_300_799_999_999,
            "9999-12-31T23:59:59.999999Z",
        ),
        (
            "long",
            "timestamp-nanos",
            i64::MAX,
            "2262-04-11T23:47:16.854775807Z",
        ),
        (
            "long",
            "local-timestamp-millis",
            1_500,
            "1970-01-01T00:00:01.500",
        ),
    ] {
        assert_both_ways(&logical(keyword, name), &long(number), &format!("{text:?}"));
    }
    let timestamp = logical("long", "timestamp-millis");
    assert_becomes(
        &timestamp,
        r#""2026-01-01T01:30:00+02:00""#,
        r#""2025-12-31T23:30:00.000Z""#,
    );
    assert_becomes(&timestamp, "0", r#""1970-01-01T00:00:00.000Z""#);
    assert_both_ways(&timestamp, &long(i64::MIN), "-9223372036854775808");
    assert_both_ways(
        &logical("int", "date"),
        &long(i32::MAX.into()),
        "2147483647",
    );
    assert_both_ways(&logical("int", "time-millis"), &long(-1), "-1");
    for (keyword, name, refused) in [
        ("long", "timestamp-millis", "2026-01-01T00:00:00"),
        ("long", "timestamp-millis", "2026-01-01T00:00:00.0001Z"),
        ("long", "timestamp-nanos", "2300-01-01T00:00:00Z"),
        ("long", "local-timestamp-millis", "2026-01-01T00:00:00Z"),
        ("int", "time-millis", "10:00:00+01:00"),
        ("int", "date", "2026-02-29"),
    ] {
        assert_refused(
            schema(&logical(keyword, name)).encode(&format!("{refused:?}"), None),
            "such as",
        );
    }
}

#[test]
fn uuids_are_text() {
    let fixed = r#"{"type":"fixed","name":"F","size":16,"logicalType":"uuid"}"#;
    assert_both_ways(fixed, &255_u128.to_be_bytes(), UUID);
    assert_becomes(&logical("string", "uuid"), UUID, UUID);
    assert_refused(
        schema(&logical("string", "uuid")).encode(r#""7""#, None),
        "expected a UUID",
    );
}

#[test]
fn a_plain_value_takes_the_branch_that_keeps_it() {
    let short = record("Short", &field("a", r#""int""#));
    let wide = record(
        "Wide",
        r#"{"name":"a","type":"int"},{"name":"b","type":"int","default":0}"#,
    );
    let union = schema(&format!(
        r#"["float","double","int","long","string",{wide},{short},"null"]"#
    ));
    for (json, branch) in [
        ("0.50", 0),
        ("0.1234567890120", 1),
        ("5", 2),
        ("5000000000", 3),
        (r#""5""#, 4),
        (r#"{"b":1,"a":1}"#, 5),
        (r#"{"a":1}"#, 6),
        ("null", 7),
    ] {
        assert_eq!(union.encode(json, None).unwrap()[0], 2 * branch, "{json}");
    }
}

#[test]
fn an_object_may_name_its_branch() {
    let inner = record("shop.R", &field("a", r#"["null","string"]"#));
    let union = format!(r#"["int","long",{inner}]"#);
    assert_eq!(
        schema(&union).encode(r#"{"long":1}"#, None).unwrap(),
        [2, 2]
    );
    assert_becomes(&union, r#"{"shop.R":{"a":{"string":"x"}}}"#, r#"{"a":"x"}"#);
    assert_becomes(&union, r#"{"R":{"a":null}}"#, r#"{"a":null}"#);
    assert_refused(
        schema(&union).encode(r#"{"R":{"a":1}}"#, None),
        "union.a: expected one of [null, string], found 1",
    );
    let ambiguous = r#"["string",{"type":"map","values":"string"}]"#;
    assert_becomes(ambiguous, r#"{"string":"x"}"#, r#"{"string":"x"}"#);
}

#[test]
fn missing_fields_get_their_defaults() {
    let inner = record("S", r#"{"name":"x","type":"int","default":7}"#);
    let fields = [
        ("a", r#"["null","int"]"#, "null"),
        ("b", r#""bytes""#, r#""\u00ff""#),
        ("c", &decimal(4, 2), r#""\u0001""#),
        ("d", &logical("int", "date"), "1"),
        ("e", &inner, "{}"),
        (
            "f",
            r#"{"type":"fixed","name":"F","size":3}"#,
            r#""\u0000""#,
        ),
    ];
    let fields = fields.map(|(name, of, default)| {
        format!(r#"{{"name":"{name}","type":{of},"default":{default}}}"#)
    });
    let decoded = r#"{"a":null,"b":"/w==","c":"0.01","d":"1970-01-02","e":{"x":7},"f":"AAAA"}"#;
    assert_becomes(&record("R", &fields.join(",")), "{}", decoded);

    let stored = parse(
        &record("R", r#"{"name":"a","type":"int","default":"x"}"#),
        Checks::Lenient,
    )
    .unwrap();
    assert_refused(
        stored.encode("\n{}", None),
        "line 2: R.a: the field is missing, and its default is unusable",
    );
}

#[test]
fn an_error_of_the_encoder_names_the_field_and_the_line() {
    let item = record("Item", &field("count", r#""int""#));
    let order = schema(&record(
        "Order",
        &field(
            "items",
            &format!(r#"{{"type":"array","items":["null",{item}]}}"#),
        ),
    ));
    for (item, cause) in [
        (
            r#"{"count":1.5}"#,
            ".count: expected an int (a whole number of 32 bits), found 1.5",
        ),
        ("{}", ".count: the field is missing, and has no default"),
        (r#"{"cuont":1}"#, ": the record Item has no field `cuont`"),
        (
            r#"{"count":1,"count":1}"#,
            ": the field `count` appears twice",
        ),
        ("[]", ": expected one of [null, Item], found an array"),
    ] {
        let error = order
            .encode(&format!("{{\"items\": [\r\nnull,\r\n{item}]}}"), None)
            .unwrap_err();
        assert_eq!(error.to_string(), format!("line 3: Order.items[1]{cause}"));
    }
    assert_refused(
        schema(r#""float""#).encode("1e39", None),
        "expected a float",
    );
    assert_refused(
        schema(r#"{"type":"fixed","name":"F","size":2}"#).encode(r#""AA==""#, None),
        "2 bytes in base64",
    );
}

#[test]
fn damaged_records_are_refused() {
    for (of, bytes, cause) in [
        (r#""int""#, &[0, 0][..], "the value ends after 1 of 2 bytes"),
        (
            r#""int""#,
            &long(1 << 31),
            "R.a: 2147483648 is too large for an int",
        ),
        (
            r#""long""#,
            &[0xff; 11],
            "R.a: a number has more than 64 bits",
        ),
        (r#""boolean""#, &[2], "R.a: the byte 2 is not a boolean"),
        (
            r#""string""#,
            &[2, 0xff],
            "R.a: the string is not valid UTF-8",
        ),
        (r#""bytes""#, &[1], "R.a: the length -1 is invalid"),
        (
            r#""bytes""#,
            &long(i64::MAX),
            "R.a: the record ends inside this value",
        ),
        (
            r#"["null"]"#,
            &[2],
            "R.a: the union has no branch with the index 1",
        ),
        (
            r#"{"type":"array","items":"int"}"#,
            &[4, 0],
            "R.a[1]: the record ends inside this value",
        ),
    ] {
        assert_refused(schema(&record("R", &field("a", of))).decode(bytes), cause);
    }
}

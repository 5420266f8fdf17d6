use super::*;

const LIST: &str = r#"{"type": "record", "name": "List", "namespace": "shop",
    "fields": [{"name": "n", "type": "long"}, {"name": "next", "type": ["null", "List"]}]}"#;

/// Returns the JSON, or the error.
fn decode(text: &str, message: Option<&str>, hex: &str) -> String {
    let bytes: Vec<_> = (hex.split_whitespace())
        .map(|byte| u8::from_str_radix(byte, 16).unwrap())
        .collect();
    match Pasted::parse(text, message) {
        Ok(schema) => (schema.decode(&bytes, &mut Budget::unlimited()))
            .map_or_else(|error| error.0, |it| it.0),
        Err(error) => error.to_string(),
    }
}

#[test]
fn avro_is_decoded_with_and_without_a_prefix() {
    for prefix in ["", "00 00 00 00 07", "c3 01 11 22 33 44 55 66 77 88"] {
        let json = decode(LIST, None, &format!("{prefix} 02 02 04 00"));
        assert_eq!(json, r#"{"n":1,"next":{"n":2,"next":null}}"#);
    }
    let answer = serde_json::json!({"id": 7, "schema": LIST}).to_string();
    let json = decode(&answer, None, "00 02 00 02 00 00");
    assert_eq!(json, r#"{"n":0,"next":{"n":0,"next":{"n":0,"next":null}}}"#);
}

#[test]
fn avro_references_follow_in_any_order() {
    let state = r#"{"type": "enum", "name": "shop.State", "doc": "see http://x/{ \" ", "symbols": ["NEW"]}"#;
    let inside = |name: &str, inner: &str| {
        format!(
            r#"{{"type": "record", "name": "{name}", "namespace": "shop", "fields": [{{"name": "s", "type": "{inner}"}}]}}"#
        )
    };
    let (order, line) = (inside("Order", "Line"), inside("Line", "shop.State"));
    for rest in [
        format!("{state},{line}"),
        format!("{line}\n// The state.\n{state}"),
    ] {
        let text = format!("\u{feff}/* Licence. */\r\n{order}\n{rest}");
        assert_eq!(decode(&text, None, "00"), r#"{"s":{"s":"NEW"}}"#);
    }
    assert_eq!(
        decode(&serde_json::json!(state).to_string(), None, "00"),
        r#""NEW""#
    );
    assert!(decode(&order, None, "").ends_with("paste its schema below"));
}

#[test]
fn protobuf_has_several_files_and_a_record_may_name_its_message() {
    let files = "// Orders.\r\nsyntax = \"proto3\";\r\npackage shop;
        import \"google/protobuf/timestamp.proto\"; import \"money.proto\";
        message Other {}
        message Order { int64 order_id = 1; google.protobuf.Timestamp at = 5; base.Money price = 6; }
        edition = \"2023\"; package base; message Money { uint32 cents = 1; }";
    let hex = "08 81 80 80 80 80 80 80 10 2a 02 08 09 32 02 08 6e 48 05";
    let json = r##"{"order_id":"9007199254740993","at":"1970-01-01T00:00:09Z","price":{"cents":110},"#9":5}"##;
    assert_eq!(decode(files, Some("Order"), hex), json);
    assert_eq!(
        decode(files, None, &format!("00 00 00 00 01 02 02 {hex}")),
        json
    );
    assert_eq!(
        decode(
            files,
            Some("shop.Order"),
            &format!("00 00 00 00 01 02 12 {hex}")
        ),
        json
    );
    let tree = "message Tree { string name = 1; repeated Tree children = 2; }";
    assert_eq!(
        decode(tree, None, "0a 01 61 12 00"),
        r#"{"name":"a","children":[{}]}"#
    );
}

#[test]
fn other_texts_and_bytes_get_their_cause() {
    for (text, hex, cause) in [
        ("@namespace(\"a\") protocol P {}", "", "Avro IDL"),
        (r#"{"protocol": "P"}"#, "", "Avro protocol"),
        (r#"{"$schema": "x"}"#, "", "JSON Schema"),
        ("\"int\"\n\n{\"a\": ", "", "line 3: invalid JSON"),
        ("\"ä", "", "invalid JSON"),
        ("", "", "no message"),
        (
            "message M { Missing m = 1; }",
            "",
            "`Missing` is not defined",
        ),
        (
            "message M { string s = 1; }",
            "10 01",
            "no field of this message",
        ),
        (LIST, "02 00 00", "ends after 2 of 3 bytes"),
    ] {
        let found = decode(text, None, hex);
        assert!(found.contains(cause), "{text}: {found}");
    }
}

#[test]
fn the_records_of_a_batch_share_their_budget() {
    let schema = Pasted::parse(r#"{"type": "array", "items": "null"}"#, None).unwrap();
    let (thousand_nulls, mut budget) = ([0xd0, 0x0f, 0], Budget::for_batch(0));
    let results = (0..1000).map(|_| schema.decode(&thousand_nulls, &mut budget));
    assert_eq!(results.filter(Result::is_ok).count(), (4 << 20) / 5001);
}

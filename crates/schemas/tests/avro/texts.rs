//! Parsing, and the three texts of a schema.

use dlog_schemas::Checks;

use crate::avro::{assert_refused, field, parse, parse_with, record, schema};

fn with_default(type_text: &str, default: &str) -> String {
    record(
        "R",
        &format!(r#"{{"name":"a","type":{type_text},"default":{default}}}"#),
    )
}

#[test]
fn the_stored_text_has_the_order_of_java_and_keeps_documentation_and_properties() {
    let text = "\u{feff}// A comment.\r\n".to_owned()
        + r#"{"z": 1.50, "aliases": ["shop.Sale", "old.Sale"], "name": "shop.Order", "doc": "An \u0041", "fields": [
            {"x": {"b": 1, "a": 2, "b": 3}, "aliases": ["n"], "order": "IGNORE", "default": 1, "doc": "", "name": "id",
             "type": {"type": "long", "doc": "dropped"}},
            {"name": "next", "type": ["null", "shop.Order"], "order": "ascending", "doc": null}
        ], "type": "record"}"#;
    let expected = concat!(
        r#"{"type":"record","name":"Order","namespace":"shop","doc":"An A","fields":["#,
        r#"{"name":"id","type":"long","doc":"","default":1,"order":"ignore","aliases":["n"],"x":{"b":3,"a":2}},"#,
        r#"{"name":"next","type":["null","Order"]}],"z":1.5,"aliases":["Sale","old.Sale"]}"#
    );
    assert_eq!(schema(&text).text(), expected);
}

#[test]
fn numbers_are_printed_as_java_prints_them() {
    for (written, printed) in [
        ("1e3", "1000.0"),
        ("1e7", "1.0E7"),
        ("0.0010", "0.001"),
        ("-0.00012", "-1.2E-4"),
        ("-0", "0"),
        ("-0.0", "-0.0"),
        ("5e-324", "4.9E-324"),
        ("1e999", r#""Infinity""#),
        (r#""NaN""#, r#""NaN""#),
        (r#""2.50f""#, "2.5"),
        (
            "123456789012345678901234567890",
            "123456789012345678901234567890",
        ),
    ] {
        let text = |default| with_default(r#""double""#, default);
        assert_eq!(schema(&text(written)).text(), text(printed));
    }
}

#[test]
fn the_normalized_text_sorts_properties_and_aliases() {
    let decimal = r#"{"type":"bytes","scale":2,"b":{"y":1,"x":2},"a":0,"precision":4,"logicalType":"decimal"}"#;
    let sorted = r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2,"a":0,"b":{"x":2,"y":1}}"#;
    assert_eq!(schema(decimal).normalized_text(), sorted);
    let written = record(
        "R",
        r#"{"name":"a","type":"float","default":1,"aliases":["c","b"]}"#,
    );
    let normalized = record(
        "R",
        r#"{"name":"a","type":"float","default":1.0,"aliases":["b","c"]}"#,
    );
    assert_eq!(schema(&written).normalized_text(), normalized);
}

#[test]
fn imported_types_appear_by_name_except_in_the_resolved_text() {
    let unit = r#"{"type":"enum","name":"Unit","symbols":["G"]}"#;
    let weight = record("Weight", &field("unit", unit));
    let fields = |first: &str| {
        [
            field("a", first),
            field("b", r#""Weight""#),
            field("c", r#""Unit""#),
        ]
        .join(",")
    };
    let text = record("R", &fields(r#""Weight""#));
    let parsed = parse_with(&text, &[&weight, &weight], Checks::Strict).unwrap();
    assert_eq!(parsed.text(), text);
    assert_eq!(parsed.normalized_text(), text);
    assert_eq!(
        parsed.formatted_text("resolved").unwrap(),
        record("R", &fields(&weight))
    );

    assert_refused(
        parse_with(unit, &[&weight], Checks::Strict),
        "a reference defines the type `Unit` already",
    );
    assert_eq!(
        parse_with(unit, &[&weight], Checks::Lenient)
            .unwrap()
            .text(),
        unit
    );
    assert_refused(
        parse_with(unit, &["\n7"], Checks::Strict),
        "reference `shared`: line 2: a type must be",
    );
}

#[test]
fn a_name_without_a_namespace_keeps_its_meaning() {
    let imports = [record("X", ""), record("shop.X", "")];
    let text = r#"{"type":"record","name":"R","namespace":"shop","fields":[{"name":"a","type":[".X","X"]}]}"#;
    assert_eq!(
        parse_with(text, &imports, Checks::Strict).unwrap().text(),
        text
    );
}

#[test]
fn an_invalid_schema_is_refused_with_its_line_and_cause() {
    for (type_text, cause) in [
        ("{,", "invalid JSON"),
        (r#""Int""#, "the type `Int` is unknown"),
        (
            r#""array""#,
            "the type `array` is unknown; a complex type needs an object",
        ),
        (
            r#"{"type":"array"}"#,
            "an array needs the attribute `items`",
        ),
        (
            r#"{"type":["int"]}"#,
            "the attribute `type` of a type must be a string",
        ),
        (
            r#"["int",{"type":"int","a":1}]"#,
            "the union contains `int` twice",
        ),
        (r#"["int",["null"]]"#, "a union cannot contain a union"),
        (
            r#"{"type":"fixed","name":"F","size":-1}"#,
            "`size` must be a whole number",
        ),
        (
            r#"{"type":"fixed","size":1}"#,
            "the fixed needs the attribute `name`",
        ),
        (
            r#"{"type":"enum","name":"E","symbols":["A","A"]}"#,
            "the enum has the symbol `A` twice",
        ),
        (&record("R", ""), "the type `R` is defined twice"),
        (&record("int", ""), "`int` is the name of a primitive type"),
        (
            &record("S", &[field("b", "[]"), field("b", "[]")].join(",")),
            "the record S has two fields `b`",
        ),
    ] {
        let text = record("R", &field("a", &format!("\r\n\r\n{type_text}")));
        for checks in [Checks::Strict, Checks::Lenient] {
            assert_refused(parse(&text, checks), &format!("line 3: {cause}"));
        }
    }
}

#[test]
fn only_new_schemas_need_valid_names_and_defaults() {
    let enumeration = r#"{"type":"enum","name":"E","symbols":["A"]}"#;
    let inner = record("S", &field("b", r#""int""#));
    for (text, cause) in [
        (record("a-b", ""), "the name `a-b` is invalid"),
        (
            record("R", &field("1st", r#""int""#)),
            "the name `1st` is invalid",
        ),
        (enumeration.replace('A', "A B"), "the name `A B` is invalid"),
        (
            enumeration.replace('}', r#","default":"B"}"#),
            "the default `B` is not a symbol",
        ),
        (
            with_default(r#""int""#, "2147483648"),
            "invalid default of the field a: expected an int",
        ),
        (with_default(r#""long""#, "1.0"), "expected a long"),
        (
            with_default(r#""string""#, "null"),
            "expected a string, found null",
        ),
        (
            with_default(r#"["null","int"]"#, "true"),
            "expected one of [null, int], found true",
        ),
        (
            with_default(enumeration, r#""B""#),
            "expected a symbol of the enum E",
        ),
        (
            with_default(&inner, "{}"),
            "field a.b: the field is missing",
        ),
        (
            with_default(r#""R""#, "{}"),
            "cannot be a default inside its own definition",
        ),
    ] {
        assert_refused(parse(&text, Checks::Strict), cause);
        assert_eq!(parse(&text, Checks::Lenient).unwrap().text(), text);
    }
}

#[test]
fn namespaces_are_free_and_a_default_may_fit_any_branch() {
    schema(&record("my-db.1.Größe", ""));
    schema(&with_default(r#"["null","string"]"#, r#""x""#));
}

//! The rules of compatibility, and their messages.

use crate::avro::{field, reasons, record, schema};

fn check(reader: &str, writer: &str) -> Vec<String> {
    reasons(&schema(reader), &schema(writer))
}

#[track_caller]
fn assert_reads(reader: &str, writer: &str) {
    assert_eq!(check(reader, writer), [""; 0]);
}

/// Adds attributes to a JSON object.
fn with(object: &str, attributes: &str) -> String {
    format!("{{{attributes},{}", &object[1..])
}

#[test]
fn primitives_are_promoted() {
    let readers = [
        ("null", "null"),
        ("boolean", "boolean"),
        ("int", "int long float double"),
        ("long", "long float double"),
        ("float", "float double"),
        ("double", "double"),
        ("bytes", "bytes string"),
        ("string", "bytes string"),
    ];
    for (writer, expected) in readers {
        let all = readers.iter().map(|(reader, _)| *reader);
        let found =
            all.filter(|reader| check(&format!("{reader:?}"), &format!("{writer:?}")).is_empty());
        assert_eq!(found.collect::<Vec<_>>().join(" "), expected);
    }
}

#[test]
fn each_changed_field_is_reported_with_its_path() {
    let order = |number: &str, more: &str| {
        let item = record(
            "Item",
            &format!(
                "{},{}{more}",
                field("price", number),
                field("count", number)
            ),
        );
        record(
            "shop.Order",
            &field(
                "items",
                &format!(r#"["null",{{"type":"array","items":{item}}}]"#),
            ),
        )
    };
    let old = order(r#""long""#, "");
    assert_eq!(
        check(
            &order(r#""int""#, r#",{"name":"note","type":"string"}"#),
            &old
        ),
        [
            "Order.items.price: the reader's int cannot read the writer's long",
            "Order.items.count: the reader's int cannot read the writer's long",
            "Order.items.note: the reader's field has no default, and the writer lacks the field",
        ]
    );
    let new = order(
        r#""long""#,
        r#",{"name":"note","type":"string","default":""}"#,
    );
    assert_reads(&new, &old);
    assert_reads(&old, &new);
}

#[test]
fn aliases_of_the_reader_allow_new_names() {
    let (a, b) = (field("a", r#""int""#), field("b", r#""int""#));
    let old = record("shop.Old", &a);
    let new = with(
        &record("shop.New", &with(&b, r#""aliases":["a"]"#)),
        r#""aliases":["Old"]"#,
    );
    assert_reads(&new, &old);
    assert_reads(&format!(r#"["null",{new}]"#), &old);
    assert_reads(&record("other.Old", &a), &old);
    assert_eq!(
        check(&old, &new),
        ["Old: the reader's record shop.Old has no alias for the writer's record shop.New"]
    );
    assert_eq!(
        check(&new, &record("shop.Old", &format!("{a},{b}"))),
        [
            "New.b: the name and the aliases of the reader's field match the writer's fields more than once"
        ]
    );
}

#[test]
fn an_enum_needs_all_symbols_or_a_default() {
    let few = r#"{"type":"enum","name":"E","symbols":["B"]}"#;
    let many = r#"{"type":"enum","name":"E","symbols":["A","B","C"]}"#;
    assert_reads(many, few);
    assert_reads(&with(few, r#""default":"B""#), many);
    assert_eq!(
        check(few, many),
        ["E: the reader's enum E has no default, and lacks the writer's symbols A, C"]
    );
}

#[test]
fn a_fixed_type_keeps_its_size_and_logical_types_do_not_count() {
    let fixed = |size| format!(r#"{{"type":"fixed","name":"F","size":{size}}}"#);
    assert_eq!(
        check(&fixed(4), &fixed(8)),
        ["F: the reader's fixed F has 4 bytes, and the writer's has 8"]
    );
    let decimal = |precision| {
        with(
            &fixed(8),
            &format!(r#""logicalType":"decimal","precision":{precision}"#),
        )
    };
    assert_reads(&decimal(12), &decimal(10));
}

#[test]
fn each_branch_of_the_writer_needs_a_branch_of_the_reader() {
    assert_reads(r#"["null","long"]"#, r#""int""#);
    assert_reads(r#""double""#, r#"["int","float"]"#);
    assert_eq!(
        check(r#"["null","int"]"#, r#"["string","null"]"#),
        ["union: the reader's union has no branch for the writer's string"]
    );
    let value = |name, type_text| record(name, &field("a", type_text));
    let reader = format!(
        "[{},{}]",
        value("x.V", r#""int""#),
        value("y.V", r#""string""#)
    );
    assert_reads(&reader, &value("x.V", r#""string""#));
    assert_eq!(
        check(&reader, &value("y.V", r#""null""#)),
        ["union.a: the reader's string cannot read the writer's null"]
    );
}

#[test]
fn a_failure_inside_a_cycle_reaches_all_types_of_the_cycle() {
    let nodes = |number| {
        let back = record("B", &field("back", r#"["null","A"]"#));
        record("A", &[field("b", &back), field("n", number)].join(","))
    };
    assert_reads(&nodes(r#""long""#), &nodes(r#""int""#));
    let imported = |number| {
        crate::avro::parse_with(r#""B""#, &[nodes(number)], dlog_schemas::Checks::Strict).unwrap()
    };
    assert_eq!(
        reasons(&imported(r#""int""#), &imported(r#""long""#)),
        ["B.back.n: the reader's int cannot read the writer's long"]
    );
}

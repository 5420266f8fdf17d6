//! Input that would take much time, memory or stack. Each test has a stack of 2 MiB.

use dlog_schemas::Checks;
use dlog_schemas::limits::{MAX_DEPTH, MAX_INCOMPATIBILITIES};

use crate::avro::{
    assert_refused, field, list, long, parse, parse_with, reasons, record, schema, with_length,
};

/// Returns records that each contain the one before, with only three levels in the text.
fn chain(length: usize, leaf: &str, fields: impl Fn(&str) -> String) -> [String; 1] {
    let link = |at| match at {
        0 => record("T0", leaf),
        _ => record(&format!("T{at}"), &fields(&format!("\"T{}\"", at - 1))),
    };
    [format!("[{}]", list(length + 1, link))]
}

#[test]
fn a_schema_has_at_most_100_levels() {
    let nested = |levels| {
        (0..levels).fold(r#""int""#.to_owned(), |inner, at| {
            record(&format!("R{at}"), &field("a", &inner))
        })
    };
    let deepest = schema(&nested(MAX_DEPTH));
    assert_eq!(deepest.normalized_text(), nested(MAX_DEPTH));
    assert_eq!(
        deepest
            .encode(&deepest.decode(&[2]).unwrap(), None)
            .unwrap(),
        [2]
    );
    assert_refused(
        parse(&nested(MAX_DEPTH + 1), Checks::Lenient),
        "more than 100 levels",
    );
    assert_refused(parse(&"[".repeat(100_000), Checks::Lenient), "line 1");
}

#[test]
fn a_deep_property_in_a_deep_schema_fits_the_stack() {
    let leaf = format!(
        r#"{{"type":"int","a":{}{}}}"#,
        "[".repeat(300),
        "]".repeat(300)
    );
    let text = format!(
        "{}{leaf}{}",
        r#"{"type":"array","items":"#.repeat(MAX_DEPTH),
        "}".repeat(MAX_DEPTH)
    );
    assert_eq!(schema(&text).normalized_text(), text);
}

#[test]
fn a_record_has_at_most_100_levels() {
    let node = schema(&record(
        "N",
        &field("next", r#"["null","N",{"type":"map","values":"int"}]"#),
    ));
    let bytes = |levels: usize| [vec![2; levels - 1], vec![0]].concat();
    let json = |levels| format!("{}null{}", r#"{"next":"#.repeat(levels), "}".repeat(levels));
    assert_eq!(node.decode(&bytes(MAX_DEPTH)).unwrap(), json(MAX_DEPTH));
    assert_eq!(
        node.encode(&json(MAX_DEPTH), None).unwrap(),
        bytes(MAX_DEPTH)
    );
    assert_refused(node.decode(&bytes(MAX_DEPTH + 1)), "more than 100 levels");
    assert_refused(
        node.encode(&json(MAX_DEPTH + 1), None),
        "more than 100 levels",
    );

    let endless = parse(
        &record("N", r#"{"name":"a","type":"N","default":{}}"#),
        Checks::Lenient,
    )
    .unwrap();
    assert_refused(endless.decode(&[]), "more than 100 levels");
    assert_refused(endless.encode("{}", None), "more than 100 levels");
}

#[test]
fn long_chains_of_diamonds_are_printed_and_compared() {
    let diamonds = |number| {
        let imports = chain(5_000, &field("n", number), |inner| {
            [field("a", inner), field("b", inner)].join(",")
        });
        parse_with(r#""T5000""#, &imports, Checks::Strict).unwrap()
    };
    let (narrow, wide) = (diamonds(r#""int""#), diamonds(r#""long""#));
    assert!(wide.formatted_text("resolved").unwrap().len() < 1 << 20);
    assert!(reasons(&wide, &narrow).is_empty());
    let expected =
        "T5000.a.a.a.a.a.a.a.a.….a.a.a.a.a.a.a.n: the reader's int cannot read the writer's long";
    assert_eq!(reasons(&narrow, &wide), [expected]);
}

#[test]
fn wide_records_and_unions_take_linear_time() {
    let wide = |of| {
        schema(&record(
            "R",
            &list(10_000, |at| field(&format!("f{at}"), of)),
        ))
    };
    let (narrow, wide) = (wide(r#""int""#), wide(r#""long""#));
    assert_eq!(reasons(&narrow, &wide).len(), MAX_INCOMPATIBILITIES);
    assert_eq!(
        wide.encode(&wide.decode(&[2; 10_000]).unwrap(), None)
            .unwrap(),
        [2; 10_000]
    );
    let tables = schema(&format!(
        "[{}]",
        list(5_000, |at| record(&format!("t{at}.Value"), ""))
    ));
    assert!(reasons(&tables, &tables).is_empty());
}

#[test]
fn a_quadratic_comparison_is_refused() {
    let tables = |count, fields: &str| {
        schema(&format!(
            "[{}]",
            list(count, |at| record(&format!("t{at}.V"), fields))
        ))
    };
    let aliases = list(1_000, |at| format!("\"a{at}\""));
    let reader = tables(
        50,
        &format!(r#"{{"name":"a","type":"int","aliases":[{aliases}]}}"#),
    );
    assert!(reasons(&reader, &tables(50, ""))[0].contains("more than 2000000 steps"));
}

#[test]
fn values_without_bytes_are_counted() {
    let nulls = schema(r#"{"type":"array","items":"null"}"#);
    for count in [
        long(2_000_001),
        long(i64::MAX),
        [long(i64::MIN), long(0)].concat(),
    ] {
        assert_refused(nulls.decode(&count), "more than 2000000 values");
    }
    let item = record("R", &field(&"a".repeat(1_000), r#""null""#));
    let names = schema(&format!(r#"{{"type":"array","items":{item}}}"#));
    assert_refused(names.decode(&long(1_000_000)), "more than 67108864 bytes");
}

#[test]
fn defaults_cannot_grow_without_a_limit() {
    let leaf = r#"{"name":"a","type":{"type":"fixed","name":"F","size":1000000},"default":""}"#;
    let imports = chain(60, leaf, |inner| {
        list(2, |at| {
            format!(r#"{{"name":"f{at}","type":{inner},"default":{{}}}}"#)
        })
    });
    let text = record("R", r#"{"name":"a","type":"T60","default":{}}"#);
    let doubling = parse_with(&text, &imports, Checks::Strict).unwrap();
    assert_refused(doubling.encode("{}", None), "more than 2000000 steps");
}

#[test]
fn nested_unions_of_similar_records_do_not_take_exponential_time() {
    let fields = |inner: &str, tag| [field("next", inner), field("tag", tag)].join(",");
    let second = record("B", &fields(r#"["null","A","B"]"#, r#""string""#));
    let first = schema(&record(
        "A",
        &fields(&format!(r#"["null","A",{second}]"#), r#""int""#),
    ));
    let json = |leaf| {
        format!(
            r#"{}{leaf}{},"tag":1}}"#,
            r#"{"next":"#.repeat(81),
            r#","tag":"x"}"#.repeat(80)
        )
    };
    assert_eq!(
        first
            .decode(&first.encode(&json("null"), None).unwrap())
            .unwrap(),
        json("null")
    );
    assert_refused(
        first.encode(&json("7"), None),
        "expected one of [null, A, B], found 7",
    );
}

#[test]
fn names_and_decimals_have_limits() {
    for name in ["a".repeat(1_025), "a".repeat(1_025) + ".R"] {
        assert_refused(
            parse(&record(&name, ""), Checks::Lenient),
            "more than 1024 bytes",
        );
    }
    let decimal = |scale| {
        schema(&format!(
            r#"{{"type":"bytes","logicalType":"decimal","precision":2000000000,"scale":{scale}}}"#
        ))
    };
    assert_refused(
        decimal(0).decode(&with_length(&[1; 100_000])),
        "more than 1000 digits",
    );
    assert_refused(
        decimal(2_000_000_000).decode(&[2, 1]),
        "more than 1000 digits",
    );
    assert_refused(
        decimal(2_000_000_000).encode("1", None),
        "at most 1000 digits",
    );
    assert_eq!(
        decimal(0).decode(&with_length(&[0xff; 100_000])).unwrap(),
        r#""-1""#
    );
}

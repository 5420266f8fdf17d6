//! Large and hostile input. The tests run on threads with a stack of 2 MiB.

use dlog_schemas::limits::{MAX_DEPTH, MAX_INCOMPATIBILITIES, MAX_ITEMS};

use super::*;

fn nested(open: &str, inner: &str, close: &str, levels: usize) -> String {
    format!("{}{inner}{}", open.repeat(levels), close.repeat(levels))
}

fn joined(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// Returns a schema with a chain of definitions. `NEXT` in `link` refers to the next one.
fn chain(length: usize, link: &str, last: &str) -> Schema {
    let next = |index: usize| format!("{{'$ref':'#/definitions/{}'}}", index + 1);
    let links = joined(length, |index| {
        format!("'{index}':{}", link.replace("NEXT", &next(index)))
    });
    schema(&format!(
        "{{'$ref':'#/definitions/0','definitions':{{{links},'{length}':{last}}}}}"
    ))
}

#[test]
fn a_schema_has_100_levels() {
    let deep = |kind, levels| {
        nested(
            "{'properties':{'a':",
            &format!("{{'type':'{kind}'}}"),
            "}}",
            levels,
        )
    };
    assert!(parse_error(&deep("null", MAX_DEPTH)).contains("more than 100 levels"));
    let (narrow, wide) = (
        schema(&deep("integer", MAX_DEPTH - 1)),
        schema(&deep("number", MAX_DEPTH - 1)),
    );
    assert!(reasons(&wide, &narrow).is_empty());
    assert_eq!(
        narrow.incompatibilities(&wide)[0].path,
        format!("${}", ".a".repeat(MAX_DEPTH - 1))
    );
    assert!(parse_error(&"{'not':".repeat(100_000)).contains("invalid JSON"));
    schema(&format!("{{'const':{}}}", nested("[", "", "]", 500)));
}

#[test]
fn a_record_has_limits_of_levels_and_values() {
    let tree =
        schema("{'oneOf':[{'type':'null'},{'allOf':[{'type':'array','items':{'$ref':'#'}}]}]}");
    assert!(accepts(&tree, &nested("[", "null", "]", MAX_DEPTH)));
    assert!(record_error(&tree, &"[".repeat(MAX_DEPTH + 1)).contains("more than 100 levels"));
    let error = record_error(&tree, &format!("[{}", ",".repeat(MAX_ITEMS)));
    assert!(error.contains("more than 2000000 values"));
}

#[test]
fn long_chains_need_little_stack() {
    for link in [
        "{'anyOf':[NEXT]}",
        "{'not':NEXT}",
        "{'if':{'format':'a'},'then':NEXT}",
    ] {
        let (narrow, wide) = (
            chain(600, link, "{'maxLength':1}"),
            chain(600, link, "{'maxLength':2}"),
        );
        assert!(
            record_error(&narrow, "'a'").contains("nests more than 500"),
            "{link}"
        );
        assert!(!reasons(&narrow, &wide).is_empty());
    }
    let reader = chain(600, "{'oneOf':[NEXT]}", "{'type':'number'}");
    assert!(reasons(&reader, &schema("{'type':'integer'}")).is_empty());
    assert!(accepts(&chain(10_000, "NEXT", "{'type':'null'}"), "null"));
}

#[test]
fn diamonds_are_not_walked_twice_or_end_at_the_budget() {
    let link = "{'properties':{'a':NEXT,'b':NEXT}}";
    let (narrow, wide) = (
        chain(300, link, "{'maximum':1}"),
        chain(300, link, "{'maximum':2}"),
    );
    assert!(reasons(&wide, &narrow).is_empty());
    assert_eq!(reasons(&narrow, &wide).len(), 1);
    let exponential = chain(60, "{'anyOf':[NEXT,NEXT]}", "{'type':'null'}");
    assert!(record_error(&exponential, "1").contains("the validation needs more than"));
}

#[test]
fn a_comparison_ends_at_its_budget() {
    let choices = joined(40, |index| {
        format!("{{'anyOf':[{{'minimum':{index}}},{{'maximum':{index}}}]}}")
    });
    let kinds = "{'anyOf':[{'type':'null'},{'type':'number'}]}";
    let writer = schema(&format!("{{'allOf':[{kinds},{choices}]}}"));
    let found = reasons(&schema("{'type':['null','number']}"), &writer);
    assert!(found[0].contains("too complex to compare"), "{found:?}");
}

#[test]
fn ten_thousand_properties() {
    let wide = |kind| {
        let properties = joined(10_000, |index| format!("'p{index}':{{'type':'{kind}'}}"));
        let required = joined(10_000, |index| format!("'p{index}'"));
        schema(&format!(
            "{{'properties':{{{properties}}},'required':[{required}],'additionalProperties':false}}"
        ))
    };
    let (integers, numbers) = (wide("integer"), wide("number"));
    assert!(reasons(&numbers, &integers).is_empty());
    assert_eq!(reasons(&integers, &numbers).len(), MAX_INCOMPATIBILITIES);
    assert!(accepts(
        &integers,
        &format!("{{{}}}", joined(10_000, |index| format!("'p{index}':1")))
    ));
}

#[test]
fn a_union_of_300_events_gains_one() {
    let events = |count| {
        let event = |index| {
            format!(
                "{{'type':'object','required':['kind'],'properties':{{'kind':{{'const':{}}}}}}}",
                count - index
            )
        };
        schema(&format!("{{'oneOf':[{}]}}", joined(count, event)))
    };
    assert_eq!(reasons(&events(301), &events(300)), [""; 0]);
    assert!(reasons(&events(300), &events(301))[0].ends_with("in its alternative 0"));
}

#[test]
fn patterns_and_unique_items_take_linear_time() {
    let text = format!("'{}!'", "a".repeat(20_000));
    assert!(record_error(&schema("{'pattern':'^(a+)+$'}"), &text).contains("does not match"));
    assert!(record_error(&schema("{'pattern':'a{5000}b'}"), &text).contains("steps"));
    assert!(accepts(&schema("{'pattern':'^[a!]{1,20001}$'}"), &text));
    let items = format!("[{}]", joined(30_000, |index| index.to_string()));
    assert!(accepts(&schema("{'uniqueItems':true}"), &items));
}

//! Verdicts and their messages.

use super::*;

/// Checks pairs of which the second schema reads the first one, and the first does not read the second one.
#[track_caller]
fn widen(parse: fn(&str) -> Schema, pairs: &[(&str, &str)]) {
    for (narrow_text, wide_text) in pairs {
        let (narrow, wide) = (parse(narrow_text), parse(wide_text));
        assert_eq!(
            reasons(&wide, &narrow),
            [""; 0],
            "{narrow_text} to {wide_text}"
        );
        assert!(
            !reasons(&narrow, &wide).is_empty(),
            "{wide_text} to {narrow_text}"
        );
    }
}

#[test]
fn types_bounds_and_constants() {
    widen(
        schema,
        &[
            ("false", "{'type':'null'}"),
            ("{'type':'integer'}", "{'type':'number'}"),
            ("{'type':'string'}", "{'type':['null','string']}"),
            (
                "{'maximum':9007199254740992}",
                "{'maximum':9007199254740993}",
            ),
            ("{'exclusiveMinimum':1}", "{'minimum':1}"),
            ("{'multipleOf':0.3}", "{'multipleOf':0.1}"),
            (
                "{'minLength':2,'maxLength':3}",
                "{'minLength':1,'maxLength':4}",
            ),
            ("{'pattern':'^a'}", "{}"),
            ("{'pattern':'^(?!a)','maxLength':1}", "{'pattern':'^(?!a)'}"),
            ("{'const':'a'}", "{'enum':['b','a']}"),
            (
                "{'enum':['a'],'format':'x'}",
                "{'enum':['a','b'],'format':'x'}",
            ),
            ("{'enum':['a','b']}", "{'type':'string','maxLength':1}"),
            ("{'type':'boolean'}", "{'enum':[true,false,1]}"),
        ],
    );
}

#[test]
fn content_models() {
    let a = "'a':{'type':'string'}";
    let closed = "'additionalProperties':false";
    let strings = "'additionalProperties':{'type':'string'}";
    widen(
        schema,
        &[
            (&format!("{{'properties':{{{a}}}}}"), "{'properties':{}}"),
            (
                &format!("{{{closed}}}"),
                &format!("{{'properties':{{{a}}},{closed}}}"),
            ),
            (&format!("{{{closed}}}"), &format!("{{{strings}}}")),
            (
                &format!("{{{strings}}}"),
                &format!("{{'properties':{{'a':{{}}}},{strings}}}"),
            ),
            (
                &format!("{{'properties':{{{a}}},{closed}}}"),
                &format!("{{{strings}}}"),
            ),
            (
                &format!("{{'properties':{{{a}}},{closed}}}"),
                &format!("{{'patternProperties':{{'^a':{{'type':'string'}}}},{closed}}}"),
            ),
            (
                &format!("{{'patternProperties':{{'^s_':{{'type':'string'}}}},{closed}}}"),
                &format!(
                    "{{'patternProperties':{{'^s_':{{'type':'string'}},'^n_':{{'type':'null'}}}},{closed}}}"
                ),
            ),
            ("{'required':['a','b']}", "{'required':['a']}"),
            ("{'maxProperties':1}", "{'maxProperties':2}"),
            (
                "{'propertyNames':{'maxLength':1}}",
                "{'propertyNames':{'maxLength':2}}",
            ),
            (
                "{'dependencies':{'a':['b','c']}}",
                "{'dependencies':{'a':['b']}}",
            ),
            (
                "{'dependencies':{'a':{'required':['b','c']}}}",
                "{'dependencies':{'a':{'required':['b']}}}",
            ),
        ],
    );
}

#[test]
fn arrays_and_tuples() {
    widen(
        schema,
        &[
            (
                "{'items':{'type':'integer'}}",
                "{'items':{'type':'number'}}",
            ),
            ("{'items':[{},{'type':'null'}]}", "{'items':[{}]}"),
            (
                "{'items':[{}],'additionalItems':false}",
                "{'items':[{},{'type':'null'}],'additionalItems':false}",
            ),
            (
                "{'items':[{'type':'null'}],'additionalItems':false}",
                "{'items':{'type':'null'}}",
            ),
            ("{'uniqueItems':true,'minItems':1}", "{'minItems':1}"),
            (
                "{'contains':{'type':'integer'}}",
                "{'contains':{'type':'number'}}",
            ),
        ],
    );
}

#[test]
fn combinators() {
    widen(
        schema,
        &[
            (
                "{'type':'string'}",
                "{'oneOf':[{'type':'null'},{'type':'string'}]}",
            ),
            (
                "{'type':['null','integer']}",
                "{'oneOf':[{'type':'number'},{'type':'null'}]}",
            ),
            (
                "{'oneOf':[{'const':1},{'const':2}]}",
                "{'oneOf':[{'const':3},{'const':2},{'const':1}]}",
            ),
            (
                "{'oneOf':[{'minimum':1},{'maximum':2}]}",
                "{'anyOf':[{'minimum':1},{'maximum':2}]}",
            ),
            (
                "{'oneOf':[{'required':['a']},{'required':['b']}]}",
                "{'anyOf':[{'required':['a']},{'required':['b']}]}",
            ),
            (
                "{'allOf':[{'minimum':1},{'maximum':2}]}",
                "{'allOf':[{'maximum':2}]}",
            ),
            ("{'not':{'type':'number'}}", "{'not':{'type':'integer'}}"),
            (
                "{'if':{'minimum':0},'then':{'maximum':1}}",
                "{'if':{'minimum':0},'then':{'maximum':2}}",
            ),
        ],
    );
}

#[test]
fn unevaluated_properties_and_items() {
    widen(
        modern,
        &[
            (
                "{'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false}",
                "{'allOf':[{'properties':{'a':{},'b':{'type':'null'}}}],'unevaluatedProperties':false}",
            ),
            (
                "{'if':{'required':['a']},'then':{'properties':{'a':{}}},'unevaluatedProperties':false}",
                "{'if':{'required':['a']},'then':{'properties':{'a':{}}},'unevaluatedProperties':false,'properties':{'b':{}}}",
            ),
            (
                "{'allOf':[{'prefixItems':[{}]}],'unevaluatedItems':false}",
                "{'allOf':[{'prefixItems':[{},{'type':'null'}]}],'unevaluatedItems':false}",
            ),
        ],
    );
}

#[test]
fn recursive_schemas_and_imports() {
    let tree = |kind| {
        format!(
            "{{'properties':{{'children':{{'items':{{'$ref':'#'}}}},'value':{{'type':'{kind}'}}}}}}"
        )
    };
    widen(schema, &[(&tree("integer"), &tree("number"))]);
    let with =
        |kind| parse_with("{'$ref':'tree'}", &[("tree", &tree(kind))], Checks::Strict).unwrap();
    assert_eq!(
        reasons(&with("integer"), &with("number")),
        ["$.value: the reader expects integer, and the writer allows number"]
    );
}

/// The answer for `b` assumes that `a` fits. It must be forgotten when `a` fails.
#[test]
fn a_failed_assumption_proves_nothing() {
    let definitions = |kind| {
        format!(
            "'definitions':{{'a':{{'type':'object','properties':{{'b':{{'$ref':'#/definitions/b'}},'z':{{'type':'{kind}'}}}}}},
            'b':{{'properties':{{'a':{{'$ref':'#/definitions/a'}}}}}}}}"
        )
    };
    let (a, b) = ("{'$ref':'#/definitions/a'}", "{'$ref':'#/definitions/b'}");
    let writer = format!("{{'items':[{a},{b}],{}}}", definitions("number"));
    let reader = format!(
        "{{'items':[{{'anyOf':[{a},{{}}]}},{b}],{}}}",
        definitions("integer")
    );
    assert_eq!(
        reasons(&schema(&reader), &schema(&writer)),
        ["$[1].a.z: the reader expects integer, and the writer allows number"]
    );
}

#[test]
fn annotations_do_not_count() {
    let first = schema("{'title':'a','type':'string','default':'a'}");
    let second = schema("{'description':'b','type':'string','format':'date','$id':'urn:b'}");
    assert!(reasons(&first, &second).is_empty() && reasons(&second, &first).is_empty());
}

#[test]
fn exception_a_new_required_property_with_a_default() {
    let writer = schema("{'additionalProperties':false}");
    let reader =
        schema("{'properties':{'a':{'default':1}},'required':['a'],'additionalProperties':false}");
    assert!(reasons(&reader, &writer).is_empty());
    assert!(accepts(&writer, "{}") && !accepts(&reader, "{}"));
}

#[test]
fn exception_a_one_of_gains_an_overlapping_object() {
    let (a, b) = (
        "{'type':'object','required':['a']}",
        "{'type':'object','required':['b']}",
    );
    let (writer, reader) = (
        schema(&format!("{{'oneOf':[{a}]}}")),
        schema(&format!("{{'oneOf':[{a},{b}]}}")),
    );
    assert!(reasons(&reader, &writer).is_empty());
    assert!(accepts(&writer, "{'a':1,'b':1}") && !accepts(&reader, "{'a':1,'b':1}"));
}

#[test]
fn messages_name_the_path_and_the_cause() {
    for (writer, reader, start) in [
        (
            "{}",
            "{'properties':{'a':{'type':'null'}}}",
            "$.a: the reader adds this property, but the writer allows any value",
        ),
        (
            "{'properties':{'a':{}},'additionalProperties':false}",
            "{'additionalProperties':false}",
            "$.a: the writer has this property, and the reader does not allow it",
        ),
        (
            "{}",
            "{'additionalProperties':false}",
            "$.*: the writer allows additional properties",
        ),
        (
            "{}",
            "{'required':['a b']}",
            "$['a b']: the reader requires this property",
        ),
        (
            "{'items':{'maxLength':5}}",
            "{'items':{'maxLength':4}}",
            "$[*]: the reader has maxLength 4, and the writer has 5",
        ),
        (
            "{}",
            "{'minimum':0.5}",
            "$: the reader has minimum 0.5, and the writer has none",
        ),
        (
            "{'enum':['a','b']}",
            "{'enum':['a']}",
            "$: the writer allows the value 'b', and the reader does not",
        ),
        (
            "{'oneOf':[{'type':'null'},{'type':'array'}]}",
            "{'oneOf':[{'type':'null'},{'type':'array','maxItems':1}]}",
            "$: the reader has maxItems 1, and the writer has none",
        ),
        (
            "{'oneOf':[{'type':'null'},{'type':'array'}]}",
            "{'oneOf':[{'type':'null'}]}",
            "$: no alternative of the reader accepts each array that the writer allows in its alternative 1",
        ),
        (
            "{'type':'integer'}",
            "{'oneOf':[{'type':'integer'},{'type':'number'}]}",
            "$: a value of the writer can fit both oneOf[0] and oneOf[1]",
        ),
    ] {
        let found = reasons(&schema(reader), &schema(writer));
        assert!(
            matches!(&found[..], [only] if only.starts_with(&json(start))),
            "{found:?}"
        );
    }
}

#[test]
fn the_lenient_policy_excuses_only_content_models() {
    let (text, number) = (
        "'properties':{'a':{'type':'string'}}",
        "'properties':{'a':{'type':'number'}}",
    );
    let (closed, numbers) = (
        "'additionalProperties':false",
        "'additionalProperties':{'type':'number'}",
    );
    for (writer, reader, is_excused) in [
        ("", text, true),
        ("", closed, true),
        ("", numbers, true),
        (&format!("{text},{closed}"), closed, true),
        ("'items':{}", &format!("'items':{{{text}}}"), true),
        ("", &format!("{text},'required':['a']"), false),
        (number, text, false),
        (numbers, text, false),
        (text, numbers, false),
        (&format!("'oneOf':[{{{number}}}]"), text, false),
        ("'additionalProperties':{'type':'null'}", numbers, false),
    ] {
        let [old, new] = [writer, reader].map(|it| schema(&format!("{{{it}}}")));
        assert!(!reasons(&new, &old).is_empty(), "{writer} to {reader}");
        let found = new.incompatibilities_under(dlog_schemas::Policy::Lenient, &old);
        assert_eq!(
            found.is_empty(),
            is_excused,
            "{writer} to {reader}: {found:?}"
        );
    }
}

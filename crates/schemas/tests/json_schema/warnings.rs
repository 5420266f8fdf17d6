//! Each keyword is checked, or has a warning.

use super::*;

fn warnings(schema: &Schema) -> Vec<String> {
    schema.warnings().iter().map(ToString::to_string).collect()
}

#[test]
fn each_unchecked_keyword_is_named_with_its_line() {
    for (keywords, expected) in [
        ("'format':'date'", "format 'date' is not checked"),
        ("'contentEncoding':'base64'", "contentEncoding"),
        ("'pattern':'^(?!a)'", "look-around"),
        ("'patternProperties':{'(b{999}){999}':{}}", "too large"),
        (
            "'$dynamicRef':'#a'",
            "'$dynamicRef' is not checked: it needs a $schema of draft 2020-12",
        ),
        ("'$ref':'#','minimum':1", "beside $ref"),
        ("'then':false", "no effect"),
        ("'maxlength':1", "'maxlength' is not checked"),
        ("'minimum':'1'", "expected a number"),
        ("'$schema':'urn:mine'", "draft 7 applies"),
        (
            "'$ref':'http://json-schema.org/draft-07/schema#'",
            "meta-schema",
        ),
    ] {
        let text = format!("// A comment.\n{{'items':{{{keywords}}},\n'contains':{{{keywords}}}}}");
        let found = warnings(&parse_with(&text, &[], Checks::Lenient).unwrap());
        assert!(
            matches!(&found[..], [one] if one.starts_with("line 2: ") && one.contains(&json(expected))),
            "{keywords}: {found:?}"
        );
    }
    let checked = modern(
        "{'title':'t','connect.index':1,'x-a':1,'properties':{'format':{'pattern':'a','default':{'b':1}}}}",
    );
    assert_eq!(warnings(&checked), [""; 0]);
    let many: Vec<_> = (0..500).map(|index| format!("'k{index}':1")).collect();
    assert_eq!(
        warnings(&schema(&format!("{{{}}}", many.join(",")))).len(),
        101
    );
}

#[test]
fn a_dynamic_reference_is_followed_or_named() {
    for (anchor, reference) in [
        ("'$dynamicAnchor':'n'", "'$dynamicRef':'#n'"),
        ("'$recursiveAnchor':true", "'$recursiveRef':'#'"),
    ] {
        let tree = format!("'$defs':{{'t':{{'$id':'tree',{anchor},'items':{{{reference}}}}}}}");
        let narrow = format!("{{'$id':'narrow',{anchor},'$ref':'tree','maxItems':1,{tree}}}");
        let at_root = modern(&narrow);
        assert!(accepts(&at_root, "[[1]]") && !accepts(&at_root, "[[1,2]]"));
        assert_eq!(warnings(&at_root), [""; 0]);
        assert_eq!(
            warnings(&modern(&format!("{{'$ref':'tree',{tree}}}"))),
            [""; 0]
        );
        let nested = warnings(&modern(&format!("{{'items':{narrow}}}")));
        assert!(nested[0].contains("is read as a $ref"), "{nested:?}");
    }
}

#[test]
fn a_meta_schema_needs_no_import_and_refuses_no_schema() {
    let reference = |path: &str| format!("'$ref':'https://json-schema.org/{path}'");
    for path in [
        "draft-04/schema#",
        "draft-07/schema",
        "draft/2019-09/meta/core",
        "draft/2020-12/schema",
    ] {
        let rule = reference(path);
        let closed = modern(&format!("{{{rule},'unevaluatedProperties':false}}"));
        assert!(
            accepts(&closed, "{'$schema':'a'}") && !accepts(&closed, "1"),
            "{path}"
        );
        assert!(accepts(
            &modern(&format!("{{'not':{{{rule}}}}}")),
            "{'$schema':1}"
        ));
        let plain = schema(&format!("{{{}}}", rule.replace("https", "http")));
        assert!(reasons(&plain, &closed).is_empty());
        assert!(!reasons(&plain, &schema("{'type':'object'}")).is_empty());
    }
    let part = reference("draft-07/schema#/definitions/nonNegativeInteger");
    assert!(accepts(&schema(&format!("{{{part}}}")), "1"));
    assert!(parse_error(&format!("{{{}}}", reference("geo"))).contains("never opened"));
}

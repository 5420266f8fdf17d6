//! The search of the contexts, aliases, and the other settings of `/config`.

use dlog_system_tests::command::Cli;

use super::api::start;
use super::command::outcome;
use super::*;

#[test]
fn a_subject_without_a_context_is_searched_in_all_contexts() {
    let (_dir, _server, registry) = start();
    let [weather, payment, other] = ["celsius", "cents", "other"].map(|it| record("R", &[it]));
    registry.register("weather-value", &weather);
    registry.register(":.a:payments-value-old", &other);
    registry.register(":.shop:payments-value", &payment);
    registry.register(":.z:payments-value", &other);
    for (subject, schema) in [
        ("payments-value", &payment),
        ("unknown", &weather),
        ("", &weather),
        (":.a:payments-value", &other),
    ] {
        assert_eq!(
            registry.get(&format!("/schemas/ids/1?subject={subject}")),
            *schema,
            "{subject}"
        );
    }
    let found = registry.done("POST /subjects/payments-value", &payment);
    assert_eq!(found["subject"], ":.shop:payments-value");
    assert_eq!(
        registry.get("/subjects/payments-value/versions/latest"),
        found
    );
    // Readers would take this id for the schema of `.shop`.
    registry.refused("POST /subjects/payments-value", &other, 40401);
    registry.refused("GET /subjects/:.a:payments-value/versions/1", NONE, 40401);
    registry.done("DELETE /subjects/:.shop:payments-value", NONE);
    assert_eq!(
        registry.get("/schemas/ids/1?subject=payments-value"),
        payment
    );
}

fn rules(rules: &[(&str, &str)]) -> Value {
    let rule = |(name, expr): &(&str, &str)| json!({"name": name, "kind": "TRANSFORM", "mode": "WRITE", "type": "CEL_FIELD", "expr": expr});
    json!({"domainRules": Value::from_iter(rules.iter().map(rule))})
}

#[test]
fn a_new_version_has_the_defaults_its_own_contract_and_the_overrides() {
    let (_dir, server, registry) = start();
    let (cli, plain) = (Cli::new(server.kafka), record("R", &["card"]));
    registry.register("t-value", &plain);
    let defaults = json!({"defaultRuleSet": rules(&[("a", "default"), ("b", "default")]), "defaultMetadata": {"properties": {"a": "default", "b": "default"}}});
    let overrides = json!({"compatibility": "FULL", "overrideRuleSet": rules(&[("mask", "override")]), "overrideMetadata": {"properties": {"c": "override"}}});
    registry.done("PUT /config", &defaults);
    registry.done("PUT /config/t-value", &overrides);
    assert_eq!(
        cli.run(&["schema", "level", "t-value", "--reset"]).unwrap(),
        "BACKWARD\n"
    );
    assert_eq!(registry.done("POST /subjects/t-value", &plain)["id"], 1);

    let own = json!({"schema": plain["schema"], "ruleSet": rules(&[("mask", "own"), ("b", "own")]), "metadata": {"properties": {"b": "own", "c": "own"}}});
    for (body, id) in [(&plain, 2), (&plain, 2), (&own, 3), (&own, 3), (&plain, 3)] {
        assert_eq!(registry.register("t-value", body), id);
        assert_eq!(registry.done("POST /subjects/t-value", body)["id"], id);
    }
    assert_eq!(
        registry.register("t-value", &record("R", &["card", "new?"])),
        4
    );
    let latest = registry.get("/schemas/ids/4");
    assert_eq!(
        latest["ruleSet"],
        rules(&[("a", "default"), ("b", "own"), ("mask", "override")])
    );
    assert_eq!(
        latest["metadata"],
        json!({"properties": {"a": "default", "b": "own", "c": "override"}})
    );
    let in_clear = cli.run(&["produce", "t", "--schema"]);
    assert!(in_clear.unwrap_err().to_string().contains("runs rules"));
    registry.done(
        "PUT /config/t-value",
        &json!({"overrideRuleSet": null, "overrideMetadata": null}),
    );
    registry.refused("GET /config/t-value", NONE, 40408);
}

#[test]
fn an_alias_stands_for_its_subject_except_in_deletions() {
    let (_dir, server, registry) = start();
    let (cli, first) = (Cli::new(server.kafka), record("R", &["x"]));
    registry.register("other", &record("Other", &[]));
    registry.register(":.shop:real", &first);
    registry.done("PUT /config/t-value", &json!({"alias": ":.shop:real"}));
    assert_eq!(registry.get("/schemas/ids/1?subject=t-value"), first);
    cli.run(&[
        "topic",
        "create",
        "t",
        "--config",
        "dlog.schema.check=payload",
    ])
    .unwrap();
    cli.run_with(&["produce", "t", "--schema"], br#"{"x": "a"}"#)
        .unwrap();
    registry.register("t-value", &record("R", &["x", "y?"]));
    assert_eq!(registry.get("/subjects/t-value/versions"), json!([1, 2]));
    assert_eq!(
        registry.done("POST /subjects/t-value", &first)["subject"],
        ":.shop:real"
    );
    let verdict = registry.done(
        "POST /compatibility/subjects/t-value/versions",
        &record("R", &["z"]),
    );
    assert_eq!(verdict["is_compatible"], false);
    registry.refused("DELETE /subjects/t-value", NONE, 42205);
    registry.refused("PUT /config/chain", &json!({"alias": "t-value"}), 42205);
    registry.done("PUT /config/t-value", &json!({"alias": ""}));
    registry.refused("GET /subjects/t-value/versions", NONE, 40401);
}

#[test]
fn a_setting_works_or_is_refused() {
    let (_dir, _server, registry) = start();
    for (name, value, code) in [
        ("validateFields", json!(true), 42205),
        ("overrideRuleset", rules(&[]), 42205),
        ("alias", json!("a"), 42205),
        ("compatibilityPolicy", json!("LOGICAL"), 42203),
        ("overrideRuleSet", json!({"rules": []}), 42210),
        ("overrideRuleSet", json!({"domainRules": [1]}), 42210),
        ("defaultRuleSet", rules(&[("a", "1"), ("a", "2")]), 42210),
        ("defaultMetadata", json!({"tags": ["PII"]}), 400),
    ] {
        let message = registry.refused(
            "PUT /config",
            &json!({"compatibility": "NONE", name: value}),
            code,
        );
        assert!(message.contains(name), "{message}");
    }
    registry.refused(
        "POST /subjects/a/versions",
        &json!({"schema": "\"int\"", "propagateSchemaTags": true}),
        42205,
    );

    let [open, wider] = ["{}", r#"{"properties":{"a":{"type":"string"}}}"#]
        .map(|it| json!({"schemaType": "JSON", "schema": it}));
    registry.register("a", &open);
    registry.refused("POST /subjects/a/versions", &wider, 409);
    registry.done(
        "PUT /config",
        &json!({"compatibilityPolicy": "lenient", "validateFields": false, "alias": ""}),
    );
    registry.done("PUT /mode/a", &json!({"mode": "READONLY"}));
    registry.done("DELETE /mode?recursive=true", NONE);
    assert_eq!(registry.register("a", &wider), 2);
}

#[test]
fn a_setting_for_an_alias_is_refused_and_names_the_target() {
    let (_dir, _server, registry) = start();
    let put = "PUT /config/al-value";
    registry.done(put, &json!({"alias": "o-value", "normalize": false}));
    for body in [
        json!({"overrideRuleSet": rules(&[("mask", "1")])}),
        json!({"compatibility": "BACKWARD"}),
        json!({"alias": "o-value", "compatibility": "FULL"}),
    ] {
        let message = registry.refused(put, &body, 42205);
        assert!(message.contains("'o-value'"), "{message}");
    }
    registry.done(put, &registry.get("/config/al-value"));
    registry.done(put, &json!({"compatibility": null}));
    registry.done(put, &json!({"alias": null, "compatibility": "FULL"}));
}

#[test]
fn a_diff_says_that_rules_or_metadata_differ() {
    let (_dir, server, registry) = start();
    let mut body = record("R", &["card"]);
    registry.register("s", &body);
    for (field, value, text) in [
        ("ruleSet", rules(&[("mask", "1")]), "their rules"),
        ("metadata", json!({"sensitive": ["a"]}), "their metadata"),
    ] {
        body[field] = value;
        registry.register("s", &body);
        let (code, output) = outcome(Cli::new(server.kafka), &["diff", "s"]);
        assert!(code == 0 && output.contains(text), "{output}");
        assert_eq!(output.lines().count(), 1, "{output}");
    }
}

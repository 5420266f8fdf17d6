//! The rules on a topic in memory.

use std::collections::{BTreeMap, HashSet};
use std::net::Ipv4Addr;

use dlog_security::acl::{Operation, Resource};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::register::{Submission, register};
use super::*;
use crate::content::{Content, Reference};
use crate::node::Caller;
use crate::rights::Access;
use crate::state::{Deleted, Encoded, Which};

/// All rights, except on the topic `secret`.
struct AllRights;

impl dlog_security::Rights for AllRights {
    fn may_on_any_topic(&self, _: Operation) -> bool {
        true
    }

    fn may(&self, _: Operation, on: Resource<'_>) -> bool {
        on.name != "secret"
    }

    fn check(&self, operation: Operation, on: Resource<'_>) -> bool {
        self.may(operation, on)
    }
}

/// Records with their offsets, and their state.
#[derive(Default)]
struct Topic {
    records: Vec<(i64, Encoded)>,
    end: i64,
    state: State,
}

impl Topic {
    fn append(&mut self, (key, value): Encoded) {
        self.state.read(self.end, &key, value.as_deref()).unwrap();
        self.records.push((self.end, (key, value)));
        self.end += 1;
    }

    fn append_text(&mut self, key: &str, value: &Value) {
        let value = (!value.is_null()).then(|| value.to_string().into_bytes());
        self.append((key.into(), value));
    }

    fn change(&mut self, decide: impl FnOnce(&Access<'_>) -> Result<Vec<Change>>) -> Result<()> {
        let caller = Caller {
            principal: "User:test".to_owned(),
            host: Ipv4Addr::LOCALHOST.into(),
            rights: std::sync::Arc::new(AllRights),
            read_only_by: None,
        };
        let state = self.state.clone();
        let changes = decide(&Access {
            caller: &caller,
            state: &state,
            has_topic: &|name| name == "t",
        })?;
        changes
            .iter()
            .flat_map(|it| state.encode(it))
            .for_each(|it| self.append(it));
        Ok(())
    }

    fn plan(&mut self, decide: impl FnOnce(&Access<'_>) -> Result<Plan>) -> Result<()> {
        self.change(|access| Ok(decide(access)?.changes))
    }

    fn register(&mut self, subject: &str, given: &Submission) -> Result<i32> {
        let mut id = 0;
        self.change(|access| {
            let done = register(access, &subject.into(), given, false)?;
            id = done.version.id;
            Ok(done.changes)
        })?;
        Ok(id)
    }

    fn remove(&mut self, subject: &str) {
        for is_hard in [false, true] {
            self.plan(|access| delete::subject(access, &subject.into(), is_hard))
                .unwrap();
        }
    }

    /// Keeps the last value of each key, and loads the state as a new node would.
    fn compact(&mut self) {
        let mut seen = HashSet::new();
        self.records.reverse();
        self.records
            .retain(|(_, (key, value))| seen.insert(key.clone()) && value.is_some());
        self.records.reverse();
        self.state = State::default();
        for (offset, (key, value)) in &self.records {
            self.state.read(*offset, key, value.as_deref()).unwrap();
        }
    }
}

fn schema(number: u32) -> Submission {
    let text = format!(r#"{{"type":"record","name":"R{number}","fields":[]}}"#);
    Submission {
        content: Content {
            schema: text,
            ..Content::default()
        },
        ..Submission::default()
    }
}

fn referring(number: u32, subject: &str, version: i32) -> Submission {
    let mut given = schema(number);
    let (name, subject) = (subject.to_owned(), subject.to_owned());
    given.content.references.push(Reference {
        name,
        subject,
        version,
    });
    given
}

fn without_checks() -> Topic {
    let mut topic = Topic::default();
    topic.append_text(
        r#"{"keytype":"CONFIG","magic":0}"#,
        &json!({"compatibilityLevel": "NONE"}),
    );
    topic
}

fn random_change(topic: &mut Topic, random: &mut StdRng) {
    let subjects = ["a", "b", "t-R", ":.other:a"];
    let subject = subjects[random.random_range(0..subjects.len())];
    let (name, number, is_hard) = (subject.into(), random.random_range(1..5), random.random());
    let mut given = match random.random_bool(0.2) {
        true => referring(random.random_range(10..12), "a", number),
        false => schema(random.random_range(0..5)),
    };
    // Many of these changes are refused.
    let _ = match random.random_range(0..10) {
        0..4 => topic.register(subject, &given).map(drop),
        4 => topic.plan(|access| delete::subject(access, &name, is_hard)),
        5 | 6 => {
            topic.plan(|access| delete::version(access, &name, Which::Number(number), is_hard))
        }
        7 => {
            (given.id, given.version) = (random.random_range(1..20), number);
            topic.change(|access| Ok(register::import(access, &name, &given, false)?.changes))
        }
        8 => {
            let config = json!({"normalize": is_hard});
            topic.plan(|access| configure::set_config(access, &name, config.as_object().unwrap()))
        }
        _ => topic.plan(|access| configure::delete_config(access, &name)),
    };
}

#[test]
fn compaction_changes_nothing_and_no_id_gets_a_second_text() {
    for seed in 0..60 {
        let (mut topic, mut random) = (without_checks(), StdRng::seed_from_u64(seed));
        let mut texts = BTreeMap::new();
        for step in 0..120 {
            random_change(&mut topic, &mut random);
            for ((subject, _), version) in topic.state.versions_after(None) {
                let first = texts
                    .entry(crate::state::id_in(subject, version.id))
                    .or_insert(version.content.clone());
                assert_eq!(*first, version.content, "seed {seed}, step {step}");
                crate::parse::imports(&topic.state, subject, &version.content).unwrap();
            }
            if random.random_bool(0.2) {
                let before = topic.state.clone();
                topic.compact();
                assert!(topic.state == before, "seed {seed}, step {step}");
            }
        }
        assert!(texts.len() > 5, "seed {seed}");
    }
}

fn foreign(subject: &str, id: i32, text: u32) -> Value {
    json!({"subject": subject, "version": 1, "id": id, "schema": schema(text).content.schema, "deleted": false})
}

#[test]
fn a_removal_covers_each_spelling_of_a_key() {
    let mut topic = Topic::default();
    for key in [
        r#"{"subject":"a","version":1,"magic":1,"keytype":"SCHEMA"}"#,
        r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":0}"#,
        r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":2,"node":0}"#,
    ] {
        topic.append_text(key, &foreign("a", 7, 0));
    }
    topic.remove("a");
    topic.compact();
    assert_eq!(topic.state.version_count(), 0);
    assert_eq!(topic.register("a", &schema(1)), Ok(8));
}

#[test]
fn a_record_of_redpanda_counts_only_at_its_offset() {
    let mut topic = Topic::default();
    let key = |subject| {
        format!(
            r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1,"seq":0,"node":0}}"#
        )
    };
    topic.append_text(&key("won"), &foreign("won", 1, 1));
    topic.append_text(&key("lost"), &foreign("lost", 1, 2));
    assert_eq!(
        (topic.state.version_count(), topic.state.disputed().count()),
        (1, 0)
    );
}

#[test]
fn adoption_keeps_the_first_text_of_an_id_and_the_highest_id() {
    let mut topic = Topic::default();
    let key =
        |subject| format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
    topic.append_text(&key("first"), &foreign("first", 1, 1));
    topic.append_text(&key("second"), &foreign("second", 1, 2));
    topic.append_text(&key("gone"), &foreign("gone", 9, 3));
    topic.append_text(&key("gone"), &Value::Null);
    assert_eq!(topic.state.disputed().count(), 1);
    topic.plan(|access| Ok(transfer::adopt(access))).unwrap();
    // This moves the first record behind the second.
    topic
        .plan(|access| delete::version(access, &"first".into(), Which::Latest, false))
        .unwrap();
    topic.compact();
    assert_eq!(
        **topic.state.content(&(".".into(), 1)).unwrap(),
        schema(1).content
    );
    assert_eq!(topic.register("new", &schema(4)), Ok(10));
    topic.append_text(
        r#"{"keytype":"CONFIG","magic":0}"#,
        &json!({"compatibilityLevel": "NONE"}),
    );
    assert_eq!(topic.register("second", &schema(2)), Ok(11));
}

#[test]
fn a_recovery_raises_the_ids_of_known_and_of_lost_contexts_once() {
    let mut topic = without_checks();
    assert_eq!(topic.register("a", &schema(0)), Ok(1));
    for _ in 0..2 {
        topic
            .change(|access| Ok(skip_lost_ids(access.state, 1)))
            .unwrap();
        topic.compact();
    }
    assert_eq!(topic.register("a", &schema(1)), Ok(1_000_002));
    assert_eq!(topic.register(":.lost:a", &schema(1)), Ok(1_000_001));
}

#[test]
fn a_diamond_has_each_import_once_and_a_cycle_is_named() {
    let mut topic = without_checks();
    topic.register("base", &schema(0)).unwrap();
    topic.register("left", &referring(1, "base", 1)).unwrap();
    topic.register("right", &referring(2, "base", -1)).unwrap();
    let mut top = referring(3, "left", 1);
    top.content
        .references
        .extend(referring(3, "right", 1).content.references);
    topic.register("top", &top).unwrap();
    // Only another registry can have written this.
    let key = r#"{"keytype":"SCHEMA","subject":"base","version":1,"magic":1}"#;
    let mut cyclic = foreign("base", 9, 0);
    cyclic["references"] = json!([{"name": "top", "subject": "top", "version": 1}]);
    topic.append_text(key, &cyclic);
    let error = topic.register("new", &referring(4, "top", 1)).unwrap_err();
    assert!(
        error.code == Code::InvalidSchema && error.message.contains("cycle"),
        "{error}"
    );
}

#[test]
fn a_chain_of_references_ends_at_the_limit() {
    let mut topic = Topic::default();
    for number in 0..=1001 {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"s{number}","version":1,"magic":1}}"#);
        let mut value = foreign(&format!("s{number}"), number + 1, number.unsigned_abs());
        if number > 0 {
            value["references"] = json!([{"name": format!("R{}", number - 1), "subject": format!("s{}", number - 1), "version": 1}]);
        }
        topic.append_text(&key, &value);
    }
    topic
        .register("within", &referring(5000, "s999", 1))
        .unwrap();
    let error = topic
        .register("beyond", &referring(5000, "s1000", 1))
        .unwrap_err();
    assert!(
        error.message.contains("more than 1000 references"),
        "{error}"
    );
}

#[test]
fn an_import_reserves_its_ids_first() {
    let ordered = transfer::in_import_order(vec![
        foreign("a", 7, 0),
        foreign(":.team:a", 3, 0),
        foreign("b", 5, 1),
    ]);
    let expected = [
        json!({"context": ".", "lastId": 1_000_007}),
        json!({"context": ".team", "lastId": 1_000_003}),
    ];
    assert_eq!((&ordered[..2], ordered.len()), (&expected[..], 5));
}

#[test]
fn metadata_are_a_small_object() {
    for metadata in [json!(5), json!({"properties": {"a": "x".repeat(64 << 10)}})] {
        let mut given = schema(0);
        given.content.metadata = Some(metadata.into());
        assert_eq!(
            Topic::default().register("a", &given).unwrap_err().code,
            Code::InvalidSchema
        );
    }
}

#[test]
fn an_alias_gives_no_right_on_its_target() {
    let (mut topic, alias) = (Topic::default(), "t-value".into());
    let config = json!({"alias": "secret-value"});
    let set =
        topic.plan(|access| configure::set_config(access, &alias, config.as_object().unwrap()));
    assert_eq!(set.unwrap_err().code, Code::Forbidden);
    topic.append_text(r#"{"keytype":"CONFIG","subject":"t-value"}"#, &config);
    let read = topic.change(|access| {
        crate::resolve::version(access, &alias, |it| {
            access.state.find(it, Which::Latest, Deleted::Hidden)
        })?;
        Ok(Vec::new())
    });
    assert_eq!(read.unwrap_err().code, Code::Forbidden);
}

#[test]
fn a_contract_keeps_its_id_in_the_spelling_of_another_registry() {
    let (mut topic, mut stored) = (without_checks(), foreign("a", 7, 0));
    stored["metadata"] = json!({"properties": {"confluent:version": "1"}});
    stored["ruleSet"] = json!({"domainRules": [{"name": "r", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "T", "tags": ["A", "B"], "disabled": false}]});
    topic.append_text(r#"{"keytype":"SCHEMA","subject":"a","version":1}"#, &stored);
    let rules = json!({"migrationRules": [], "domainRules": [{"name": "r", "type": "T", "tags": ["B", "A"], "doc": null}]});
    topic.append_text(
        r#"{"keytype":"CONFIG","subject":"a"}"#,
        &json!({"overrideRuleSet": rules}),
    );
    let mut given = schema(0);
    given.content.metadata = Some(json!({"tags": {}}).into());
    assert_eq!(topic.register("a", &given), Ok(7));
    assert_eq!(topic.register("a", &schema(1)), Ok(8));
    let new = topic.state.content(&(".".into(), 8)).unwrap();
    assert_eq!(new.property("confluent:version"), Some("2"));
    assert_eq!(
        new.rule_set.as_ref().unwrap()["domainRules"][0]["mode"],
        "WRITEREAD"
    );
}

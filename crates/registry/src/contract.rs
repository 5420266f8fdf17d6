//! The metadata and the rules of a version, which Confluent calls its data contract. Serializers run the rules.
//!
//! A new version has three layers of each: the default of the settings, its own, and the override. A later layer wins.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use crate::content::Content;
use crate::settings::Config;

const MIGRATION_RULES: &str = "migrationRules";

/// The fields of a rule set that have rules.
const RULE_LISTS: [&str; 3] = [MIGRATION_RULES, "domainRules", "encodingRules"];

/// The settings with the default and the override of the metadata.
pub(crate) const METADATA_SETTINGS: [&str; 2] = ["defaultMetadata", "overrideMetadata"];

/// The settings with the default and the override of the rules.
pub(crate) const RULE_SETTINGS: [&str; 2] = ["defaultRuleSet", "overrideRuleSet"];

/// The place in the metadata where Confluent's registry repeats the number of the version.
const VERSION_POINTER: &str = "/properties/confluent:version";

/// Metadata and rules.
pub(crate) struct Contract {
    pub metadata: Option<Box<Value>>,
    pub rule_set: Option<Box<Value>>,
}

impl Contract {
    /// Applies the settings to a submitted schema. Serializers register only the text, so a missing part comes from `earlier`.
    pub fn new(config: &Config, given: &Content, earlier: &Content) -> Self {
        let layered = |[default, overriding]: [&str; 2], own: Option<&Value>| {
            let layers = [config.get(default), own, config.get(overriding)];
            let objects = layers.into_iter().flatten().filter(|it| it.is_object());
            objects.cloned().reduce(merged).map(Box::new)
        };
        let metadata = given.metadata.as_deref().or(earlier.metadata.as_deref());
        let rule_set = given.rule_set.as_deref().or(earlier.rule_set.as_deref());
        let mut rule_set = layered(RULE_SETTINGS, rule_set);
        if let Some(rule_set) = &mut rule_set {
            complete_rules(rule_set);
        }
        Self {
            metadata: layered(METADATA_SETTINGS, metadata),
            rule_set,
        }
    }

    /// Whether a stored schema has this contract. Clients and registries differ in the empty fields that they write.
    pub fn describes(&self, stored: &Content) -> bool {
        let mut stored = Self::new(&Config::new(), stored, stored);
        if self
            .metadata
            .as_ref()
            .is_none_or(|it| it.pointer(VERSION_POINTER).is_none())
            && let Some(number) = stored
                .metadata
                .as_mut()
                .and_then(|it| it.pointer_mut(VERSION_POINTER))
        {
            *number = Value::Null;
        }
        let parts = |it: &Self| {
            [&it.metadata, &it.rule_set].map(|part| part.as_deref().and_then(canonical))
        };
        parts(self) == parts(&stored)
    }
}

/// Updates the number of the version, if the metadata have it.
pub(crate) fn renumber(content: &mut Content, version: i32) {
    if let Some(number) = content
        .metadata
        .as_mut()
        .and_then(|it| it.pointer_mut(VERSION_POINTER))
    {
        *number = version.to_string().into();
    }
}

/// Merges two objects. An entry of a map or a list replaces the earlier entry with its name.
fn merged(mut earlier: Value, later: Value) -> Value {
    let Value::Object(later) = later else {
        return earlier;
    };
    let name_of = |entry: &Value| entry.get("name").unwrap_or(entry).to_string();
    for (field, value) in later.into_iter().filter(|(_, it)| !it.is_null()) {
        match (&mut earlier[field], value) {
            (Value::Object(old), Value::Object(new)) => old.extend(new),
            (Value::Array(old), Value::Array(new)) => {
                let names: HashSet<_> = new.iter().map(name_of).collect();
                old.retain(|entry| !names.contains(&name_of(entry)));
                old.extend(new);
            }
            (old, new) => *old = new,
        }
    }
    earlier
}

/// Returns a value without empty fields, and with sorted lists of strings. serde_json limits the depth to 128.
fn canonical(value: &Value) -> Option<Value> {
    match value {
        Value::Null | Value::Bool(false) => None,
        Value::Array(items) => {
            let mut items: Vec<_> = items.iter().filter_map(canonical).collect();
            // The sort is stable, so rules keep their order.
            items.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
            (!items.is_empty()).then(|| items.into())
        }
        Value::Object(fields) => {
            let fields: Map<_, _> = fields
                .iter()
                .filter_map(|(name, it)| Some((name.clone(), canonical(it)?)))
                .collect();
            (!fields.is_empty()).then(|| fields.into())
        }
        _ => Some(value.clone()),
    }
}

fn kind(rule: &Value) -> &str {
    rule["kind"].as_str().unwrap_or("TRANSFORM")
}

fn mode(rule: &Value) -> &str {
    rule["mode"].as_str().unwrap_or("WRITEREAD")
}

/// Writes the default kind and mode into each rule. Some serializers skip a rule without them.
fn complete_rules(rule_set: &mut Value) {
    for list in RULE_LISTS {
        let rules = rule_set.get_mut(list).and_then(Value::as_array_mut);
        for rule in rules.into_iter().flatten().filter(|it| it.is_object()) {
            rule["kind"] = json!(kind(rule));
            rule["mode"] = json!(mode(rule));
        }
    }
}

/// Returns all rules of a rule set.
pub(crate) fn rules(rule_set: &Value) -> impl Iterator<Item = &Value> {
    RULE_LISTS
        .iter()
        .filter_map(|list| rule_set[list].as_array())
        .flatten()
}

/// Returns a rule that changes records before they are written, such as a mask or an encryption.
pub(crate) fn write_transform(content: &Content) -> Option<&Value> {
    rules(content.rule_set.as_ref()?).find(|rule| {
        rule["disabled"] != true && kind(rule) == "TRANSFORM" && mode(rule).starts_with("WRITE")
    })
}

fn fields(object: &Value) -> Result<impl Iterator<Item = (&str, &Value)>, String> {
    let fields = object.as_object().ok_or("it is not an object")?.iter();
    Ok(fields
        .filter(|(_, it)| !it.is_null())
        .map(|(name, it)| (name.as_str(), it)))
}

fn wrong_field(name: &str) -> String {
    format!("its field '{name:.100}' is unknown, or has a wrong type")
}

/// Checks the form of metadata.
pub(crate) fn check_metadata(metadata: &Value) -> Result<(), String> {
    let is_names = |value: &Value| {
        value
            .as_array()
            .is_some_and(|it| it.iter().all(Value::is_string))
    };
    fields(metadata)?.try_for_each(|field| match field {
        ("tags", Value::Object(tags)) if tags.values().all(is_names) => Ok(()),
        ("properties", Value::Object(_)) => Ok(()),
        ("sensitive", names) if is_names(names) => Ok(()),
        (name, _) => Err(wrong_field(name)),
    })
}

/// Refuses a rule set with rules that serializers would skip.
pub(crate) fn check_rule_set(rule_set: &Value) -> Result<(), String> {
    fields(rule_set)?.try_for_each(|field| match field {
        ("enableAt", Value::String(_)) => Ok(()),
        (list, Value::Array(rules)) if RULE_LISTS.contains(&list) => {
            rules.iter().try_for_each(|rule| check_rule(list, rule))
        }
        (name, _) => Err(wrong_field(name)),
    })?;
    let mut names = HashSet::new();
    match rules(rule_set)
        .filter_map(|rule| rule["name"].as_str())
        .find(|name| !names.insert(*name))
    {
        Some(name) => Err(format!("two rules have the name '{name:.100}'")),
        None => Ok(()),
    }
}

fn check_rule(list: &str, rule: &Value) -> Result<(), String> {
    let text = |field: &str| rule[field].as_str().filter(|it| !it.is_empty());
    let (name, _) = text("name")
        .zip(text("type"))
        .ok_or("each rule needs a name and a type")?;
    let modes = match list {
        MIGRATION_RULES => ["UPGRADE", "DOWNGRADE", "UPDOWN"],
        _ => ["WRITE", "READ", "WRITEREAD"],
    };
    if !modes.contains(&mode(rule)) {
        return Err(format!(
            "the rule '{name:.100}' needs one of the modes {}",
            modes.join(", ")
        ));
    }
    if !["TRANSFORM", "CONDITION"].contains(&kind(rule)) {
        return Err(format!(
            "the rule '{name:.100}' needs the kind TRANSFORM or CONDITION"
        ));
    }
    Ok(())
}

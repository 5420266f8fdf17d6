//! Names the data of another registry that this one cannot honour.

use std::collections::BTreeSet;

use serde_json::Value;

use super::described;
use crate::content::Content;
use crate::contract::{self, METADATA_SETTINGS, RULE_SETTINGS};
use crate::record::Change;
use crate::records::Bundle;
use crate::settings::{self, Config};
use crate::state::{Deleted, State, id_in};
use crate::subject::{self, Name};

/// The most warnings in an answer.
const MAX_WARNINGS: usize = 1_000;

/// The most bytes of schemas that an adoption parses.
const MAX_PARSED_BYTES: usize = 32 << 20;

/// The property that marks the metadata whose sensitive values Confluent's registry has encrypted.
const ENCRYPTED_PROPERTY: &str = "__enc__";

/// Returns the warnings of an adoption.
pub(super) fn in_state(state: &State) -> Vec<String> {
    let configs = state
        .configs()
        .iter()
        .flat_map(|(scope, config)| in_config(scope, config));
    let versions = state
        .versions_after(None)
        .flat_map(|((subject, _), version)| in_content(subject, &version.content));
    let records = state.unsupported().cloned();
    limited(
        records
            .chain(configs)
            .chain(versions)
            .chain(unparsable(state)),
    )
}

/// Returns the warnings of an import.
pub(super) fn in_changes(changes: &[Change]) -> Vec<String> {
    limited(changes.iter().flat_map(|change| match change {
        Change::Config(scope, Some(config)) => in_config(scope, config),
        Change::Version((subject, _), Some(version)) => in_content(subject, &version.content),
        _ => Vec::new(),
    }))
}

fn limited(warnings: impl Iterator<Item = String>) -> Vec<String> {
    let mut distinct = BTreeSet::new();
    distinct.extend(warnings);
    let mut list = Vec::from_iter(distinct);
    if list.len() > MAX_WARNINGS {
        let rest = list.split_off(MAX_WARNINGS).len();
        list.push(format!("{rest} further warnings are not shown"));
    }
    list
}

fn in_config(scope: &str, config: &Config) -> Vec<String> {
    let warning = |(name, value): (&String, &Value)| {
        let is_rule_set = RULE_SETTINGS.contains(&name.as_str());
        let is_contract = is_rule_set || METADATA_SETTINGS.contains(&name.as_str());
        let fault = match settings::checked(scope, name, value) {
            Err(error) => format!("cannot be honoured. {error}"),
            Ok(_) if is_rule_set && encrypts(value) => NO_KEYS.to_owned(),
            Ok(_) if is_contract && subject::is_wide(scope) => {
                "also applies to subjects with other settings of their own, unlike in Confluent's registry".to_owned()
            }
            Ok(_) => return None,
        };
        Some(format!("{name:.100} of {} {fault}", described(scope)))
    };
    config.iter().filter_map(warning).collect()
}

const NO_KEYS: &str = "has a rule that encrypts, and this registry stores no encryption keys: its clients still need the old registry";

fn encrypts(rule_set: &Value) -> bool {
    contract::rules(rule_set)
        .any(|rule| rule["type"] == "ENCRYPT" || rule["type"] == "ENCRYPT_PAYLOAD")
}

fn in_content(subject: &str, content: &Content) -> Vec<String> {
    let mut warnings = Vec::new();
    if content.rule_set.as_deref().is_some_and(encrypts) {
        warnings.push(format!("'{subject}' {NO_KEYS}"));
    }
    if content.property(ENCRYPTED_PROPERTY).is_some() {
        warnings.push(format!(
            "'{subject}' has sensitive metadata that only the old registry can decrypt"
        ));
    }
    warnings
}

/// Names the subjects whose latest version cannot be parsed.
fn unparsable(state: &State) -> Vec<String> {
    let latest = |subject: &Name| state.versions(subject, Deleted::Hidden).next_back();
    let (mut warnings, mut bytes) = (Vec::new(), 0);
    for ((subject, number), version) in state.subjects().into_iter().filter_map(latest) {
        if bytes > MAX_PARSED_BYTES {
            let mib = MAX_PARSED_BYTES >> 20;
            warnings.push(format!(
                "the subjects from '{subject}' on were not parsed: the check ends after {mib} MiB"
            ));
            break;
        }
        let bundle = Bundle::new(state, &id_in(subject, version.id), false);
        bytes += bundle.as_ref().map_or(0, Bundle::bytes);
        if let Err(error) = bundle.and_then(|it| it.parse()) {
            warnings.push(format!("version {number} of '{subject}' is served, but cannot be compared or decoded here. {error}"));
        }
    }
    warnings
}

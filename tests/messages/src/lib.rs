//! Samples of the JSON that releases write between nodes and on disk, and a check that today's types fit them.
//!
//! During a rolling upgrade nodes of two releases work in one cluster, and until its end each node can go back to the older
//! release. So each type must read what older releases write, and write what they read.
//!
//! # What a release does with JSON of a newer release
//!
//! | it finds | it does |
//! |---|---|
//! | an unknown field | It skips the field, and leaves it out when it writes the message, the record or a snapshot again. Only `std::ops::Range` refuses unknown fields. |
//! | an unknown `PeerRequest`, or `Command` in it | It answers `Unavailable`, and changes nothing. A node repeats a command that gets this answer until its time is over. |
//! | an unknown `PeerAnswer` | The request fails with an I/O error, as if the connection had broken. |
//! | an unknown request of Raft | It answers `Failed`. The sender counts the node as unreachable. |
//! | an unknown `MetadataRecord` in an entry or a snapshot from the leader | It answers `Failed`, and gets no metadata from then on. |
//! | an unknown `MetadataRecord` on its disk | It does not start. |
//! | an unknown variant of an enum inside a message or record | The same as for an unknown message or record. |
//!
//! # How to change such a type
//!
//! - A new field is optional: `#[serde(default)]`, or an `Option`. Its default means what older releases do.
//! - A field that a release requires stays, with its name and type.
//! - A new variant goes only to nodes that know it, or its sender handles the answer of an older node as in the table.
//!   Add a sample to `newer/TYPE.json`, and say there how older nodes are spared.
//! - A new variant of [`MetadataRecord`], or of an enum in one, raises `ENCODING_VERSION`. `since_version` returns the new version for
//!   it, and the controller writes it only when `MetadataImage::level` has reached that version. The level rises as soon as all nodes
//!   can read it, and no node can go back to the older release after that.
//!
//! [`MetadataRecord`]: ../dlog_metadata/record/enum.MetadataRecord.html
//!
//! # The files
//!
//! `RELEASE/TYPE.json` has one sample or more for each variant that the release knows, with a value in each optional field. The
//! release's own code wrote them, and they never change. `newer/TYPE.json` has what was added since the last release.
//!
//! For a new release, write a folder with its samples, name it in `RELEASES`, and remove `newer`:
//!
//! ```sh
//! DLOG_RELEASE=<name> cargo test --workspace --lib released
//! ```

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// The releases with samples, oldest first.
const RELEASES: [&str; 5] = ["7db9643", "84e6af41", "1ab28e9f", "a9d0fbaf", "e5d09b35"];

/// The folder with what was added since the last release.
const NEWER: &str = "newer";

/// A field that no type has.
const UNKNOWN: &str = "a field of a newer release";

/// Checks that today's `T` reads the samples of all releases, that those releases can read what `T` writes, and that each
/// variant of `T` has a sample.
///
/// # Panics
/// When one of this does not hold.
pub fn check<T: Serialize + DeserializeOwned>(name: &str) {
    check_with(name, |text| {
        let read: T = serde_json::from_str(text)?;
        serde_json::to_value(read)
    });
}

/// As [`check`], for a type that is read and written by `rewrite`.
///
/// # Panics
/// As [`check`].
pub fn check_with(name: &str, rewrite: impl Fn(&str) -> serde_json::Result<Value>) {
    if let Some(release) = std::env::var_os("DLOG_RELEASE") {
        write_release(&folder().join(release), name, &rewrite);
        return;
    }
    for release in RELEASES {
        for sample in released(release, name) {
            let read = |sample: &Value| {
                rewrite(&sample.to_string()).unwrap_or_else(|error| {
                    panic!("{name} of release {release} cannot be read any more: {error}\n{sample}")
                })
            };
            if let Err(missing) = includes(&read(&sample), &sample) {
                panic!("release {release} requires this of {name}: {missing}\n{sample}");
            }
            let mut longer = sample;
            add_unknown_fields(&mut longer);
            read(&longer);
        }
    }
    for sample in all(name) {
        let read = rewrite(&sample.to_string());
        assert!(read.is_ok(), "{name} cannot be read: {read:?}\n{sample}");
    }
    let known: BTreeSet<_> = all(name).iter().map(variant).collect();
    for new in variants(&rewrite) {
        assert!(
            known.contains(&new),
            "{name} has the new variant {new}. Older releases cannot read it: see the documentation of `tests/messages`, \
             and add a sample to tests/messages/{NEWER}/{name}.json"
        );
    }
}

/// The samples that a release wrote of a type; none when it did not have the type.
///
/// # Panics
/// When the file is damaged.
pub fn released(release: &str, name: &str) -> Vec<Value> {
    parse(&folder().join(release).join(format!("{name}.json")))
}

/// The samples of a type that were added since the last release.
///
/// # Panics
/// When the file is damaged, or does not say what older nodes do.
pub fn newer(name: &str) -> Vec<Value> {
    let added = released(NEWER, name).into_iter().map(|mut entry| {
        let reason = entry["older_nodes"].as_str().unwrap_or_default();
        assert!(
            !reason.is_empty(),
            "{NEWER}/{name}.json: `older_nodes` must say how nodes of older releases are spared"
        );
        entry["sample"].take()
    });
    added.collect()
}

/// All samples of a type.
fn all(name: &str) -> Vec<Value> {
    let old = RELEASES.iter().flat_map(|release| released(release, name));
    old.chain(newer(name)).collect()
}

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn parse(path: &Path) -> Vec<Value> {
    match fs::read(path) {
        Ok(text) => serde_json::from_slice(&text)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display())),
        Err(_) => Vec::new(),
    }
}

/// Writes the samples of the newest release and those that were added since, as today's code writes them.
fn write_release(folder: &Path, name: &str, rewrite: impl Fn(&str) -> serde_json::Result<Value>) {
    let last = RELEASES.last().map(|release| released(release, name));
    let samples = last.into_iter().flatten().chain(newer(name));
    let lines: Vec<_> = samples
        .map(|sample| match rewrite(&sample.to_string()) {
            Ok(written) => written.to_string(),
            Err(error) => panic!("{name}: {error}\n{sample}"),
        })
        .collect();
    fs::create_dir_all(folder).expect("the folder of the samples can be made");
    let text = format!("[\n{}\n]\n", lines.join(",\n"));
    fs::write(folder.join(format!("{name}.json")), text).expect("the samples can be written");
}

/// The name of a sample's variant: in the field `type`, or the only key, or the whole text.
fn variant(sample: &Value) -> String {
    let tag = sample.get("type").and_then(Value::as_str);
    let key = || Some(sample.as_object()?.keys().next()?.as_str());
    tag.or_else(|| sample.as_str())
        .or_else(key)
        .unwrap_or_default()
        .to_owned()
}

/// The variants of a type, which serde lists when it meets an unknown one; none of a struct.
fn variants(rewrite: impl Fn(&str) -> serde_json::Result<Value>) -> Vec<String> {
    let Err(error) = rewrite(&json!({ "type": UNKNOWN }).to_string()) else {
        return Vec::new();
    };
    let error = error.to_string();
    let listed = error
        .strip_prefix("unknown variant ")
        .and_then(|rest| rest.split_once(", expected "));
    let names = listed.into_iter().flat_map(|(_, names)| names.split('`'));
    names.skip(1).step_by(2).map(str::to_owned).collect()
}

/// Whether `written` has all that `sample` has. It may have more fields.
fn includes(written: &Value, sample: &Value) -> Result<(), String> {
    match (written, sample) {
        (Value::Object(written), Value::Object(sample)) => {
            sample.iter().try_for_each(|(name, expected)| {
                let found = written.get(name);
                let found = found.ok_or_else(|| format!("the field `{name}`"))?;
                includes(found, expected).map_err(|missing| format!("{missing} in `{name}`"))
            })
        }
        (Value::Array(written), Value::Array(sample)) if written.len() == sample.len() => {
            let mut pairs = written.iter().zip(sample);
            pairs.try_for_each(|(written, sample)| includes(written, sample))
        }
        _ if written == sample => Ok(()),
        _ => Err(format!("{sample} instead of {written}")),
    }
}

/// Adds a field that no release knows to every object that may get one.
fn add_unknown_fields(sample: &mut Value) {
    match sample {
        Value::Object(fields) => {
            fields.values_mut().for_each(add_unknown_fields);
            // An object with one field may stand for a variant.
            let is_range = fields.len() == 2
                && ["start", "end"]
                    .iter()
                    .all(|name| fields.contains_key(*name));
            if fields.len() > 1 && !is_range {
                let value = Value::Object(Map::from_iter([("x".to_owned(), json!([1, null]))]));
                fields.insert(UNKNOWN.to_owned(), value);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(add_unknown_fields),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_releases_must_find_what_they_require() {
        let includes = |written, sample| includes(&written, &sample);
        assert_eq!(includes(json!({"a": 1, "new": 2}), json!({"a": 1})), Ok(()));
        let missing = includes(json!({"m": {"b": 1}}), json!({"m": {"a": 1}}));
        assert_eq!(missing, Err("the field `a` in `m`".to_owned()));
        assert!(
            includes(json!([1, 2]), json!([1])).is_err(),
            "a longer tuple"
        );
        assert!(includes(json!({"a": "1"}), json!({"a": 1})).is_err());
    }

    #[test]
    fn variants_are_those_that_serde_knows() {
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Kind {
            First(u32),
            SecondOne,
        }
        let known = variants(|text| serde_json::to_value(serde_json::from_str::<Kind>(text)?));
        assert_eq!(known, ["first", "second_one"]);
        assert_eq!(variant(&json!({"first": 1})), "first");
        assert_eq!(variant(&json!("second_one")), "second_one");
    }
}

//! `dlog schema list`, `show` and `diff`.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::Path;

use anyhow::{Result, bail};
use clap::Args;
use dlog_cli_common::connection;
use dlog_cli_common::registry::{Api, encoded};
use dlog_cli_common::text::write_escaped;
use serde_json::{Value, json};
use similar::TextDiff;

use super::file::read_schema;
use crate::commands::remote::access::print_table;

/// The number of subjects in one answer.
const PAGE_SUBJECTS: usize = 200;

#[derive(Args, Debug)]
pub struct ListArgs {
    /// Only the subjects that begin with this.
    prefix: Option<String>,
    /// Also list deleted versions.
    #[arg(long)]
    deleted: bool,
    /// List all versions.
    #[arg(long)]
    versions: bool,
}

#[derive(Args, Debug)]
pub struct ShowArgs {
    /// The subject.
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// A number, or latest.
    #[arg(default_value = "latest")]
    version: String,
    /// Look up a schema id instead of a subject.
    #[arg(long, conflicts_with = "subject")]
    id: Option<i32>,
}

#[derive(Args, Debug)]
pub struct DiffArgs {
    /// The subject.
    subject: String,
    /// A number, latest, or a file; by default the version before the latest.
    from: Option<String>,
    /// A number, latest, or a file.
    #[arg(default_value = "latest")]
    to: String,
}

pub async fn list(api: &Api, arguments: &ListArgs) -> Result<()> {
    let prefix = encoded(arguments.prefix.as_deref().unwrap_or_default());
    let (deleted, only_latest) = (arguments.deleted, !arguments.versions);
    let mut rows = vec![["SUBJECT", "VERSION", "ID", "FORMAT", ""].map(str::to_owned)];
    for offset in (0..).step_by(PAGE_SUBJECTS) {
        let target = format!(
            "/schemas?subjectPrefix={prefix}&deleted={deleted}&latestOnly={only_latest}&offset={offset}&limit={PAGE_SUBJECTS}"
        );
        let page: Vec<Value> = serde_json::from_value(api.get(&target).await?)?;
        for it in &page {
            let (subject, format) = (
                it["subject"].as_str().unwrap_or_default(),
                it["schemaType"].as_str().unwrap_or("AVRO"),
            );
            let (version, id, is_deleted) = (&it["version"], &it["id"], it["deleted"] == true);
            if api.prints_json {
                connection::print_json(
                    &json!({"subject": subject, "version": version, "id": id, "format": format, "deleted": is_deleted}),
                )?;
            } else {
                let state = if is_deleted { "deleted" } else { "" };
                rows.push(
                    [
                        subject,
                        &version.to_string(),
                        &id.to_string(),
                        format,
                        state,
                    ]
                    .map(str::to_owned),
                );
            }
        }
        if page.len() < PAGE_SUBJECTS {
            break;
        }
    }
    if !api.prints_json {
        print_table(&rows)?;
    }
    Ok(())
}

async fn version(api: &Api, subject: &str, version: &str) -> Result<Value> {
    // A number names a deleted version too.
    let deleted = version != "latest";
    api.get(&format!(
        "/subjects/{}/versions/{}?deleted={deleted}",
        encoded(subject),
        encoded(version)
    ))
    .await
}

pub async fn show(api: &Api, arguments: &ShowArgs) -> Result<()> {
    let found = match (&arguments.subject, arguments.id) {
        (Some(subject), _) => version(api, subject, &arguments.version).await?,
        (None, id) => {
            api.get(&format!("/schemas/ids/{}", id.unwrap_or_default()))
                .await?
        }
    };
    match api.prints_json {
        true => connection::print_json(&found),
        false => print(&in_lines(found["schema"].as_str().unwrap_or_default())),
    }
}

pub async fn diff(api: &Api, DiffArgs { subject, from, to }: &DiffArgs) -> Result<()> {
    let from = match from {
        Some(from) => from.clone(),
        None => {
            let target = format!("/subjects/{}/versions", encoded(subject));
            let numbers: Vec<i32> = serde_json::from_value(api.get(&target).await?)?;
            let [.., before, _] = numbers[..] else {
                bail!("{subject} has only one version; name a file to compare it with");
            };
            before.to_string()
        }
    };
    let ((old_name, old, old_version), (new_name, new, new_version)) = (
        side(api, subject, &from).await?,
        side(api, subject, to).await?,
    );
    if let (Some(before), Some(after)) = (old_version, new_version) {
        for (field, what) in [
            ("ruleSet", "rules"),
            ("metadata", "metadata"),
            ("references", "references"),
        ] {
            if before[field] != after[field] {
                connection::note(&format!(
                    "the versions differ in their {what}: see `dlog schema show {subject} VERSION --json`"
                ));
            }
        }
    }
    let lines = TextDiff::from_lines(&old, &new);
    let text = lines
        .unified_diff()
        .header(&old_name, &new_name)
        .to_string();
    match api.prints_json {
        true => connection::print_json(&json!({"from": old_name, "to": new_name, "diff": text})),
        false => print(&text),
    }
}

/// Returns the name and the lines of a version or a file, and all fields of a version.
async fn side(api: &Api, subject: &str, name: &str) -> Result<(String, String, Option<Value>)> {
    if name != "latest" && name.parse::<i32>().is_err() {
        let text = read_schema(Path::new(name))?;
        let text = dlog_schemas::compact_json(&text).unwrap_or(text);
        return Ok((name.to_owned(), in_lines(&text), None));
    }
    let found = version(api, subject, name).await?;
    let text = in_lines(found["schema"].as_str().unwrap_or_default());
    let name = format!("{subject} version {}", found["version"]);
    Ok((name, text, Some(found)))
}

fn print(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    match out.is_terminal() {
        true => write_escaped(&mut out, text.as_bytes())?,
        false => out.write_all(text.as_bytes())?,
    }
    Ok(())
}

/// Gives each value of a JSON text a line. Fields keep their order, and numbers their digits. Other texts stay.
fn in_lines(schema: &str) -> String {
    if serde_json::from_str::<serde::de::IgnoredAny>(schema).is_err() {
        return format!("{}\n", schema.trim_end());
    }
    let (mut text, mut depth) = (String::new(), 0);
    let new_line =
        |text: &mut String, depth: usize| text.extend(["\n", &"  ".repeat(depth.min(100))]);
    let mut letters = schema.chars();
    while let Some(letter) = letters.next() {
        if matches!(letter, '}' | ']') {
            depth -= 1;
            text.truncate(text.trim_end().len());
            if !text.ends_with(['{', '[']) {
                new_line(&mut text, depth);
            }
        }
        if !letter.is_whitespace() {
            text.push(letter);
        }
        depth += usize::from(matches!(letter, '{' | '['));
        match letter {
            '{' | '[' | ',' => new_line(&mut text, depth),
            ':' => text.push(' '),
            '"' => copy_string(&mut letters, &mut text),
            _ => {}
        }
    }
    text + "\n"
}

/// Copies the rest of a JSON string, with its closing quote.
fn copy_string(letters: &mut impl Iterator<Item = char>, text: &mut String) {
    while let Some(letter) = letters.next() {
        text.push(letter);
        match letter {
            '\\' => text.extend(letters.next()),
            '"' => return,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_gets_lines_and_keeps_its_values() {
        let lines = in_lines(r#"{"z": [1.50, { }], "a":"x, {\" y"}"#);
        assert_eq!(
            lines,
            "{\n  \"z\": [\n    1.50,\n    {}\n  ],\n  \"a\": \"x, {\\\" y\"\n}\n"
        );
        assert_eq!(in_lines("message A { }"), "message A { }\n");
    }
}

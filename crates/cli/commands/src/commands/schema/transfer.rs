//! `dlog schema adopt`, `export` and `import`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use dlog_cli_common::connection::{self, note};
use dlog_cli_common::paths;
use dlog_cli_common::registry::{Api, encoded, note_warnings};
use serde_json::{Value, json};

use super::source::{MAX_IMPORT_BYTES, PAGE_ENTRIES, Source, SourceLogin};
use super::{download, file};

/// A request of an import has more bytes only if it has a single entry.
const REQUEST_BYTES: usize = 1 << 20;

#[derive(Args, Debug)]
pub struct ImportArgs {
    /// The output of `dlog schema export`, or the responses of another registry to GET /schemas?deleted=true; - is
    /// standard input.
    #[arg(value_parser = paths::parser(), required_unless_present = "from")]
    file: Option<PathBuf>,
    /// Read the versions and settings of the registry at this URL, with all contexts and deleted versions.
    #[arg(long, value_name = "URL", conflicts_with = "file")]
    from: Option<String>,
    #[command(flatten)]
    login: SourceLogin,
}

pub async fn adopt(api: &Api, yes: bool, dry_run: bool) -> Result<()> {
    let (method, result) = if dry_run {
        ("GET", "would adopt")
    } else {
        ("POST", "adopted")
    };
    if !dry_run && !yes {
        // An older node has no preview.
        note_warnings(&api.get("/dlog/adopt").await.unwrap_or_default());
    }
    connection::confirm(
        "Adopt the topic _schemas? The registry that uses it now cannot write to it afterwards.",
        yes || dry_run,
    )?;
    let done = api.call(method, "/dlog/adopt", String::new()).await?;
    note_warnings(&done);
    for disputed in done["disputed"].as_array().into_iter().flatten() {
        let (id, context) = (&disputed["id"], &disputed["context"]);
        note(&format!(
            "the id {id} of the context {context} has several schemas; the first one counts"
        ));
    }
    let (subjects, versions, ids) = (&done["subjects"], &done["versions"], &done["ids"]);
    api.report(
        &done,
        &format!("{result} {subjects} subjects with {versions} versions and {ids} ids"),
    )
}

pub async fn export(api: &Api) -> Result<()> {
    let mut target = "/dlog/export".to_owned();
    loop {
        let page = api.get(&target).await?;
        page["entries"]
            .as_array()
            .into_iter()
            .flatten()
            .try_for_each(connection::print_json)?;
        let (Some(subject), version) = (page["next"][0].as_str(), &page["next"][1]) else {
            return Ok(());
        };
        target = format!(
            "/dlog/export?subject={}&version={version}",
            encoded(subject)
        );
    }
}

pub async fn import(api: &Api, arguments: &ImportArgs) -> Result<()> {
    let entries = dlog_registry::in_import_order(match &arguments.from {
        Some(url) => download::entries(Source::new(url, &arguments.login)?)
            .await
            .context("nothing was imported")?,
        None => read_file(
            arguments
                .file
                .as_deref()
                .context("name a file, or --from")?,
        )?,
    });
    let mut entries = entries.iter().map(Value::to_string).peekable();
    let (mut imported, mut known) = (0, 0);
    while let Some(mut body) = entries.next() {
        while let Some(next) = entries.next_if(|next| body.len() + next.len() < REQUEST_BYTES) {
            body.extend([",", &next]);
        }
        let done = api.call("POST", "/dlog/import", format!("[{body}]")).await;
        let done = done.with_context(|| {
            format!("stopped after {imported} new entries; the command can be repeated")
        })?;
        note_warnings(&done);
        imported += done["imported"].as_u64().unwrap_or(0);
        known += done["known"].as_u64().unwrap_or(0);
    }
    let line = format!("imported {imported} versions and settings; {known} were there already");
    api.report(&json!({"imported": imported, "known": known}), &line)
}

fn read_file(path: &Path) -> Result<Vec<Value>> {
    let text = file::read(path, MAX_IMPORT_BYTES)?;
    let entries = entries(&text).with_context(|| format!("cannot read {}", path.display()))?;
    let is_version = |entry: &Value| entry.get("id").is_some();
    let is_export_end = |entry: &Value| entry.get("lastId").is_some();
    if !entries.iter().any(is_version) || entries.iter().any(is_export_end) {
        return Ok(entries);
    }
    if entries.len().is_multiple_of(PAGE_ENTRIES) {
        note(&format!(
            "warning: the file looks truncated: it has exactly {} entries, and Confluent's registry ends a list \
             after {PAGE_ENTRIES}. `dlog schema import --from URL` reads all",
            entries.len()
        ));
    } else if text.trim_start().starts_with('{') {
        note("warning: the file looks truncated: it lacks the last lines of `dlog schema export`");
    }
    Ok(entries)
}

/// Reads JSON objects, and arrays of them.
fn entries(text: &str) -> serde_json::Result<Vec<Value>> {
    let mut entries = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter() {
        match value? {
            Value::Array(items) => entries.extend(items),
            entry => entries.push(entry),
        }
    }
    Ok(entries)
}

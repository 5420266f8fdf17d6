//! `cargo xtask docs`: updates the parts of the documents that are generated from the code.
//!
//! The table of APIs in `docs/KAFKA_COMPATIBILITY.md` comes from the broker's own table, and the program prints
//! `docs/SETTINGS.md` and the settings that the chart accepts. The handlers of the REST API give `openapi.json`, and that gives the types of the page.
//! The files in `proto` give `crates/grpc/generated`.
//!
//! Every direct dependency must have its line in `docs/dependencies.md`. Links to files must not be broken.
//! Links must lead from the README to each page, and the pages that code and alerts name must exist.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use cargo_metadata::MetadataCommand;
use dlog_test_clients::permissions::Served;
use dlog_test_clients::process::must;
use dlog_test_clients::server;
use dlog_test_clients::steps::cargo;
use serde::Deserialize;

const BEGIN: &str = "<!-- apis:begin -->";
const END: &str = "<!-- apis:end -->";

/// Writes the generated parts.
///
/// # Errors
/// When a file cannot be read or written, or does not have the expected form.
pub fn write(root: &Path) -> Result<()> {
    for (path, _, wanted) in [
        compatibility(root)?,
        clients(root)?,
        conditional_append(root)?,
    ] {
        fs::write(&path, wanted).with_context(|| format!("cannot write {}", path.display()))?;
    }
    copy_into_chart(root)?;
    // Each of these tests writes its generated files if the variable is set, and otherwise compares them.
    for (package, test, variable) in [
        ("dlog-grpc", "generated", "WRITE_GRPC"),
        ("dlog-console", "the_description", "WRITE_OPENAPI"),
    ] {
        let arguments = ["test", "--quiet", "--package", package, "--lib", test];
        cargo(root, &arguments, &[(variable, "1")])?;
    }
    crate::web::write_types(root)?;
    write_settings(root)
}

/// Copies the alerts and the dashboards into the chart, because Flux and other tools drop symbolic links. The check of the chart
/// compares the copies.
fn copy_into_chart(root: &Path) -> Result<()> {
    let files = root.join("deploy/helm/dlog/files");
    fs::copy(
        root.join("deploy/prometheus/alerts.yaml"),
        files.join("alerts.yaml"),
    )?;
    let copies = files.join("dashboards");
    fs::remove_dir_all(&copies)?;
    fs::create_dir(&copies)?;
    for dashboard in fs::read_dir(root.join("deploy/grafana/dashboards"))? {
        let dashboard = dashboard?;
        fs::copy(dashboard.path(), copies.join(dashboard.file_name()))?;
    }
    Ok(())
}

/// Writes the two lists of settings. The program's own tests check that they are up to date.
fn write_settings(root: &Path) -> Result<()> {
    #[derive(Deserialize)]
    struct Setting {
        name: String,
        served: bool,
    }
    let dlog = server::build(root)?;
    let print = |flags: &[&str]| {
        must(
            Command::new(&dlog)
                .args(["config", "print"])
                .args(flags)
                .current_dir(root),
        )
    };
    let settings: Vec<Setting> = serde_json::from_str(&print(&["--json", "--defaults"])?)?;
    let served = settings.into_iter().filter(|setting| setting.served);
    let names: Vec<_> = served.map(|setting| setting.name).collect();
    for (path, text) in [
        ("docs/SETTINGS.md", print(&["--markdown"])?),
        ("deploy/helm/dlog/files/settings.txt", names.join("\n")),
    ] {
        fs::write(root.join(path), text + "\n").with_context(|| format!("cannot write {path}"))?;
    }
    Ok(())
}

/// Checks that the documents are up to date with the code.
///
/// # Errors
/// When they are not.
pub fn check(root: &Path) -> Result<()> {
    let mut findings = Vec::new();
    for (path, found, wanted) in [
        compatibility(root)?,
        clients(root)?,
        conditional_append(root)?,
    ] {
        if found != wanted {
            findings.push(format!(
                "{} is not up to date: run cargo xtask docs",
                path.display()
            ));
        }
    }
    findings.extend(undocumented_dependencies(root)?);
    findings.extend(dead_references(root)?);
    findings.extend(unreachable_documents(root)?);
    for document in documents(root)? {
        findings.extend(dead_links(&document)?);
    }
    for finding in &findings {
        println!("  {finding}");
    }
    if findings.is_empty() {
        Ok(())
    } else {
        bail!("{} findings in the documents", findings.len())
    }
}

/// The document with the table of APIs: its path, its text, and the text that it should have.
fn compatibility(root: &Path) -> Result<(PathBuf, String, String)> {
    let path = root.join("docs/KAFKA_COMPATIBILITY.md");
    let text = read(&path)?;
    let mut table = "| API | versions |\n|---|---|\n".to_owned();
    for (api, min, max) in served(root)? {
        if min == max {
            writeln!(table, "| {api} | {min} |")?;
        } else {
            writeln!(table, "| {api} | {min}–{max} |")?;
        }
    }
    let wanted = replace_between(&text, BEGIN, END, &table)?;
    Ok((path, text, wanted))
}

fn clients(root: &Path) -> Result<(PathBuf, String, String)> {
    let files = [
        ("Orders.java", "java"),
        ("orders.py", "python"),
        ("orders.go", "go"),
        ("orders.cjs", "js"),
    ];
    with_programs(root, "docs/CLIENTS.md", &files)
}

fn conditional_append(root: &Path) -> Result<(PathBuf, String, String)> {
    let files = [("Tickets.java", "java"), ("tickets.py", "python")];
    with_programs(root, "docs/CONDITIONAL_APPEND.md", &files)
}

/// A document with programs of `examples/clients`, each with its language, as [`compatibility`].
fn with_programs(
    root: &Path,
    document: &str,
    files: &[(&str, &str)],
) -> Result<(PathBuf, String, String)> {
    let path = root.join(document);
    let text = read(&path)?;
    let mut wanted = text.clone();
    for (file, language) in files {
        let code = read(&root.join("examples/clients").join(file))?;
        let (begin, end) = (
            format!("<!-- {file}:begin -->"),
            format!("<!-- {file}:end -->"),
        );
        wanted = replace_between(
            &wanted,
            &begin,
            &end,
            &format!("```{language}\n{code}```\n"),
        )?;
    }
    Ok((path, text, wanted))
}

/// The APIs that the server answers.
///
/// # Errors
/// When the file with the broker's table cannot be read, or has no rows.
pub fn served(root: &Path) -> Result<Vec<Served>> {
    let apis = served_apis(&read(&root.join("crates/broker/src/api/served.rs"))?);
    if apis.is_empty() {
        bail!("no API was found in served.rs: has its form changed?");
    }
    Ok(apis)
}

/// The rows `served(ApiKey::Name, min, max)` of the broker's table.
fn served_apis(source: &str) -> Vec<Served> {
    let rows = source.split("served(ApiKey::").skip(1);
    let row = |row: &str| {
        let mut fields = row.split(')').next()?.split(',').map(str::trim);
        let api = fields.next()?.to_owned();
        Some((
            api,
            fields.next()?.parse().ok()?,
            fields.next()?.parse().ok()?,
        ))
    };
    rows.filter_map(row).collect()
}

pub fn replace_between(text: &str, begin: &str, end: &str, new: &str) -> Result<String> {
    let (before, rest) = text
        .split_once(begin)
        .with_context(|| format!("{begin} is missing"))?;
    let (_, after) = rest
        .split_once(end)
        .with_context(|| format!("{end} is missing"))?;
    Ok(format!("{before}{begin}\n\n{new}\n{end}{after}"))
}

fn undocumented_dependencies(root: &Path) -> Result<Vec<String>> {
    let text = read(&root.join("docs/dependencies.md"))?;
    let mut command = MetadataCommand::new();
    let metadata = command
        .manifest_path(root.join("Cargo.toml"))
        .no_deps()
        .exec()?;
    let direct: BTreeSet<&str> = metadata
        .packages
        .iter()
        .flat_map(|package| &package.dependencies)
        .filter(|dependency| dependency.path.is_none())
        .map(|dependency| dependency.name.as_str())
        .collect();
    let missing = direct
        .into_iter()
        .filter(|name| !text.contains(&format!("\n| {name} |")));
    Ok(missing
        .map(|name| format!("docs/dependencies.md does not say why {name} is used"))
        .collect())
}

fn documents(root: &Path) -> Result<Vec<PathBuf>> {
    let mut found = vec![root.join("README.md"), root.join("CHANGELOG.md")];
    collect(&root.join("docs"), "md", &mut found)?;
    Ok(found)
}

/// Links to files that do not exist, or to source files without the name in the link text: `[`name`](file.rs)`.
fn dead_links(document: &Path) -> Result<Vec<String>> {
    let text = read(document)?;
    let folder = document.parent().unwrap_or(document);
    let mut dead = Vec::new();
    for (name, target) in links(&text) {
        let file = target.split('#').next().unwrap_or(target);
        if file.contains("://") {
            continue;
        }
        let path = if file.is_empty() {
            document.to_owned()
        } else {
            folder.join(file)
        };
        let anchor = target.split_once('#').map(|(_, anchor)| anchor);
        if !path.exists() {
            dead.push(format!("{}: {target} does not exist", document.display()));
        } else if let Some(anchor) = anchor
            && !has_heading(&read(&path)?, anchor)
        {
            dead.push(format!("{}: {target} names no heading", document.display()));
        } else if let Some(name) = identifier(name).filter(|_| file.ends_with(".rs"))
            && !has_word(&read(&path)?, name)
        {
            dead.push(format!("{}: {file} has no {name}", document.display()));
        }
    }
    Ok(dead)
}

/// The documents to which no chain of links leads from the README.
fn unreachable_documents(root: &Path) -> Result<Vec<String>> {
    let mut unvisited = BTreeSet::new();
    for document in documents(root)? {
        unvisited.insert(document.canonicalize()?);
    }
    let mut pending = vec![root.join("README.md").canonicalize()?];
    while let Some(document) = pending.pop() {
        if !unvisited.remove(&document) {
            continue;
        }
        let text = read(&document)?;
        for (_, target) in links(&text) {
            let file = target.split('#').next().unwrap_or(target);
            // `dead_links` reports the targets that do not exist.
            pending.extend(document.with_file_name(file).canonicalize().ok());
        }
    }
    Ok(unvisited
        .iter()
        .map(|path| format!("no links lead from the README to {}", path.display()))
        .collect())
}

/// The pages and headings that messages, comments and alerts name, and that do not exist.
fn dead_references(root: &Path) -> Result<Vec<String>> {
    let (mut sources, mut dead) = (Vec::new(), Vec::new());
    collect(&root.join("crates"), "rs", &mut sources)?;
    collect(&root.join("deploy"), "yaml", &mut sources)?;
    for source in sources {
        let text = read(&source)?;
        for target in references(&text) {
            let (page, anchor) = target.split_once('#').unwrap_or((target, ""));
            let exists = read(&root.join("docs").join(page))
                .is_ok_and(|page| anchor.is_empty() || has_heading(&page, anchor));
            if !exists {
                dead.push(format!(
                    "{}: docs/{target} does not exist",
                    source.display()
                ));
            }
        }
    }
    Ok(dead)
}

/// The pages that a source file names, relative to `docs`: `docs/PAGE.md`, `docs/PAGE.md#anchor` or `PAGE.md#anchor`.
fn references(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !is_in_anchor(c) && !matches!(c, '.' | '/' | '#'))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.contains(".md#") || (word.ends_with(".md") && word.contains("docs/")))
        .map(|word| word.split_once("docs/").map_or(word, |(_, page)| page))
}

fn is_in_anchor(c: char) -> bool {
    c.is_alphanumeric() || c == '-' || c == '_'
}

/// Whether a document has a heading with this anchor, by the rule of GitHub.
fn has_heading(text: &str, anchor: &str) -> bool {
    let mut headings = text.lines().filter(|line| line.starts_with('#'));
    headings.any(|line| {
        let title = line
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        title
            .chars()
            .filter(|c| is_in_anchor(*c))
            .eq(anchor.chars())
    })
}

/// The links of a document: text and target.
fn links(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_prose = |(at, _): &(usize, &str)| text[..*at].matches("```").count().is_multiple_of(2);
    text.match_indices("](").filter(is_prose).map(|(at, _)| {
        let name = text[..at].rsplit('[').next().unwrap_or_default();
        let target = text[at + 2..].split(')').next().unwrap_or_default();
        (name, target)
    })
}

/// The text of a link, if it is the name of a function or type.
fn identifier(name: &str) -> Option<&str> {
    let name = name.strip_prefix('`')?.strip_suffix('`')?;
    let is_one = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_one.then_some(name)
}

fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, found)| {
        let is_part = |c: char| c.is_alphanumeric() || c == '_';
        !text[at + found.len()..].starts_with(is_part) && !text[..at].ends_with(is_part)
    })
}

pub fn collect(folder: &Path, extension: &str, found: &mut Vec<PathBuf>) -> Result<()> {
    let entries =
        fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))?;
    for entry in entries {
        let path = entry?.path();
        // The console's tests may be installing packages at this moment.
        if path.is_dir() && !path.ends_with("node_modules") {
            collect(&path, extension, found)?;
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    Ok(())
}

pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_the_broker_are_read() {
        let source = "const fn served(api: ApiKey, min: i16, max: i16) -> Served {}\n\
                      served(ApiKey::Produce, 3, 13),\n    served(ApiKey::Fetch, 4, 18),\n";
        let expected = [("Produce".to_owned(), 3, 13), ("Fetch".to_owned(), 4, 18)];
        assert_eq!(served_apis(source), expected);
    }

    #[test]
    fn a_link_to_code_must_name_an_item_of_the_file() {
        let text = "see [`must_roll`](../a.rs), [the map](b.md#c)";
        let found: Vec<_> = links(text).collect();
        assert_eq!(found, [("`must_roll`", "../a.rs"), ("the map", "b.md#c")]);
        assert_eq!(identifier("`must_roll`"), Some("must_roll"));
        assert_eq!(identifier("the map"), None);
        assert_eq!(identifier("`crates/cli`"), None);
        assert!(has_word("fn must_roll(", "must_roll") && !has_word("must_rolls", "must_roll"));
    }

    fn repository(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
    }

    #[test]
    fn links_must_lead_to_each_page() {
        let root = repository(&[
            ("README.md", "[map](docs/MAP.md#top), [dead](docs/GONE.md)"),
            ("CHANGELOG.md", ""),
            ("docs/MAP.md", "[a](design/a.md), [top](#top)"),
            (
                "docs/design/a.md",
                "[map](../MAP.md), [new](../../CHANGELOG.md)",
            ),
            ("docs/design/b.md", "[itself](b.md)"),
        ]);
        let found = unreachable_documents(root.path()).unwrap();
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].ends_with("docs/design/b.md"));
    }

    #[test]
    fn code_and_alerts_must_name_existing_pages() {
        let root = repository(&[
            ("docs/design/a.md", "# Full disk"),
            (
                "crates/good.rs",
                "README.md, `docs/design/a.md`, docs/design/a.md#full-disk.",
            ),
            ("crates/bad.rs", "See docs/GONE.md."),
            ("deploy/alerts.yaml", "runbook: design/a.md#gone"),
        ]);
        let found = dead_references(root.path()).unwrap();
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].ends_with("bad.rs: docs/GONE.md does not exist"));
        assert!(found[1].ends_with("docs/design/a.md#gone does not exist"));
    }

    #[test]
    fn text_between_markers_is_replaced() {
        let text = "a\n<b>\nold\n</b>\nz";
        assert_eq!(
            replace_between(text, "<b>", "</b>", "new\n").unwrap(),
            "a\n<b>\n\nnew\n\n</b>\nz"
        );
        assert!(replace_between(text, "<c>", "</b>", "").is_err());
    }
}

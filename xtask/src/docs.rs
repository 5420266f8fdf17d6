//! `cargo xtask docs`: updates the parts of the documents that are generated from the code.
//!
//! Blocks between markers contain the API versions, metrics, log events and example programs. The binary prints `docs/SETTINGS.md` and
//! the settings that the chart accepts. `openapi.json` and the console's types are generated from the REST handlers, and
//! `crates/grpc/generated` from `proto`.
//!
//! The lint also checks links, terms, and that `docs/dependencies.md` lists every direct dependency.

mod links;
mod reference;
mod terms;
mod user_text;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use cargo_metadata::MetadataCommand;
use clap::Args;
use dlog_test_clients::permissions::Served;
use dlog_test_clients::process::must;
use dlog_test_clients::server;
use dlog_test_clients::steps::cargo;
use serde::Deserialize;

/// Options of `cargo xtask docs`.
#[derive(Clone, Debug, Args)]
pub struct DocsOptions {
    /// Update only the blocks that need no build of the server, and then check the manual.
    #[arg(long)]
    pages: bool,
}

/// Generated text that belongs between `<!-- NAME:begin -->` and `<!-- NAME:end -->` in a page.
struct Block {
    page: PathBuf,
    name: String,
    /// Ends with a line break.
    text: String,
}

impl Block {
    /// The text of the page with this block updated.
    fn updated_page(&self) -> Result<String> {
        let [begin, end] = ["begin", "end"].map(|edge| format!("<!-- {}:{edge} -->", self.name));
        replace_between(&read(&self.page)?, &begin, &end, &self.text)
            .with_context(|| format!("cannot update {}", self.page.display()))
    }
}

/// Writes the generated parts.
///
/// # Errors
/// When a file cannot be read or written, or does not have the expected form.
pub fn write(root: &Path, options: &DocsOptions) -> Result<()> {
    for block in blocks(root)? {
        fs::write(&block.page, block.updated_page()?)
            .with_context(|| format!("cannot write {}", block.page.display()))?;
    }
    if options.pages {
        return check(root);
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
    for block in blocks(root)? {
        if read(&block.page)? != block.updated_page()? {
            findings.push(format!(
                "{} is not up to date: run cargo xtask docs",
                block.page.display()
            ));
        }
    }
    findings.extend(undocumented_dependencies(root)?);
    findings.extend(links::findings(root)?);
    findings.extend(terms::findings(root)?);
    for finding in &findings {
        println!("  {finding}");
    }
    if findings.is_empty() {
        Ok(())
    } else {
        bail!("{} findings in the documents", findings.len())
    }
}

fn blocks(root: &Path) -> Result<Vec<Block>> {
    let mut blocks = reference::blocks(root)?;
    blocks.push(api_versions(root)?);
    blocks.extend(examples(root)?);
    Ok(blocks)
}

fn api_versions(root: &Path) -> Result<Block> {
    let mut table = "| API | versions |\n|---|---|\n".to_owned();
    for (api, min, max) in served(root)? {
        if min == max {
            writeln!(table, "| {api} | {min} |")?;
        } else {
            writeln!(table, "| {api} | {min}–{max} |")?;
        }
    }
    Ok(Block {
        page: root.join("docs/API_VERSIONS.md"),
        name: "apis".to_owned(),
        text: table,
    })
}

/// The blocks whose name is a file of `examples/clients`.
fn examples(root: &Path) -> Result<Vec<Block>> {
    let mut blocks = Vec::new();
    for page in documents(root)? {
        let text = read(&page)?;
        let names = text
            .lines()
            .filter_map(|line| line.strip_prefix("<!-- ")?.strip_suffix(":begin -->"));
        for name in names {
            let language = match name.rsplit_once('.') {
                Some((_, "py")) => "python",
                Some((_, "cjs")) => "js",
                Some((_, extension)) => extension,
                None => continue,
            };
            let code = read(&root.join("examples/clients").join(name))?;
            blocks.push(Block {
                page: page.clone(),
                name: name.to_owned(),
                text: format!("```{language}\n{code}```\n"),
            });
        }
    }
    Ok(blocks)
}

/// The APIs that the server supports.
///
/// # Errors
/// When the file with the broker's table cannot be read, or has no rows.
pub fn served(root: &Path) -> Result<Vec<Served>> {
    let apis = served_apis(&read(&root.join("crates/broker/context/src/served.rs"))?);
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

fn replace_between(text: &str, begin: &str, end: &str, new: &str) -> Result<String> {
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

    pub fn repository(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        root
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

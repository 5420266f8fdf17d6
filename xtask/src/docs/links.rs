//! Checks the links of the manual, and the references to it in code, alerts and released versions.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;

use super::{collect, documents, read};

/// The pages and anchors that the messages and alerts of released versions refer to.
const RELEASED_LINKS: &str = "tests/released/links.txt";

/// All broken links and unreachable pages.
pub fn findings(root: &Path) -> Result<Vec<String>> {
    let mut findings = dead_references(root)?;
    findings.extend(unreachable_documents(root)?);
    for document in documents(root)? {
        findings.extend(dead_links(&document)?);
    }
    Ok(findings)
}

/// Links to files that do not exist, or to source files without the name in the link text: `[`name`](file.rs)`.
fn dead_links(document: &Path) -> Result<Vec<String>> {
    let text = read(document)?;
    let directory = document.parent().unwrap_or(document);
    let mut dead = Vec::new();
    for (name, target) in links(&text) {
        let file = target.split('#').next().unwrap_or(target);
        if file.contains("://") {
            continue;
        }
        let path = if file.is_empty() {
            document.to_owned()
        } else {
            directory.join(file)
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
    collect(&root.join("crates"), "tsx", &mut sources)?;
    collect(&root.join("deploy"), "yaml", &mut sources)?;
    sources.push(root.join(RELEASED_LINKS));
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

/// Whether a document has a heading with this anchor, by the rule of GitHub. A renamed heading keeps its old anchor as `<a id>`.
fn has_heading(text: &str, anchor: &str) -> bool {
    if text.contains(&format!("<a id=\"{anchor}\"></a>")) {
        return true;
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docs::tests::repository;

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
            ("docs/design/a.md", "<a id=\"old\"></a>\n# Full disk"),
            (
                "crates/good.rs",
                "README.md, `docs/design/a.md`, docs/design/a.md#full-disk.",
            ),
            ("crates/bad.rs", "See docs/GONE.md."),
            ("deploy/alerts.yaml", "runbook: design/a.md#gone"),
            (
                RELEASED_LINKS,
                "docs/design/a.md#old\ndocs/design/a.md#older",
            ),
        ]);
        let found = dead_references(root.path()).unwrap();
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(found[0].ends_with("bad.rs: docs/GONE.md does not exist"));
        assert!(found[1].ends_with("docs/design/a.md#gone does not exist"));
        assert!(found[2].ends_with("docs/design/a.md#older does not exist"));
    }
}

//! The result of a run, and the document for users.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::cases::Case;
use super::differences::DIFFERENCES;
use super::table::{Denied, Need, Right, Row, rows};
use anyhow::{Context, Result, ensure};

const DOCUMENT: &str = "docs/PERMISSIONS.md";

const INTRODUCTION: &str = "\
# Permissions

This page lists the [ACLs](SECURITY.md) that each request requires.

- READ, WRITE, DELETE and ALTER imply DESCRIBE. ALTER_CONFIGS implies DESCRIBE_CONFIGS. ALL implies every operation.
- A denied request gets the same response whether or not the resource exists.
- `dlog cluster`, `dlog mirror`, `dlog remote` and `dlog backup` require DESCRIBE on the cluster for reports, and ALTER
  for changes. `dlog topic restore` also requires ALTER on the cluster. A mirror's status and cut-over require DESCRIBE
  on its topics.
- `dlog group why` requires DESCRIBE on the group and its topics, and READ to sample keys.
- Configuring a [dead-letter topic](QUEUES.md) requires WRITE on that topic.
- An operation on the [automatic dead-letter topic](QUEUES.md#the-automatic-topic) `dlq.X.auto` also requires the same
  permission on the topic `X`.
- Metrics, tiered storage sizes and `/cluster/safe-to-stop` require DESCRIBE on the cluster.
- A gRPC call requires the permissions of the Kafka requests that it sends.
";

/// A case with another result than the table says.
#[derive(Debug)]
pub struct Finding<'a> {
    /// The case.
    pub case: &'a Case,
    /// What should have come.
    pub expected: String,
    /// What came.
    pub came: String,
}

/// Prints what differs, for a broker that must agree with the table.
///
/// # Errors
/// When something differs.
pub fn agree(findings: &[Finding<'_>]) -> Result<()> {
    print(findings.iter());
    ensure!(findings.is_empty(), "{} differences", findings.len());
    Ok(())
}

/// Prints the known differences of Kafka with their reasons, and then all others.
///
/// # Errors
/// When a difference has no reason, or a known one no longer exists.
pub fn explain(findings: &[Finding<'_>]) -> Result<()> {
    let (mut explained, mut stale) = (vec![false; findings.len()], 0);
    for difference in DIFFERENCES {
        let matching = findings.iter().enumerate();
        let matching: Vec<usize> = matching
            .filter(|(_, finding)| (difference.explains)(finding.case, &finding.came))
            .map(|(at, _)| at)
            .collect();
        println!("  {} cases: {}", matching.len(), difference.why);
        stale += usize::from(matching.is_empty());
        matching.into_iter().for_each(|at| explained[at] = true);
    }
    let unexplained = findings.iter().zip(&explained);
    let unexplained: Vec<&Finding<'_>> = unexplained
        .filter_map(|(finding, is_explained)| (!is_explained).then_some(finding))
        .collect();
    print(unexplained.iter().copied());
    ensure!(
        unexplained.is_empty(),
        "{} differences without a reason",
        unexplained.len()
    );
    ensure!(stale == 0, "{stale} known differences no longer exist");
    Ok(())
}

fn print<'a>(findings: impl Iterator<Item = &'a Finding<'a>>) {
    for Finding {
        case,
        expected,
        came,
    } in findings
    {
        println!("  {case}\n    expected: {expected}\n    came:     {came}");
    }
}

/// Writes the document, or checks that it is up to date.
///
/// # Errors
/// When it is not.
pub fn document(root: &Path, writes: bool) -> Result<()> {
    let path = root.join(DOCUMENT);
    let wanted = text();
    if writes {
        return fs::write(&path, wanted).with_context(|| format!("cannot write {DOCUMENT}"));
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    ensure!(
        found == wanted,
        "{DOCUMENT} is not up to date: run cargo xtask permissions --write"
    );
    Ok(())
}

fn text() -> String {
    let mut actions: Vec<(&str, Vec<&Row>)> = Vec::new();
    let mut for_nodes = Vec::new();
    for row in rows() {
        if row.is_for_nodes() {
            if !for_nodes.contains(&row.action) {
                for_nodes.push(row.action);
            }
            continue;
        }
        match actions.iter_mut().find(|(action, _)| *action == row.action) {
            Some((_, rows)) => rows.push(row),
            None => actions.push((row.action, vec![row])),
        }
    }
    let mut text = format!(
        "{INTRODUCTION}\n| Action | API | Required permissions | Result if denied |\n|---|---|---|---|\n"
    );
    for (action, rows) in actions {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{}", line(action, &rows));
    }
    let _ = writeln!(text, "\nOnly nodes may {}.", enumerate(&for_nodes));
    text += "\n## Differences from Kafka\n\n";
    for difference in DIFFERENCES {
        let _ = writeln!(text, "- {}", difference.why);
    }
    text
}

/// The row of the document for an action, which may take several requests.
fn line(action: &str, rows: &[&Row]) -> String {
    let (mut apis, mut needs) = (Vec::new(), Vec::new());
    for row in rows {
        let api = row.api_name();
        if !apis.contains(&api) {
            apis.push(api);
        }
        for need in row.needs {
            let (right, error) = (right(need), error(need));
            // Rows of newer versions come last.
            match needs.iter_mut().find(|(known, _)| *known == right) {
                Some((_, known)) => *known = error,
                None => needs.push((right, error)),
            }
        }
    }
    let (mut rights, mut errors): (Vec<String>, Vec<String>) = needs.into_iter().unzip();
    if rights.is_empty() {
        rights.push("none".to_owned());
    }
    errors.dedup();
    let [apis, rights, errors] = [apis.join(", "), rights.join("<br>"), errors.join("<br>")];
    format!("| {action} | {apis} | {rights} | {errors} |")
}

fn right(need: &Need) -> String {
    let any_of: Vec<String> = need.any_of.iter().map(Right::to_string).collect();
    let purpose = need.purpose.map(|purpose| format!(" ({purpose})"));
    any_of.join(" or ") + &purpose.unwrap_or_default()
}

fn error(need: &Need) -> String {
    match need.denied {
        Denied::Error(_) => format!("`{}`", need.resource.error_name()),
        Denied::LeftOut(resource) => format!("{resource} omitted"),
        Denied::Closed => "a closed connection".to_owned(),
    }
}

fn enumerate(parts: &[&str]) -> String {
    match parts {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

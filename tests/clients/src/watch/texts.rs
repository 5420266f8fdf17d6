//! Checks that the documents describe each alert and each metric.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::prometheus::Prometheus;

/// Each alert must have its own section.
pub(super) fn check(root: &Path) -> Result<()> {
    let read = |path: &str| std::fs::read_to_string(root.join(path));
    let (rules, alerts) = (
        read("deploy/prometheus/alerts.yaml")?,
        read("docs/ALERTS.md")?,
    );
    let named = after(&rules, "- alert: ", |c| c.is_alphanumeric());
    let sections = after(&alerts, "\n## ", |c| c.is_alphanumeric());
    same("docs/ALERTS.md", "alerts", &named, &sections)?;
    for name in &named {
        let anchor = format!("docs/ALERTS.md#{}", name.to_lowercase());
        ensure!(
            rules.contains(&anchor),
            "{name} does not name its runbook, {anchor}"
        );
    }
    Ok(())
}

/// Each scraped series must be in `docs/METRICS.md` with its type and labels. The page is generated without a compiler, so this checks
/// the generator.
pub(super) fn check_metrics(root: &Path, prometheus: &Prometheus) -> Result<()> {
    let page = std::fs::read_to_string(root.join("docs/METRICS.md"))?;
    let mut documented = BTreeSet::new();
    for row in page.lines().filter_map(|line| line.strip_prefix('`')) {
        let Some((series, rest)) = row.split_once("` | ") else {
            continue;
        };
        let mut words = series.split_terminator(['{', ',', '}']);
        let name = words.next().unwrap_or_default();
        let labels: BTreeSet<_> = words.collect();
        let suffixes: &[&str] = if rest.starts_with("histogram") {
            &["_bucket", "_count", "_sum"]
        } else {
            &[""]
        };
        documented.extend(
            suffixes
                .iter()
                .map(|suffix| (format!("{name}{suffix}"), labels.clone())),
        );
    }
    let scraped = prometheus.query(r#"{__name__=~"(dlog|process)_.*"}"#)?;
    ensure!(!scraped.is_empty(), "no metrics were scraped");
    for series in &scraped {
        let metric = &series["metric"];
        let name = metric["__name__"].as_str().context("a metric name")?;
        let labels = metric
            .as_object()
            .context("labels")?
            .keys()
            .map(String::as_str);
        let labels = labels.filter(|label| !["__name__", "instance", "job", "le"].contains(label));
        ensure!(
            documented.contains(&(name.to_owned(), labels.collect())),
            "docs/METRICS.md does not list {metric}"
        );
    }
    Ok(())
}

/// The words that follow a text.
fn after(text: &str, begin: &str, belongs: impl Fn(char) -> bool) -> BTreeSet<String> {
    let rest = text.split(begin).skip(1);
    let words = rest.map(|rest| rest.chars().take_while(|c| belongs(*c)).collect::<String>());
    words.filter(|word| !word.is_empty()).collect()
}

fn same(file: &str, what: &str, there: &BTreeSet<String>, told: &BTreeSet<String>) -> Result<()> {
    let missing: Vec<_> = there.difference(told).collect();
    let gone: Vec<_> = told.difference(there).collect();
    ensure!(
        missing.is_empty() && gone.is_empty(),
        "{what} in {file}: {missing:?} are missing, {gone:?} do not exist any more"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::workspace_root;

    #[test]
    fn all_alerts_are_documented() {
        check(&workspace_root().unwrap()).unwrap();
    }
}

//! Medians, the table of `--duties` and `--tls`, and the files that `--write` saves.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// A figure of a broker as a whole, such as its start-up time.
#[derive(Clone, Debug)]
pub struct BrokerFigure {
    /// Its name, with the unit.
    pub name: String,
    /// The value of dlog.
    pub dlog: f64,
    /// The value of Kafka.
    pub kafka: f64,
}

/// Figures of the brokers as wholes, as a table.
///
/// # Errors
/// Never in practice: writing to a string does not fail.
fn wholes(rows: &[BrokerFigure]) -> Result<String> {
    let mut text = "\n| | dlog | Kafka | dlog / Kafka |\n|---|---|---|---|\n".to_owned();
    for row in rows {
        let ratio = row.dlog / row.kafka;
        let (dlog, kafka) = (number(row.dlog), number(row.kafka));
        writeln!(text, "| {} | {dlog} | {kafka} | {ratio:.3} |", row.name)?;
    }
    Ok(text)
}

/// The results of `--duties` as Markdown.
///
/// # Errors
/// Never in practice: writing to a string does not fail.
pub fn duties_markdown(about: &[String], rows: &[BrokerFigure]) -> Result<String> {
    let about: String = about.iter().map(|line| format!("- {line}\n")).collect();
    Ok(about + &wholes(rows)?)
}

/// Saves a report as `target/bench/FILE_NAME`, and prints its path. The manual quotes selected results, and is never written.
///
/// # Errors
/// When the file cannot be written.
pub(super) fn save(root: &Path, file_name: &str, text: &str) -> Result<()> {
    let path = root.join(super::DIRECTORY).join(file_name);
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    println!("wrote {}", path.display());
    Ok(())
}

/// The value in the middle; between two of an even number.
pub(super) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        even if even % 2 == 0 => Some(f64::midpoint(values[middle - 1], values[middle])),
        _ => Some(values[middle]),
    }
}

/// Formats a value with three significant digits.
pub(super) fn number(value: f64) -> String {
    match value {
        v if v >= 1e6 => format!("{:.2} M", v / 1e6),
        v if v >= 100.0 => format!("{v:.0}"),
        v if v >= 10.0 => format!("{v:.1}"),
        v => format!("{v:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_number_of_samples_has_its_median_between_two() {
        assert_eq!(median([1.0, 4.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median([7.0]), Some(7.0));
        assert_eq!(median([]), None);
    }
}

//! Rejects nonstandard terms in the text that users read, so that a search for the usual term finds it.
//!
//! Only terms without a correct use are listed. Code spans, identifiers, paths and format placeholders are ignored.

use std::path::Path;

use anyhow::Result;

use super::user_text;

/// Each standard term, and the terms that it replaces.
const TERMS: &[(&str, &[&str])] = &[
    ("directory", &["folder", "folders", "subfolder"]),
    (
        "response, respond or return",
        &["answer", "answers", "answered", "answering"],
    ),
    ("authentication or credentials", &["logins"]),
    ("CA", &["authority", "authorities"]),
    (
        "downgrade or roll back",
        &["way back", "go back", "goes back", "going back"],
    ),
    ("continue", &["go on", "goes on", "going on", "went on"]),
    ("unauthenticated client", &["stranger", "strangers"]),
    ("free space", &["room"]),
    ("measurement, result or metric", &["figure", "figures"]),
    (
        "a singular verb",
        &["metadata are", "metadata were", "data are", "data were"],
    ),
];

/// All uses of nonstandard terms.
pub fn findings(root: &Path) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for file in user_text::files(root)? {
        for (first_line, text) in user_text::passages(&file)? {
            for (line, term, standard) in nonstandard_terms(&text) {
                findings.push(format!(
                    "{}:{}: replace \"{term}\" with {standard}",
                    file.display(),
                    first_line + line
                ));
            }
        }
    }
    Ok(findings)
}

/// The line (counted from 0), the term and its replacement, for each use in a text.
fn nonstandard_terms(text: &str) -> Vec<(usize, &'static str, &'static str)> {
    let prose = mask_code_spans(text).to_lowercase();
    let mut found = Vec::new();
    for (standard, terms) in TERMS {
        for term in *terms {
            let (first, second) = term.split_once(' ').unwrap_or((term, ""));
            for (at, _) in prose.match_indices(first) {
                let (before, rest) = (&prose[..at], &prose[at + first.len()..]);
                let after = if second.is_empty() {
                    Some(rest)
                } else {
                    rest.strip_prefix(char::is_whitespace)
                        .and_then(|rest| rest.trim_start().strip_prefix(second))
                };
                let is_full_name = *standard == "CA" && before.trim_end().ends_with("certificate");
                if after.is_some_and(|after| is_prose_word(before, after)) && !is_full_name {
                    found.push((before.matches('\n').count(), *term, *standard));
                }
            }
        }
    }
    found
}

fn mask_code_spans(text: &str) -> String {
    let mask = |line: &str| line.split('`').step_by(2).collect::<Vec<_>>().join("`");
    text.lines().map(mask).collect::<Vec<_>>().join("\n")
}

/// Whether the word between two texts is prose. It is not if it belongs to a longer name, or is a JSON or YAML key or a quoted value.
fn is_prose_word(before: &str, after: &str) -> bool {
    let is_in_name = |c: char| c.is_alphanumeric() || "_-/{}$=".contains(c);
    let is_name =
        before.ends_with(is_in_name) || before.ends_with('.') || after.starts_with(is_in_name);
    let is_quoted = before.ends_with('"') && after.starts_with('"');
    let is_key = before.trim_end_matches(' ').ends_with('\n') && after.starts_with(':');
    !(is_name || is_quoted || is_key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_are_found_in_prose() {
        let found = nonstandard_terms("Folders, `a` and\nthe authority. It goes\n  on.");
        assert_eq!(
            found,
            [
                (0, "folders", "directory"),
                (1, "authority", "CA"),
                (1, "goes on", "continue")
            ]
        );
    }

    #[test]
    fn names_that_programs_read_are_accepted() {
        let text = "`the folder` stray_folder --folder {folder} {answer:?} \"room\" configure, go online, a certificate authority\n  folder: a";
        assert_eq!(nonstandard_terms(text), []);
    }
}
